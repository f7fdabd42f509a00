"""A frozen test learns what became of a message after it was sent."""

import pytest

from raftmon.monitor.raft.database.reading import open_messages
from tests.support.machine import needs_clocks

pytestmark = [needs_clocks, pytest.mark.cluster(frozen=True)]


def test_a_delivered_message_says_so(raft):
    raft.propose("n1", "x")
    assert [message.delivered for message in raft.in_flight()] == [False, False]
    (delivered,) = raft.deliver("n1->n2")
    (dropped,) = raft.drop("n1->n3")
    assert (delivered.delivered, dropped.delivered) == (True, False)
    assert {message.delivered for message in raft.stabilize()} == {True}


def deliver_unanswered(raft):
    """Deliver and return a response to a heartbeat, after which no node has anything to send."""
    raft.tick("n1")
    raft.deliver("n1->n2")
    return raft.deliver("n2->n1")[0]


def test_each_question_finds_an_arrival_that_no_packet_follows(raft, cluster):
    arrived = "MsgHeartbeatResp delivered"

    def ask_on_another_thread():
        question = raft.begin(lambda: raft.messages(arrived))
        assert question.succeeded(raft.patience_s)
        return question.result

    def is_stored_after(read_logs, message):
        read_logs()
        with open_messages(cluster.inner.folder.path) as recording:
            return recording.execute("SELECT delivered FROM messages WHERE id = ?", (message.id,)).fetchone()[0]

    questions = {
        "messages": lambda message: message in raft.messages(arrived),
        "peek": lambda message: message in raft.peek(arrived),
        "sent": lambda message: raft.sent(arrived, after=message.time_ns - 1) == message,
        "logs": lambda message: is_stored_after(raft.logs, message),
        "another thread": lambda message: message in ask_on_another_thread(),
        "cluster.messages": lambda message: message in cluster.messages(arrived),
        "logs_at": lambda message: is_stored_after(cluster.logs_at, message),
        "query": lambda message: cluster.query("SELECT delivered FROM messages WHERE id = ?", message.id)[0][0],
    }
    assert [name for name, finds in questions.items() if not finds(deliver_unanswered(raft))] == []


def test_the_recording_has_a_copy_and_a_loss_that_no_packet_follows(raft):
    raft.tick("n1")
    raft.deliver()
    copied = raft.duplicate("n2->n1")
    assert raft.in_flight("delivered") == copied

    (dropped,) = raft.drop("n3->n1")
    assert raft.messages("n3->n1")[-1].arrival == dropped.arrival == "lost"


# Time runs during the steps of this system. With these timers, a slow step starts no election and ends no connection.
@pytest.mark.cluster(system="pysyncobj", election_min_ms=3000, election_max_ms=4000, silence_ms=60_000)
def test_a_question_waits_for_the_acknowledgement_of_an_inserted_message(raft):
    for _ in range(3):
        raft.write("n1")
        raft.propose("n1")
        raft.tick("n1")
        delivered = raft.stabilize()
        assert delivered
        assert set(delivered) <= set(raft.messages("delivered"))


@pytest.mark.cluster(pre_vote=False)
@pytest.mark.parametrize("removes_rule", [False, True])
def test_a_released_message_is_in_the_transcript_and_changes_its_receiver(removes_rule, raft, monitor):
    raft.campaign("n3")
    raft.drop()
    held = raft.hold("n2->n3 MsgApp")
    raft.elect("n2", "n1")
    raft.drop()
    assert raft.state("n3").role == "candidate"

    (monitor.remove if removes_rule else raft.release)(held)
    assert raft.state("n3").role == "follower"
    fates = [line.rpartition(" ")[2] for line in raft.transcript().splitlines() if line.startswith("n2->n3 MsgApp")]
    assert fates == ["[held]", "[released]"]
