"""Checks the assumptions on which every verdict depends.

A broken assumption makes a valid verdict *unknown*. Whether an *invalid* verdict remains depends on the assumption. If
the history is not of the form that the checkers expect (two operations in flight in one process), their findings may be
artefacts. If only little was observed (no operation succeeded, the monitor lost packets), the findings are still
correct: see ``FINDINGS_STAND``.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

import numpy as np

from raftmon.driver.checkers.base import ASSUMPTIONS_NAME, FINDINGS_STAND, Result, Valid
from raftmon.driver.checkers.peers import APART_ADVICE, apart, apart_sentence
from raftmon.driver.checkers.zones.observations import CAS, FUNCTIONS, READ, WRITE, Observations, observe
from raftmon.driver.histories.history import (
    MONOTONIC,
    ONE_IN_FLIGHT,
    OUTCOME_OK,
    READABLE,
    TOLD,
    Columns,
    History,
    freeze,
    is_pair,
)
from raftmon.driver.histories.operation import LAST_READS, NEVER
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.fidelity import Disturbance, Spoils, count_unrecorded, find_disturbances, list_disturbances_so_far
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.shipped_files import locate

EMPTY = "the store is empty at the start"
UNIQUE = "written values are unique"
FIDELITY = "the monitor's fidelity"
NOT_EMPTY = "the history is not empty"
SUCCEEDED = "some operation succeeded"
ONE_CLUSTER = "the nodes are one cluster"


_LITTLE_SEEN = frozenset((NOT_EMPTY, SUCCEEDED, FIDELITY))
"""Assumptions that prevent a valid verdict if they are broken, but leave an invalid one unchanged."""

_RUN_AGAIN = "run it again"
_ADVICE = {
    NOT_EMPTY: "check a history with operations in it",
    READABLE: "fix or remove these lines, and check again",
    ONE_IN_FLIGHT: "give each concurrent client its own process id",
    MONOTONIC: "take all times from one monotonic clock",
    TOLD: "record what was written when it is invoked, not when it completes",
    EMPTY: "begin with an empty store, or say what it holds: raftmon check --initial",
    UNIQUE: "write each value once to a key",
}


class BrokenAssumption(NamedTuple):
    """A broken assumption: its name, the first example, and advice."""

    assumption: str
    sentence: str
    advice: str = ""


@dataclass(frozen=True, slots=True)
class Assumptions:
    """Checks what the other checkers assume about a history: valid if every assumption holds, otherwise unknown.

    ``recording`` is that of the history's run. By default it is read from the history's folder, if there is one.
    """

    name: str = ASSUMPTIONS_NAME
    recording: Recording | None = field(default=None, repr=False, compare=False)
    stops_by_itself: ClassVar[bool] = True
    linear: ClassVar[bool] = True
    """The check is much faster than reading the history, so ``check_safely`` starts no child process for it."""

    def check(self, history: History) -> Result:
        """Check every assumption."""
        broken = list(broken_assumptions(history, self.recording or Recording.of_history(history)))
        details: dict[str, Any] = {
            "broken": [{"assumption": violation.assumption, "sentence": violation.sentence} for violation in broken]
        }
        if not broken:
            return Result(Valid.YES, self.name, "valid: every assumption that could be checked holds", details)

        # If the only trouble is that too little was observed, the other checkers' findings are still correct.
        details[FINDINGS_STAND] = all(violation.assumption in _LITTLE_SEEN for violation in broken)
        descriptions = "; another is broken ".join(
            f"({violation.assumption}): {violation.sentence}" for violation in broken
        )
        advice = "; ".join(dict.fromkeys(violation.advice or _ADVICE[violation.assumption] for violation in broken))
        sentence = f"unknown: an assumption is broken {descriptions}"
        return Result(Valid.UNKNOWN, self.name, sentence, details).with_advice(advice)


def broken_assumptions(history: History, recording: Recording) -> Iterator[BrokenAssumption]:
    """Yield every assumption that does not hold for ``history``.

    Some assumptions hold only for runs of raftmon: an empty store, unique values, a monitor that lost nothing. They are
    checked only if the history is in a run's folder.
    """
    config = recording.config
    if not len(history):
        yield _explain_empty_history(config.clients_connected)
    elif not np.any(history.columns.outcome == OUTCOME_OK):
        error = _first_error(history.columns)
        reason = f"; the first error: {str(error)[:200]}" if error else ""
        failed = "its only operation did not" if len(history) == 1 else f"none of its {len(history):,} operations did"
        sentence = f"{failed}, so the system's data is unknown{reason}"
        advice = "record an operation that succeeds too, such as a read when the system serves"
        if config.settings.duration_s:  # a run, whose clients have tried throughout
            advice = "make sure that the system answers its clients, and run it again"
        yield BrokenAssumption(SUCCEEDED, sentence, advice)

    # The reader of the file has noted which assumption each of its problems breaks.
    for name in (READABLE, ONE_IN_FLIGHT, MONOTONIC, TOLD):
        problems = [problem for problem in history.problems if problem.breaks == name]
        if problems:
            more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
            yield BrokenAssumption(name, f"{problems[0]}{more}")
    if config.capture_gap:
        yield BrokenAssumption(READABLE, config.capture_gap, _RUN_AGAIN)

    # The user's programs do not promise unique values.
    if history.meta.folder is not None and config.settings.workload == "register" and not config.settings.programs:
        yield from _check_register_workload(history)
    if history.meta.folder is not None:
        yield from _check_one_cluster(recording)
        yield from _check_fidelity(history, recording)


def _explain_empty_history(were_connected: bool | None) -> BrokenAssumption:
    if were_connected is None:
        return BrokenAssumption(NOT_EMPTY, "it has no operation")
    if were_connected:
        sentence = "your program connected, but read and wrote no key, and watches and leases are not checked"
        return BrokenAssumption(NOT_EMPTY, sentence, "add a second --client that writes and reads keys")
    advice = f"let it connect to RAFTMON_ENDPOINTS ({locate('docs/applications.md')})"
    return BrokenAssumption(NOT_EMPTY, "your program sent the nodes no request that raftmon understands", advice)


def _first_error(columns: Columns) -> str | None:
    """Return the error of the earliest operation that has one."""
    errors = (columns.rare[row].get("error") for row in sorted(columns.rare))
    return next(filter(None, errors), None)


def _check_register_workload(history: History) -> Iterator[BrokenAssumption]:
    seen = observe(history.columns, history.meta.initial)
    yield from _check_unique_values(history.columns, seen)
    yield from _check_empty_start(history.columns, seen)


def _check_unique_values(columns: Columns, seen: Observations) -> Iterator[BrokenAssumption]:
    """Yield a broken assumption if the workload wrote a value twice to one key. A test's own clients may do that."""
    is_of_workload = columns.process < LAST_READS.start
    rows = np.flatnonzero(np.isin(seen.kind, (WRITE, CAS)) & is_of_workload)
    # One number for each pair of key and value.
    pairs = seen.key[rows] * len(seen.values) + seen.wrote[rows]
    order = np.argsort(pairs, kind="stable")
    repeats = np.flatnonzero(pairs[order][1:] == pairs[order][:-1])
    if len(repeats):
        first_row = int(rows[order[repeats[0]]])
        second_row = int(rows[order[repeats[0] + 1]])
        first = columns.operation(first_row)
        second = columns.operation(second_row)
        value = seen.values[int(seen.wrote[first_row])]
        yield BrokenAssumption(
            UNIQUE, f"{value!r} is written to {first.key!r} by operations {first.index} and {second.index}"
        )


