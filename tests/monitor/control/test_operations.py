import os
import socket
import stat
import threading
import time
from concurrent.futures import Future
from types import SimpleNamespace

import orjson
import pytest

from raftmon.monitor.control.client import MonitorClient, Stop, TakenMessages, wait_until_ready
from raftmon.monitor.control.operations import Control
from raftmon.monitor.control.server import ControlServer
from raftmon.monitor.message_rules.stage import MessageRules
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.monitor.recorder.leader_board import LeaderView
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.node_signals import NodeSignals
from raftmon.monitor.rules.scripts import Scripts
from raftmon.monitor.rules.unmet import RuleLedger
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Link
from raftmon.testing import eventually
from tests.monitor.message_rules.bench import Bench
from tests.monitor.raft.wire import chunk, frame, raftpb
from tests.monitor.rules.test_engine import PACKET
from tests.support.run_logs import MemoryLog

NAMES = ("n1", "n2")
LINKS = (Link("n1", "n2"), Link("n2", "n1"))


class Served:
    """A control server over a real engine, its loop and packet handler being this object."""

    def __init__(self, path, scripts=(), bench=None):
        self.sees_tls = False
        self.rules_waiting = {}
        self.rules_refused = {}
        self.ledger = RuleLedger()
        self.first_leader = None
        self.path = path
        self.failure = None
        self.scripts = Scripts(scripts, names=NAMES, links=LINKS, seed="seed", note=str, strict=False)
        self.log = MemoryLog()
        self.messages = MessageRules(why_not="they are compressed") if bench is None else bench.stage
        self.engine = RuleEngine(LINKS, "seed", 0, message_stage=self.messages) if bench is None else bench.engine
        self.engine.load(self.scripts.apply_ready(ruleset_from_items([], NAMES)), 0)
        self.paused = False
        self.stopped = threading.Event()
        self.refreshed = 0
        self._loop_lock = threading.RLock()  # a real loop does one thing at a time
        self.handler = self.loop = self
        self.links, self.names, self.clients, self.find = LINKS, (), None, None
        self.nodes = NodeSignals(possible=True, on_act=lambda _act: None)
        self.leaders = LeaderView(path.with_name("messages.sqlite"), self.messages.watch, ())
        self.server = ControlServer(path, lambda: Control(self, self.scripts, self.log))
        self.server.start()

    def counters(self):
        return {"packets": 7, "rules": self.engine.stats()}

    def post(self, work):
        future = Future()
        try:
            with self._loop_lock:
                future.set_result(work())
        except Exception as error:
            future.set_exception(error)
        return future

    def await_loop(self):
        """Wait for the loop's current work, as a packet does. ``take`` responds before its work is complete."""
        self.post(lambda: None)

    def stop(self):
        self.stopped.set()

    def refresh(self):
        self.refreshed += 1


@pytest.fixture
def served(tmp_path):
    one = Served(tmp_path / "monitor.sock")
    yield one
    one.server.close()


@pytest.fixture
def client(served):
    with wait_until_ready(served.path, "kim", 5) as one:
        yield one


def test_only_the_owner_can_open_the_socket(served):
    assert stat.S_IMODE(served.path.stat().st_mode) == 0o600


def test_a_rule_is_in_force_when_its_answer_arrives(served, client):
    name = client.add("n1->n2 drop 10%")
    assert served.engine.chain(0) is not None
    assert served.engine.chain(1) is None
    assert served.refreshed == 1
    assert [rule["name"] for rule in client.rules()] == [name]
    client.remove(name)
    assert client.rules() == []
    assert served.engine.chain(0) is None


def test_each_change_is_an_event_with_its_author(served, client):
    client.add({"name": "cut", "match": "n1->n2", "action": "drop"})
    client.remove("cut")
    client.set(["n1->n2 drop", "n2->n1 drop"])
    assert client.heal() == 2
    client.pause()
    client.resume()
    assert [event for event, _ in served.log.events] == [
        "rule-added",
        "rule-removed",
        "rules-set",
        "rules-healed",
        "paused",
        "resumed",
    ]
    assert {fields["author"] for _, fields in served.log.events} == {"kim"}


