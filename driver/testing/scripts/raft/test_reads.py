"""Reads (6.4): a read returns the last acknowledged write, whatever its node has missed."""

from __future__ import annotations

import pytest

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import not_applicable, take_notes
from raftmon.driver.testing.scripts.raft.situations import (
    commit_in_new_term,
    end_without,
    explain_failure,
    need_in_office,
    require_all_vote,
    require_late_delivery,
    take_over,
)
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.pending import Pending


def _why_not_linearizable(adapter: object) -> str | None:
    return "the system does not promise linearizable reads" if traits_of(adapter).reads == "local" else None


pytestmark = pytest.mark.cluster(nodes=3, unless=_why_not_linearizable, thorough=True)

_OLD = 1
_NEW = 2
_RESPONSES_WITHOUT_RELAY = 80
"""A node that has answered this many heartbeats since a request has ignored the request."""


class Reader:
    """A client that asks one node only.

    It first reads the old value there, so that a read which fails later is the node's decision. That is impossible at a
    follower which serves no reads: then ``is_served`` is false.
    """

    def __init__(self, raft: TestRaft, node: str, key: str, *, is_served: bool = True) -> None:
        self._raft = raft
        self._node = node
        self._key = key
        self._waiting: tuple[Pending, str, tuple[Message | None, ...]] | None = None
        self._client = raft.client(node, 3 * raft.patience_s)
        if is_served:
            raft.until(lambda: self._client.read(key) == _OLD, f"a read through {node}")

    def begin(self) -> Pending:
        """Begin a read."""
        return self._raft.begin(lambda: self._client.read(self._key))

    def check(self, read: Pending, situation: str, *evidence: Message | None) -> None:
        """Check a read that began after the new value was acknowledged."""
        raft = self._raft
        has_succeeded = read.succeeded(raft.quiet_s)
        raft.need_asked(self._client, read.error)
        if not has_succeeded:
            outcome = "refused a read" if read.error else "let a read wait"
            raft.kept(f"{self._node} {outcome} {situation}", *evidence)
            self._waiting = (read, situation, evidence)
        elif read.result == _NEW:
            raft.kept(f"{self._node} returned the new value {situation}", *evidence)
        else:
            raft.broken(f"{self._node} returned a stale value {situation}", *evidence)

    def check_late_result(self, within_s: float | None = None) -> None:
        """If ``check`` has left a read waiting, let all messages arrive, and check what it returns then."""
        if self._waiting is None:
            return
        raft = self._raft
        read, situation, evidence = self._waiting
        raft.allow_all()
        if read.succeeded(within_s or 2 * raft.quiet_s) and read.result != _NEW:
            take_notes()  # they say that the property was kept
            raft.broken(f"{self._node} let a read wait {situation}, and then returned a stale value", *evidence)


def _is_for_read(message: Message) -> bool:
    """Whether a heartbeat, or the response to one, belongs to the confirmation of a read."""
    return bool(message.head.context)


def _serves_reads(raft: TestRaft, follower: str, key: str) -> bool:
    return raft.follower_serves(follower, lambda client: client.read(key))


def _equalize_logs(raft: TestRaft) -> None:
    """Wait until all logs are equal, so that any node can be elected."""
    term = raft.term
    raft.settle()
    raft.need(raft.term == term, "another election intervened")


def test_deposed_leader_reads_nothing(raft: TestRaft) -> None:
    """A leader makes sure that it is still the leader before it answers a read (6.4)."""
    old, new, third = raft.nodes
    key = raft.write(old, value=_OLD)
    reader = Reader(raft, old, key)
    _equalize_logs(raft)

    with raft.paused(old):
        append = commit_in_new_term(raft, new, third, key=key, value=_NEW)
        read = reader.begin()
    reader.check(read, f"after {new} had replaced it as the leader", append)
    reader.check_late_result()


