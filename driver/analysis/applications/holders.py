"""Groups the reported actions of instances into tenures, and has the lock checker compare them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from raftmon.driver.checkers.lock import Lock
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.applications import ApplicationEvent, EventKind
from raftmon.setup.util.grouping import group_pairs


@dataclass(slots=True)
class LockTenure:
    """The actions of one instance under one acquisition of a lock. It lasts from the first action to the last."""

    instance: str
    lock: str
    token: int | None
    hold_id: str
    actions: list[ApplicationEvent] = field(default_factory=list)

    @property
    def start_ns(self) -> int:
        """When the first action was reported."""
        return self.actions[0].time_ns

    @property
    def stop_ns(self) -> int:
        """When the last action was reported."""
        return self.actions[-1].time_ns

    @property
    def label(self) -> str:
        """The instance with its token, such as ``c1 (token 7)``."""
        return self.instance if self.token is None else f"{self.instance} (token {self.token})"


@dataclass(frozen=True, slots=True)
class HolderConflict:
    """``stale`` acted at ``time_ns``, although ``successor`` had begun. ``anomaly`` is the lock checker's name."""

    anomaly: str
    stale: LockTenure
    successor: LockTenure
    time_ns: int

    @property
    def is_within_instance(self) -> bool:
        """Whether both holders are in one instance, and differ by their ids."""
        return self.stale.instance == self.successor.instance and self.stale.hold_id != self.successor.hold_id

    def name_holder(self, tenure: LockTenure) -> str:
        """Return the label of one of the two holders, with its id if nothing else tells them apart."""
        if self.stale.label == self.successor.label and tenure.hold_id:
            return f"{tenure.instance} (id {tenure.hold_id})"
        return tenure.label

    def describe(self) -> str:
        """Return the conflict as a sentence without a full stop."""
        stale = self.stale
        if self.anomaly == "duplicate-token":
            return f"{stale.instance} and {self.successor.instance} both held {stale.lock} with token {stale.token}"
        late_s = (self.time_ns - self.successor.start_ns) / 1e9
        last_s = (stale.stop_ns - self.successor.start_ns) / 1e9
        when = f"as late as {last_s:.3f} s" if last_s - late_s >= 0.001 else f"{late_s:.3f} s"
        return (
            f"{self.name_holder(stale)} acted as the holder of {stale.lock} {when} "
            f"after {self.name_holder(self.successor)} took over"
        )


def collect_tenures(events: Iterable[ApplicationEvent]) -> list[LockTenure]:
    """Group the actions into tenures, one per acquisition of a lock, in the order of their first action.

    A token identifies a tenure for the whole run. A tenure without one ends with a release or a restart.
    """
    tenures = []
    with_token: dict[tuple[str, str, int], LockTenure] = {}
    without_token: dict[str, dict[str, dict[str, LockTenure]]] = {}  # by instance, lock and id
    for event in events:
        locks = without_token.setdefault(event.instance, {})
        if event.kind is EventKind.STARTED:
            locks.clear()
        elif event.kind is EventKind.RELEASED and event.hold_id:
            locks.get(event.lock, {}).pop(event.hold_id, None)
        elif event.kind is EventKind.RELEASED:
            locks.pop(event.lock, None)
        elif event.kind is EventKind.HOLDER:
            # Continue the tenure if it is known, else begin this new one.
            tenure = LockTenure(event.instance, event.lock, event.token, event.hold_id)
            if event.token is None:
                tenure = locks.setdefault(event.lock, {}).setdefault(event.hold_id, tenure)
            else:
                tenure = with_token.setdefault((event.instance, event.lock, event.token), tenure)

            if not tenure.actions:
                tenures.append(tenure)
            tenure.actions.append(event)
    return sorted(tenures, key=lambda tenure: tenure.start_ns)


def measure_overlap_ms(tenures: Iterable[LockTenure]) -> float:
    """Return for how long one lock had several holders in all, of the lock for which that time is longest."""
    totals_ns = [0]
    for of_lock in group_pairs((tenure.lock, tenure) for tenure in tenures).values():
        edges = sorted(edge for tenure in of_lock for edge in ((tenure.start_ns, 1), (tenure.stop_ns, -1)))
        holders = total_ns = 0
        for (time_ns, change), (next_ns, _) in pairwise(edges):
            holders += change
            if holders > 1:
                total_ns += next_ns - time_ns
        totals_ns.append(total_ns)
    return max(totals_ns) / 1e6


def measure_vacancy_ms(tenures: Iterable[LockTenure], end_ns: int | None = None) -> float:
    """Return the longest time in which nobody acted as the holder of a lock, from its first action until ``end_ns``.

    The gaps between the tenures would not do, because a holder that is paused or waits for the cluster does no work.
    """
    longest_ns = 0
    for of_lock in group_pairs((tenure.lock, tenure) for tenure in tenures).values():
        times_ns = sorted(action.time_ns for tenure in of_lock for action in tenure.actions)
        for earlier_ns, later_ns in pairwise([*times_ns, end_ns or 0]):
            longest_ns = max(longest_ns, later_ns - earlier_ns)
    return longest_ns / 1e6


def find_conflicts(tenures: Sequence[LockTenure]) -> list[HolderConflict]:
    """Return the first conflicts in the order of time, one for each pair of tenures."""
    operations = _make_operations(tenures)
    result = Lock(expires=True).check(History(operations))

    conflicts: dict[frozenset[int], HolderConflict] = {}
    for finding in result.details["examples"]:
        # The number of a process is the index of its tenure, so the lower one began first.
        pair = frozenset(operations[index].process for index in finding["operations"])
        if pair not in conflicts:
            conflicts[pair] = _make_conflict(finding, tenures[min(pair)], tenures[max(pair)])
    return sorted(conflicts.values(), key=lambda conflict: conflict.time_ns)


def _make_operations(tenures: Sequence[LockTenure]) -> list[Operation]:
    """Return a history in which each tenure is a process. Only its first and its latest action can decide."""
    operations: list[Operation] = []
    for process, tenure in enumerate(tenures):
        first = tenure.actions[0]
        latest = max(tenure.actions, key=_earliest_ns)
        for function, action in (("acquire", first), ("guarded", first), ("guarded", latest)):
            operation = Operation(
                process=process,
                f=function,
                key=tenure.lock,
                value=tenure.token,
                call_ns=_earliest_ns(action),
                return_ns=action.time_ns,
                outcome=Outcome.OK,
                index=len(operations),
            )
            operations.append(operation)
    return operations


def _earliest_ns(action: ApplicationEvent) -> int:
    return action.time_ns if action.earliest_ns is None else action.earliest_ns


def _make_conflict(finding: Mapping[str, Any], stale: LockTenure, successor: LockTenure) -> HolderConflict:
    """Return a finding of the lock checker as a conflict, timed by the first action after the takeover."""
    # An instance may be deposed before its first action. Then only its token shows that it is the older holder.
    if stale.token is not None and successor.token is not None and stale.token > successor.token:
        stale, successor = successor, stale

    late_times_ns = (action.time_ns for action in stale.actions if _earliest_ns(action) >= successor.start_ns)
    both_begun_ns = max(stale.start_ns, successor.start_ns)
    return HolderConflict(finding["name"], stale, successor, time_ns=next(late_times_ns, both_begun_ns))
