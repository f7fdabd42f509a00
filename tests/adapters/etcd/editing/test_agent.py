"""Messages that raftmon delivers itself reach the node that is there now, whatever was there when it last spoke."""

from __future__ import annotations

import contextlib
import os
import queue
import socket
import subprocess
import threading
import time
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from raftmon import testing
from raftmon.adapters.etcd.editing.agent import PostAgent
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor.rules.node_signals import NodeSignals, start_ticks
from tests.adapters.etcd.editing.peer import PROPOSAL, Peer, started_again

MS = 1_000_000
HOUR = 3_600_000 * MS
eventually = partial(testing.eventually, poll_s=0.002)


def ended(agent: PostAgent) -> int:
    stats = agent.stats()
    return stats["sent"] + stats["failed"]


@pytest.mark.slow
def test_a_node_that_does_not_answer_delays_no_other(peer: Peer) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:  # takes connections and says nothing
        agent = PostAgent({"n1": ("127.0.0.1", peer.port), "n2": silent.getsockname()})
        for _ in range(50):  # each is waited for
            agent.post("n2", b"lost")
        agent.post("n1", b"heard")
        eventually(lambda: peer.got == [b"heard"], "the message to the node that answers")
        assert agent.stats()["failed"] < 50
        agent.close()


def test_a_proposal_that_waits_for_a_leader_delays_no_message(peer: Peer) -> None:
    agent = PostAgent({"n1": ("127.0.0.1", peer.port)})
    proposals = [PROPOSAL + bytes([number]) for number in range(50)]
    for proposal in proposals:
        agent.post("n1", proposal)
    agent.post("n1", b"a leader's")
    eventually(lambda: peer.got == [b"a leader's"], "the message behind the proposals")
    peer.led.set()
    eventually(lambda: peer.got[1:] == proposals, "the proposals in order")
    eventually(lambda: ended(agent) == 51, "the responses")
    assert (agent.stats()["sent"], agent.stats()["failed"]) == (51, 0)
    agent.close()


def test_only_a_node_that_runs_can_fail_to_take_a_message(closed_port) -> None:
    nodes, answers = NodeSignals(possible=True, on_act=lambda _act: None), list[bool]()

    def down(node: str) -> bool:
        answers.append(nodes.ended(node))
        return answers[-1]

    agent = PostAgent({"n2": closed_port}, down=down)
    with subprocess.Popen(["sleep", "60"]) as process:
        nodes.know("n2", process.pid, start_ticks(process.pid))
        agent.post("n2", b"refused")
        eventually(lambda: answers == [False], "the refusal of a node that runs")
        process.kill()
    agent.post("n2", b"lost")
    eventually(lambda: answers == [False, True], "the refusal of one that has ended")
    agent.close()
    nodes.close()
    assert agent.stats()["failed"] == 1


@pytest.fixture
def agent(peer: Peer, closed_port) -> Any:
    one = PostAgent({"n1": ("127.0.0.1", peer.port), "n2": closed_port})
    yield one
    one.close()


def test_the_first_message_to_a_restarted_node_arrives(peer: Peer, agent: PostAgent) -> None:
    agent.post("n1", b"before")
    eventually(lambda: ended(agent) == 1, "the response to the first message")
    assert peer.got == [b"before"]
    with started_again(peer) as again:
        agent.post("n1", b"after")
        eventually(lambda: ended(agent) == 2, "the second message")
        assert again.got == [b"after"]
        assert agent.stats().items() >= {"sent": 2, "failed": 0, "overrun": 0, "errors": []}.items()


def test_a_message_is_made_anew_for_a_member_that_was_replaced(peer: Peer, agent: PostAgent) -> None:
    agent.post("n1", lambda ids: str(ids["n1"]).encode())
    eventually(lambda: ended(agent) == 1, "the response to the first message")
    assert peer.got == [b"7"]
    with started_again(peer, member=8) as again:
        again.refuses = 8
        agent.post("n1", lambda ids: str(ids["n1"]).encode())
        eventually(lambda: ended(agent) == 2, "the second message")
        assert again.got == [b"8"], agent.stats()["errors"]