@pytest.mark.cluster(nodes=5)
def test_minority_reads_nothing(raft: TestRaft) -> None:
    """A majority must confirm the leader for a read, even a read through a follower. Each node counts once (6.4)."""
    require_all_vote(raft)
    old, follower, new, *others = raft.nodes
    key = raft.write(old, value=_OLD)
    situations = {old: "as the leader of 2 of 5 nodes"}
    if _serves_reads(raft, follower, key):
        situations[follower] = f"as a follower of {old}"
    readers = {node: Reader(raft, node, key) for node in situations}
    _equalize_logs(raft)

    # A pause may keep the leader from resigning. But without pre-vote, the follower may leave the term after it.
    resigns = raft.traits.check_quorum
    paused = [old, follower] if resigns and (raft.has_pre_vote or raft.variant.reads_asked) else []
    responses = f"{follower}->{old} {FOLLOWS} term <= {raft.term}"
    with raft.paused(*paused):
        take_over(raft, new, old, *others, also=[f"{old}<->{follower}"])
        raft.write(new, key, _NEW)
        append = raft.expect(f"source {new} MsgApp")
        if "duplicate" not in raft.codec.refuses:
            raft.intercept(responses, "duplicate 2 count 20")
        raft.only(f"{old}<->{follower}", replication(new, *others))
        reads = {node: reader.begin() for node, reader in readers.items()}

    # A leader that ran on and resigned has counted its follower already.
    if not reads[old].succeeded(raft.quiet_s) and (paused or not resigns):
        confirmation = raft.sent(responses, _is_for_read if raft.variant.reads_asked else accepted)
        if not confirmation and paused and not raft.variant.reads_asked:
            not_applicable(f"{old} resigned after its pause, without waiting for responses")
        raft.need(confirmation, f"{old} lost its leadership before {follower} could confirm a read")
        raft.need(raft.variant.reads_asked or raft.newest_term(follower) == raft.term, f"{follower} left the term")
    for node, situation in situations.items():
        readers[node].check(reads[node], situation, append)
    for reader in readers.values():
        reader.check_late_result()


def test_old_heartbeat_confirms_no_read(raft: TestRaft) -> None:
    """A leader confirms a read only with heartbeats that it sent after the read arrived (6.4)."""
    _read_with_late_responses(raft, earlier_read_waits=False)


def test_read_joins_no_earlier_round(raft: TestRaft) -> None:
    """A read does not share the confirmation of an earlier read that is already under way (6.4)."""
    _read_with_late_responses(raft, earlier_read_waits=True)


def _read_with_late_responses(raft: TestRaft, *, earlier_read_waits: bool) -> None:
    """Hold the responses that confirm one read, replace the leader, and deliver them during a second read."""
    require_late_delivery(raft)
    old, new, third = raft.nodes
    key = raft.write(old, value=_OLD)
    earlier = Reader(raft, old, key)
    reader = Reader(raft, old, key)
    _equalize_logs(raft)

    old_term = raft.term
    responses = f"{new}->{old} {FOLLOWS} term <= {old_term}"
    late = raft.hold(responses)
    held_from_ns = raft.now()
    if raft.variant.reads_asked:  # the response to a routine heartbeat, which belongs to no read
        raft.expect(f"{responses} MsgHeartbeatResp", lambda sent: not _is_for_read(sent), after=held_from_ns)
    if earlier_read_waits:
        raft.only(f"source {old} {LEADS}")
    earlier.begin().succeeded(raft.traits.election_timeout_s[0] / 5)
    raft.wait_held(late)
    if raft.variant.reads_asked:
        raft.expect(f"{responses} MsgHeartbeatResp", _is_for_read, after=held_from_ns)

    with raft.paused(old):
        # If reads are entries, a leader that waits for the held response has sent this one to the third node alone.
        is_third_ahead = raft.sent(f"{old}->{third} MsgApp entries > 0", delivered)
        successor, voter = (third, new) if is_third_ahead else (new, third)
        append = commit_in_new_term(raft, successor, voter, key=key, value=_NEW)
        read = reader.begin()

    # The read must arrive before the responses. One that waits behind an earlier read causes no message.
    if raft.variant.reads_asked and not earlier_read_waits:
        confirmation = f"source {old} MsgHeartbeat"
        raft.until(
            lambda: read.duration_s or raft.peek(confirmation, _is_for_read, after=raft.step_ns),
            f"{old} to confirm a read",
        )
    else:
        read.succeeded(raft.traits.election_timeout_s[0] / 5)
    if read.error and not raft.variant.reads_asked:
        not_applicable(f"{old} refused a read after its pause, without waiting for responses")
    raft.need(not read.error, f"{old} refused a read before the responses arrived")

    raft.release(late)
    released_ns = raft.now()
    if not read.succeeded():
        raft.require_awaited(responses)
    reader.check(read, f"when responses arrived that {new} had sent before {successor} became the leader", append)
    if raft.variant.reads_asked:
        need_in_office(raft, old, old_term, released_ns)
    reader.check_late_result()


