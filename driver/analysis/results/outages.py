"""Measures the outages of a run's account: those of the cluster with its failover, and those of each node."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.analysis.account.reading import read_stalls
from raftmon.driver.analysis.account.record import MOMENT_NS, Account, Fault, Stall
from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.analysis.results.statistics import client_outages, find_request_outages
from raftmon.driver.histories.history import NEVER, Columns, History, Integers
from raftmon.driver.histories.outages import OUTAGE_MS, find_answered, find_sessions
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.storage.stored_results import OutageRow

_NOTABLE_NS = 250_000_000
_ROUNDING_NS = 1_000_000
_TIMED_OUT_SHARE = 0.9  # of the timeout, from one call of a client to its next


class _Requests(NamedTuple):
    """The requests to one node, and their ``rows`` in the history."""

    node: str
    rows: NDArray[np.bool_]
    call_ns: Integers
    return_ns: Integers
    is_answered: NDArray[np.bool_]


class _Aftermath(NamedTuple):
    """A time without any fault, from the heal of one to the start of the next or to the end of an outage."""

    length_ns: int
    heal_ns: int
    healed_fault: str
    next_fault: str = ""


def add_outages(
    account: Account, folder: RunFolder, history: History, facts: RunFacts, least_ms: float = OUTAGE_MS
) -> Account:
    """Return an account with the outages in a history. A run that has not ended is measured up to its last event."""
    columns = history.columns
    if not len(columns) and not facts.connection_waits:
        return account
    has_ended = facts.ended_ns is not None
    if not has_ended:
        times_ns = np.concatenate((columns.call_ns, columns.return_ns[columns.return_ns != NEVER]))
        facts = replace(facts, ended_ns=int(times_ns.max(initial=0)))
    facts = replace(facts, began_ns=account.zero_ns)
    config = folder.config
    timeout_ns = round(config.get("op_timeout_s", 2.0) * 1e9)
    by_node = list(_split_by_node(columns))

    outages = cast(list[OutageRow], client_outages(history, config, facts, least_ms))
    for outage in outages:
        _add_faults(outage, account)
        _add_failover(outage, account)
        if any(_ends_with_timeout(outage, account, requests, timeout_ns) for requests in by_node):
            outage["timeout_ms"] = timeout_ns / 1e6

    node_outages = []
    for requests in by_node:
        for outage in cast(list[OutageRow], find_request_outages(history, config, facts, least_ms, requests.rows)):
            outage["node"] = requests.node
            _add_faults(outage, account)
            _add_aftermath(outage, account)
            if _ends_with_timeout(outage, account, requests, timeout_ns):
                outage["timeout_ms"] = timeout_ns / 1e6
            node_outages.append(outage)

    lasting = [outage for outage in node_outages if "outlasted" in outage]
    stalls = read_stalls(folder) if lasting and has_ended else []
    for outage in lasting:
        _add_backoff(outage, account, stalls)
    return replace(account, outages=outages, node_outages=sorted(node_outages, key=lambda row: row["start_s"]))


def _split_by_node(columns: Columns) -> Iterator[_Requests]:
    is_request = ~find_sessions(columns)
    is_answered = find_answered(columns)
    for node in sorted({node for node, _ in columns.places if node}):
        places = [number for number, (other, _) in enumerate(columns.places) if other == node]
        rows = np.isin(columns.place, places) & is_request
        yield _Requests(node, rows, columns.call_ns[rows], columns.return_ns[rows], is_answered[rows])


def _add_faults(outage: OutageRow, account: Account) -> None:
    start_ns, stop_ns = account.locate(outage)
    during = outage["during"] = {}
    for fault in account.faults:
        shared_ms = (min(stop_ns, fault.stop_ns or stop_ns) - max(start_ns, fault.start_ns)) / 1e6
        if shared_ms >= 1 and fault.has_acted:
            during[fault.name] = round(during.get(fault.name, 0.0) + shared_ms, 1)


def _add_failover(outage: OutageRow, account: Account) -> None:
    start_ns, stop_ns = account.locate(outage)
    # A leader may answer its client before it announces the commit.
    until_ns = stop_ns if outage.get("at_least") else stop_ns + MOMENT_NS
    elected = {each.term for each in account.raft.leaders if each.latest_ns > start_ns}
    commits_ns = [ns for term, ns in account.raft.first_commits_ns.items() if term in elected and ns <= until_ns]
    if commits_ns:
        outage["failover_ms"] = round((min(max(commits_ns), stop_ns) - start_ns) / 1e6, 1)


def _ends_with_timeout(outage: OutageRow, account: Account, requests: _Requests, timeout_ns: int) -> bool:
    """Whether a node ended an outage with its first request after a time in which its clients only waited."""
    _, stop_ns = account.locate(outage)
    calls_ns, returns_ns = requests.call_ns, requests.return_ns
    ends_it = requests.is_answered & (np.abs(returns_ns - stop_ns) <= _ROUNDING_NS)
    if outage.get("at_least") or not ends_it.any():
        return False

    asked_ns = int(calls_ns[ends_it].min())
    if any(asked_ns <= commit_ns <= stop_ns + MOMENT_NS for commit_ns in account.raft.first_commits_ns.values()):
        return False  # that request had to wait for a failover

    earlier = calls_ns < asked_ns - MOMENT_NS
    if not earlier.any() or asked_ns - calls_ns[earlier].max() < _NOTABLE_NS or stop_ns - asked_ns > timeout_ns / 2:
        return False
    waited_ns = np.minimum(returns_ns, asked_ns) - calls_ns
    has_timed_out = ~requests.is_answered & (waited_ns >= _TIMED_OUT_SHARE * timeout_ns)
    return bool(np.any(has_timed_out & (asked_ns - calls_ns <= timeout_ns + _NOTABLE_NS)))


def _add_aftermath(outage: OutageRow, account: Account) -> None:
    """Add for how long a node's process did not run, and by how much the outage outlasted a fault."""
    start_ns, stop_ns = account.locate(outage)
    halts = (each for each in (*account.log.downtimes, *account.log.pauses) if each.node == outage["node"])
    halted_ns = sum(max(min(each.stop_ns or stop_ns, stop_ns) - max(each.start_ns, start_ns), 0) for each in halts)
    outage["halted_ms"] = round(halted_ns / 1e6, 1)

    faults = [each for each in account.faults if each.has_acted and each.overlaps(start_ns, stop_ns)]
    longest = max(_list_aftermaths(faults, stop_ns), default=None)
    if longest is None or longest.length_ns < _NOTABLE_NS:
        return
    outage["outlasted"] = longest.healed_fault
    outage["after_heal_ms"] = round((stop_ns - longest.heal_ns) / 1e6, 1)
    if longest.next_fault:
        outage["next_fault"] = longest.next_fault


