"""``--stats`` shows followers that answer late or not at all."""

from raftmon.driver.analysis.messages.unanswered import find_unanswered
from raftmon.driver.cli import main
from raftmon.monitor.raft.database.query import statistics
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.treatment import Fate
from tests.driver.analysis.messages.recordings import acknowledge, announce, append, record
from tests.monitor.raft.wire import message


def send_heartbeats(silent: range):
    """Yield 20 rounds of heartbeats. n2 always answers, and n3 does not in the ``silent`` rounds."""
    for number in range(20):
        for follower in ("n2", "n3"):
            yield announce("n1", follower, 2, 0)
            if follower == "n2" or number not in silent:
                yield message("MsgHeartbeatResp", follower, "n1")


def test_a_silent_follower_is_named(tmp_path, capsys):
    record(tmp_path, *send_heartbeats(range(5, 20)), step_ms=50)
    assert main(["messages", str(tmp_path / "messages.sqlite"), "--stats"]) == 0
    text = " ".join(capsys.readouterr().out.split())
    assert "n3 answered none of 15 heartbeats from n1 for 2.1 s, starting at 1.1 s, and did not answer again" in text
    assert "n2 answered none" not in text


def test_a_response_ends_the_silence(tmp_path):
    (silence,) = find_unanswered(record(tmp_path, *send_heartbeats(range(5, 15)), step_ms=50), 0)
    assert (silence["to"], silence["answered_again"]) == ("n3", True)


def test_a_short_silence_is_left_out(tmp_path):
    assert find_unanswered(record(tmp_path, *send_heartbeats(range(16, 20)), step_ms=50), 0) == []


def test_a_round_trip_includes_the_delay_of_its_response(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite")
    store.add(append("n1", "n2", 2, 7))
    store.add(announce("n1", "n2", 2, 0))
    store.add(acknowledge("n2", "n1", 2, 7), "delay 200.000 ms")
    store.add(message("MsgHeartbeatResp", "n2", "n1"), "delay 200.000 ms, rate: held 30.000 ms")
    store.finish((), {}, ())

    stats = statistics(open_store(store.path))
    assert [stats[f"{kind}_round_trip_ms"]["n1->n2"]["max"] for kind in ("append", "heartbeat")] == [200, 230]


def test_a_round_trip_ends_when_a_response_arrives(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite")
    for follower, fate, late_ns in (("n2", Fate.LATE, 200_000_000), ("n3", Fate.LOST, None)):
        store.add(append("n1", follower, 2, 7))
        store.add(announce("n1", follower, 2, 0))
        for response in (acknowledge(follower, "n1", 2, 7), message("MsgHeartbeatResp", follower, "n1")):
            store.set_fate(store.add(response), None, False, fate, late_ns, ())
    store.finish((), {}, ())

    stats = statistics(open_store(store.path))
    for kind in ("append", "heartbeat"):
        assert {link: times["max"] for link, times in stats[f"{kind}_round_trip_ms"].items()} == {"n1->n2": 200}
