"""Decides whether a problem lasts until the recording ends, or is over."""

from __future__ import annotations

from enum import Enum, auto

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.observations.observation import SILENCES, Sign
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, PROMPT_S, RELAPSE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_EXACT = (*SILENCES, Sign.ALL_PEERS_UNHEARD)


class Course(Enum):
    """How a problem stands when the recording ends."""

    ONGOING = auto()
    OVER = auto()
    UNCERTAIN = auto()  # its signs have stopped, but may come back


def _has_recovered(traffic: PeerTraffic, explanation: Explanation) -> bool:
    """Whether the members did after a problem what it had kept them from, however late in the recording."""
    start_s, end_s = explanation.period
    if explanation.episodes > 1:
        return False
    if explanation.cause is Cause.MTU and explanation.observation.link in traffic.links:
        sent = traffic.links[explanation.observation.link]
        acked_s = sent.acked_s[sent.ip_size >= explanation.observation.size_bytes]
        return bool(((acked_s >= end_s - PROMPT_S) & (acked_s <= traffic.period.end_s)).any())

    silent_since_s = min((start_s + end_s) / 2, end_s - STALL_S / 2)
    were_silent = all(
        traffic.find_next_reply_s(each, silent_since_s) >= end_s - PROMPT_S for each in explanation.members
    )
    have_replied = all(traffic.find_next_reply_s(each, end_s) <= traffic.period.end_s for each in explanation.members)
    return were_silent and have_replied


def find_course(traffic: PeerTraffic, explanation: Explanation) -> Course:
    """Return whether a problem lasts until the recording ends, or is over."""
    quiet_s = traffic.period.end_s - explanation.period.end_s
    if explanation.is_logged or explanation.has_left or explanation.cause is Cause.NO_LEADER:
        return Course.OVER if quiet_s > 0 else Course.ONGOING

    is_one_silence = (
        explanation.observation.sign in _EXACT
        and explanation.observation.period.length_s > explanation.period.length_s / 2
    )
    if is_one_silence:
        if quiet_s <= 0:
            return Course.ONGOING
        return Course.OVER if _takes_part(traffic, explanation) else Course.UNCERTAIN

    is_healed = bool(explanation.injections) and all(each.stop_ns for each in explanation.injections)
    is_exact = explanation.cause.traits.ends_with_recovery
    if quiet_s <= (PROMPT_S if is_exact else min(2 * STALL_S, explanation.period.length_s / 4)):
        if not _has_recovered(traffic, explanation):
            return Course.ONGOING
        is_exact = True
    elif explanation.episodes > 1 or not _takes_part(traffic, explanation):
        return Course.UNCERTAIN
    is_final = is_exact and not explanation.observation.waits  # stalls come back
    return Course.OVER if is_final or is_healed or quiet_s > RELAPSE_S else Course.UNCERTAIN


def _takes_part(traffic: PeerTraffic, explanation: Explanation) -> bool:
    """Whether a member answers a leader at the end. If the recording cannot show that, the member must keep running."""
    afterwards = Interval(explanation.period.end_s, traffic.period.end_s)
    ending = afterwards.clip(traffic.ending)
    if traffic.rhythms and traffic.shows_link(explanation.member, traffic.last_leader or explanation.member):
        since_s = ending.start_s if traffic.is_etcd else afterwards.start_s
        return traffic.find_next_reply_s(explanation.member, since_s) <= ending.end_s
    life = traffic.signs_of_life.get(explanation.member)
    return life is not None and bool(life.during(ending)) and afterwards.length_s >= KEEPALIVE_S