def test_a_member_whose_name_a_restarted_node_has_not_read_yet_keeps_its_id(peer: Peer, agent: PostAgent) -> None:
    peer.members["n2"] = 9
    agent.post("n1", lambda ids: str(ids["n2"]).encode())
    eventually(lambda: ended(agent) == 1, "the response to the first message")
    assert peer.got == [b"9"]
    with started_again(peer) as again:
        agent.post("n1", lambda ids: str(ids["n2"]).encode())
        eventually(lambda: ended(agent) == 2, "the second message")
        assert again.got == [b"9"], agent.stats()["errors"]


def test_a_node_that_is_gone_is_told(peer: Peer, agent: PostAgent) -> None:
    agent.post("n1", b"before")
    eventually(lambda: agent.stats()["sent"] == 1, "the first message")
    peer.die()
    agent.post("n1", b"after")
    eventually(lambda: agent.stats()["failed"] == 1, "the failure")
    assert agent.stats()["errors"][-1].startswith("n1: ")


def test_a_flush_delivers_in_the_order_of_the_due_times(peer: Peer, agent: PostAgent) -> None:
    for hours in (2, 3, 1):
        agent.post("n1", b"%d" % hours, time.monotonic_ns() + hours * 3600 * 10**9)
    agent.flush()
    eventually(lambda: peer.got == [b"1", b"2", b"3"], "the delayed messages")


def test_a_refusal_costs_only_its_own_message(peer: Peer, agent: PostAgent) -> None:
    peer.refuses = 8
    outcomes: dict[bytes, bool] = {}
    for body in (b"7", b"8", b"9"):
        agent.post("n1", body, receipt=lambda _time_ns, has_arrived, body=body: outcomes.update({body: has_arrived}))
    eventually(lambda: outcomes == {b"7": False, b"8": True, b"9": False}, "the receipts")
    assert peer.got == [b"8"]


def deliver(agent, target, make, **options):
    """Post a message. Return whether it has arrived, when its delivery has ended."""
    receipts = queue.SimpleQueue()
    agent.post(target, make, receipt=lambda _time_ns, has_arrived: receipts.put(has_arrived), **options)
    return receipts.get(timeout=30)


@pytest.fixture
def clock():
    return SimpleNamespace(now_ns=HOUR, readings=0)


@pytest.fixture
def clocked_agent(peer, clock):
    def read():
        clock.readings += 1
        return clock.now_ns

    with contextlib.closing(PostAgent({"n1": peer.address}, read)) as agent:
        yield agent


def test_a_delayed_message_waits_for_its_time_and_its_lateness_is_measured(peer, clock, clocked_agent):
    clocked_agent.post("n1", b"delayed", HOUR + MS)
    assert deliver(clocked_agent, "n1", b"at once")
    assert peer.got == [b"at once"]

    clock.now_ns += 8 * MS
    eventually(lambda: peer.got == [b"at once", b"delayed"], "the delayed message")

    clock.now_ns += HOUR
    assert deliver(clocked_agent, "n1", b"without a time")
    assert clocked_agent.stats()["lateness_ms"]["max"] == 7


@pytest.mark.parametrize("first", [b"arrives", None])
def test_the_wait_for_a_node_is_not_lateness(clock, clocked_agent, first):
    def make_slowly(_ids):
        clock.now_ns += 500 * MS
        return first

    deliver(clocked_agent, "n1", make_slowly)
    clock.now_ns += 2 * MS

    assert deliver(clocked_agent, "n1", b"next", due_ns=HOUR)
    assert clocked_agent.stats()["lateness_ms"]["max"] == 2


def test_a_flush_wakes_an_agent_that_sleeps_until_its_next_message(peer, clock, clocked_agent):
    clocked_agent.post("n1", b"delayed", 2 * HOUR)
    assert deliver(clocked_agent, "n1", b"at once")
    assert deliver(clocked_agent, "n1", b"at once")
    clock.now_ns += MS

    clocked_agent.flush()

    eventually(lambda: b"delayed" in peer.got, "the delayed message")
    assert clocked_agent.stats()["lateness_ms"]["max"] == 0
    assert clock.readings < 50, "it polls"


