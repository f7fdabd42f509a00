"""All checks of recorded messages: the tracker, the invariants, and the properties of single nodes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any

from raftmon.monitor.raft.cluster_state import ClusterChange
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.conformance.rules import RULES, UNSEEN, WHOLE_RECORD
from raftmon.monitor.raft.directory import Incarnations
from raftmon.monitor.raft.inferences import describe_doubts, list_doubted
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.raft.tracker import Tracker
from raftmon.monitor.raft.treatment import Treatment
from raftmon.monitor.raft.variant import Variant
from raftmon.monitor.raft.violations import LIMITS, Violation
from raftmon.setup.speedups.loader import fastest

_MIN_REPORTED_S = 0.1


def describe_unchecked_rules(found: Mapping[str, Any], first_ns: int) -> str:
    """Say how many properties went unchecked, and why, from ``not_asked`` and the first message's time."""
    seconds = max(0, found["since_ns"] - first_ns) / 1e9
    until = f"only checked in the first {seconds:.1f} s" if seconds >= _MIN_REPORTED_S else "not checked"
    return f"{len(found['rules'])} of {len(RULES)} per-node properties were {until}: {found['why']}"


def list_never_at_stake(summary: Mapping[str, Any]) -> list[str]:
    """Return the properties that apply to the recorded system, and that no node had an occasion to break.

    ``summary`` is that of ``MessageChecks``, or a recording's metadata. Empty if the recording has no such counts.
    """
    conformance = summary.get("conformance") or {}

    # A property is not checked if the recording has gaps, or if the codec is unsure of a field that it needs.
    skipped_for_gaps = (conformance.get("not_asked") or {}).get("rules", ())
    unchecked = {*skipped_for_gaps, *list_doubted(summary)}
    return [name for name, count in count_occasions(summary).items() if count == 0 and name not in unchecked]


def count_occasions(summary: Mapping[str, Any]) -> dict[str, int]:
    """Return how often a node could have broken each property that applies to the recorded system."""
    results = {**(summary.get("invariants") or {}), **(summary.get("conformance") or {}).get("rules", {})}
    return {name: result["at_stake"] for name, result in results.items() if result.get("at_stake") is not None}


def describe_coverage(summary: Mapping[str, Any]) -> list[str]:
    """Return clauses about the properties that could not be checked on a recording."""
    # A property is excused if raftmon itself forged or changed a message on which it relies.
    excused = (summary.get("conformance") or {}).get("excused", {})
    clauses = [f"{rule} was not checked after {reason}" for rule, reason in excused.items()]
    return [*clauses, *describe_left_out(summary), *describe_doubts(summary)]


def describe_left_out(summary: Mapping[str, Any]) -> list[str]:
    """Return one clause for each premise in doubt, with the properties or kinds of messages that it concerns."""
    subjects: dict[str, list[str]] = {}
    for subject, where in (summary.get("conformance") or {}).get("left_out", {}).items():
        subjects.setdefault(where, []).append(subject)

    clauses = []
    for where, names in subjects.items():
        verb = "was" if len(names) == 1 else "were"
        clauses.append(f"{', '.join(names)} {verb} not checked {where}")
    return clauses


class MessageChecks:
    """Checks messages in their recorded order.

    ``renamed`` and ``incarnations`` are as in ``InvariantChecker``, ``variants`` as in ``ConformanceChecker``.
    """

    def __init__(
        self,
        renamed: Mapping[str, str] | None = None,
        incarnations: Incarnations | None = None,
        variants: Mapping[str, Variant] = MappingProxyType({}),
    ) -> None:
        self.tracker = fastest(Tracker)()
        # The decoder appends to this list the names that a new node has taken over.
        self._replaced: list[str] = incarnations.replaced if incarnations is not None else []
        self.conformance = fastest(ConformanceChecker)(renamed, incarnations, variants)

    def feed(
        self, message: RaftMessage, treatment: Treatment | None, delivered: bool | None
    ) -> tuple[Sequence[ClusterChange], Sequence[Violation]]:
        """Return the changes in the cluster that a message shows, and the properties of Raft that it violates.

        ``treatment`` is what the monitor did to it. ``delivered`` is whether it arrived, or
        None if that is unknown.
        """
        while self._replaced:
            self.tracker.replaced(self._replaced.pop())
        changes = self.tracker.feed(message, delivered is not False)
        return changes, self.conformance.feed(message, treatment)

    def summary(self) -> dict[str, Any]:
        """Return for each property how often it was checked and violated, and what it cannot detect.

        ``at_stake`` counts the occasions to violate it. It is None if the property does not apply to the system.
        """
        checker = self.conformance

        # The properties in WHOLE_RECORD are not checked from the first gap in the recording on.
        since_ns, why = checker.missing or (0, "")
        why = why or "the sender or receiver of a message is unknown"
        not_asked = {"rules": list(WHOLE_RECORD), "since_ns": since_ns, "why": why}

        broken = Counter(violation.invariant for violation in checker.violations)
        at_stake = checker.stakes.totals(checker.checked, broken)

        def describe(name: str, blind_spot: str) -> dict[str, Any]:
            return {
                "checked": checker.checked[name],
                "broken": broken[name],
                "not_visible": blind_spot,
                "at_stake": at_stake.get(name),
            }

        invariants = {name: describe(name, blind_spot) for name, blind_spot in LIMITS.items()}
        rules = {name: describe(name, blind_spot) for name, blind_spot in UNSEEN.items()}
        return {
            "violations": len(checker.violations),
            "entries_forgotten": checker.forgotten,
            "invariants": invariants,
            "conformance": {
                "complete": checker.complete,
                "not_asked": None if checker.complete else not_asked,
                "deviations": checker.deviations,
                "excused": checker.tampering.exempted,
                "left_out": checker.left_out,
                "unproven": sorted(checker.unproven),
                "rules": rules,
            },
        }