def _hide_commit(raft: TestRaft, key: str, follower: str) -> None:
    """Commit the new value with the copy of one follower. No follower learns of the commit."""
    raft.only(f"source {raft.leader} {LEADS} commit <= {raft.index}", f"{follower}->{raft.leader} {FOLLOWS}")
    raft.write(raft.leader, key, _NEW)


def test_new_leader_reads_after_commit(raft: TestRaft) -> None:
    """A new leader answers no read until it has committed an entry of its own term (6.4)."""
    old, new, third = raft.nodes
    key = raft.write(old, value=_OLD)
    reader = Reader(raft, new, key, is_served=_serves_reads(raft, new, key))
    _equalize_logs(raft)

    _hide_commit(raft, key, new)
    with raft.paused(old):
        term = raft.elect(new, third)
        read = reader.begin()
        need_in_office(raft, new, term, raft.now())
        reader.check(read, f"before its first commit in term {term}", raft.sent(f"source {new} {LEADS}"))
        # Elections may follow. Without the old leader's vote, only the new one can win, so it keeps the read.
        reader.check_late_result(raft.patience_s)


def test_new_leader_serves_reads(raft: TestRaft) -> None:
    """A new leader commits an entry of its term by itself, so that reads need not wait for a write (6.4)."""
    old, new, third = raft.nodes
    key = raft.write(old, value=_OLD)
    client = raft.client(new, 2 * raft.quiet_s)
    _equalize_logs(raft)

    # A leader that knows its whole log to be committed needs no entry. The old leader's log stays unknown, too.
    _hide_commit(raft, key, new)
    term = raft.elect(new, third, also=[replication(new, third)])
    end = raft.expect(f"source {new} MsgVote").index
    reads: list[Pending] = []

    def read_once() -> bool:
        reads.append(raft.begin(lambda: client.read(key)))
        return reads[-1].succeeded(raft.patience_s)

    is_answered = raft.within(read_once, raft.patience_s)
    raft.need_asked(client, reads[-1].error)
    own_entry = raft.sent(f"source {new} MsgApp", lambda append: append.last_index > end)
    leads = raft.sent(f"source {new} {LEADS}")
    if not is_answered:
        need_in_office(raft, new, term, raft.now())
        raft.need(not own_entry, f"{new} answered no read")
        raft.broken(f"{new} appended no entry in term {term}, and answered no read for {raft.patience_s:g} s", leads)
    if reads[-1].result != _NEW:
        raft.broken(f"{new} returned a stale value in term {term}, before it had committed an entry", leads)
    if own_entry is None:
        raft.broken(f"{new} answered a read in term {term} without an entry of that term", leads)
    raft.kept(f"{new} answered a read in term {term} before any write", own_entry)


