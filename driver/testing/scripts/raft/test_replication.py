"""Replication (3.5): the consistency check, and how a leader repairs the logs of its followers."""

from __future__ import annotations

import pytest

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import NotSetUp, not_applicable
from raftmon.driver.testing.scripts.raft import situations
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    pre_votes,
    rejected,
    replication,
    votes,
)
from raftmon.driver.testing.steering.fixture import TestRaft

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_ORPHANS = 5  # more than a new leader appends with its first write
_MANY_RESPONSES = 20
_MAX_ROUNDS = 4


def test_gap_refused(raft: TestRaft) -> None:
    """A follower refuses an append if it lacks the entry before it (figure 2, AppendEntries 2)."""
    orphans = situations.leave_orphans(raft, 1 + situations.count_padding(raft), in_one_term=True)
    leader, follower, third = raft.nodes

    beyond_log = f"{leader}->{follower} {LEADS} index >= {orphans.first}"
    raft.elect(leader, third, also=[beyond_log, replication(leader, third)])
    _check_refused(raft, beyond_log, "which it lacks")


def test_previous_term_checked(raft: TestRaft) -> None:
    """A follower refuses an append if the preceding entry's term does not match (figure 2, AppendEntries 2)."""
    situations.require_concurrent_writes(raft)
    orphans = situations.leave_orphans(raft, _ORPHANS + situations.count_padding(raft))
    follower, second, leader = raft.nodes

    # The first append of the third leader follows an entry of the second one.
    with raft.paused(follower):
        situations.commit_in_new_term(raft, second, leader)
        for _ in range(situations.count_padding(raft)):
            raft.write(second)
    conflicting = f"{leader}->{follower} {LEADS} log_term > {raft.term} index <= {orphans.last}"
    raft.elect(leader, second, also=[conflicting, replication(leader, second)])
    situations.need_orphans(raft, orphans)
    _check_refused(raft, conflicting, f"which has term {raft.term} in its log")


def _check_refused(raft: TestRaft, appends: str, reason: str) -> None:
    """Check that the receiver of these appends, which gets no others, acknowledges none."""
    append = raft.expect(appends, delivered)
    follower = append.target
    responses = f"{follower}->{append.source} MsgAppResp"
    response = raft.expect(responses, after=append)

    what = f"an append after entry {append.index} of term {append.log_term}, {reason}"
    if ack := raft.sent(f"{responses} index >= {append.index}", accepted, after=append):
        raft.broken(f"{follower} accepted {what}", append, ack)
    raft.need(response.term <= append.term, f"{follower} was in a later term")
    raft.kept(f"{follower} refused {what}", append, response)


def test_conflict_truncated(raft: TestRaft) -> None:
    """A follower deletes a conflicting entry, and all that follow it (figure 2, AppendEntries 3)."""
    orphans = situations.leave_orphans(raft, _ORPHANS)
    follower, leader, third = raft.nodes
    append = situations.commit_in_new_term(raft, leader, third, follower)
    situations.need_orphans(raft, orphans)
    acks = f"{follower}->{leader} MsgAppResp"
    if raft.sent(f"{acks} index >= {append.last_index}", accepted, within_s=raft.patience_s):
        ack = situations.await_repair(raft, follower, append)
    else:  # a follower that kept the first conflicting entry refuses the appends after it
        ack = raft.expect(f"{acks} index >= {orphans.first}", accepted)

    (end,) = raft.stand(follower)
    last_sent = max(sent.last_index for sent in raft.peek(f"source {leader} MsgApp term > {raft.term}"))
    if end.log_term <= raft.term or end.index > last_sent:
        raft.broken(f"{follower} kept entries of term {raft.term} that conflict with its leader's", append, ack, end)
    raft.kept(f"{follower} replaced its entries {orphans.first}..{orphans.last}", append, ack, end)