def _check_empty_start(columns: Columns, seen: Observations) -> Iterator[BrokenAssumption]:
    """Yield a broken assumption if a value that no client sent was read before any change of its key was called."""
    reads = np.flatnonzero((seen.kind == READ) & (seen.saw != seen.initial))
    unexplained_reads = reads[~np.isin(seen.saw[reads], seen.wrote)].tolist()
    if not unexplained_reads:
        return

    sent: set[Any] = set()  # also by failed writes
    first_change_ns: dict[int, int] = {}
    replaced_ns: dict[int, int] = {}  # when each key had certainly lost its initial value
    kinds = [FUNCTIONS.get(name) for name in columns.f_names]
    for row, f in enumerate(columns.f.tolist()):
        if kinds[f] in (WRITE, CAS):
            value = columns.value[row]
            sent.add(freeze(value[1] if kinds[f] == CAS and is_pair(value) else value))
            first_change_ns.setdefault(int(columns.key[row]), int(columns.call_ns[row]))
            if columns.outcome[row] == OUTCOME_OK:
                key = int(columns.key[row])
                replaced_ns[key] = min(replaced_ns.get(key, NEVER), int(columns.return_ns[row]))

    invented_reads = [row for row in unexplained_reads if freeze(seen.values[int(seen.saw[row])]) not in sent]
    if any(seen.call_ns[row] > replaced_ns.get(int(seen.key[row]), NEVER) for row in invented_reads):
        return  # no initial value explains a read that follows a write, so the checkers' finding stands

    for row in invented_reads:
        value = seen.values[int(seen.saw[row])]
        if int(seen.return_ns[row]) < first_change_ns.get(int(seen.key[row]), NEVER):
            operation = columns.operation(row)
            saw = f"operation {operation.index} saw {value!r} on {operation.key!r}"
            yield BrokenAssumption(EMPTY, f"{saw} before any write began, and no client ever wrote that value")
            return


