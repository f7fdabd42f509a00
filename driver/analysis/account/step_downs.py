"""Works out when and why each leadership ended. A leader sends no message when it steps down."""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from raftmon.driver.analysis.account.altered import AlteredMessage
from raftmon.driver.analysis.account.bursts import RESPONSES, Burst, GroupTraffic, walk_back, walk_forward
from raftmon.driver.analysis.account.record import MOMENT_NS, Deposer, Reason, Role, RoleChange
from raftmon.driver.histories.operation import NEVER
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.util.events import RunStarted, Status

_PUNCTUAL_BEATS = 2.5  # a leader that was silent for no longer still led
_UNANSWERED_BEATS = 1.5


class _News(NamedTuple):
    """A message of a newer term, and when a leader received it."""

    received_ns: int
    deposer: Deposer
    packet: int


def add_step_downs(
    traffic: GroupTraffic, changes: Sequence[RoleChange], end_ns: int | None, *, uses_status: bool
) -> Iterator[RoleChange]:
    """Yield the roles of a process that ended at ``end_ns``, with the end of each leadership that it outlived."""
    ending = None
    for change, following in itertools.zip_longest(changes, changes[1:]):
        is_implied = ending is not None and (change.role, change.term) == (Role.UNKNOWN, ending.term)
        if not is_implied:
            yield change

        ending = None
        if change.role is Role.LEADER:
            ending = _find_step_down(traffic, change, following, end_ns or NEVER, uses_status=uses_status)
            ending = ending and _widen_for_late_requests(traffic, change, ending)
        if ending is None and following is None and change.role in (Role.LEADER, Role.CANDIDATE, Role.PRE_CANDIDATE):
            ending = _find_succession(traffic, change, end_ns or NEVER)
        if ending is not None:
            yield ending


def _find_succession(traffic: GroupTraffic, last: RoleChange, end_ns: int) -> RoleChange | None:
    """Return when another node took over from a leader or a candidate that was not heard of again."""
    least_term = last.term if last.role is Role.CANDIDATE else last.term + 1
    led_ns = min((each.seen_ns for each in traffic.leaders.values() if each.term >= least_term), default=NEVER)
    if led_ns >= end_ns or (last.role is not Role.LEADER and led_ns < last.last_sign_ns):
        return None
    time_ns = max(led_ns, last.last_sign_ns, last.latest_ns)
    return last.make_next(Role.SUPERSEDED, time_ns, time_ns)


