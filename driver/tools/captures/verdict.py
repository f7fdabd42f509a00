"""Checks captures of clients' traffic, and says under which condition an *invalid* holds."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.checkers.versioned_registers import CountedRegisters
from raftmon.driver.histories.history import History, Problem
from raftmon.driver.histories.operation import Operation
from raftmon.driver.histories.readers.memory_limit import bounded_memory
from raftmon.driver.tools.captures.effects import READ
from raftmon.driver.tools.captures.operations import AFTER_SYNC, OUTSIDE, Observed
from raftmon.driver.tools.captures.reader import CapturedTraffic, Clock, compare_clocks, counted
from raftmon.driver.tools.captures.unnamed_keys import Check, check_unnamed_keys

_MAX_NAMED = 5


def check_captures(
    paths: Sequence[Path],
    check: Check,
    *,
    closed: bool = False,
    strict: bool = False,
    skew_ms: float | None = None,
    memory_mb: float | None = None,
    tls_keys: Path | None = None,
) -> tuple[History, list[Result]]:
    """Read captures as one history, and return it with the results.

    ``closed``: all clients that write are in the captures. ``strict``: also check reads that may be late by the
    system's documentation. ``skew_ms`` is how much the captures' clocks may differ (None: it is measured). ``tls_keys``
    is a key log (``SSLKEYLOGFILE``) of encrypted connections.
    """
    with bounded_memory(memory_mb, paths[0]):
        clocks = compare_clocks(paths) if skew_ms is None else [Clock(path) for path in paths]
        unknown_clocks = [clock for clock in clocks if clock.within_ns is None]
        within_ns = max(clock.within_ns or 0 for clock in clocks)
        observed = Observed(skew_ns=within_ns if skew_ms is None else round(skew_ms * 1e6), strict=strict)
        traffic = CapturedTraffic(observed, tls_keys)
        traffic.read(clocks)
        registers, versions = observed.histories(paths[0], closed=closed)
        logs = observed.log_history(paths[0])

    histories = (registers, versions, logs)
    results = check_histories(histories, observed.others, check, closed=closed, complete=traffic.is_complete)
    count_uncertain(results, observed)
    history = next((candidate for candidate in (registers, versions) if len(candidate)), logs)

    # Operations without a node were not captured, but added to explain values.
    has_success = any(operation.ok and operation.node is not None for checked in histories for operation in checked)
    if not has_success:
        results = [Result(Valid.UNKNOWN, "capture", f"unknown: {_describe_nothing_checked(traffic)}")]
    elif gap := describe_gap(traffic, registers):
        results = [result for result in results if result.valid is not Valid.YES]
        results.append(Result(Valid.UNKNOWN, "capture", f"unknown: {gap}"))
    elif unknown_clocks:
        why = (
            f"unknown: no packets in {unknown_clocks[0].path} and {paths[0]} show how their clocks differ: "
            "give --skew-ms"
        )
        results.append(Result(Valid.UNKNOWN, "clocks", why))
    elif all(result.valid is Valid.YES for result in results):
        doubts = check_unnamed_keys(observed.strict_histories, check)
        count_uncertain(doubts, observed)
        results = doubts or results

    history.notes += [Problem(None, sentence) for sentence in _describe_captures(traffic, observed, clocks)]
    return history, results


def describe_gap(traffic: CapturedTraffic, registers: History) -> str:
    """Return why the traffic cannot be called valid even if its histories are. Empty if it can."""
    if unread := traffic.describe_unread():
        return f"a part of the traffic was not checked: {unread}"
    return describe_unchecked(traffic.observed, registers)


def describe_unchecked(observed: Observed, registers: History) -> str:
    """Return why the histories cover too little of the traffic that was read. Empty if they cover enough."""
    if observed.logs.unnamed_topics:
        return "requests give topics by name and by id, and no Metadata response links them: capture the clients' start"
    if observed.exemptions.left_out > (registers.columns.f == READ).sum():
        return (
            f"most reads ({observed.exemptions.left_out:,}) came during requests with an uncertain effect on their keys"
        )
    return ""


def describe_uncertain(observed: Observed) -> list[str]:
    """Return messages on the requests that were not understood, and on the results that were exempt."""
    names = ", ".join(f"{name} {count:,}" for name, count in observed.not_understood.most_common(_MAX_NAMED))
    uncertain = observed.not_understood.total()
    exempt = observed.exemptions.exempt
    results = "result was" if exempt == 1 else "results were"
    return counted(
        (uncertain, f"{'request has' if uncertain == 1 else 'requests have'} an unknown effect ({names})"),
        (exempt, f"{results} not checked, as an uncertain effect or an expiry may be the reason"),
    )


def count_uncertain(results: Sequence[Result], observed: Observed) -> None:
    """Add to the last result what it does not cover."""
    if results:
        result = results[-1]
        result.details |= {"unknown_effects": dict(observed.not_understood), "excused": observed.exemptions.exempt}
        result.text = "; ".join([result.text, *describe_uncertain(observed)])


def _describe_nothing_checked(traffic: CapturedTraffic) -> str:
    """Return why the captures have no successful operation."""
    if unread := traffic.describe_unread():
        return f"no operation could be read: {unread}"
    if not traffic.servers:
        if traffic.encrypted:
            return "the connections are encrypted: give their secrets with --tls-keys"
        names = ", ".join(sorted({protocol.name for protocol in traffic.protocols}))
        return (
            f"no connection in the capture has a client protocol that is read ({names}); "
            "for traffic between members, use `raftmon explain`, `raftmon messages` or `raftmon decode`"
        )
    if not traffic.has_responses:
        return "no response to a client is in the capture"

    observed = traffic.observed
    reasons = counted(
        (traffic.counts["requests without a response"], "requests have no response"),
        (observed.late_by_promise, "reads may be late as documented (--all-reads checks them)"),
        (observed.logs.unpolled, "acknowledged records were not fetched"),
    )
    return "; ".join(
        ["no request is a successful operation that can be checked", *describe_uncertain(observed), *reasons]
    )


def check_histories(
    histories: tuple[History, History, History], others: set[str], check: Check, *, closed: bool, complete: bool
) -> list[Result]:
    """Return the results for registers, versions and logs. Clients outside of the capture wrote the keys ``others``."""
    registers, versions, logs = histories
    results = [_allow_for_sync(partial(check, CountedRegisters()), versions)] if len(versions) else []
    if len(registers):
        check_registers = partial(_check_registers, others=others, check=check, closed=closed, complete=complete)
        results.append(_allow_for_sync(check_registers, registers))
    if len(logs):
        result = check(checkers_for("log", logs)[-1], logs)
        results.append(result if closed else _unless(result, "a client outside the capture deleted records"))
    return results


def _allow_for_sync(check: Callable[[History], Result], history: History) -> Result:
    """Check a history. A violation becomes *unknown* if it only shows that a read after a sync was stale.

    The server may do that, so it is not accused. But applications rely on such reads, so the result is not *valid*.
    """
    result = check(history)
    if result.valid is not Valid.NO or not any(map(_is_after_sync, history)):
        return result

    # A session sees its own writes in any case. One address proves less, because it may be that of a load balancer.
    clients_by_key = defaultdict(set)
    for operation in history:
        clients_by_key[operation.key].add(operation.process)

    # Without the promise of the sync, these reads are like other late ones: only their versions can be checked.
    lenient = []
    for operation in history:
        extra = operation.extra or {}
        if not _is_after_sync(operation) or len(clients_by_key[operation.key]) == 1:
            lenient.append(operation)
        elif "version" in extra:
            lenient.append(replace(operation, extra={**extra, "synced": False}))
    recheck = check(history.with_operations(lenient))
    if recheck.valid is Valid.NO:
        return recheck

    result.valid = Valid.UNKNOWN
    result.text = f"a read after a sync was stale, as documented (--all-reads calls that invalid): {result.text}"
    return result


def _is_after_sync(operation: Operation) -> bool:
    return AFTER_SYNC in (operation.extra or {})


def _check_registers(history: History, others: set[str], check: Check, *, closed: bool, complete: bool) -> Result:
    """Check the registers. A violation becomes *unknown* if traffic outside the capture may explain it.

    ``others`` are the keys that outside clients wrote. ``closed``: no such client exists. ``complete``: no packet is
    missing.
    """
    result = check(RegisterChecker(), history)
    if result.valid is not Valid.NO or (closed and complete):
        return result

    # Check again without those keys, and without the results that an unseen delete may have caused.
    certain = [
        operation
        for operation in map(_without_absence, history)
        if operation is not None and operation.key not in others
    ]
    recheck = check(RegisterChecker(), history.with_operations(certain)) if complete and certain else None
    if recheck is not None and recheck.valid is Valid.NO:
        return _unless(recheck, "a client outside the capture wrote one of these values again")

    why = "clients outside the capture may have caused it (--closed: there are none that write)"
    if not complete:
        why = "the missing part of the capture may explain it"
    result.valid = Valid.UNKNOWN
    result.text = f"{why}: {result.text}"
    return result


def _unless(result: Result, condition: str) -> Result:
    """Add "; unless CONDITION" to the text of an *invalid* result."""
    if result.valid is Valid.NO:
        result.text += f"; unless {condition}"
    return result


def _without_absence(operation: Operation) -> Operation | None:
    """Return the operation without its claim that a key was absent, or existed. Another client may have caused that."""
    if operation.f == "exists" or (operation.f == "read" and operation.value is None):
        return None
    if operation.f == "cas":
        expected, new = operation.value
        if expected is None:
            return replace(operation, f="write", value=new)
    return replace(operation, extra=None) if operation.f == "delete" else operation


def _describe_captures(traffic: CapturedTraffic, observed: Observed, clocks: Sequence[Clock]) -> list[str]:
    """Return notes for the user on what the captures contain, what was not checked, and how their clocks differ."""
    sentences = traffic.sentences()
    if observed.stores > 1:
        sentences.append(
            f"the servers are checked as {observed.stores} separate sets of data, as too few values passed between them"
        )
    if observed.others:
        sentences.append(f"{OUTSIDE} wrote to {len(observed.others):,} keys")
    logs = observed.logs
    sentences += counted(
        (observed.late_by_promise, "reads may be late as documented; --all-reads checks them, too"),
        (
            observed.uncertain_spaces,
            "groups of clients are checked separately, as their database or account is unknown",
        ),
        (logs.unpolled, "acknowledged records were not fetched in the capture, so nothing is known of them"),
        (logs.left_out, "requests came after their topic was deleted, and are not checked"),
    )
    for clock in clocks[1:]:
        if clock.within_ns:
            ahead_ms = clock.ahead_ns / 1e6
            within_ms = clock.within_ns / 1e6
            sentences.append(f"the clock of {clock.path} is {ahead_ms:.3f} ms ahead (within {within_ms:.3f} ms)")
    return sentences
