"""Decides whether a trouble lasts until the recording ends, or is over."""

from __future__ import annotations

from enum import Enum, auto

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.trouble import Trouble
from raftmon.driver.analysis.health.symptoms.symptom import SILENCES, Sign
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, PROMPT_S, RELAPSE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_EXACT = (*SILENCES, Sign.MOST_PEERS_UNHEARD)


class TroubleCourse(Enum):
    """How a trouble stands when the recording ends."""

    ONGOING = auto()
    OVER = auto()
    UNCERTAIN = auto()  # its signs have stopped, but may come back


def _has_recovered(traffic: PeerTraffic, trouble: Trouble) -> bool:
    """Whether the members did after a trouble what it had kept them from, however late in the recording."""
    start_s, end_s = trouble.period
    if trouble.episodes > 1:
        return False
    if trouble.cause is Cause.MTU and trouble.symptom.link in traffic.links:
        sent = traffic.links[trouble.symptom.link]
        acked_s = sent.acked_s[sent.ip_size >= trouble.symptom.size_bytes]
        return bool(((acked_s >= end_s - PROMPT_S) & (acked_s <= traffic.period.end_s)).any())

    silent_since_s = min((start_s + end_s) / 2, end_s - STALL_S / 2)
    were_silent = all(traffic.find_next_reply_s(each, silent_since_s) >= end_s - PROMPT_S for each in trouble.members)
    have_replied = all(traffic.find_next_reply_s(each, end_s) <= traffic.period.end_s for each in trouble.members)
    return were_silent and have_replied


def find_course(traffic: PeerTraffic, trouble: Trouble) -> TroubleCourse:
    """Return whether a trouble lasts until the recording ends, or is over."""
    quiet_s = traffic.period.end_s - trouble.period.end_s
    if trouble.is_logged or trouble.has_left or trouble.cause is Cause.NO_LEADER:
        return TroubleCourse.OVER if quiet_s > 0 else TroubleCourse.ONGOING

    is_one_silence = trouble.symptom.sign in _EXACT and trouble.symptom.period.length_s > trouble.period.length_s / 2
    if is_one_silence:
        if quiet_s <= 0:
            return TroubleCourse.ONGOING
        return TroubleCourse.OVER if _takes_part(traffic, trouble) else TroubleCourse.UNCERTAIN

    is_healed = bool(trouble.injections) and all(each.stop_ns for each in trouble.injections)
    is_exact = trouble.cause.traits.ends_with_recovery
    if quiet_s <= (PROMPT_S if is_exact else min(2 * STALL_S, trouble.period.length_s / 4)):
        if not _has_recovered(traffic, trouble):
            return TroubleCourse.ONGOING
        is_exact = True
    elif trouble.episodes > 1 or not _takes_part(traffic, trouble):
        return TroubleCourse.UNCERTAIN
    is_final = is_exact and not trouble.symptom.waits  # stalls come back
    return TroubleCourse.OVER if is_final or is_healed or quiet_s > RELAPSE_S else TroubleCourse.UNCERTAIN


def _takes_part(traffic: PeerTraffic, trouble: Trouble) -> bool:
    """Whether a member answers a leader at the end. If the recording cannot show that, the member must keep running."""
    afterwards = Interval(trouble.period.end_s, traffic.period.end_s)
    ending = afterwards.clip(traffic.ending)
    if traffic.rhythms and traffic.shows_link(trouble.member, traffic.last_leader or trouble.member):
        since_s = ending.start_s if traffic.is_etcd else afterwards.start_s
        return traffic.find_next_reply_s(trouble.member, since_s) <= ending.end_s
    life = traffic.signs_of_life.get(trouble.member)
    return life is not None and bool(life.during(ending)) and afterwards.length_s >= KEEPALIVE_S