def test_bad_requests_are_input_errors_and_change_nothing(served, client):
    client.add({"name": "a", "match": "n1->n2", "action": "drop"})
    for wrong in (
        lambda: client.add("n1->n9 drop"),
        lambda: client.add({"name": "a", "match": "n1->n2", "action": "drop"}),
        lambda: client.remove("b"),
        lambda: client.set(["n1->n2 drop", "n1 -> drop"]),
        lambda: client.set([5]),
    ):
        with pytest.raises(InputError):
            wrong()
    assert [rule["name"] for rule in client.rules()] == ["a"]


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"nonsense\n", "not JSON"),
        (b"[]\n", "one JSON object"),
        (b'{"id": 3, "op": "fly"}\n', "unknown operation 'fly' (available: rules, set, add"),
        (b'{"id": 3, "op": "set"}\n', '"set" needs "rules"'),
    ],
)
def test_a_line_that_is_no_request_gets_a_sentence_and_the_connection_lives(client, served, line, words):
    raw = socket.socket(socket.AF_UNIX)
    raw.connect(str(served.path))
    with raw, raw.makefile("rb") as reader:
        raw.sendall(line + b'{"id": 9, "op": "rules"}\n')
        first, second = orjson.loads(reader.readline()), orjson.loads(reader.readline())
    assert first["ok"] is False
    assert words in first["error"]
    assert second == {"id": 9, "ok": True, "result": []}


@pytest.mark.slow
def test_several_users_at_once_lose_no_change(served, client):
    def work(user):
        with MonitorClient(served.path, user) as one:
            for number in range(20):
                one.add({"name": f"{user}-{number}", "match": "n1->n2", "action": "drop"})
            for number in range(10):
                one.remove(f"{user}-{number}")

    users = [threading.Thread(target=work, args=(f"u{number}",)) for number in range(4)]
    for user in users:
        user.start()
    for user in users:
        user.join()
    names = {rule["name"] for rule in client.rules()}
    assert names == {f"u{user}-{number}" for user in range(4) for number in range(10, 20)}
    assert len(served.log.events) == 4 * 30


