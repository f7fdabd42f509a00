"""Commitment (3.5, 3.6.2): which acknowledgements count, and what a follower may take for committed."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import NotSetUp, not_applicable
from raftmon.driver.testing.scripts.raft import situations
from raftmon.driver.testing.steering.conditions import (
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.pending import Proposal

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_STALE_ENTRIES = 7  # more than two new leaders append with their first writes
_LARGEST_VALUE = 200_000
_GAP_S = 0.4  # between two writes, so that a timeout cannot end both at once
_RACE_NS = 30_000_000  # a server may end a write as it appends another entry at that index, just before it sends that
_MAX_ROUNDS = 4


def test_leader_alone_commits_nothing(raft: TestRaft) -> None:
    """Neither sending an entry nor getting heartbeat responses commits that entry (3.5)."""
    leader = raft.leader
    raft.only(raft.heartbeats(leader))
    write = raft.propose(leader)

    if commit := situations.find_commit(raft, leader, write):
        raft.broken(f"{commit}, which no follower has", write.append)
    raft.kept(f"{leader} did not commit entry {write.index}, which no follower has", write.append)


@pytest.mark.cluster(nodes=situations.count_nodes_with_quorum_of_three)
def test_commit_needs_majority(raft: TestRaft) -> None:
    """An entry is committed only when more than half of the nodes have it. Each node counts once (3.5)."""
    situations.require_all_vote(raft)
    leader, follower, *_ = raft.nodes
    if "duplicate" not in raft.codec.refuses:
        raft.intercept(f"{follower}->{leader} MsgAppResp index > {raft.index}", "duplicate 2 count 3")
    situations.check_too_few_copies(raft, follower, f"2 of {len(raft.nodes)} nodes have", situations.suggest_half(raft))


def test_ack_covers_only_its_entries(raft: TestRaft) -> None:
    """An acknowledgement covers only the entries of its append, not later ones (figure 2, matchIndex)."""
    situations.require_concurrent_writes(raft)
    leader, follower, third = raft.nodes
    acks = f"{follower}->{leader} MsgAppResp index > {raft.index}"
    late = raft.hold(acks, 1)
    raft.only(raft.heartbeats(leader, third), f"{leader}->{follower} {LEADS}")
    first = raft.propose(leader)
    raft.wait_held(late)

    raft.only(raft.heartbeats(leader, third))
    second = raft.propose(leader)
    _need_open(raft, second)
    raft.release(late)
    if raft.has_calls:
        is_committed = first.succeeded(raft.patience_s / 4)
        raft.need(is_committed, f"the first write was not committed: the call of {leader} may have timed out")
    raft.until(first.succeeded, "the commit of the first write")

    ack = raft.expect(acks, after=0)
    if commit := situations.find_commit(raft, leader, second):
        raft.broken(f"{commit}, although {follower} has only entry {first.index}", second.append, ack)
    raft.kept(f"{leader} committed entry {first.index}, and not {second.index}", second.append, ack)


def _need_open(raft: TestRaft, write: Proposal) -> None:
    """Raise NotSetUp if a write is committed before the decision under test. That breaks another test's property."""
    too_early = f"{raft.leader} was done with entry {write.index} before the decision under test"
    raft.need(not raft.sent(f"{LEADS} commit >= {write.index}", after=write.append), too_early)
    raft.need(not write.succeeded(), f"{too_early}\nif it is meant to, set answers_before_commit = true")


def test_rejection_is_no_ack(raft: TestRaft) -> None:
    """A leader does not count a follower that refused an append, and commits nothing by being elected (figure 2)."""
    leader, follower, _ = raft.nodes
    refusals = f"{follower}->{leader} MsgAppResp"
    raft.only(raft.heartbeats(leader))
    write = raft.propose(leader)
    _need_open(raft, write)

    # A leader that does not wait for responses sends an append after the lost one. All others do when elected again.
    beyond_log = f"{leader}->{follower} MsgApp index >= {write.index}"
    raft.only(raft.heartbeats(leader), beyond_log, refusals)
    for _ in range(1 + situations.count_padding(raft)):
        raft.begin_write(leader)
    _check_uncommitted(raft, write, follower)

    raft.stand(*raft.nodes)
    term = raft.elect(leader, follower, also=[beyond_log, refusals])
    refusal = raft.expect(refusals, lambda response: response.reject and response.delivered)
    situations.need_in_office(raft, leader, term, refusal)

    _check_uncommitted(raft, write, follower)
    raft.kept(f"{leader} committed nothing after the refusal of {follower}", refusal)


def _check_uncommitted(raft: TestRaft, write: Proposal, follower: str) -> None:
    if commit := situations.find_commit(raft, raft.leader, write):
        raft.broken(f"{commit}, which no follower has", write.append, raft.sent(f"source {follower} MsgAppResp"))


