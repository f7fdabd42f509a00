"""Finds what follows a fault or an election: TCP's backoff, restarts, reconnections and catching up."""

from __future__ import annotations

import itertools
from bisect import bisect_right
from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.account.bursts import RESPONSES, Burst, select_between, walk_forward
from raftmon.driver.analysis.account.overlaps import QUERY_NS
from raftmon.driver.analysis.account.record import MOMENT_NS, Account, Packets, RaftAccount, TcpStall, Tenure
from raftmon.driver.analysis.incidents.obstacles import (
    NO_END,
    OUTAGE_NS,
    Obstacle,
    PeriodIndex,
    Strength,
    TimedFact,
    add_slow,
    cite,
    select_slow,
)
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.storage.incidents import PhaseKind
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.util.events import Status

_LONGEST_BACKOFF_NS = 120_000_000_000  # of Linux


def list_recoveries(account: Account, packets: Packets, acts: Sequence[Obstacle]) -> Iterator[Obstacle]:
    """Yield what had to be awaited after each of ``acts`` and after each election."""
    killers = {each.name for each in account.faults if each.kills}
    starts_ns = {each.stop_ns for each in account.log.downtimes}
    index = PeriodIndex(acts)
    for act in acts:
        if act.end is NO_END or act.strength is Strength.SLOWS:  # a short wait stalls no stream, so another act did
            continue
        yield from _list_backoffs(act, packets.stalls)
        if act.strength is not Strength.BLOCKS:
            continue
        is_restart = len(act.ends) == 1 and (act.stop_ns in starts_ns or not killers.isdisjoint(act.causes))
        if is_restart and (sign := find_first_sign(account, packets, min(act.ends), act.stop_ns)) is not NO_END:
            # Some servers report no status until there is a leader, and without messages nothing else shows that.
            text = "the restart and any election" if sign.earliest_ns and not account.raft.bursts else "the restart"
            restart = Obstacle(PhaseKind.RESTART, act.end, sign, text, act.causes, act.ends)
            slow = select_slow(index, restart, account.election_timeout_s)
            yield add_slow(restart, [fault for fault in slow if fault.ends == act.ends])
        yield from _find_reconnection(account.raft, act.end, act.ends, act.causes)

    for tenure in account.raft.tenures:
        for voter in sorted(set(tenure.voters) - {tenure.node}):
            yield from _find_reconnection(account.raft, cite_victory(tenure), frozenset([voter, tenure.node]))
    yield from _list_lags(account.raft)


def cite_victory(tenure: Tenure) -> TimedFact:
    """Return the start of a tenure as a fact."""
    text = f"{tenure.node} led" + (f" term {tenure.term}" if tenure.term else "")
    return TimedFact(tenure.start_ns, text, tenure.packet, tenure.earliest_ns)


def find_first_sign(
    account: Account, packets: Packets, node: str, since_ns: int, needs_answer: bool = False
) -> TimedFact:
    """Return a node's first sign of life after a time: a connection, a message or a status report.

    With ``needs_answer``, a connection counts only if a peer opened it. A new member dials before it can take part.
    """
    signs = [NO_END]
    contacts = packets.contacts.get(node, ())
    later = select_between(contacts, since_ns, NEVER, key=lambda each: each.time_ns)
    if needs_answer:
        later = (each for each in later if each.is_answer)
    if not account.raft.bursts:  # with TLS, a listener shakes hands before its server works
        later = (each for each in later if not each.is_answer)
    if contact := next(later, None):
        signs.append(
            TimedFact(
                contact.time_ns, f"{node} {'answered' if contact.is_answer else 'dialled'} a peer", contact.packet
            )
        )
    reports = select_between(account.log.events, since_ns, min(signs).time_ns, key=lambda each: each.time_ns)
    own = (each for each in reports if isinstance(each, Status) and each.node == node)
    if status := next((each for each in own if each.role != "silent"), None):
        earliest_ns = max(status.time_ns - QUERY_NS, since_ns)
        signs.append(TimedFact(status.time_ns, f"{node} could report its status", earliest_ns=earliest_ns))

    earlier = walk_forward(account.raft.bursts, since_ns, min(signs).time_ns)
    if burst := next((each for each in earlier if each.source == node and each.written_ns >= since_ns), None):
        signs.append(cite(burst))
    return min(signs)


