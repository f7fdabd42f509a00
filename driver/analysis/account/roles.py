"""Works out the roles of a node from what it sent.

Only a message that left at once dates a role. One that waited shows that the node had the role at some time. Raft's
order places it: terms only rise, and in a term a node is a candidate first, then the leader, then anything else.
"""

from __future__ import annotations

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftmon.driver.analysis.account.bursts import RESPONSES, Burst, GroupTraffic, walk_back
from raftmon.driver.analysis.account.record import MOMENT_NS, Reason, Role, RoleChange
from raftmon.driver.analysis.account.step_downs import add_step_downs
from raftmon.driver.histories.operation import NEVER
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.util.run_log import Halt

_PHASES = {Role.UNKNOWN: 0, Role.CANDIDATE: 1, Role.LEADER: 2, Role.FOLLOWER: 3, Role.PRE_CANDIDATE: 3}
_REASONS = {Role.LEADER: Reason.ELECTED, Role.FOLLOWER: Reason.FOLLOWS}
_RELAPSE_NS = 1_000_000_000  # a node that only sends an older term for this long has lost its state
_NEW_TERMS = "SELECT CAST(value AS INTEGER) FROM changes WHERE what = 'term' AND grp = ? AND node = ?"


class _Sign(NamedTuple):
    """A node had a role at some time between ``earliest_ns`` and ``latest_ns``."""

    role: Role
    term: int
    earliest_ns: int
    latest_ns: int
    burst: Burst

    @property
    def last_ns(self) -> int:
        """The last time at which the role is not known to have been over."""
        return self.burst.last_seen_ns if self.earliest_ns == self.latest_ns else self.earliest_ns


def _rank(state: _Sign | RoleChange) -> tuple[int, int]:
    return state.term, _PHASES[state.role]


def list_roles(traffic: GroupTraffic, *, uses_status: bool) -> Iterator[RoleChange]:
    """Yield the roles of each node in turn. With ``uses_status``, what the nodes reported is about this group."""
    pre_vote_lead = _measure_pre_vote_lead(traffic)
    for node in sorted(traffic.sent):
        downtimes = [each for each in traffic.log.downtimes if each.node == node]
        lives = _split_into_lives(_read_signs(traffic, node, pre_vote_lead), downtimes)
        roles: list[RoleChange] = []
        started_ns = None
        for signs, downtime in itertools.zip_longest(lives, downtimes):
            changes = _join_signs(traffic, _order_signs(signs), started_ns)
            end_ns = None if downtime is None else downtime.start_ns
            roles += add_step_downs(traffic, changes, end_ns, uses_status=uses_status)
            if downtime is not None and roles:
                roles += _describe_downtime(roles[-1], downtime)
                started_ns = downtime.stop_ns
        yield from roles


def _measure_pre_vote_lead(traffic: GroupTraffic) -> int:
    """Return 1 if a pre-vote states the term that its sender wants, and 0 if it states the sender's own."""
    asked: dict[str, int] = {}
    own_terms: dict[str, int] = {}
    is_ahead = False
    for burst in traffic.bursts:
        if burst.kind == "MsgPreVote":
            asked[burst.source] = burst.term
            is_ahead |= burst.term > own_terms.get(burst.source, 0)
        elif burst.kind == "MsgVote" and burst.source in asked and not burst.is_transfer:
            return int(asked[burst.source] >= burst.term)
        elif burst.kind != "MsgPreVoteResp":
            own_terms[burst.source] = burst.term
    return int(is_ahead)


def _read_signs(traffic: GroupTraffic, node: str, pre_vote_lead: int) -> Iterator[_Sign]:
    # Only the decoder knows whether a response has its sender's term, or repeats that of the request.
    own_terms = {term for (term,) in traffic.connection.execute(_NEW_TERMS, (traffic.name, node))}
    for burst in traffic.sent[node]:
        term = burst.term
        if burst.kind == "MsgPreVote":
            term = max(term - pre_vote_lead, 0)
        elif burst.kind in RESPONSES and not term:
            led = (each for each in traffic.leaders.values() if each.source == burst.target)
            term = max((each.term for each in led if each.seen_ns <= burst.seen_ns), default=0)

        role = _read_role(burst, traffic.leaders.get(term))
        if role is not Role.UNKNOWN or (term in own_terms and burst.kind != "MsgPreVoteResp"):
            yield _Sign(role, term, burst.written_ns, burst.seen_ns, burst)