def test_old_entry_not_committed_by_counting(raft: TestRaft) -> None:
    """A leader commits an entry of an earlier term only together with one of its own term (3.6.2; figure 8)."""
    first, last, appends = _prepare_old_entries(raft)
    leader, follower, _ = raft.nodes

    acks = f"{follower}->{leader} MsgAppResp"
    term = raft.elect(leader, follower, also=[f"{leader}->{follower} MsgApp {appends}", acks])
    has_limit = raft.traits.append_entries or raft.traits.append_bytes
    ack = raft.sent(f"{acks} index >= {first} index <= {last}", accepted, within_s=raft.traits.election_timeout_s[1])
    if ack is None and has_limit:
        # Some followers acknowledge nothing until they have caught up, but their refusals show their logs.
        ack = raft.sent(f"{acks} index >= {first} index < {last} term <= {term}", within_s=raft.patience_s)

    if ack is not None:
        later = _check_not_counted(raft, first, last, term, ack)
    # A leader may count only the responses to appends with entries, so it must have sent an old entry itself.
    if ack is None or not raft.sent(f"{leader}->{follower} MsgApp entries > 0 index < {first}", delivered):
        own_entry = raft.sent(f"source {leader} MsgApp", lambda append: append.last_index > last)
        raft.settle()
        orphans = situations.leave_orphans(raft)
        term, ack = _resend_orphans(raft, orphans, begins_with_entry=own_entry is not None)
        later = _check_not_counted(raft, orphans.first, orphans.last, term, ack)
    raft.kept(f"{raft.leader}, in term {term}, did not commit {_describe_old_entry(raft, ack)}", ack, later)


def _describe_old_entry(raft: TestRaft, ack: Message) -> str:
    return f"entry {ack.index} of term {raft.term}, which 2 of 3 nodes have"


def _check_not_counted(raft: TestRaft, first: int, last: int, term: int, ack: Message) -> Message:
    """Check that the leader of a term commits none of its old entries. Return a message of it that shows this."""
    leader, follower, _ = raft.nodes
    later = raft.expect(f"source {leader} {LEADS} term >= {term}", after=ack)
    commit = raft.sent(f"source {leader} {LEADS} commit >= {first}", within_s=raft.quiet_s)
    new_ack = raft.sent(f"{follower}->{leader} MsgAppResp index > {last}", accepted)
    raft.need(not new_ack, f"an entry of the new term reached {follower}")
    if commit:
        raft.broken(f"{leader}, in term {commit.term}, committed {_describe_old_entry(raft, ack)}", ack, commit)
    return later


def _resend_orphans(raft: TestRaft, orphans: situations.Orphans, *, begins_with_entry: bool) -> tuple[int, Message]:
    """Elect the leader again, and let it send a follower only old entries. Return its term and the acknowledgement."""
    leader, follower, _ = raft.nodes
    appends = f"{leader}->{follower} MsgApp"
    acks = f"{follower}->{leader} MsgAppResp"
    if not begins_with_entry:
        term = raft.elect(leader, follower, also=[appends, acks])
        return term, raft.expect(f"{acks} index >= {orphans.first}", accepted)

    # The follower refuses all that arrives, until the leader goes back far enough to show what it sends then.
    term = raft.elect(leader, follower, also=[f"{appends} (entries = 0 or index >= {orphans.first})", acks])
    repair = raft.expect(f"{appends} term = {term} entries > 0 index < {orphans.first}")
    if repair.last_index > orphans.last:
        not_applicable("a new leader's entry travels with the old ones (declare append_entries if appends are limited)")

    only_old = [f"index = {index} entries <= {orphans.last - index}" for index in range(repair.index, orphans.last + 1)]
    raft.only(raft.heartbeats(leader, follower), acks, *(f"{appends} {shape}" for shape in only_old))
    return term, raft.expect(f"{acks} index >= {orphans.first}", accepted)