def test_delayed_and_unanswered_messages_share_a_bound(peer, clocked_agent, monkeypatch):
    monkeypatch.setattr("raftmon.adapters.etcd.editing.agent._MAX_WAITING", 2)
    reasons = []
    clocked_agent.post("n1", PROPOSAL)
    eventually(lambda: "/raft" in peer.paths, "the proposal")
    clocked_agent.post("n1", b"delayed", 2 * HOUR, on_failure=reasons.append)

    assert not deliver(clocked_agent, "n1", b"one too many", on_failure=reasons.append)
    assert reasons == ["too many messages were waiting for their delivery"]
    assert clocked_agent.stats()["overrun"] == 1


def test_a_rule_learns_only_of_failures_that_a_peer_would_not_have_had(peer, agent):
    peer.refuses = 8
    reasons = []

    for target, make in ("n1", b"refused"), ("n2", b"not listening"), ("n1", lambda _ids: None):
        assert not deliver(agent, target, make, on_failure=reasons.append)
    agent.close()

    unknown = "n1: no member has the name or the address of the message's sender or receiver"
    assert reasons == [f"a message could not be delivered to {unknown}"]
    assert agent.stats()["errors"] == [
        "n1: the node answered 403 Forbidden cannot process message to mismatch member",
        unknown,
        "n2: Connection refused",
    ]
    assert peer.paths.count("/raft") == 2


def test_ten_errors_are_kept_and_all_are_counted(agent):
    for _ in range(12):
        deliver(agent, "n2", b"lost")
    agent.close()

    assert (agent.stats()["failed"], len(agent.stats()["errors"])) == (12, 10)


def test_ids_are_requested_again_only_after_a_refusal(peer, clocked_agent):
    for member in (7, 7, 8):
        peer.members["n1"] = peer.refuses = member
        assert deliver(clocked_agent, "n1", lambda ids: b"%d" % ids["n1"])

    assert peer.paths.count("/members") == 2


def test_a_message_whose_write_fails_takes_a_new_connection(peer, clocked_agent, connections):
    assert deliver(clocked_agent, "n1", b"first")
    broken = connections[-1]

    def break_connection(_ids):
        with contextlib.suppress(OSError):
            broken.shutdown(socket.SHUT_WR)
        return b"second"

    assert deliver(clocked_agent, "n1", break_connection)
    assert (peer.got, broken.fileno()) == ([b"first", b"second"], -1)


def test_a_database_larger_than_the_socket_buffer_arrives(peer, agent):
    content = bytes(range(256)) * 24_000
    database = SnapshotDatabase(len(content))
    database.append(content)

    assert deliver(agent, "n1", b"snap", database=database)
    assert peer.got[0].endswith(b"snap" + content)


def test_closing_ends_threads_and_connections_and_sends_nothing_more(peer, clocked_agent, connections):
    threads = []

    def make(_ids):
        threads.append(threading.current_thread())
        return b"sent"

    clocked_agent.post("n1", b"delayed", 2 * HOUR)
    assert deliver(clocked_agent, "n1", make)

    clocked_agent.close()
    clocked_agent.flush()

    assert not threads[0].is_alive()
    assert {connection.fileno() for connection in connections} == {-1}
    assert peer.got == [b"sent"]


def test_deliveries_do_not_inherit_the_cpu_of_the_loop(agent):
    allowed = os.sched_getaffinity(0)
    used = queue.SimpleQueue()

    def post_from_pinned_thread():
        os.sched_setaffinity(0, {min(allowed)})
        agent.post("n1", b"sent", receipt=lambda *_: used.put(os.sched_getaffinity(0)))

    threading.Thread(target=post_from_pinned_thread).start()

    assert used.get(timeout=30) >= allowed
