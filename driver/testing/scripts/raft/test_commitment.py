"""Commitment (3.5, 3.6.2): which acknowledgements count, and what a follower may take for committed."""

from __future__ import annotations

import pytest

from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.quorums import count_nodes_with_quorum_of_three, suggest_half
from raftmon.driver.testing.scripts.raft.situations import (
    Orphans,
    await_repair,
    commit_in_new_term,
    count_padding,
    find_commit,
    is_lost,
    leave_orphans,
    need_in_office,
    require_all_vote,
)
from raftmon.driver.testing.steering.conditions import (
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.messages import Message
from raftmon.driver.testing.steering.pending import Proposal

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_STALE_ENTRIES = 7  # more than two new leaders append with their first writes
_LARGEST_VALUE = 200_000


def test_leader_alone_commits_nothing(raft: TestRaft) -> None:
    """Neither sending an entry nor getting heartbeat responses commits that entry (3.5)."""
    leader = raft.leader
    raft.only(raft.heartbeats(leader))
    write = raft.propose(leader)

    if commit := find_commit(raft, leader, write):
        raft.broken(f"{commit}, which no follower has", write.append)
    raft.kept(f"{leader} did not commit entry {write.index}, which no follower has", write.append)


@pytest.mark.cluster(nodes=count_nodes_with_quorum_of_three)
def test_commit_needs_majority(raft: TestRaft) -> None:
    """An entry is committed only when more than half of the nodes have it. Each node counts once (3.5)."""
    require_all_vote(raft)
    leader, follower, *_ = raft.nodes
    acks = f"{follower}->{leader} MsgAppResp"
    if "duplicate" not in raft.codec.refuses:
        raft.intercept(f"{acks} index > {raft.index}", "duplicate 2 count 3")
    raft.only(raft.heartbeats(leader), replication(leader, follower))
    write = raft.propose(leader)
    ack = raft.expect(f"{acks} index >= {write.index}", accepted)

    holders = f"2 of {len(raft.nodes)} nodes"
    if commit := find_commit(raft, leader, write):
        raft.broken(f"{commit}, which {holders} have{suggest_half(raft)}", write.append, ack)
    need_in_office(raft, leader, write.append.term, ack)
    raft.kept(f"{leader} did not commit entry {write.index}, which {holders} have", write.append, ack)


def test_ack_covers_only_its_entries(raft: TestRaft) -> None:
    """An acknowledgement covers only the entries of its append, not later ones (figure 2, matchIndex)."""
    if not raft.traits.concurrent_writes:
        not_applicable("a leader has at most one uncommitted write")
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
    if commit := find_commit(raft, leader, second):
        raft.broken(f"{commit}, although {follower} has only entry {first.index}", second.append, ack)
    raft.kept(f"{leader} committed entry {first.index}, and not {second.index}", second.append, ack)


def _need_open(raft: TestRaft, write: Proposal) -> None:
    """Raise NotSetUp if a write is committed before the decision under test. That breaks another test's rule."""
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
    for _ in range(1 + count_padding(raft)):
        raft.begin_write(leader)
    _check_uncommitted(raft, write, follower)

    raft.stand(*raft.nodes)
    term = raft.elect(leader, follower, also=[beyond_log, refusals])
    refusal = raft.expect(refusals, lambda response: response.reject and response.delivered)
    need_in_office(raft, leader, term, refusal)

    _check_uncommitted(raft, write, follower)
    raft.kept(f"{leader} committed nothing after the refusal of {follower}", refusal)


def _check_uncommitted(raft: TestRaft, write: Proposal, follower: str) -> None:
    if commit := find_commit(raft, raft.leader, write):
        raft.broken(f"{commit}, which no follower has", write.append, raft.sent(f"source {follower} MsgAppResp"))


def test_old_entry_not_committed_by_counting(raft: TestRaft) -> None:
    """A leader commits an entry of an earlier term only together with one of its own term (3.6.2; figure 8)."""
    leader, follower, _ = raft.nodes
    first, last, appends = _prepare_old_entries(raft)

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
        orphans = leave_orphans(raft)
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


def _resend_orphans(raft: TestRaft, orphans: Orphans, *, begins_with_entry: bool) -> tuple[int, Message]:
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
        orphans = leave_orphans(raft, traits.append_entries + 5)
    elif traits.append_bytes:
        size = min(_LARGEST_VALUE, traits.append_bytes // 4 + 1)
        orphans = leave_orphans(raft, traits.append_bytes // size + 2, "v" * size)
    else:
        leader, follower, third = raft.nodes
        raft.only(raft.heartbeats(leader, third), f"{leader}->{follower} {LEADS}")
        write = raft.propose(leader)
        raft.expect(f"{follower}->{leader} MsgAppResp index >= {write.index}", accepted)
        end, *_ = raft.stand(*raft.nodes)
        return write.index, end.index, "entries = 0"

    # The follower refuses the append at the end of the log, and then gets one that is full of old entries.
    probed = (orphans.first + orphans.last) // 2 if traits.bisects_log else orphans.first
    return orphans.first, orphans.last, f"(index < {probed} or index >= {orphans.last})"


@pytest.mark.cluster(nodes=5)
def test_old_ack_not_counted(raft: TestRaft) -> None:
    """A leader ignores acknowledgements from an earlier term, whether remembered or delivered late (figure 2, 3.3)."""
    require_all_vote(raft)
    if not raft.traits.concurrent_writes:
        not_applicable("a leader has at most one uncommitted write")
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
    append = commit_in_new_term(raft, second, *others, leader)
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
    need_in_office(raft, leader, term, raft.now())

    inherited = raft.messages(f"source {leader} MsgVote", after=append)[0].index
    commits = f"source {leader} {LEADS} commit > {inherited}"
    if commit := raft.sent(commits, after=append, within_s=raft.quiet_s):
        counted = next((each for each in stale_acks if each.index >= commit.commit), old_ack)
        what = f"entry {commit.commit}, which 2 of 5 nodes have"
        own_ack = raft.sent(f"{second}->{leader} MsgAppResp index >= {commit.commit}", accepted, after=append) or ack
        raft.broken(f"{leader} committed {what}", counted, own_ack, commit)
    raft.kept(f"{leader}, in term {term}, did not count what {stale} acknowledged in term {raft.term}", old_ack, ack)


def test_follower_commits_only_matching(raft: TestRaft) -> None:
    """A follower commits only entries that are known to match its leader's (figure 2, AppendEntries 5)."""
    follower, second, leader = raft.nodes
    raft.has_applied(follower, raft.new_key())  # ends the test at once if stores cannot be read
    orphans = leave_orphans(raft, 5)
    with raft.paused(follower):
        commit_in_new_term(raft, second, leader)
        raft.expect(f"{second}->{leader} {LEADS} commit >= {orphans.first}", delivered)

    # The follower gets all that carries the commit index, except what would repair its log.
    harmless = f"{leader}->{follower} (MsgHeartbeat or MsgApp (entries = 0 or index >= {orphans.first}))"
    raft.elect(leader, second, also=[replication(leader, second), harmless, f"{follower}->{leader} {FOLLOWS}"])
    heard = raft.expect(f"{harmless} commit >= {orphans.first}", delivered)
    response = raft.expect(f"{follower}->{leader} {FOLLOWS}", after=heard)

    write = orphans.writes[0]
    if raft.within(lambda: raft.has_applied(follower, write.key), raft.quiet_s):
        raft.broken(f"{follower} applied its entry {write.index}, but another one was committed", write.append, heard)
    raft.kept(f"{follower} did not apply its entry {write.index}, at which another one was committed", heard, response)


def test_overwritten_write_not_acknowledged(raft: TestRaft) -> None:
    """A write is acknowledged when its own entry is applied, not another one at its index (figure 2, Leaders)."""
    old, leader, third = raft.nodes
    orphans = leave_orphans(raft, 3)
    commit_in_new_term(raft, leader, third, old)
    for _ in orphans.writes:
        raft.write(leader)
    commit = raft.expect(f"{leader}->{old} {LEADS} commit >= {orphans.last}", delivered)
    raft.expect(f"{old}->{leader} MsgAppResp index >= {orphans.last}", accepted)
    _check_unacknowledged(raft, orphans, leader, commit)


def test_self_overwritten_write_not_acknowledged(raft: TestRaft) -> None:
    """A leader that is elected again does not acknowledge an old write for its new entry at that index (figure 2)."""
    if not raft.traits.concurrent_writes:
        not_applicable("a leader has at most one uncommitted write")
    old, interim, third = raft.nodes
    orphans = leave_orphans(raft, _STALE_ENTRIES)

    # The interim leader replaces only the first entries, which cuts off the others.
    append = commit_in_new_term(raft, interim, third, old)
    await_repair(raft, old, append)
    raft.need(append.last_index < orphans.last, f"{interim} replaced all entries by itself")
    term = raft.elect(old, interim, third, also=[replication(old, interim, third)])

    # A new write may fail, because the old one still occupies its index.
    for _ in orphans.writes:
        raft.begin_write(old).succeeded(raft.quiet_s)
    commit = raft.expect(f"source {old} {LEADS} term = {term} commit >= {orphans.last}")
    _check_unacknowledged(raft, orphans, old, commit)


def _check_unacknowledged(raft: TestRaft, orphans: Orphans, leader: str, commit: Message) -> None:
    """Report whether the first leader acknowledged a write whose entry was replaced. ``leader`` leads now."""
    old = raft.leader
    raft.within(lambda: any(write.succeeded() for write in orphans.writes), raft.quiet_s)
    for write in orphans.writes:
        if write.succeeded() and is_lost(raft, leader, write):
            raft.broken(f"{old} acknowledged the write of {write.key}, whose entry was replaced", commit)

    # Only a client that still waited, or that got an answer, could have been told the wrong thing.
    last = orphans.writes[-1]
    raft.need(last.duration_s < raft.patience_s, f"the client of {old} gave up before its entry was replaced")
    raft.need_connected(old, last.error)
    raft.kept(f"{old} acknowledged no write of its replaced entries {orphans.first}..{orphans.last}", commit)
