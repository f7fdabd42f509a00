"""When a rule was active. The witness knows each end only within bounds, and gives raftmon the benefit of the doubt."""

from __future__ import annotations

from typing import NamedTuple

from tests.witness.messages import MS, NEVER, S
from tests.witness.pairing import Message, Pairing
from tests.witness.rules import Given, Rule

TRIGGER_EVENT = "trigger-fired"
_EDGE_NS = 5 * MS


class Window(NamedTuple):
    earliest_start_ns: int
    latest_start_ns: int
    earliest_stop_ns: int
    latest_stop_ns: int

    def may_cover(self, message: Message) -> bool:
        if self.earliest_start_ns >= NEVER:
            return False
        return self.earliest_start_ns <= message.passed_ns and message.sent.time_ns <= self.latest_stop_ns

    def must_cover(self, message: Message) -> bool:
        return self.latest_start_ns < message.sent.time_ns and message.passed_ns < self.earliest_stop_ns


def find_window(run: Pairing, rule: Rule) -> Window:
    recording = run.recording
    match rule.given:
        case Given.PYTHON:
            window = Window(0, recording.zero_ns, NEVER, NEVER)  # a rule that hinders the start is suspended
        case Given.FLAG:
            start_ns, stop_ns = (recording.zero_ns + round(at_s * S) for at_s in rule.window_s)
            known_ns = max(start_ns + _EDGE_NS, recording.find_event_ns("clock-began"))
            window = Window(start_ns - _EDGE_NS, known_ns, stop_ns - _EDGE_NS, stop_ns + _EDGE_NS)
        case Given.SOCKET:
            window = Window(*recording.find_change_ns("add", rule.name), *recording.find_change_ns("remove", rule.name))
        case Given.TRIGGER:
            cause_ns = min((message.sent.time_ns for message in list_causes(run, rule)), default=NEVER)
            fired_ns = recording.find_event_ns(TRIGGER_EVENT)
            length_ns = round(rule.length_s * S)
            window = Window(cause_ns, fired_ns, cause_ns + length_ns, fired_ns + length_ns)

    return window._replace(
        earliest_stop_ns=min(window.earliest_stop_ns, run.work_end_ns),
        latest_stop_ns=min(window.latest_stop_ns, recording.find_event_ns("rules-lifted")),
    )


def list_causes(run: Pairing, rule: Rule) -> list[Message]:
    """Return the messages that may have fired a rule's trigger."""
    assert rule.trigger is not None
    armed_ns, _ = run.recording.find_change_ns("add", rule.name)
    return [message for message in run.messages if message.passed_ns > armed_ns and rule.trigger.matches(message.sent)]
