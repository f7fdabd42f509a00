"""Chooses the warnings that an attached monitor prints while it runs. Each problem is reported once."""

from __future__ import annotations

import math
from collections.abc import Iterator

from raftmon.driver.analysis.results.rule_outcomes import (
    describe_idle_rules,
    find_rule_shortfalls,
    is_encrypted,
)
from raftmon.monitor.fidelity import list_disturbances_so_far
from raftmon.monitor.packets.tls_share import ENCRYPTED
from raftmon.monitor.stored_counters import Counters

NO_PACKETS = "no packet between the nodes reached the monitor: check the addresses of --node, and the iptables rules"

PATIENCE_S = 10.0
"""How long packets, messages or a rule's matches may be absent before that is reported."""


class LiveWarnings:
    """Remembers which problems were reported, and since when something has been absent."""

    def __init__(self) -> None:
        self._reported: set[str] = set()
        self._absent_since_s: dict[str, float] = {}

    def find_new(self, counters: Counters, now_s: float) -> list[str]:
        """Return the warnings that these counters of a live monitor add to the earlier ones."""
        problems = dict(_find_problems(counters))

        # An absence becomes a problem only if it lasts. Its timer restarts if it ends in between.
        absences = dict(_find_absences(counters))
        self._absent_since_s = {subject: self._absent_since_s.get(subject, now_s) for subject in absences}
        for subject, sentence in absences.items():
            if now_s - self._absent_since_s[subject] >= PATIENCE_S:
                problems[subject] = f"for {PATIENCE_S:g} s, {sentence}"

        warnings = [sentence for subject, sentence in problems.items() if subject not in self._reported]
        self._reported.update(problems)
        return warnings


def _find_problems(counters: Counters) -> Iterator[tuple[str, str]]:
    """Yield (subject, sentence) for everything that has gone wrong."""
    if is_encrypted(counters):
        yield "tls", f"{ENCRYPTED}; only packet rules work"

    for shortfall in find_rule_shortfalls(counters):
        yield shortfall.subject, shortfall.sentence

    for disturbance in list_disturbances_so_far(counters, math.inf):
        yield disturbance.subject, disturbance.sentence


def _find_absences(counters: Counters) -> Iterator[tuple[str, str]]:
    """Yield (subject, sentence) for everything that is expected and has not happened yet."""
    if not counters.packets:
        yield "packets", NO_PACKETS
        return

    decoded = counters.decoded
    if decoded.get("packets") and not decoded.get("messages") and not is_encrypted(counters):
        yield "messages", "no Raft message was decoded: check --system, and the ports of --node"

    for name, sentence in describe_idle_rules(counters).items():
        yield f"{name} idle", sentence