def test_one_client_may_be_used_by_many_threads(served, client):
    results = []
    threads = [threading.Thread(target=lambda: results.append(client.stats()["packets"])) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert results == [7] * 8


@pytest.mark.slow
def test_watch_gives_the_counters_again_and_again(served):
    with MonitorClient(served.path, "kim") as one:
        watching = one.watch()
        assert [next(watching)["packets"] for _ in range(2)] == [7, 7]


def test_stop_reaches_the_loop(served, client):
    client.stop()
    assert served.stopped.wait(5)


def test_a_request_that_was_read_is_answered_although_the_monitor_ends(served, client):
    ending = threading.Thread(target=served.server.close)

    def end_first():
        ending.start()
        time.sleep(0.3)

    served.stop = end_first
    client.stop()
    ending.join()


def test_a_path_longer_than_a_socket_address_works(tmp_path):
    folder = tmp_path / ("x" * 120)
    folder.mkdir()
    one = Served(folder / "monitor.sock")
    try:
        with wait_until_ready(folder / "monitor.sock", "kim", 5) as client:
            assert client.rules() == []
    finally:
        one.server.close()
    assert os.listdir(folder) == []


def test_a_monitor_that_is_not_there_is_said_in_a_sentence(tmp_path):
    with pytest.raises(InputError, match=r"no monitor answers at .*monitor.sock: No such file"):
        MonitorClient(tmp_path / "monitor.sock", "kim")


def test_waiting_for_a_monitor_that_died_ends_at_once(tmp_path):
    with pytest.raises(RaftmonError, match="ended while it was starting"):
        wait_until_ready(tmp_path / "monitor.sock", "kim", 60, alive=lambda: False)


def test_a_monitor_that_ends_breaks_its_clients_with_a_sentence(served, client):
    served.server.close()
    with pytest.raises(RaftmonError, match=r"ended before it answered|connection to the monitor broke"):
        client.stats()


def test_lifted_rules_come_back_at_their_places(tmp_path):
    script = tmp_path / "mine.py"
    script.write_text("def packet(view):\n    return None\n")
    one = Served(tmp_path / "monitor.sock", [script])
    one.delivery = SimpleNamespace(flush=lambda: 0)
    try:
        with wait_until_ready(one.path, "kim", 5) as client:
            client.set(["cut: n1->n2 drop", "kept: n2->n1 delay 1ms", "gone: n1->n2 delay 1ms"])
            lifted = client.lift(keep=["kept"])
            assert (lifted[0], lifted[-1]) == ({"name": "cut", "rule": "n1->n2 drop"}, {"name": "mine", "rule": ""})
            assert (one.engine.chain(0) is None, one.engine.chain(1) is None) == (True, False)

            client.remove("gone")
            client.add("new: n1->n2 drop")
            client.restore()
            assert [rule["name"] for rule in client.rules()] == ["cut", "kept", "new", "mine"]
    finally:
        one.server.close()


def test_scripts_are_followed_and_heal_leaves_them(tmp_path):
    script = tmp_path / "mine.py"
    script.write_text("match = 'n1->n2'\ndef packet(view):\n    return None\n")
    one = Served(tmp_path / "monitor.sock", [script])
    try:
        with wait_until_ready(one.path, "kim", 5) as client:
            name = client.add("n2->n1 drop")
            assert name != "mine", "the answer names the new rule, not the script's, which stands behind it"
            client.remove(name)
            client.add("n2->n1 drop")
            assert client.heal() == 1
            assert (one.engine.chain(0) is None, one.engine.chain(1) is None) == (False, True)
            script.write_text("match = 'n2->n1'\ndef packet(view):\n    return None  # another size\n")
            deadline = time.monotonic() + 10
            while one.engine.chain(1) is None:
                assert time.monotonic() < deadline
                client.stats()
            assert one.engine.chain(0) is None
    finally:
        one.server.close()
    assert one.failure is None


def test_a_new_version_that_is_impossible_here_leaves_the_rules_in_force(tmp_path):
    script = tmp_path / "mine.py"
    script.write_text("def packet(view):\n    return None\n")
    one = Served(tmp_path / "monitor.sock", [script])
    try:
        with wait_until_ready(one.path, "kim", 5) as client:
            script.write_text("def message(view):\n    return None\n")
            deadline = time.monotonic() + 10
            while not any("has message(view)" in rejection for rejection in one.scripts.rejections):
                assert time.monotonic() < deadline
                client.stats()
            assert one.engine.chain(0) is not None
            script.write_text("match = 'n2->n1'\ndef packet(view):\n    return None\n")
            while one.engine.chain(0) is not None:
                assert time.monotonic() < deadline
                client.stats()
    finally:
        one.server.close()
    assert one.failure is None


def test_several_rules_take_effect_together(served, client):
    names = client.add_all([{"name": "a", "rule": "n1->n2 drop"}, {"name": "b", "rule": "n2->n1 drop"}])
    assert names == ["a", "b"]
    assert served.refreshed == 1
    with pytest.raises(InputError, match="unknown host"):
        client.add_all(["n1->n2 drop", "n9->n1 drop"])
    assert [rule["name"] for rule in client.rules()] == ["a", "b"]


def test_the_faults_clock_is_told(served, client):
    client.add("n1->n2 drop @8s..13s")
    client.begin(7)
    assert served.engine.clock.zero_ns == 7


def test_taken_messages_are_refused_where_none_can_be_delivered(served, client):
    with pytest.raises(InputError, match="cannot be taken here"):
        TakenMessages(served.path, "kim")
    with pytest.raises(InputError, match='"give" needs "messages"'):
        client._ask("give", messages="all")
    with pytest.raises(InputError, match="message 7 is not held"):
        client.give(7)
    assert client.lose() == 0


def test_taken_messages_are_told_and_given_by_number(tmp_path):
    bench = Bench()
    one = Served(tmp_path / "monitor.sock", bench=bench)
    try:
        with TakenMessages(one.path, "kim") as taken, wait_until_ready(one.path, "kim", 5) as client:
            with pytest.raises(InputError, match="another program already takes"):
                TakenMessages(one.path, "lee")
            one.await_loop()
            bench.stream().send(chunk(frame(raftpb(6, term=4))))
            (message,) = taken.new()
            assert (message.source, message.kind, message.term) == ("n1", "MsgVoteResp", 4)
            client.give(message.message, keep=True)
            client.give(message.message)
            assert len(bench.agent.posted) == 2
            bench.send(chunk(frame(raftpb(6, term=5))))
        eventually(lambda: len(bench.agent.posted) == 3, "what was held, once nobody takes any more")
    finally:
        one.server.close()


def test_messages_can_be_taken_again_as_soon_as_they_were_closed(tmp_path):
    one = Served(tmp_path / "monitor.sock", bench=Bench())
    try:
        for _ in range(100):
            TakenMessages(one.path, "kim").close()
    finally:
        one.server.close()


def test_a_stop_is_told_with_the_message_at_which_it_happened(tmp_path):
    bench = Bench()
    one = Served(tmp_path / "monitor.sock", bench=bench)
    try:
        with TakenMessages(one.path, "kim") as taken, wait_until_ready(one.path, "kim", 5):
            one.await_loop()
            bench.stage.watch.arm(
                parse_trigger("MsgVoteResp from n1", NAMES), 0, lambda _one: bench.stage.table.report_stop("t1", 5, 6)
            )
            bench.load()
            bench.stream()
            for kind in (8, 6):
                bench.send(chunk(frame(raftpb(kind, term=4))))
            first, second = taken.new()
            assert (first.kind, second.kind) == ("MsgHeartbeat", "MsgVoteResp")
            assert taken.stops == [Stop("t1", second.message, 5, 6)]
    finally:
        one.server.close()


def window_of_cut(served):
    """Let a packet meet the rule ``cut``, and return the rule's window."""
    served.engine.chain(0)(PACKET, time.monotonic_ns())
    (window,) = [window for window in served.engine.windows(time.monotonic_ns()) if window["name"] == "cut"]
    return window


def test_a_cut_begins_when_the_kernel_has_stopped_forwarding_its_link(served, client):
    refreshed_ns = []
    served.refresh = lambda: refreshed_ns.append(time.monotonic_ns())
    client.add("cut: n1->n2 drop")
    client.add("n2->n1 drop")

    assert refreshed_ns[0] <= window_of_cut(served)["start_ns"] < refreshed_ns[1]


@pytest.mark.parametrize(
    ("steps", "is_leaky"),
    [
        (["cut: n1->n2 drop", "pause", "resume"], True),
        (["pause", "cut: n1->n2 drop", "resume"], True),
        (["pause", "resume", "cut: n1->n2 drop"], False),
        (["port 1 accept", "cut: n1->n2 drop"], True),
        (["cut: n1->n2 drop", "port 1 accept"], False),
        (["n2->n1 accept", "cut: n1->n2 drop"], False),
    ],
)
def test_a_cut_is_leaky_if_packets_could_pass_it(served, client, steps, is_leaky):
    for step in steps:
        if step in ("pause", "resume"):
            getattr(client, step)()
        else:
            client.add(step)

    assert window_of_cut(served).get("leaky", False) is is_leaky


def test_cuts_of_the_same_name_are_leaky_independently(served, client):
    for is_paused in (False, True, False):
        client.add("cut: n1->n2 drop")
        if is_paused:
            client.pause()
            client.resume()
        served.engine.chain(0)(PACKET, time.monotonic_ns())
        client.remove("cut")

    windows = served.engine.windows(time.monotonic_ns())
    assert [window.get("leaky", False) for window in windows] == [False, True, False]


def test_healing_keeps_the_topology(client):
    client.add_all(["far: delay 40ms"], RuleOwner.SETUP)
    client.add_all(["cut: n1->n2 drop"], RuleOwner.FAULT)
    client.add("n2->n1 drop")
    assert client.heal() == 2
    assert [rule["name"] for rule in client.rules()] == ["far"]


@pytest.mark.parametrize(("rate", "warnings"), [("10Mbps", 1), ("10000kbps", 1), ("10MBps", 0), ("80Mbit", 0)])
def test_a_rate_in_bps_counts_bytes_with_a_warning(served, client, rate, warnings):
    client.add(f"rate {rate}")
    assert served.engine.ruleset.rules[0].action.kbit_s == 80_000
    assert sum("counts bytes, as in tc, so it is 80" in text for text in served.engine.guard.warnings) == warnings


def test_roles_are_those_of_the_named_group_or_of_the_busiest_until_the_rules_time_has_come(tmp_path):
    lines = ["named: leader->* MsgApp group = 2 drop @1s..", "timed: leader->* MsgApp drop @1s.."]
    leaders = {"1": ("n1", ["n2"])}
    busiest = ["1"]
    served = Served(tmp_path / "monitor.sock", bench=Bench())
    served.leaders = SimpleNamespace(
        now=lambda group: leaders.get(group or busiest[0]), find_busiest_group=lambda: busiest[0]
    )
    control = Control(served, served.scripts, served.log, tuple(ruleset_from_items(lines, NAMES)))

    def poll():
        control._follow_busiest_group()
        control._activate_role_rules()
        return {rule.name: link.source for link in LINKS for rule in served.engine.ruleset.for_link(link)}

    try:
        assert poll() == {"timed": "n1"}
        leaders["2"] = ("n2", ["n1"])
        assert poll() == {"timed": "n1", "named": "n2"}
        busiest[0] = "2"
        assert poll() == {"timed": "n2", "named": "n2"}
        served.engine.clock.zero_ns = 0
        busiest[0] = "1"
        assert poll() == {"timed": "n2", "named": "n2"}
    finally:
        served.server.close()


def test_a_files_roles_wait_for_a_leader_and_stay_with_it_until_the_file_changes(tmp_path):
    path = tmp_path / "mine.py"
    path.write_text("match = 'leader->follower MsgApp'\ndef message(view): pass\n")
    served = Served(tmp_path / "monitor.sock", [path], Bench())

    def list_ruled_links():
        return [str(link) for link in LINKS if served.engine.ruleset.for_link(link)]

    try:
        assert list_ruled_links() == []
        served.leaders = SimpleNamespace(now=lambda _group: ("n2", ["n1"]))
        eventually(lambda: list_ruled_links() == ["n2->n1"], "the leader's link")
        served.leaders = SimpleNamespace(now=lambda _group: ("n1", ["n2"]))
        assert served.scripts.list_waiting() == []
        path.write_text(path.read_text() + "\n")
        eventually(lambda: list_ruled_links() == ["n1->n2"], "the new leader's link")
    finally:
        served.server.close()
