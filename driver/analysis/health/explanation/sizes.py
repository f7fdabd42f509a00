"""Decides whether an interference is large enough for an observation. A delay of 5 ms explains no cut."""

from __future__ import annotations

import numpy as np

from raftmon.driver.analysis.health.columns.series import Delays, Interval
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.explanation.candidates import CAUSES
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.holds import measure_packet_holds
from raftmon.driver.analysis.health.visibility.timing import RECURRENCE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.monitor.raft.treatment import RuleEffect

_SLACK = 4  # an interference acts in two directions, and a measurement may be twice too large
_OVERTAKING_S = 0.001  # more than the error of a recorded delay
_SILENCING_S = 0.1  # a shorter delay cannot look like a silence or a loss


def find_least_delay_s(observation: Observation) -> float:
    """Return the shortest delay of packets or messages that can produce an observation."""
    if observation.sign in (Sign.HELD_MESSAGES, Sign.HELD_PACKETS):
        return 0
    if observation.delay_s:
        return observation.delay_s / _SLACK
    return _SILENCING_S


def find_held_packets(traffic: PeerTraffic, observation: Observation) -> Observation | None:
    """Return what the monitor did on an observation's link, or on its member's links, if that can produce it."""
    period = Interval(observation.period.start_s - STALL_S / 2, observation.period.end_s)
    ends = set(observation.link or [observation.member])
    held = {}
    for link, sent in traffic.links.items():
        if ends <= set(link):
            late = sent.during(Interval(period.start_s - RECURRENCE_S, period.end_s))
            late = _select_harmful(late, observation)
            if late := late[measure_packet_holds(late).ends.time_s > period.start_s]:
                held[link] = late
    if not held:
        return None

    holds = {link: measure_packet_holds(late) for link, late in held.items()}
    if observation.link and CAUSES[observation.sign][0].traits.mechanisms:
        is_enough = not observation.loss or _outnumber(sum(map(len, held.values())), observation)
    else:
        is_enough = _fill_waits(Delays.merge(list(holds.values())), observation)
    if not is_enough:
        return None

    link = max(holds, key=lambda each: holds[each].measure_cover_s(period))
    action = RuleEffect.DROP if np.isinf(held[link].held_s).mean() > 1 / 2 else RuleEffect.DELAY
    span = Interval(held[link].period.start_s, min(float(holds[link].ends.time_s.max()), period.end_s))
    return Observation(Sign.HELD_PACKETS, span, held[link].cite(), member=observation.member, link=link, action=action)


def _select_harmful(sent: Segments, observation: Observation) -> Segments:
    """Return the packets that were held for long enough. TCP also takes one for lost that others overtake."""
    is_harmful = sent.held_s >= find_least_delay_s(observation)
    if 0 < observation.loss < 1:
        released_s = sent.time_s + sent.held_s
        is_harmful |= released_s > np.minimum.accumulate(released_s[::-1])[::-1] + _OVERTAKING_S
    return sent[is_harmful]


def is_due_to_held_messages(traffic: PeerTraffic, observation: Observation) -> bool:
    """Whether rules held back enough messages of an observation's members, and for long enough."""
    parts = [each.holds for each in traffic.held_messages if not observation.ends.isdisjoint(each.link)]
    if not parts:
        return False
    period = observation.period.widen(STALL_S)
    holds = Delays.merge(parts).during(Interval(-np.inf, period.end_s))
    holds = holds[(holds.delay_s >= find_least_delay_s(observation)) & (holds.ends.time_s > period.start_s)]
    return bool(holds) and _fill_waits(holds, observation)


def _outnumber(holds: int, observation: Observation) -> bool:
    """Whether there is a hold for at least every second event of an observation, such as a retransmission."""
    return observation.evidence is None or 2 * holds >= observation.evidence.times


def _fill_waits(holds: Delays, observation: Observation) -> bool:
    """Whether there is a hold for most delays, or during most of a silence or its onset. Raft recovers slowly."""
    period = observation.period
    if holds.measure_cover_s(period) > period.length_s / 2:
        return True
    if observation.delay_s:
        return _outnumber(len(holds), observation)
    onset = Interval(period.start_s, period.start_s).widen(STALL_S / 2)
    return holds.measure_cover_s(onset) > onset.length_s / 3
