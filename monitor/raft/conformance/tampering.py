"""Knows which properties a correct node may seem to break after it got a message that the recording does not show.

The recording has what nodes sent. It lacks forged messages and the new content of rewritten ones, and it shows a
message as dropped although ``raftmon ctl deliver`` delivered it later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from raftmon.monitor.raft.conformance.rules import ALL_RULES
from raftmon.monitor.raft.rule_record import ANY_KIND
from raftmon.monitor.raft.treatment import RuleEffect, Treatment

FORGED = "forged"
REWRITTEN = "rewritten"
REDELIVERED = "delivered again"

_CHANGE_CONTENT = (RuleEffect.REWRITE, RuleEffect.REWRITE_PACKET, RuleEffect.INJECT_PACKET)


class Intervention(NamedTuple):
    """A message that was FORGED, REWRITTEN or REDELIVERED. ``kind`` is empty for bytes of any message."""

    time_ns: int
    how: str
    kind: str

    def explains(self, rule: str) -> bool:
        """Whether a correct node may seem to break this property afterwards."""
        record = ALL_RULES[rule]
        if self.how == REDELIVERED:
            return self.kind in record.relies_on_loss
        if not self.kind:
            return bool(record.relies_on_content)
        return self.kind in record.relies_on_content or ANY_KIND in record.relies_on_content


@dataclass(slots=True)
class Tampering:
    """The interventions in one recording.

    ``logged`` returns those in the run's event log, and is called only before a violation is reported. ``exempted``
    maps each property whose violation was not reported to the reason.
    """

    logged: Callable[[], Iterable[Intervention]] = list
    rewrites: dict[str, Intervention] = field(default_factory=dict)
    exempted: dict[str, str] = field(default_factory=dict)

    def add_rewrites(self, treatment: Treatment, time_ns: int) -> None:
        """Record the steps of a packet's treatment that gave its receiver other bytes than were sent."""
        for step in treatment.steps:
            if step.effect in _CHANGE_CONTENT:
                self.rewrites.setdefault(step.kind, Intervention(time_ns, REWRITTEN, step.kind))

    def exempts(self, rule: str, time_ns: int) -> bool:
        """Whether an intervention before ``time_ns`` explains a violation of this property."""
        if rule in self.exempted:
            return True

        for intervention in (*self.rewrites.values(), *self.logged()):
            if intervention.time_ns <= time_ns and intervention.explains(rule):
                self.exempted[rule] = f"a {intervention.kind or 'packet'} was {intervention.how}"
                return True
        return False