def _check_one_cluster(recording: Recording) -> Iterator[BrokenAssumption]:
    """Yield a broken assumption if the nodes never exchanged packets, unless the system needs no communication."""
    nodes = recording.config.nodes
    if len(nodes) < 2 or recording.config.peers_talk is False:
        return
    if recording.is_live:
        return  # its capture is not complete yet

    counters = recording.counters
    if not counters.links:
        return  # there was no monitor between the nodes

    if count_unrecorded(counters):
        return  # their data may be among the missing packets, which are reported

    groups = apart(list(nodes), counters.links, recording.folder.packets)
    if len(groups) > 1:
        yield BrokenAssumption(ONE_CLUSTER, apart_sentence(groups), APART_ADVICE)


def _check_fidelity(history: History, recording: Recording) -> Iterator[BrokenAssumption]:
    """Yield what made the recording incomplete, according to monitor.json. Slowness alone does not."""
    counters, settings = recording.counters, recording.settings
    if recording.is_live:  # its monitor has not ended, and need not have
        disturbances = list_disturbances_so_far(counters, math.inf)
    else:
        disturbances = disturbances_of(history, counters)
    # A test and a scenario have no planned duration, and check their history while the monitor runs.
    if not counters and settings.monitored and settings.duration_s:
        why = "there is no monitor.json: the run is still live, or was killed"
        disturbances = [Disturbance(Spoils.RECORD, f"the monitor left no counters behind ({why})", _RUN_AGAIN)]

    for disturbance in disturbances:
        if disturbance.spoils is Spoils.RECORD:
            yield BrokenAssumption(FIDELITY, disturbance.sentence, disturbance.advice)


def disturbances_of(history: History, counters: Counters) -> list[Disturbance]:
    """Return what disturbed the run of this history. Without counters, nothing is known to have."""
    if not counters:
        return []

    calls_ns = history.columns.call_ns
    ends_ns = history.columns.return_ns
    ends_ns = ends_ns[ends_ns != NEVER]
    length_ms = float(ends_ns.max() - calls_ns.min()) / 1e6 if len(ends_ns) else None
    return find_disturbances(counters, length_ms, int(calls_ns.min()) if len(calls_ns) else None)