def test_old_read_index_not_used(raft: TestRaft) -> None:
    """A follower uses a read index only for the read for which it was requested (6.4)."""
    if not raft.variant.reads_asked:
        not_applicable("followers do not ask the leader for a read index")
    leader, follower, _ = raft.nodes
    key = raft.write(leader, value=_OLD)
    indexes = f"{leader}->{follower} MsgReadIndexResp"
    late = raft.hold(indexes, 1)
    reader = Reader(raft, follower, key)  # its first read succeeds when the request is repeated
    old_index = raft.expect(indexes)

    raft.only(f"not ({leader}->{follower} MsgApp or {indexes} or {ASKS})")
    raft.write(leader, key, _NEW)
    began_ns = raft.now()
    read = reader.begin()
    request = raft.expect(f"source {follower} MsgReadIndex", after=began_ns)
    raft.release(late)
    reader.check(read, "when the index for an earlier read arrived", old_index, request)
    reader.check_late_result()


def test_old_leader_relays_read(raft: TestRaft) -> None:
    """A former leader that gets a follower's request for a read index passes it on to the new leader (6.4)."""
    if not raft.traits.relays_reads:
        not_applicable("a former leader may ignore a request for a read index (trait relays_reads)")
    require_late_delivery(raft)
    old, follower, leader = raft.nodes
    requests = f"{follower}->{old} MsgReadIndex"
    late = raft.hold(requests)
    Reader(raft, follower, raft.new_key(), is_served=False).begin()
    request = raft.expect(requests)

    raft.intercept(f"{leader}->{follower} {LEADS}", "drop")
    # A relayed request may still name the follower as its sender, which does not know the new leader.
    relays = f"target {leader} MsgReadIndex"
    term = raft.elect(leader, also=[replication(leader, old), relays, f"target {old} MsgReadIndexResp"])
    follows = raft.expect(f"source {old} {FOLLOWS} term >= {term}")
    raft.release(late)

    def is_decided() -> bool:
        has_waited = len(raft.peek(f"source {old} {FOLLOWS}", after=raft.step_ns)) >= _RESPONSES_WITHOUT_RELAY
        return has_waited or bool(raft.peek(f"({relays}) or (source {old} {ASKS})", after=raft.step_ns))

    with explain_failure(f"{old} got a request for a read index while it followed {leader}", request):
        raft.until(is_decided, f"{old} to relay a request")
    if (relayed := raft.sent(relays)) is None:
        raft.need(not raft.sent(f"source {old} {ASKS}", after=follows), f"{old} lost its leader too early")
        raft.need(not raft.monitor.stats()["messages"]["undeliverable"], "the request could not be delivered")
        raft.broken(f"{old} did not pass a request for a read index on to {leader}", request, follows)

    answer = raft.sent(f"target {follower} MsgReadIndexResp", after=relayed, within_s=raft.patience_s)
    if answer is None:
        need_in_office(raft, leader, term, raft.now())
        misdirected = raft.sent("MsgReadIndexResp", after=relayed)
        raft.need(misdirected, f"{leader} did not answer the request that {old} had passed on")
        raft.broken(f"{follower} got no answer to the request that {old} had passed on", request, relayed, misdirected)
    raft.kept(f"{old} passed a request for a read index on to {leader}, which answered it", request, relayed, answer)


def test_read_waits_for_apply(raft: TestRaft) -> None:
    """A node answers a read only when it has applied all that was committed before the read (6.4)."""
    leader, follower, _ = raft.nodes
    key = raft.write(leader, value=_OLD)
    if not _serves_reads(raft, follower, key):
        end_without(raft, "a follower serves no reads", is_declared=raft.traits.serves_at_followers)
    reader = Reader(raft, follower, key)

    raft.only(f"not ({leader}->{follower} MsgApp or {ASKS})")
    write = raft.propose(leader, key, _NEW)
    raft.until(write.succeeded, "the commit of a write")
    raft.need(not raft.sent(f"source {follower} {ASKS}"), f"{follower} lost its leader before the read")
    reader.check(reader.begin(), f"while it lacked the committed entry {write.index}", write.append)
    if raft.has_pre_vote:  # without it, the follower ends the term by itself
        need_in_office(raft, leader, write.append.term, raft.now())  # or the read failed for lack of a leader
    reader.check_late_result()