def test_late_append_cuts_nothing(raft: TestRaft) -> None:
    """A follower leaves its log unchanged if it already has an append's entries (figure 2, AppendEntries 3 and 4)."""
    situations.require_late_delivery(raft)
    situations.require_concurrent_writes(raft)
    leader, follower, _ = raft.nodes

    # The follower must not learn of a commit, because some ignore all appends below their commit index.
    uncommitted = f"{leader}->{follower} {LEADS} commit <= {raft.index}"
    late = raft.hold(f"{leader}->{follower} MsgApp entries > 0", 1)
    raft.only(uncommitted, raft.heartbeats(leader, raft.nodes[2]))
    first = raft.propose(leader)
    second = raft.propose(leader)
    acks = f"{follower}->{leader} MsgAppResp"
    raft.only(uncommitted, raft.heartbeats(leader, raft.nodes[2]), f"{follower}->{leader} {FOLLOWS}")
    ack = raft.expect(f"{acks} index >= {second.index}", accepted, after=first.append)
    _check_log_stays(raft, late, ack, f"a late append of entry {first.index}", response_kinds="MsgAppResp")


def test_late_heartbeat_cuts_nothing(raft: TestRaft) -> None:
    """An append without entries conflicts with none, so it deletes none (figure 2, AppendEntries 3).

    On etcd, the evidence may show the response to the previous heartbeat, because these responses have no index.
    """
    situations.require_late_delivery(raft)
    leader, follower, _ = raft.nodes
    late = raft.hold(f"{leader}->{follower} (MsgHeartbeat or MsgApp entries = 0)", 1)
    raft.wait_held(late)
    _, ack = situations.replicate_to(raft, follower, is_counted=False)
    _check_log_stays(raft, late, ack, "a late heartbeat", response_kinds=FOLLOWS)


def _check_log_stays(raft: TestRaft, late: str, ack: Message, what: str, *, response_kinds: str) -> None:
    """Deliver a held message to the sender of an acknowledgement, and check the end of its log."""
    follower = ack.source
    responses = f"{follower}->{ack.target} {FOLLOWS}"
    raft.only()
    released_ns = raft.now()
    raft.release(late)
    raft.within(lambda: _find_late_response(raft, ack, response_kinds, released_ns), raft.quiet_s)

    (end,) = raft.stand(follower)
    last_sent = max(append.last_index for append in raft.peek(f"target {follower} MsgApp"))
    if not ack.index <= end.index <= last_sent:
        raft.broken(f"{follower} acknowledged {ack.index}, and its log ends at {end.index} after {what}", ack, end)
    raft.need(not raft.sent(f"{responses} term > {raft.term}", after=released_ns), f"{follower} had left the term")
    response = _find_late_response(raft, ack, response_kinds, released_ns)
    raft.need(response, f"{follower} did not respond to {what}")
    raft.kept(f"{follower} kept entry {ack.index} after {what}", ack, response, end)


def _find_late_response(raft: TestRaft, ack: Message, kinds: str, released_ns: int) -> Message | None:
    """Return the follower's response to the late message, or None if its responses may all belong to other appends."""
    if response := raft.sent(f"{ack.source}->{ack.target} {kinds} index < {ack.index}", after=released_ns):
        return response

    # Some followers respond with the end of their log. Then only a surplus response can belong to the late message.
    responses = f"{ack.source}->{ack.target} {FOLLOWS}"
    arrived = raft.peek(f"{ack.target}->{ack.source} {LEADS}", delivered)
    appends = [append for append in arrived if max(append.index, append.last_index) >= ack.index]
    if appends and len(raft.peek(f"{responses} (reject or index >= {ack.index})", after=appends[0])) > len(appends):
        return raft.sent(responses, after=released_ns)
    return None


def test_leader_keeps_its_entries(raft: TestRaft) -> None:
    """A leader never deletes or changes its own entries, and commits older entries together with them (3.5, 3.6)."""
    leader, *followers = raft.nodes
    write = situations.abandon_writes(raft, 1).writes[0]
    append = situations.commit_in_new_term(raft, leader, *followers)

    if changed := raft.sent(f"source {leader} {LEADS} index = {write.index} log_term > {raft.term}"):
        raft.broken(f"{leader} has another term in its entry {write.index} after its election", write.append, changed)
    if situations.is_lost(raft, leader, write):
        raft.broken(f"{leader} lost its entry {write.index} when it was elected again", write.append, append)
    raft.kept(f"{leader} committed its entry {write.index} of term {raft.term} in term {append.term}", append)


