"""Figures 7 and 8 of the Raft paper (Ongaro and Ousterhout 2014, https://raft.github.io/raft.pdf), on real servers.

Figure 7 follows ``probe_and_replicate`` in https://github.com/etcd-io/raft/tree/main/testdata, by the etcd authors,
which gives n5 a longer tail than the paper does. The expected hints are also theirs.
"""

import pytest

# Few ticks per timeout save steps, and slow timers let a large cluster start on a busy machine.
pytestmark = pytest.mark.cluster(frozen=True, election_ms=1000, heartbeat_ms=200)


def lead(raft, leader, voters, *receivers):
    """Elect a leader. It appends an entry for each text in ``receivers``, which names the nodes that get the entry."""
    raft.elect(leader, *voters.split())
    for number, nodes in enumerate(receivers):
        if number > 0:  # the first entry is the leader's own
            raft.propose(leader)
        raft.stabilize(leader, *nodes.split())
    raft.drop()


@pytest.mark.cluster(nodes=7)
def test_figure_7(raft):
    """A new leader repairs six different logs, and needs at most one rejection for each.

    The figure's first three entries are those that all logs have at the start. So its entry 4 has the index 1 here.
    The picture of the logs lacks the last three entries of n5, because no message has them.
    """
    lead(raft, "n2", "n5 n6 n7", "n7", "n7", "n7")
    lead(raft, "n7", "n3 n4 n6", "", "", "", "", "")
    lead(raft, "n6", "n1 n3 n5", "n1 n2 n3 n4 n5", "n1 n2 n4 n5", "", "")
    lead(raft, "n5", "n1 n2 n4", "n1 n2 n4", "n1 n2 n4")
    lead(raft, "n4", "n1 n2 n5", "n1 n2 n5", "n1 n2", "n1", "")
    lead(raft, "n5", "n1 n3 n6 n7", "", "", "", "")  # n1 refuses, and so learns of term 7
    raft.clear_transcript()
    raft.transcribe_logs()

    term = raft.elect("n1")
    for follower in raft.nodes[1:]:
        raft.stabilize("n1", follower)
    raft.transcribe_logs()

    raft.assert_transcript()
    assert {vote.source for vote in raft.messages(f"MsgVoteResp term = {term} and reject")} == {"n4", "n5"}
    rejections = raft.messages(f"MsgAppResp term = {term} and reject")
    hints = [(each.source, each.log_term - raft.term + 1, each.reject_hint - raft.index) for each in rejections]
    assert hints == [("n2", 6, 6), ("n3", 4, 1), ("n5", 6, 5), ("n6", 4, 4), ("n7", 3, 7)]
    retries = raft.messages(f"MsgApp term = {term} and index < {raft.index + 7}")
    assert [retry.index - raft.index for retry in retries] == [6, 1, 5, 2, 0]


def spread_old_entry(raft):
    """Play (a) to (c) of Figure 8: n1 leads again, and a majority has its entry of an earlier term.

    Terms and indexes are one lower than in the figure, and a leader is cut off where the figure has a crash. etcd sends
    an old entry together with its new one, unless the append would be too large. So the old entry has a megabyte, which
    keeps the new one from n3. n2 gets it with the first probe.
    """
    raft.propose("n1", "a", "x" * 2**20)
    raft.stabilize("n2")
    raft.drop()
    lead(raft, "n5", "n1 n3 n4", "")

    raft.elect("n1", "n2", "n3", "n5")
    raft.stabilize("n1", "n2")
    for _ in range(2):  # a rejected probe, and then the old entry
        raft.deliver("n1->n3")
        raft.deliver("n3->n1")


@pytest.mark.cluster(nodes=5)
def test_figure_8d(raft):
    """An entry of an earlier term is not committed when a majority has it, because it can still be replaced."""
    spread_old_entry(raft)
    commit = raft.state("n1").commit
    raft.drop()
    raft.elect("n5", "n3", "n4")
    raft.stabilize()

    raft.assert_transcript()
    assert commit == raft.index
    assert {raft.state(node).term_at(raft.index + 1) for node in raft.nodes} == {raft.term + 1}


@pytest.mark.cluster(nodes=5)
def test_figure_8e(raft):
    """It is committed when a majority also has an entry of the leader's own term. Then n5 cannot win."""
    spread_old_entry(raft)
    raft.stabilize("n1", "n3")
    commit = raft.state("n1").commit
    for node in raft.nodes:  # this ends their leases, so that they answer n5
        raft.campaign(node)
        raft.drop()
    raft.campaign("n5")
    raft.stabilize()

    raft.assert_transcript()
    assert commit == raft.index + 2
    assert raft.state("n5").role != "leader"
