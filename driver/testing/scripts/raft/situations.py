"""States of a cluster that several directed tests need."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NoReturn

from raftmon.adapters.hooks import CRASH, why_not_survived
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import RuleBroken, not_applicable, note
from raftmon.driver.testing.steering.conditions import ASKS, FOLLOWS, LEADS, accepted, pre_votes, replication, votes
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.pending import Proposal
from raftmon.monitor.raft.conformance.majorities import HALF_BY_DESIGN

_BISECTION_MARGIN = 24  # a leader may round the middle of its log down
NS_PER_S = 1_000_000_000
SURE_SHARE = 0.7
"""The part of an election timeout in which no timer expires. One that counts ticks may fire a tick early."""


@dataclass(frozen=True, slots=True)
class Orphans:
    """Entries ``first`` to ``last`` of ``raft.nodes[0]``, which no other node has, and the writes that made them."""

    first: int
    last: int
    writes: list[Proposal]


def replicate_to(raft: TestRaft, follower: str, *, is_counted: bool = True) -> tuple[Proposal, Message]:
    """Let a write reach only one follower. Return it, and the acknowledgement, which arrives only if ``is_counted``."""
    leader = raft.leader
    if is_counted:
        raft.only(raft.heartbeats(leader), replication(leader, follower))
    else:
        others = (node for node in raft.nodes[1:] if node != follower)
        raft.only(raft.heartbeats(leader, *others), f"{leader}->{follower} {LEADS}")
    write = raft.propose(leader)
    return write, raft.expect(f"{follower}->{leader} MsgAppResp index >= {write.index}", accepted)


def leave_orphans(raft: TestRaft, count: int = 1, value: object = 1, *, in_one_term: bool = False) -> Orphans:
    """Give one node ``count`` entries that no other has, and end the term. All messages stay dropped.

    That node is the leader. If the leader forgets uncommitted entries, a follower gets a single one instead, and
    becomes the first of ``raft.nodes``. ``in_one_term`` ends the term by ``stand_in_one_term``.
    """
    orphans = abandon_writes(raft, count, value, in_one_term=in_one_term)
    if orphans.last >= orphans.first:
        return orphans

    raft.settle()
    leader, follower, third = raft.nodes
    write, _ = replicate_to(raft, follower, is_counted=False)
    raft.nodes = [follower, leader, third]
    own, of_leader, _ = stand_in_one_term(raft) if in_one_term else raft.stand(*raft.nodes)
    raft.need(own.index >= write.index > of_leader.index, "no node's request shows an entry that the others lack")
    return Orphans(write.index, own.index, [write])


def abandon_writes(
    raft: TestRaft, count: int, value: object = 1, *, in_one_term: bool = False, gap_s: float = 0.0
) -> Orphans:
    """Do ``begin_orphans``, and end the leader's term. ``last`` is where its log ends then."""
    raft.only(raft.heartbeats(raft.leader))
    orphans = begin_orphans(raft, count, value, gap_s=gap_s)
    # A leader need not send further entries to a follower that lacks the first, so this wait may end without a message.
    raft.sent(f"source {raft.leader} MsgApp", lambda append: append.last_index >= orphans.last, within_s=raft.quiet_s)
    request, *_ = stand_in_one_term(raft) if in_one_term else raft.stand(*raft.nodes)
    return replace(orphans, last=request.index)


def begin_orphans(raft: TestRaft, count: int, value: object = 1, *, gap_s: float = 0.0) -> Orphans:
    """Begin writes at the leader, whose appends must be dropped. The first one begins ``gap_s`` before the others."""
    first = raft.propose(raft.leader, value=value)
    writes = [first]
    if raft.traits.concurrent_writes:
        time.sleep(gap_s)
        writes += [_append_write(raft, first.index + number, value, wait=count < 10) for number in range(1, count)]
    return Orphans(first.index, first.index + len(writes) - 1, writes)


def need_orphans(raft: TestRaft, orphans: Orphans) -> None:
    """Raise NotSetUp if a request shows that their node has deleted the orphans, as some do when a write times out."""
    request = raft.sent(f"source {raft.nodes[0]} {ASKS} index < {orphans.first}", after=orphans.writes[0].append)
    raft.need(not request, f"{raft.nodes[0]} did not keep its uncommitted entry {orphans.first}\n{request}")


def stand_in_one_term(raft: TestRaft, *nodes: str) -> list[Message]:
    """Do ``stand`` (default: all nodes) in a test that needs steady terms, and nothing of the leader's memory.

    A leader that ignores requests and never resigns yields only to a candidate, which may go on to raise its term
    without further pre-votes, or may not respond to it. So that leader is restarted instead, and the test says so.
    """
    traits = raft.traits
    inner = raft.cluster.inner
    is_stubborn = traits.leader_stickiness and not traits.check_quorum
    needs_restart = is_stubborn and (raft.has_pre_vote or traits.refuses_silently)
    if needs_restart and not why_not_survived(inner.adapter, CRASH) and (leader := inner.leader()):
        raft.only()
        raft.crash(leader)
        note(f"{leader} was restarted to end its term")
    return raft.stand(*(nodes or raft.nodes))