def test_lost_append_is_repeated(raft: TestRaft) -> None:
    """A leader sends an entry again until every follower has it, even after the commit (3.5)."""
    for _ in range(_MAX_ROUNDS):
        index = _lose_append(raft)
        ack = raft.sent(f"source {raft.nodes[1]} MsgAppResp index >= {index}", accepted, within_s=raft.patience_s)
        if ack is None or (ack.index == index and ack.term <= raft.term):
            _check_catches_up(raft, raft.leader, raft.nodes[1], index)
            return
        raft.settle()
    raise NotSetUp("each time, an election or a further entry revealed the loss to the leader")


def _lose_append(raft: TestRaft) -> int:
    """Commit an entry without the first follower, let the leader reach that one again, and return the index."""
    leader, follower, third = raft.nodes
    with raft.paused(follower):
        raft.only(replication(leader, third))
        write = raft.propose(leader)
        raft.until(write.succeeded, "the commit of a write")
        raft.only(replication(leader, follower, third), pre_votes(leader, third), votes(leader, third))
    return write.index


def test_leader_finds_matching_entry(raft: TestRaft) -> None:
    """After a refusal, a leader goes back in its log until the follower accepts (figure 2, nextIndex)."""
    orphans = situations.leave_orphans(raft, 2)
    follower, second, leader = raft.nodes
    with raft.paused(follower):
        append = situations.commit_in_new_term(raft, second, leader)
        for _ in range(situations.count_padding(raft)):
            raft.write(second)

    raft.elect(leader, second, also=[replication(leader, second, follower)])
    first = raft.expect(f"{leader}->{follower} MsgApp", delivered)
    situations.need_orphans(raft, orphans)
    if first.index < orphans.first and not raft.sent(f"{follower}->{leader} {FOLLOWS}", rejected):
        not_applicable(f"a new leader's first append begins after entry {first.index}, so no follower refuses it")
    _check_catches_up(raft, leader, follower, append.last_index)


def _check_catches_up(raft: TestRaft, leader: str, follower: str, index: int) -> None:
    """Check that a follower that responds to its leader gets an entry, without any further write."""
    acks = f"{follower}->{leader} MsgAppResp"
    ack = raft.sent(f"{acks} index >= {index}", accepted, within_s=raft.patience_s)
    if ack is not None:
        raft.kept(
            f"{follower} caught up to entry {index}", raft.sent(acks, rejected), *_check_arrival(raft, ack, index)
        )
        return

    responses = raft.peek(f"{follower}->{leader} {FOLLOWS}", delivered, after=raft.step_ns)
    raft.need(len(responses) >= _MANY_RESPONSES, f"{follower} hardly responded")
    raft.need(not raft.sent(ASKS, after=responses[len(responses) // 2]), "an election intervened")
    raft.broken(f"{follower} lacks entry {index} after {len(responses)} responses to {leader}", responses[-1])


def _check_arrival(raft: TestRaft, ack: Message, index: int) -> tuple[Message, Message]:
    """Check that an acknowledged entry has arrived. Return the message that had it, and its acknowledgement."""
    follower = ack.source
    repairs = f"target {follower} (MsgApp or MsgSnap)"

    def has_entry(sent: Message) -> bool:
        # A message that a user's rule has delayed, or whose packet TCP has repeated, also counts as not delivered.
        may_have_arrived = sent.delivered or sent.fields.get("action", "drop") != "drop"
        return may_have_arrived and (sent.index < index <= sent.last_index or index <= sent.snapshot_index)

    repair = raft.sent(repairs, has_entry, after=0)
    if raft.variant.acks_match and (repair is None or repair.id > ack.id):
        answered = raft.peek(repairs, lambda sent: sent.delivered and sent.id < ack.id)[-1:]
        raft.broken(f"{follower} acknowledged entry {index}, which was never delivered to it", *answered, ack)

    # Other followers report the end of their log, which may still be an entry of an earlier term.
    repair = raft.expect(repairs, has_entry, after=0)
    return repair, raft.expect(f"{follower}->{ack.target} MsgAppResp index >= {index}", accepted, after=repair)