def _read_role(burst: Burst, leader: Burst | None) -> Role:
    if burst.kind in LEADER_KINDS:
        return Role.LEADER
    if burst.kind == "MsgVote":
        return Role.CANDIDATE
    if burst.kind == "MsgPreVote":
        return Role.PRE_CANDIDATE
    if burst.reject:
        return Role.UNKNOWN
    if burst.kind in ("MsgVoteResp", "MsgHeartbeatResp"):
        return Role.FOLLOWER

    # A node in any role tells an outdated leader its term by an empty response.
    answers_leader = leader is not None and leader.source == burst.target and leader.seen_ns <= burst.seen_ns
    return Role.FOLLOWER if burst.kind == "MsgAppResp" and (answers_leader or burst.entry) else Role.UNKNOWN


def _split_into_lives(signs: Iterator[_Sign], downtimes: Sequence[Halt]) -> list[list[_Sign]]:
    """Return the signs of each process of a node. The kernel may send what a process wrote after it has ended."""
    restarts_ns = [each.stop_ns for each in downtimes if each.stop_ns is not None]
    lives: list[list[_Sign]] = [[] for _ in range(len(downtimes) + 1)]
    life_by_channel: dict[int, int] = {}
    for sign in signs:
        life = bisect_right(restarts_ns, sign.latest_ns)
        first_life = life_by_channel.setdefault(sign.burst.channel, life)
        if sign.burst.has_waited:
            life = first_life
            # Each candidacy raises the term, so a new process neither runs for an old term nor leads it.
            may_be_older = life > 0 and sign.role in (Role.LEADER, Role.CANDIDATE)
            if may_be_older and any(_rank(each) == _rank(sign) for each in reversed(lives[life - 1])):
                life -= 1

        earliest_ns, latest_ns = sign.earliest_ns, sign.latest_ns
        if life < len(downtimes) and latest_ns > downtimes[life].start_ns:
            latest_ns = downtimes[life].start_ns
            if earliest_ns >= latest_ns:
                continue
        lives[life].append(sign._replace(latest_ns=latest_ns))
    return lives


def _order_signs(signs: Sequence[_Sign]) -> list[_Sign]:
    """Return the signs of one process in the order of their writing, without the late ones that add nothing."""
    ordered: list[_Sign] = []
    late: list[_Sign] = []
    outdated: list[_Sign] = []  # since the last sign that was in order
    for sign in _drop_implied_terms(signs):
        if sign.burst.has_waited:
            late.append(sign)
        elif not ordered or _rank(sign) >= _rank(ordered[-1]):
            ordered.append(sign)
            late += [each._replace(earliest_ns=ordered[0].earliest_ns) for each in outdated]
            outdated = []
        elif sign.role is not Role.UNKNOWN:
            outdated.append(sign)
            if sign.latest_ns - outdated[0].latest_ns >= _RELAPSE_NS and _rank(sign) >= _rank(outdated[0]):
                ordered += outdated
                outdated = []

    for sign in late:
        _insert_late_sign(ordered, sign)
    return ordered


def _drop_implied_terms(signs: Sequence[_Sign]) -> Iterator[_Sign]:
    """Yield the signs. One that shows only a term counts if it precedes all that show a role in that term."""
    first_roles_ns: dict[int, int] = {}
    for sign in signs:
        if sign.role is not Role.UNKNOWN:
            first_roles_ns[sign.term] = min(sign.earliest_ns, first_roles_ns.get(sign.term, NEVER))
    for sign in signs:
        if sign.role is not Role.UNKNOWN or sign.latest_ns < first_roles_ns.get(sign.term, NEVER):
            yield sign


def _insert_late_sign(ordered: list[_Sign], sign: _Sign) -> None:
    """Put a sign into the longest silence of its node that its bounds and Raft's order allow."""
    first = bisect_left(ordered, _rank(sign), key=_rank)
    stop = bisect_right(ordered, _rank(sign), key=_rank)
    alike = (ordered[position] for position in range(first, stop) if ordered[position].role is sign.role)
    if sign.role is Role.PRE_CANDIDATE:  # it may have been one several times in a term
        round_ns = sign.earliest_ns - MOMENT_NS  # the requests of one round are written a moment apart
        alike = (each for each in alike if round_ns <= each.latest_ns and each.earliest_ns <= sign.latest_ns)
    if any(alike):
        return

    def narrow(position: int) -> _Sign:
        earliest_ns = max(sign.earliest_ns, ordered[position - 1].last_ns) if position else sign.earliest_ns
        latest_ns = min(sign.latest_ns, ordered[position].latest_ns) if position < len(ordered) else sign.latest_ns
        return sign._replace(earliest_ns=earliest_ns, latest_ns=latest_ns)

    places = {position: narrow(position) for position in range(first, stop + 1)}
    position = max(places, key=lambda each: (places[each].latest_ns - places[each].earliest_ns, each))
    if places[position].earliest_ns < places[position].latest_ns:
        ordered.insert(position, places[position])