def _prepare_old_entries(raft: TestRaft) -> tuple[int, int, str]:
    """End the leader's term with uncommitted entries. Return the first, the last, and the appends to allow later.

    Those appends let the follower acknowledge an old entry, and none of the next term.
    """
    traits = raft.traits
    if traits.append_entries:
        orphans = situations.leave_orphans(raft, traits.append_entries + 5)
    elif traits.append_bytes:
        size = min(_LARGEST_VALUE, traits.append_bytes // 4 + 1)
        orphans = situations.leave_orphans(raft, traits.append_bytes // size + 2, "v" * size)
    else:
        write, _ = situations.replicate_to(raft, raft.nodes[1], is_counted=False)
        end, *_ = raft.stand(*raft.nodes)
        return write.index, end.index, "entries = 0"

    # The follower refuses the append at the end of the log, and then gets one that is full of old entries.
    probed = (orphans.first + orphans.last) // 2 if traits.bisects_log else orphans.first
    return orphans.first, orphans.last, f"(index < {probed} or index >= {orphans.last})"


@pytest.mark.cluster(nodes=5)
def test_old_ack_not_counted(raft: TestRaft) -> None:
    """A leader ignores acknowledgements from an earlier term, whether remembered or delivered late (figure 2, 3.3)."""
    situations.require_all_vote(raft)
    situations.require_concurrent_writes(raft)
    leader, stale, second, *others = raft.nodes
    acks = f"{stale}->{leader} MsgAppResp"

    raft.only(raft.heartbeats(leader), replication(leader, stale))
    remembered = [raft.propose(leader) for _ in range(_STALE_ENTRIES)][-1]
    old_ack = raft.expect(f"{acks} index >= {remembered.index}", accepted)
    late = None
    if not raft.codec.in_order:
        late = raft.hold(f"{acks} index > {remembered.index}", 1)
        raft.propose(leader)
        raft.wait_held(late)
    stale_acks = [old_ack, raft.expect(f"{acks} index > {remembered.index}", after=old_ack)] if late else [old_ack]

    # Another leader replaces these entries. Then the first one puts a new entry at an index that was acknowledged.
    _need_open(raft, remembered)
    raft.stand(leader)
    append = situations.commit_in_new_term(raft, second, *others, leader)
    raft.expect(f"{leader}->{second} MsgAppResp index >= {append.last_index}", accepted)
    term = raft.elect(leader, second, *others, also=[replication(leader, second)])
    raft.begin_write(leader)
    ack = raft.expect(f"{second}->{leader} MsgAppResp index > {append.last_index}", accepted)
    raft.need(ack.index <= remembered.index, "the new entry is behind the acknowledged ones")
    if late is not None:
        # A leader may ignore the late acknowledgement merely because it is beyond the end of the log.
        for _ in range(_STALE_ENTRIES):
            raft.begin_write(leader)
        raft.sent(f"{second}->{leader} MsgAppResp index > {remembered.index}", accepted, within_s=3 * raft.quiet_s)
        raft.release(late)
    situations.need_in_office(raft, leader, term, raft.now())

    inherited = raft.peek(f"source {leader} MsgVote", after=append)[0].index
    commits = f"source {leader} {LEADS} commit > {inherited}"
    if commit := raft.sent(commits, after=append, within_s=raft.quiet_s):
        counted = next((each for each in stale_acks if each.index >= commit.commit), old_ack)
        what = f"entry {commit.commit}, which 2 of 5 nodes have"
        own_ack = raft.sent(f"{second}->{leader} MsgAppResp index >= {commit.commit}", accepted, after=append) or ack
        raft.broken(f"{leader} committed {what}", counted, own_ack, commit)
    raft.kept(f"{leader}, in term {term}, did not count what {stale} acknowledged in term {raft.term}", old_ack, ack)


def test_follower_commits_only_matching(raft: TestRaft) -> None:
    """A follower commits only entries that are known to match its leader's (figure 2, AppendEntries 5)."""
    raft.has_applied(raft.leader, raft.new_key())  # ends the test at once if stores cannot be read
    orphans = situations.leave_orphans(raft, 5)
    follower, second, leader = raft.nodes
    with raft.paused(follower):
        situations.commit_in_new_term(raft, second, leader)
        raft.expect(f"{second}->{leader} {LEADS} commit >= {orphans.first}", delivered)

    # The follower gets all that carries the commit index, except what would repair its log.
    harmless = f"{leader}->{follower} (MsgHeartbeat or MsgApp (entries = 0 or index >= {orphans.first}))"
    raft.elect(leader, second, also=[replication(leader, second), harmless, f"{follower}->{leader} {FOLLOWS}"])
    heard = raft.expect(f"{harmless} commit >= {orphans.first}", delivered)
    response = raft.expect(f"{follower}->{leader} {FOLLOWS}", after=heard)

    write = orphans.writes[0]
    if raft.within(lambda: raft.has_applied(follower, write.key), raft.quiet_s):
        raft.broken(f"{follower} applied its entry {write.index}, but another one was committed", write.append, heard)
    situations.need_orphans(raft, orphans)
    raft.need(response.term <= heard.term, f"{follower} was in a later term")
    raft.kept(f"{follower} did not apply its entry {write.index}, at which another one was committed", heard, response)


def test_overwritten_write_not_acknowledged(raft: TestRaft) -> None:
    """A write is acknowledged when its own entry is applied, not another one at its index (figure 2, Leaders)."""
    _check_unacknowledged(raft, 3, _overwrite_by_successor)


def _overwrite_by_successor(raft: TestRaft, orphans: situations.Orphans, append: Message) -> Message:
    old, leader = raft.leader, append.source
    for _ in orphans.writes:
        raft.write(leader)
    last = raft.expect(f"{leader}->{old} MsgApp", lambda sent: sent.delivered and sent.last_index >= orphans.last)
    raft.expect(f"{old}->{leader} MsgAppResp index >= {orphans.last}", accepted)
    return raft.expect(f"{leader}->{old} {LEADS} commit >= {orphans.last}", delivered, after=last.time_ns - 1)


def test_self_overwritten_write_not_acknowledged(raft: TestRaft) -> None:
    """A leader that is elected again does not acknowledge an old write for its new entry at that index (figure 2)."""
    situations.require_concurrent_writes(raft)
    _check_unacknowledged(raft, _STALE_ENTRIES, _overwrite_by_itself)


def _overwrite_by_itself(raft: TestRaft, orphans: situations.Orphans, append: Message) -> Message:
    # The interim leader replaces only the first entries, which cuts off the others.
    old, interim, third = raft.nodes
    situations.await_repair(raft, old, append)
    raft.need(append.last_index < orphans.last, f"{interim} replaced all entries by itself")
    term = situations.take_over(raft, old, interim, third)

    # A new write may fail, because the old one still occupies its index.
    for _ in orphans.writes:
        raft.begin_write(old).succeeded(raft.quiet_s)
    raft.expect(f"source {old} {LEADS} term = {term} commit >= {orphans.last}")
    return raft.expect(f"source {old} MsgApp term = {term}", lambda sent: sent.last_index >= orphans.last)


def _check_unacknowledged(
    raft: TestRaft, count: int, overwrite: Callable[[TestRaft, situations.Orphans, Message], Message]
) -> None:
    """Check that a replaced leader acknowledges none of its writes. If they time out, try again in a faster way.

    ``overwrite`` takes the successor's last append, and returns the leader's message that decides on the last write.
    """
    for number in range(_MAX_ROUNDS):
        old = raft.leader
        orphans, append = _replace_leader(raft, count, is_urgent=bool(number))
        decision = overwrite(raft, orphans, append)

        last = orphans.writes[: max(1, orphans.last - orphans.first + 1)][-1]  # further ones have no entry
        last.succeeded(raft.quiet_s)
        for write in orphans.writes:
            if write.succeeded() and situations.is_lost(raft, decision.source, write):
                raft.broken(f"{old} acknowledged the write of {write.key}, whose entry was replaced", decision)
        raft.need_connected(old, last.error)
        if not 0 < last.ended_ns < decision.time_ns - _RACE_NS or _has_ended_with_term(raft, last, orphans.writes[0]):
            raft.kept(f"{old} acknowledged no write of its replaced entries {orphans.first}..{orphans.last}", decision)
            return
        raft.settle()
    raise NotSetUp(f"{old} ended the writes after {last.duration_s:.1f} s, before their entries were replaced")


def _replace_leader(raft: TestRaft, count: int, *, is_urgent: bool) -> tuple[situations.Orphans, Message]:
    """Leave the leader with open writes, and let it follow a successor. Return them, and the successor's append."""
    old, new, third = raft.nodes
    if not is_urgent:
        orphans = situations.abandon_writes(raft, count, gap_s=_GAP_S)
        return orphans, situations.commit_in_new_term(raft, new, third, old)
    if raft.traits.check_quorum:  # it would resign before it took writes after the election
        raft.only(raft.heartbeats(old))
        orphans = situations.begin_orphans(raft, count, gap_s=_GAP_S)
        return orphans, situations.commit_in_new_term(raft, new, third, old)

    with raft.paused(old):
        append = situations.commit_in_new_term(raft, new, third)
    orphans = situations.begin_orphans(raft, append.last_index - raft.index + 2, gap_s=_GAP_S)
    raft.only(replication(new, old, third))
    return orphans, append


def _has_ended_with_term(raft: TestRaft, write: Proposal, first: Proposal) -> bool:
    """Whether a write ended because its node stepped down or lost the entry, and not by a timeout."""
    if write is not first and write.duration_s > first.duration_s - _GAP_S / 2:
        return False
    led = raft.peek(f"source {raft.leader} {LEADS} term = {raft.term}")[-1]
    repair = raft.expect(f"target {raft.leader} MsgApp term > {raft.term}", delivered, after=0)
    timeouts_later = (write.ended_ns - led.time_ns) / situations.NS_PER_S / raft.traits.election_timeout_s[0]
    return -0.5 < timeouts_later < 1 or write.ended_ns > repair.time_ns
