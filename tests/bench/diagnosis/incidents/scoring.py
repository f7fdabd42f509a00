"""Decides whether the answer of ``raftmon explain --json`` matches the truth of an incident."""

from __future__ import annotations

from enum import StrEnum
from typing import Any

from tests.bench.diagnosis.incidents.cases import HEALTHY, Incident
from tests.bench.diagnosis.incidents.record import Recording

MAX_CAUSES = 3
ACCEPTED_CAUSES = {
    "host-down": {"unreachable"},
    "process-down": {"dead"},
    "crash-loop": {"dead"},
    "frozen": {"paused"},
    "pauses": {"paused", "slow-process"},
    "cpu": {"slow-process"},
    "slow-disk": {"slow-disk", "slow-leader-disk"},
    "no-space": {"alarm"},
    "clock": {"clock"},
    "cluster-id": {"cluster-id"},
    "removed": {"removed-member"},
    "moved": {"moved"},
    "not-listening": {"refused"},
    "firewall": {"refused"},
    "dns": {"unresolved"},
    "partition": {"unreachable"},
    "flapping": {"unreachable"},
    "mtu": {"mtu"},
    "loss": {"packet-loss", "one-way-loss"},
    "latency": {"slow-link"},
    "bandwidth": {"narrow-link"},
    "snapshot-failure": {"snapshot"},
    "certificate": {"certificate"},
    "scheme-mismatch": {"tls-mismatch"},
}
"""For each true cause, the causes of ``explain`` that name it."""
_SYMPTOMS = {"unexplained", "missing", "no-leader", "behind"}
"""Findings that say what is abnormal, but not why."""


class Outcome(StrEnum):
    """How an answer compares with the truth. All but the first are misses."""

    RIGHT = "right"
    CALLED_HEALTHY = "called healthy"
    WRONG_CAUSE = "wrong cause"
    WRONG_MEMBER = "wrong member"
    WRONG_CONDITION = "wrong line"
    NOT_KNOWN = "not known"
    FALSE_FINDING = "false finding"


def _name_member(recording: Recording, label: str) -> str:
    addresses = [*recording["addresses"].items(), *recording["moved_to"].items()]
    return next((name for name, address in addresses if address == label.partition(":")[0]), label)


def _has_right_condition(incident: Incident, answer: dict[str, Any]) -> bool:
    """Whether the first line says "no quorum" if, and only if, the quorum was lost.

    One member's capture may show only that this member reaches no majority.
    """
    if incident.quorum == "lost" and "reached no majority" in answer.get("headline", ""):
        return True
    right = {"kept": {"degraded"}, "lost": {"no-quorum"}, "unsteady": {"degraded", "no-quorum"}}
    return answer["condition"] in right[incident.quorum]


def judge(incident: Incident, recording: Recording, answer: dict[str, Any] | None) -> Outcome:
    """Judge a trouble by its first line and finding, and a control by all. ``answer`` is None for a refusal."""
    if answer is None:
        return Outcome.NOT_KNOWN
    if not answer["findings"]:
        if answer.get("condition", HEALTHY) != HEALTHY:
            return Outcome.NOT_KNOWN
        return Outcome.RIGHT if incident.cause == HEALTHY else Outcome.CALLED_HEALTHY
    if incident.cause == HEALTHY:
        return Outcome.FALSE_FINDING

    if not _has_right_condition(incident, answer):
        return Outcome.WRONG_CONDITION

    first = answer["findings"][0]
    causes = {first["cause"], *first["alternatives"]}
    if causes <= _SYMPTOMS or len(causes) > MAX_CAUSES:
        return Outcome.NOT_KNOWN
    if not causes & ACCEPTED_CAUSES[incident.cause]:
        return Outcome.WRONG_CAUSE

    accused = {_name_member(recording, label) for label in first.get("members") or [first["member"]]}
    culprits = set(recording["culprits"])
    if incident.steps == "cut_from_leader":  # neither end of one broken link is more at fault
        culprits.add(recording["leader"])
    return Outcome.RIGHT if accused <= culprits else Outcome.WRONG_MEMBER