def _join_signs(traffic: GroupTraffic, signs: Sequence[_Sign], started_ns: int | None) -> list[RoleChange]:
    """Return a change for each run of equal signs. ``started_ns`` is when the process was restarted."""
    changes: list[RoleChange] = []
    for (role, term), run in itertools.groupby(_resolve_voters(traffic, signs), lambda sign: (sign.role, sign.term)):
        first, *others = run
        change = RoleChange(
            group=traffic.name,
            node=first.burst.source,
            role=role,
            term=term,
            earliest_ns=max(first.earliest_ns, started_ns or 0),
            latest_ns=first.latest_ns,
            last_sign_ns=max(started_ns or 0, *(sign.last_ns for sign in (first, *others))),
            reason=_REASONS.get(role, Reason.UNKNOWN),
            packet=first.burst.packet,
        )
        if changes and (changes[-1].role, changes[-1].term) == (Role.UNKNOWN, term):
            is_brief = change.earliest_ns - changes[-1].latest_ns <= MOMENT_NS
            if is_brief or role is Role.CANDIDATE:  # a candidate enters its term as one
                change.earliest_ns = min(change.earliest_ns, changes.pop().earliest_ns)
        since_ns = changes[-1].last_sign_ns if changes else started_ns
        if since_ns is not None and role is Role.FOLLOWER:
            change.earliest_ns = _find_first_call_ns(traffic, change, since_ns)
        changes.append(change)

    for later, earlier in itertools.pairwise(reversed(changes)):
        earlier.latest_ns = min(earlier.latest_ns, later.latest_ns)
        earlier.earliest_ns = min(earlier.earliest_ns, earlier.latest_ns)
    return changes


def _resolve_voters(traffic: GroupTraffic, signs: Sequence[_Sign]) -> Iterator[_Sign]:
    """Yield the signs. A node that enters a term by refusing a vote is a follower, unless it may be a candidate too."""
    candidacies = {sign.term for sign in signs if sign.role is Role.CANDIDATE}
    is_in_sight = False
    followed_term = None
    for sign in signs:
        burst = sign.burst
        if sign.role is not Role.UNKNOWN:
            is_in_sight = not burst.has_waited
        elif burst.kind == "MsgVoteResp" and is_in_sight and not burst.has_waited and sign.term not in candidacies:
            candidates = {each.source for each in traffic.by_term[sign.term] if each.kind == "MsgVote"}
            if burst.target in candidates:
                followed_term = sign.term
                yield sign._replace(role=Role.FOLLOWER)
        if sign.role is not Role.UNKNOWN or sign.term != followed_term:
            yield sign


def _find_first_call_ns(traffic: GroupTraffic, follower: RoleChange, since_ns: int) -> int:
    """Return when a follower first received a message of its term after a time. Its response may have waited."""
    times_ns = []
    for burst in walk_back(traffic.addressed[follower.node], follower.latest_ns):
        if burst.seen_ns < traffic.by_term[follower.term][0].seen_ns:
            break
        is_call = burst.term == follower.term and burst.kind in ("MsgVote", *LEADER_KINDS, *RESPONSES)
        if is_call and (received_ns := traffic.find_received_ns(burst.first_id)) is not None:
            if received_ns <= since_ns:
                break
            times_ns.append(received_ns)
    return min(follower.latest_ns, *times_ns) if times_ns else follower.earliest_ns


def _describe_downtime(before: RoleChange, downtime: Halt) -> Iterator[RoleChange]:
    """Yield the end of a process, and the start of the next. Both have the last term that is known."""
    down = before.make_next(Role.DOWN, downtime.start_ns, downtime.start_ns, Reason.ENDED)
    yield down
    if downtime.stop_ns is not None:
        yield down.make_next(Role.FOLLOWER, downtime.stop_ns, downtime.stop_ns, Reason.RESTARTED)