def _find_step_down(
    traffic: GroupTraffic, leader: RoleChange, following: RoleChange | None, end_ns: int, *, uses_status: bool
) -> RoleChange | None:
    """Return the change from a leader to a follower, or None if nothing shows one."""
    over_ns = end_ns if following is None else following.latest_ns
    status = _find_status(traffic, leader, over_ns) if uses_status else None
    if status is not None:
        over_ns = status.time_ns
    news = _list_newer_terms(traffic, leader, leader.last_sign_ns - MOMENT_NS, over_ns)
    if following is None and status is None and not news:
        return None

    informed_ns = news[0].received_ns if news else over_ns
    paused_ns = _measure_pauses_ns(traffic, leader.node, leader.last_sign_ns, informed_ns)
    # A process that resumes may give up its connections unread.
    latest_ns = over_ns if paused_ns and over_ns < end_ns else min(informed_ns, over_ns)
    change = leader.make_next(Role.FOLLOWER, leader.last_sign_ns, max(latest_ns, leader.last_sign_ns))
    beat_ns = _measure_heartbeat_ns(traffic, leader)
    if not paused_ns:
        change.unheard_since_ns = _find_lost_majority_ns(traffic, leader, change.latest_ns, beat_ns)

    kept_term = following is not None and following.term == leader.term
    kept_term |= _grants_pre_vote(traffic, leader, round(_PUNCTUAL_BEATS * beat_ns) + paused_ns, informed_ns)
    if not news:
        kept_term |= status is not None and status.term == leader.term
        # Only a follower becomes a candidate, and it raises its term by one.
        kept_term |= following is not None and (following.role, following.term) == (Role.CANDIDATE, leader.term + 1)
    if kept_term and not _may_have_restarted(traffic, leader):
        change.reason = Reason.RESIGNED if change.unheard_since_ns is None else Reason.NO_QUORUM
        return change

    # A leader without a majority may give up instead of its next heartbeat.
    punctual_ns = beat_ns * (_PUNCTUAL_BEATS if change.unheard_since_ns is None else 1)
    if news and not kept_term and informed_ns - paused_ns - leader.last_sign_ns <= punctual_ns:
        together = [each for each in news if each.received_ns <= change.latest_ns + MOMENT_NS // 2]
        change.deposers = tuple(dict.fromkeys(each.deposer for each in together))
        change.reason = Reason.NEWER_TERM
        change.term = min(each.term for each in change.deposers)
        change.packet = together[0].packet
        change.earliest_ns = change.last_sign_ns = min(max(informed_ns, leader.last_sign_ns), change.latest_ns)
    return change


def _widen_for_late_requests(traffic: GroupTraffic, leader: RoleChange, ending: RoleChange) -> RoleChange:
    """Return the end of a leadership. If the leader was silent when a newer term reached it, it may have ended there.

    Its later requests may have waited inside the process, such as behind a sync of its log.
    """
    news = _list_newer_terms(traffic, leader, leader.latest_ns, leader.last_sign_ns - MOMENT_NS)
    if not news or news[0].received_ns >= leader.last_sign_ns - MOMENT_NS:
        return ending
    informed_ns, deposer, packet = news[0]
    times_ns = [each.seen_ns for each in _select_requests(traffic, leader) if not each.has_waited]
    silent_ns = _PUNCTUAL_BEATS * _measure_heartbeat_ns(traffic, leader)
    for before_ns, after_ns in itertools.pairwise(times_ns):
        if before_ns <= informed_ns < after_ns and after_ns - before_ns > silent_ns:
            return replace(
                ending,
                earliest_ns=before_ns,
                last_sign_ns=before_ns,
                reason=Reason.NEWER_TERM,
                deposers=(deposer,),
                packet=packet,
            )
    return ending


def _grants_pre_vote(traffic: GroupTraffic, leader: RoleChange, silent_ns: int, until_ns: int) -> bool:
    """Whether a leader that had fallen silent supported a rival, before it learned of a newer term."""
    later = walk_forward(traffic.sent[leader.node], leader.last_sign_ns + silent_ns)
    meanwhile = itertools.takewhile(lambda burst: burst.seen_ns < until_ns, later)
    return any(each.kind == "MsgPreVoteResp" and not each.reject and not each.has_waited for each in meanwhile)


def _may_have_restarted(traffic: GroupTraffic, leader: RoleChange) -> bool:
    """Whether no run watched a leader's process, and it used none of its connections in a later role."""
    if traffic.log.select(RunStarted):
        return False
    channels = {each.channel for each in _select_requests(traffic, leader)}
    later = walk_forward(traffic.sent[leader.node], leader.last_sign_ns)
    return not any(each.channel in channels and each.kind not in LEADER_KINDS for each in later)


def _find_status(traffic: GroupTraffic, leader: RoleChange, until_ns: int) -> Status | None:
    """Return a former leader's first report that it follows."""
    for status in traffic.log.select(Status):
        is_later = leader.last_sign_ns < status.time_ns < until_ns and (status.term or 0) >= leader.term
        if status.node == leader.node and status.role == "follower" and is_later:
            return status
    return None


def _list_newer_terms(traffic: GroupTraffic, leader: RoleChange, since_ns: int, until_ns: int) -> list[_News]:
    """Return the first message of each connection that would depose a leader, as the leader received it."""

    def is_in_time(received_ns: int) -> bool:
        # An acknowledgement dates a late message, and may follow the reaction to it.
        return since_ns <= received_ns <= until_ns + MOMENT_NS // 2

    altered = traffic.list_altered(leader.node, leader.earliest_ns, until_ns)
    of_rules: dict[str, _News] = {}
    for message in altered:
        if message.term > leader.term and is_in_time(message.received_ns) and _deposes(traffic, message):
            deposer = Deposer(message.kind, message.term, message.source, message.how, message.rules)
            of_rules.setdefault(message.source, _News(message.received_ns, deposer, message.packet))

    rewritten_ids = {message.sent_id for message in altered}
    news: dict[int, _News] = {}
    for burst in walk_forward(traffic.addressed[leader.node], leader.earliest_ns):
        if burst.seen_ns > until_ns:
            break
        is_unchanged = not rewritten_ids.issuperset((burst.first_id, burst.last_id))
        if burst.term <= leader.term or burst.channel in news or not is_unchanged or not _deposes(traffic, burst):
            continue
        received_ns = traffic.find_received_ns(burst.first_id)
        if received_ns is not None and is_in_time(received_ns):
            news[burst.channel] = _News(received_ns, Deposer(burst.kind, burst.term, burst.source), burst.packet)
    return sorted([*news.values(), *of_rules.values()], key=lambda each: (each.received_ns, each.packet))


def _deposes(traffic: GroupTraffic, message: Burst | AlteredMessage) -> bool:
    """Whether a leader heeds a message's term. It may ignore a request for votes (Ongaro 2014, section 4.2.3)."""
    kind = message.kind
    if kind != "MsgVote":
        return kind in LEADER_KINDS or kind in RESPONSES or (kind == "MsgVoteResp" and message.reject)
    response = ("MsgVoteResp", message.target, message.source)
    is_answered = any((each.kind, each.source, each.target) == response for each in traffic.by_term[message.term])
    return is_answered or (isinstance(message, Burst) and message.is_transfer)


def _measure_pauses_ns(traffic: GroupTraffic, node: str, since_ns: int, until_ns: int) -> int:
    own = (each for each in traffic.log.pauses if each.node == node)
    return sum(max(min(each.stop_ns or until_ns, until_ns) - max(each.start_ns, since_ns), 0) for each in own)


def _select_requests(traffic: GroupTraffic, leader: RoleChange) -> list[Burst]:
    return [each for each in traffic.by_term[leader.term] if each.source == leader.node and each.kind in LEADER_KINDS]


def _measure_heartbeat_ns(traffic: GroupTraffic, leader: RoleChange) -> float:
    """Return the usual time between a leader's messages, but at least a moment."""
    times_ns = [each.seen_ns for each in _select_requests(traffic, leader) if not each.has_waited]
    gaps_ns = [later - earlier for earlier, later in itertools.pairwise(times_ns) if later - earlier > MOMENT_NS // 4]
    return max(statistics.median_low(gaps_ns or [0]), MOMENT_NS)


def _find_lost_majority_ns(traffic: GroupTraffic, leader: RoleChange, until_ns: int, beat_ns: float) -> int | None:
    """Return when a leader last heard a majority, if it went on asking in vain."""
    requests = _select_requests(traffic, leader)
    if len({each.target for each in requests}) < min(len(traffic.sent) - 1, 2):
        return None  # the capture has only one of its links
    majority_ns = find_last_majority_ns(traffic, leader, until_ns, leader.last_sign_ns + _PUNCTUAL_BEATS * beat_ns)
    asked_ns = min(requests[-1].last_seen_ns, until_ns)
    return majority_ns if asked_ns - majority_ns >= _UNANSWERED_BEATS * beat_ns else None


def find_last_majority_ns(traffic: GroupTraffic, leader: RoleChange, seen_by_ns: int, received_by_ns: float) -> int:
    """Return when a leader last heard a majority of the voters, or else when it was elected."""
    followers = {each.target for each in _select_requests(traffic, leader)} & traffic.list_voters(leader.last_sign_ns)
    heard_ns: dict[str, int] = {}
    for burst in walk_back(traffic.addressed[leader.node], seen_by_ns):
        if burst.seen_ns < leader.earliest_ns or len(heard_ns) == len(followers):
            break
        is_response = burst.kind in RESPONSES and burst.term in (0, leader.term) and not burst.has_waited
        if is_response and burst.source in followers and burst.source not in heard_ns:
            received_ns = traffic.find_received_ns(burst.last_id)
            if received_ns is not None and received_ns <= received_by_ns:
                heard_ns[burst.source] = received_ns

    needed = (len(followers) + 1) // 2
    if not needed:
        return leader.last_sign_ns
    return sorted(heard_ns.values())[-needed] if len(heard_ns) >= needed else leader.latest_ns