def _list_backoffs(act: Obstacle, stalls: Sequence[TcpStall]) -> Iterator[Obstacle]:
    """Yield TCP's backoff for each stream that an act stalled: from the act's end to the next retransmission."""
    for stall in select_between(stalls, act.stop_ns, act.stop_ns + _LONGEST_BACKOFF_NS, key=lambda each: each.stop_ns):
        is_due_to_act = stall.previous_try_ns >= act.start_ns - MOMENT_NS and stall.spans(act.stop_ns)
        if act.ends == {stall.source, stall.target} and is_due_to_act:
            end = TimedFact(stall.stop_ns, f"{stall.source} retransmitted to {stall.target}", stall.packet)
            text = "TCP's backoff, until its next retransmission"
            last_try = TimedFact(stall.previous_try_ns, f"{stall.source} last tried to send to {stall.target}")
            yield Obstacle(PhaseKind.BACKOFF, act.end, end, text, act.causes, act.ends, grounds=(last_try,))


def _find_reconnection(
    raft: RaftAccount, begin: TimedFact, ends: frozenset[str], causes: tuple[str, ...] = ()
) -> Iterator[Obstacle]:
    """Yield the time from the return of a node or a link to the first response to the leader."""
    position = bisect_right(raft.tenures, begin.time_ns, key=lambda each: each.stop_ns)
    if position == len(raft.tenures) or len(ends - {raft.tenures[position].node}) > 1:
        return  # followers do not answer each other
    tenure = raft.tenures[position]
    until_ns = tenure.stop_ns
    if tenure.end and any(each.source in ends for each in tenure.end.deposers):
        until_ns = tenure.end.latest_ns  # its first response may be what deposes the leader
    first = None  # message between the leader and the other end
    for burst in walk_forward(raft.bursts, begin.time_ns, until_ns + 1):
        if first is None and {*ends, tenure.node} <= {burst.source, burst.target}:
            first = burst
        if burst.kind in RESPONSES and ends <= {burst.source, burst.target}:
            if raft.find_leader(begin.time_ns) in (None, burst.target):
                text = "reconnecting with the leader"
                if first and first.source == burst.source and burst.seen_ns - first.seen_ns >= OUTAGE_NS:
                    text = f"until the leader first contacted {burst.source}"  # which could reach it long before
                yield Obstacle(PhaseKind.RECONNECTION, begin, cite(burst), text, causes, ends, Strength.HOLDS_UP)
            return


def _list_lags(raft: RaftAccount) -> Iterator[Obstacle]:
    """Yield the times between a follower's responses in which it refused appends, or lacked committed entries."""
    requests = [each for each in raft.bursts if each.kind in LEADER_KINDS]
    commits = [0, *itertools.accumulate((each.commit for each in requests), max)]
    matches: dict[str, int] = {}
    behind: dict[str, TimedFact] = {}
    leader, led_term = "", -1
    for burst in raft.bursts:
        node = burst.source
        if burst.kind in LEADER_KINDS and (burst.term > led_term or not burst.term):
            # A leader has all committed entries, whatever it acknowledged as a follower.
            leader, led_term = node, burst.term
            matches.pop(node, None)
            behind.pop(node, None)
        if burst.kind not in RESPONSES or node == leader:
            continue
        if burst.kind == "MsgAppResp":
            if burst.entry and not burst.reject:
                matches[node] = burst.entry
            if node in behind:
                yield _describe_lag(behind.pop(node), burst)
        commit = commits[bisect_right(requests, burst.seen_ns - MOMENT_NS, key=lambda each: each.seen_ns)]
        if node not in behind and (burst.reject or matches.get(node, commit) < commit):
            lack = "refused an append" if burst.reject else f"had entry {matches[node]} of {commit} committed ones"
            behind[node] = TimedFact(burst.seen_ns, f"{node} {lack}", burst.packet)


def _describe_lag(begin: TimedFact, response: Burst) -> Obstacle:
    node = response.source
    answer = "refused an append" if response.reject else f"acknowledged entry {response.entry}"
    end = TimedFact(response.last_seen_ns, f"{node} {answer}", response.packet)
    return Obstacle(PhaseKind.CATCH_UP, begin, end, f"{node} catching up", (), frozenset([node]), Strength.HOLDS_UP)