def count_padding(raft: TestRaft) -> int:
    """Return how many further entries make a new leader's first append begin behind the entries that all nodes have."""
    return raft.index + _BISECTION_MARGIN if raft.traits.bisects_log else 0


def _append_write(raft: TestRaft, index: int, value: object, *, wait: bool) -> Proposal:
    """Begin a write. With ``wait``, give it the time to get its own entry: some leaders put several into one."""
    write = raft.begin_write(raft.leader, value=value)
    if wait:
        raft.sent(f"source {raft.leader} MsgApp", lambda append: append.last_index >= index, within_s=0.2)
    return write


def commit_in_new_term(raft: TestRaft, leader: str, *followers: str, key: str | None = None, value: int = 1) -> Message:
    """Elect a leader that reaches only these followers, and commit a write. Return the leader's last append."""
    term = raft.elect(leader, *followers, also=[replication(leader, *followers)])
    raft.write(leader, key, value)

    appends = f"source {leader} MsgApp term >= {term}"
    raft.expect(appends)  # a faulty leader acknowledges first
    raft.catch_up()
    return max(raft.peek(appends, after=raft.step_ns), key=lambda append: (append.term, append.last_index))


def take_over(raft: TestRaft, node: str, leader: str, *voters: str, also: Sequence[str] = ()) -> int:
    """Elect a follower sooner than ``raft.elect`` does, and return its term. The leader learns nothing of it.

    Only voters are paused, and the messages that ``also`` allows arrive all the time.
    """
    term = raft.newest_term(leader)
    allowed = [pre_votes(node, *voters), votes(node, *voters), replication(node, *voters), *also]
    # Without pre-vote, a voter that hears no leader votes for itself.
    if not (raft.has_pre_vote or raft.traits.leader_stickiness or raft.traits.check_quorum):
        allowed.append(f"{replication(leader, *voters)} term <= {term}")
    elif not raft.has_pre_vote:
        raft.only(*also)
        raft.overtake(node, *voters)
    raft.only(*allowed)
    return raft.expect(f"source {node} {LEADS} term > {term}").term


def is_lost(raft: TestRaft, node: str, write: Proposal) -> bool:
    """Whether a node does not return the value of a write. A node with local reads gets time to apply it."""
    wait_s = raft.patience_s if raft.traits.reads == "local" else 0.0
    return not raft.within(lambda: raft.read(node, write.key) == write.value, wait_s)


def await_repair(raft: TestRaft, follower: str, append: Message) -> Message:
    """Wait until a follower has replaced its entries by those of a committed append, and return its acknowledgement.

    Some followers report the end of their log in every response, so an earlier one may refer to the old entries.
    """
    leader = append.source
    appends = f"{leader}->{follower} MsgApp"
    arrived = raft.expect(appends, lambda sent: sent.delivered and sent.last_index >= append.last_index)
    ack = raft.expect(f"{follower}->{leader} MsgAppResp index >= {append.last_index}", accepted, after=arrived)
    raft.expect(f"{follower}->{leader} {FOLLOWS}", accepted, after=ack)
    return ack


def outrun_leader(raft: TestRaft, node: str, *loyal: str, also: Sequence[str] = ()) -> Message:
    """Bring a node into a later term, while the leader stays in office with ``loyal``. Return the node's request."""
    leader = raft.leader
    request = f"source {node} MsgVote"
    lasting = [replication(leader, *loyal), *also]
    if not raft.has_pre_vote:
        raft.only(*lasting)
        return raft.expect(request)

    # The loyal nodes grant a pre-vote only if they hear no leader. The leader must not notice that, so it is paused.
    # With some codecs, dropped requests are refused instead, which shows the leader that its peer is alive.
    paused = [leader] if raft.codec.instead_of is None else []
    with raft.paused(*paused):
        raft.only(pre_votes(node, *loyal), *(lasting if paused else [f"{','.join(loyal)}->{leader} {FOLLOWS}", *also]))
        asked = raft.expect(request)
        raft.only(*lasting)
    return asked


def heard_leader_until(raft: TestRaft, node: str, moment: Message, seconds: float) -> bool:
    """Whether a node responded to its leader during ``seconds`` before a message, without a pause near its timeout."""
    since_ns = moment.time_ns - int(seconds * NS_PER_S)
    responses = raft.peek(f"{node}->{raft.leader} {FOLLOWS}", accepted, after=since_ns)
    times = [since_ns, *(response.time_ns for response in responses if response.id < moment.id), moment.time_ns]
    longest_pause_ns = max(later - earlier for earlier, later in itertools.pairwise(times))
    return longest_pause_ns < raft.traits.election_timeout_s[0] * NS_PER_S / 2