def _list_aftermaths(faults: Sequence[Fault], stop_ns: int) -> Iterator[_Aftermath]:
    """Yield the times after the faults of an outage that ends at ``stop_ns``."""
    for fault in faults:
        if (heal_ns := fault.stop_ns) is None:
            continue
        remaining = [(each.start_ns, each.name) for each in faults if (each.stop_ns or NEVER) > heal_ns]
        until_ns, next_fault = min(remaining, default=(stop_ns, ""))
        if until_ns > heal_ns:
            yield _Aftermath(until_ns - heal_ns, heal_ns, fault.name, next_fault)


def _add_backoff(outage: OutageRow, account: Account, stalls: Sequence[Stall]) -> None:
    """Add how long after the heal TCP first tried again on the slowest stream between the node and a leader."""
    start_ns, stop_ns = account.locate(outage)
    heal_ns = stop_ns - round(outage["after_heal_ms"] * 1e6)
    until_ns = NEVER if outage.get("at_least") else stop_ns
    leaders = {each.node for each in account.raft.leaders if each.latest_ns < stop_ns and each.last_sign_ns > start_ns}
    retries_ns = [
        stall.stop_ns
        for stall in stalls
        if outage["node"] in (stall.source, stall.target)
        and leaders & {stall.source, stall.target}
        and stall.previous_try_ns <= heal_ns
        and heal_ns + _NOTABLE_NS <= stall.stop_ns <= until_ns
    ]
    if retries_ns:
        outage["backoff_ms"] = round((max(retries_ns) - heal_ns) / 1e6, 1)
