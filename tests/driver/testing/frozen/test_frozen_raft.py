"""The frozen mode of the fixture ``raft``, on real servers."""

import time

import pytest

from raftmon.setup.errors import InputError
from raftmon.testing import NotSetUp
from tests.support.machine import needs_clocks

pytestmark = [needs_clocks, pytest.mark.cluster(frozen=True)]


def list_links(messages):
    return [f"{message.source}->{message.target} {message.kind}" for message in messages]


def test_nothing_happens_until_the_test_says_so(raft, cluster):
    assert raft.nodes == ["n1", "n2", "n3"]
    write = raft.propose("n1", "x", 7)
    time.sleep(1.2 * raft.traits.election_timeout_s[1])  # every running timer would fire
    raft.tick("n2")
    assert list_links(raft.in_flight()) == ["n1->n2 MsgApp", "n1->n3 MsgApp"]
    assert not cluster.messages(f"term > {raft.term}")
    assert not write.succeeded()

    (append,) = raft.deliver("n1->n2 value = 7")
    assert (raft.state("n2").last_index, raft.state("n3").last_index) == (write.index, raft.index)
    assert not write.succeeded()
    raft.deliver("MsgAppResp")
    assert write.succeeded()
    assert (raft.has_applied("n1", "x"), raft.has_applied("n2", "x")) == (True, False)

    raft.drop("n1->n3", count=1)
    raft.duplicate(append)
    raft.tick("n1")
    raft.drop("n1->n2 MsgHeartbeat")
    assert raft.transcript().splitlines() == [
        "n1 leads term 1",
        "n1 is asked to write x=7",
        "n2 ticks",
        "n1->n2 MsgApp term 1 prev 1/0 commit 0 entries 1/1 (put x = 7)",
        "n2->n1 MsgAppResp term 1 index 1",
        "n1 acknowledges x=7",
        "n1->n3 MsgApp term 1 prev 1/0 commit 0 entries 1/1 (put x = 7) [dropped]",
        "n1->n2 MsgApp term 1 prev 1/0 commit 0 entries 1/1 (put x = 7) [copy]",
        "n1 ticks",
        "n1->n2 MsgHeartbeat term 1 commit 1 [dropped]",
        "n1->n2 MsgApp term 1 prev 1/1 commit 1 [in flight]",
        "n1->n3 MsgApp term 1 prev 1/1 commit 1 [in flight]",
        "n2->n1 MsgAppResp term 1 index 1 [in flight]",
    ]
    assert list_links(raft.messages("key = x and delivered")) == ["n1->n2 MsgApp"]
    assert raft.read("n2", "x") == 7
    assert not raft.in_flight()


def test_leases_are_real_and_only_one_clock_advances(raft):
    raft.campaign("n2")
    raft.stabilize()
    assert not raft.sent("MsgPreVoteResp")
    assert [log.role for log in raft.logs().values()] == ["leader", "pre-candidate", "follower"]

    raft.tick("n1", count=20)  # two election timeouts without a quorum; its own may then be over, too
    assert raft.state("n1").role != "leader"
    raft.drop()

    term = raft.elect("n3", "n2")
    assert term == raft.term + 1
    assert list_links(raft.in_flight()) == ["n3->n1 MsgApp", "n3->n2 MsgApp"]
    raft.stabilize("n2", "n3")
    assert [(log.term, log.last_index - raft.index) for log in raft.logs().values()] == [
        (raft.term, 0),
        (term, 1),
        (term, 1),
    ]
    raft.drop()
    with pytest.raises(NotSetUp, match="n1 did not win with n2"):
        raft.elect("n1", "n2")


@pytest.mark.cluster(spares=1, pre_vote=False)
def test_nodes_end_start_join_and_leave(raft, cluster):
    raft.propose("n1", "x")
    raft.kill("n3")
    assert list_links(raft.in_flight()) == ["n1->n2 MsgApp"]
    assert raft.state("n3").role == "down"
    assert repr(raft.state("n2")) == f"<n2 follower term {raft.term} commit {raft.index} last_index {raft.index}>"
    raft.stabilize()
    cluster.start("n3")
    time.sleep(1.2 * raft.traits.election_timeout_s[1])  # the new process's clock stands too
    assert not raft.sent("MsgVote")

    raft.elect("n2")
    raft.settle()
    assert raft.leader == "n2"
    assert raft.has_applied("n3", "x")

    raft.members.add("n4", learner=True)
    raft.settle()
    with pytest.raises(NotSetUp, match="n4 did not campaign"):
        raft.campaign("n4")
    raft.members.promote("n4")
    raft.members.remove("n1")
    assert raft.members.roles() == dict.fromkeys(["n2", "n3", "n4"], "voter")
    assert cluster.client("n4").read("x") == 1
    assert "(conf_change add_learner n4)" in raft.transcript()


def test_rules_act_and_mistakes_get_a_sentence(raft, cluster, monitor, clients):
    with monitor.rule("n1->n3 MsgApp drop"):
        raft.propose("n1", "x")
    assert list_links(raft.in_flight()) == ["n1->n2 MsgApp"]
    assert raft.transcript().splitlines()[2].endswith("(put x = 1) [dropped]")
    held = raft.hold("n2->n1 MsgAppResp", count=1)
    raft.stabilize()
    assert not raft.has_applied("n1", "x")
    raft.release(held)
    assert raft.has_applied("n1", "x")

    with pytest.raises(NotSetUp, match=r"no message for 'MsgVote'\nin flight:\n.*n1->n2 MsgApp"):
        raft.deliver("MsgVote")
    (message,) = raft.drop("n1->n2")
    for call, sentence in {
        lambda: raft.deliver(message): "is not in flight",
        lambda: raft.deliver("colour = red"): "raft.deliver: ",
        lambda: raft.deliver(3): "3 is no message",
        lambda: raft.tick(count=0): "at least 1",
        lambda: raft.campaign("n9"): "n9",
        lambda: monitor.add("n1->n2 MsgApp delay 5ms optional"): "lets time pass",
        lambda: monitor.add("n1->n2 MsgApp drop for 2s optional"): "window of time",
        lambda: monitor.add("n1->n2 loss 10% optional"): "acts on packets",
        lambda: monitor.add(lambda _view: None, on="packets", optional=True): "acts on packets",
        lambda: cluster.isolate("n1"): "needs running time",
        lambda: cluster.pause("n1"): "needs running time",
        lambda: cluster.fault("halves").__enter__(): "needs running time",
        lambda: clients.work(1): "needs running time",
        lambda: raft.sent("MsgVote", within_s=1): "needs running time",
        lambda: raft.get_ahead("n2"): "needs running time",
    }.items():
        with pytest.raises(InputError, match=sentence):
            call()

    with pytest.raises(NotSetUp, match="nothing is left in flight"):
        raft.expect("MsgVote")
    raft.only()
    with pytest.raises(NotSetUp, match="does not return while the cluster is frozen"):
        raft.write("n1")

    raft.require_progress()
    assert raft.read("n3", "x") == 1
    with pytest.raises(InputError, match="time runs again"):
        raft.tick()


@pytest.mark.cluster(system="pysyncobj", attempts=3)
def test_a_program_on_glibc_is_stopped_between_the_steps(raft, cluster):
    raft.write("n1", "x", 3)
    raft.stabilize()
    time.sleep(0.5)  # for a message that was sent just before its node stopped
    began_ns = raft.now()
    time.sleep(1.2 * raft.traits.election_timeout_s[1])
    assert all(cluster.inner.stopped(node) for node in raft.nodes)
    assert not raft.messages("message", after=began_ns)
    assert raft.elect("n2") > raft.term