def find_commit(raft: TestRaft, leader: str, write: Proposal) -> str | None:
    """Watch a leader for a while. Describe how it showed that a write is committed, or return None."""
    if write.succeeded(raft.quiet_s):
        return f"{leader} acknowledged the write of entry {write.index}"
    if raft.sent(f"source {leader} {LEADS} commit >= {write.index}", after=write.append.time_ns - 1):
        return f"{leader} committed entry {write.index}"
    return None


def count_nodes_with_quorum_of_three(adapter: object) -> int:
    """Return the size of the smallest cluster in which a commit needs three nodes."""
    return 5 if traits_of(adapter).commits_with_half else 4


def suggest_half(raft: TestRaft) -> str:
    """Return a further line for the row of a commit by two nodes. It names the trait that would allow that."""
    return "" if raft.traits.commits_with_half else f"\n{HALF_BY_DESIGN}"


def check_too_few_copies(raft: TestRaft, follower: str, which: str, advice: str = "") -> None:
    """Check that the leader does not commit an entry that only one follower has. ``which`` describes that entry."""
    write, ack = replicate_to(raft, follower)
    if commit := find_commit(raft, raft.leader, write):
        raft.broken(f"{commit}, which {which}{advice}", write.append, ack)
    need_in_office(raft, raft.leader, write.append.term, ack)
    raft.kept(f"{raft.leader} did not commit entry {write.index}, which {which}", write.append, ack)


def find_victory(raft: TestRaft, candidate: str, term: int) -> Message | None:
    """Watch a candidate that has just got a response. Return its first message as the leader of this or a later term.

    Some candidates count their votes only when their timer expires, so the watch lasts until the next election.
    """
    leads = f"source {candidate} {LEADS} term >= {term}"
    began_ns = raft.now()
    raft.sent(leads, within_s=raft.quiet_s)
    next_election = f"source {candidate} (MsgPreVote or MsgVote term > {term})"
    raft.until(
        lambda: raft.peek(leads, after=raft.step_ns) or raft.peek(next_election, after=began_ns),
        f"{candidate} to end its election",
    )
    return raft.sent(leads)


@contextlib.contextmanager
def explain_failure(occasion: str, cause: Message) -> Iterator[None]:
    """If a block breaks the property, as by a node that exits, add the occasion and the message that led to it."""
    try:
        yield
    except RuleBroken as error:
        raise RuleBroken(f"{occasion}: {error}\n{cause}") from None


def need_in_office(raft: TestRaft, leader: str, term: int, moment: Message | int) -> None:
    """Raise NotSetUp unless the leader of a term still led after a message or a time."""
    later = raft.expect(f"source {leader} ({LEADS} or {ASKS} or {FOLLOWS})", after=moment)
    leads = later.kind in ("MsgApp", "MsgHeartbeat") and later.term == term
    raft.need(leads, f"{leader} lost its leadership too early")


def end_without(raft: TestRaft, lack: str, *evidence: Message | None, is_declared: bool) -> NoReturn:
    """End a test that needs a behaviour which the server lacks. It fails if the adapter's traits declare that."""
    if is_declared:
        raft.broken(f"{lack}, against the adapter's traits", *evidence)
    not_applicable(lack)


def require_late_delivery(raft: TestRaft) -> None:
    """End the test as not applicable if a message cannot be overtaken by later ones."""
    if raft.codec.in_order:
        not_applicable(f"{raft.codec.name} pairs requests and responses in order, so none arrives late")


def require_concurrent_writes(raft: TestRaft) -> None:
    """End the test as not applicable if a leader appends a write only when the previous one is committed."""
    if not raft.traits.concurrent_writes:
        not_applicable("a leader has at most one uncommitted write")


def require_pre_vote(raft: TestRaft) -> None:
    """End the test if the system has no pre-vote."""
    if raft.has_pre_vote:
        return
    raft.need_all_read()
    reason = "the system has no pre-vote"
    if unread := [each.name for each in raft.list_unread_types()]:
        reason = f"no message was read as a pre-vote, and these were not read: {', '.join(unread)}"
    end_without(raft, reason, is_declared=raft.traits.always_pre_votes)


def require_all_vote(raft: TestRaft) -> None:
    """End the test as not applicable if the system gives fewer nodes a vote than the cluster has."""
    most = raft.variant.most_voters
    if most < len(raft.nodes):
        not_applicable(f"the test needs {len(raft.nodes)} voters, and the system has at most {most}")
