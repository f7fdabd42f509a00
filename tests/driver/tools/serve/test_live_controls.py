"""What clicks do to the rules of a real engine, and what the picture then shows."""

import contextlib
import itertools
import sqlite3
import time

import orjson
import pytest

from raftmon.driver.analysis.account.present import PresentNode
from raftmon.driver.analysis.account.record import Role
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, FINISH, RESULTS, RunFolder
from raftmon.driver.tools.serve import live_state
from raftmon.driver.tools.serve.live_controls import control
from raftmon.driver.tools.serve.live_state import connect, read_cluster
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from tests.monitor.control import test_operations
from tests.monitor.raft.wire import message

SECOND = 10**9
NAMES = ("n1", "n2", "n3")
LINKS = tuple(itertools.starmap(Link, itertools.permutations(NAMES, 2)))


class Monitor(test_operations.Served):
    def counters(self):
        tallies = self.engine.tallies
        return super().counters() | {
            "links": dict.fromkeys(map(str, LINKS), 0),
            "paused": self.paused,
            "rule_owners": tallies.list_owners(),
            "rules_spent": tallies.list_spent(time.monotonic_ns()),
        }


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr(test_operations, "NAMES", NAMES)
    monkeypatch.setattr(test_operations, "LINKS", LINKS)
    monkeypatch.setattr(RunFolder, "is_live", True)
    folder = RunFolder.create(tmp_path, "run")
    plan = {
        "config": {},
        "nodes": dict.fromkeys(NAMES, ("10.0.0.1", None)),
        "faults": [{"name": "halves", "start_s": 9000, "stop_s": 9001}],
    }
    folder.save(CONFIG, plan)
    record(folder, "workload began", begin_ns=time.monotonic_ns())
    monitor = Monitor(folder.control_socket)
    yield folder
    monitor.server.close()


def record(run, event, **fields):
    with run.events.open("ab") as file:
        file.write(orjson.dumps({"event": event, "time_ns": time.monotonic_ns(), **fields}) + b"\n")


def click(run, operation, argument=None, **fields):
    return control(Recording(run), {"operation": operation, "argument": argument or fields})


def add(run, rule, owner):
    with connect(run) as client:
        client.add_all([rule], owner)


def show(run, part):
    return orjson.loads(read_cluster(Recording(run)))[part]


def show_links(run, field):
    return {f"{link['source']}->{link['target']}": link[field] for link in show(run, "links") if link[field]}


def test_each_cut_is_one_short_rule_with_a_new_name(run):
    for name in ("cut-n2", "cut-n2.2"):
        click(run, "cut", links=["n1->n2", "n2->n1", "n2->n3", "n3->n2"])
        assert [(rule["name"], rule["text"]) for rule in show(run, "rules")] == [(name, "n2<->n1,n3 drop")]
        click(run, "heal")


@pytest.mark.parametrize("rule", ["n1<->n2,n3 drop", "n1<->* drop", "not n2<->n3 drop"])
def test_healing_one_direction_leaves_the_other_links_of_its_rule_cut(run, rule):
    click(run, "add", rule)
    assert click(run, "heal_links", links=["n1->n2"]) == "healed n1->n2"
    assert set(show_links(run, "is_cut")) == {"n2->n1", "n1->n3", "n3->n1"}


def test_a_fault_is_healed_as_a_whole_and_a_dead_host_is_no_cut(run):
    add(run, "split: n1<->n2,n3 drop", RuleOwner.FAULT)
    add(run, "dead-n2: n2<->n1,n3 drop", RuleOwner.FAULT)
    assert click(run, "heal_links", links=["n1->n2"]) == "healed n1<->n2, n1<->n3"
    assert show_links(run, "is_cut") == {}
    with connect(run) as client:
        assert [rule["name"] for rule in client.rules()] == ["dead-n2"]


def test_a_delay_replaces_the_last_one_and_adds_to_the_topology_which_is_never_healed(run):
    add(run, "wan: n1<->n2 delay 10ms", RuleOwner.SETUP)
    click(run, "delay", links=["n1->n2", "n2->n1"], ms=200)
    click(run, "delay", links=["n1->n2"], ms=50)
    assert show_links(run, "delay_ms") == {"n1->n2": 60, "n2->n1": 210}
    click(run, "heal_links", links=["n1->n2", "n2->n1"])
    assert show_links(run, "delay_ms") == {"n1->n2": 10, "n2->n1": 10}
    assert show_links(run, "is_disturbed") == {}


@pytest.mark.parametrize(
    ("rule", "cuts", "effects"),
    [
        ("drop @0s..", True, None),
        ("drop @9000s..", False, None),
        ("drop after 9000s", False, None),
        ("drop for 0s", False, None),
        ("drop 10%", False, ["drop 10%"]),
        ("port 80 delay 5ms", False, ["port 80 delay 5ms"]),
    ],
)
def test_a_link_shows_what_is_in_force(run, rule, cuts, effects):
    click(run, "add", f"n1->n2 {rule}")
    assert ("n1->n2" in show_links(run, "is_cut"), show_links(run, "effects").get("n1->n2")) == (cuts, effects)
    click(run, "pause")
    assert show_links(run, "rules") == {}


def test_a_rule_that_is_added_during_a_pause_is_said_to_be_not_in_force(run):
    assert click(run, "cut", links=["n1->n2"]) == "cut n1->n2"
    click(run, "pause")
    assert click(run, "cut", links=["n2->n3"]) == "cut n2->n3; not in force until you resume the rules"
    assert "not in force" in click(run, "delay", links=["n1->n3"], ms=5)
    assert "not in force" in click(run, "add", "n3->n1 drop")


def test_without_messages_the_events_show_roles_halts_and_faults(run):
    record(run, "status", node="n1", role="leader", term=4)
    record(run, "node paused", node="n2")
    record(run, "node killed", node="n3")
    record(run, "fault started", fault="kill", sentence="killed n3")
    nodes = [(node["role"], node["term"], node["can_start"]) for node in show(run, "nodes")]
    assert nodes == [("leader", 4, False), ("paused", None, False), ("down", None, False)]
    assert [(fault["name"], fault["is_active"]) for fault in show(run, "faults")] == [("kill", True), ("halves", False)]
    assert show(run, "note").startswith("No message is decoded")


def write_messages(run, *messages, unacknowledged=()):
    """Record messages between n1, which leads term 2, and its followers."""
    path = run.path / "messages.sqlite"
    path.unlink(missing_ok=True)
    store = MessageStore(path, live=False)
    for kind, source, target, at_ns in messages:
        store.add(message(kind, source, target, 2, at_ms=at_ns // 10**6))
    store.finish([], {}, [])
    with contextlib.closing(sqlite3.connect(path)) as database, database:
        database.executemany("UPDATE messages SET arrival = 'unknown' WHERE target = ?", zip(unacknowledged))


def test_a_node_is_absent_from_the_heal_until_it_answers(run, monkeypatch):
    def show_absences():
        return {node["name"]: node["absence"] for node in show(run, "nodes") if node["absence"]}

    now_ns = time.monotonic_ns()
    leader = PresentNode("", "n1", Role.LEADER, 2, False, 1, 1, None)
    present = [leader, *(leader._replace(name=name, role=Role.FOLLOWER) for name in ("n2", "n3"))]
    monkeypatch.setattr(live_state, "read_present", lambda _: present)
    messages = [("MsgHeartbeatResp", "n2", "n1", now_ns - 3 * SECOND), ("MsgHeartbeat", "n1", "n2", now_ns - SECOND)]
    write_messages(run, *messages, unacknowledged=["n2"])
    record(run, "links cut at senders", name="cut", links=["n1->n2"], time_ns=now_ns - 2 * SECOND)
    assert show_absences() == {}

    record(run, "links joined at senders", name="cut", time_ns=now_ns)
    assert show_absences() == {"n2": "has not reconnected yet (TCP's backoff)"}
    write_messages(run, *messages, ("MsgPreVote", "n2", "n3", now_ns + SECOND))
    assert show_absences() == {"n2": "has not reconnected yet"}
    write_messages(run, *messages, ("MsgHeartbeatResp", "n2", "n1", now_ns + SECOND), unacknowledged=["n2"])
    assert show_absences() == {}

    record(run, "node killed", node="n3")
    record(run, "node started", node="n3")
    assert show_absences() == {"n3": "runs again, and has not answered yet"}


def test_without_messages_an_older_term_shows_that_a_node_has_not_reconnected(run):
    record(run, "links cut at senders", name="cut", links=["n1->n2", "n1->n3"])
    record(run, "links joined at senders", name="cut")
    for node, role, term in (("n1", "follower", 2), ("n2", "leader", 3), ("n3", "follower", 3)):
        record(run, "status", node=node, role=role, term=term)
    assert [node["absence"] for node in show(run, "nodes")] == ["has not reconnected yet", "", ""]


@pytest.mark.parametrize(
    ("operation", "argument", "words"),
    [
        ("cut", {"links": ["n1->n9"]}, "links of this run"),
        ("cut", {"links": []}, "links of this run"),
        ("cut", "n1->n2", "needs an object"),
        ("delay", {"links": ["n1->n2"], "ms": 0}, "above 0"),
        ("delay", {"links": ["n1->n2"], "ms": 1e12}, "delay"),
        ("heal_links", {"links": ["n1->n2"]}, "no rule to heal"),
        ("kill", "n9", "no such node"),
        ("fail_host", "n9", "no such node"),
    ],
)
def test_bad_input_changes_nothing(run, operation, argument, words):
    with pytest.raises(InputError, match=words):
        click(run, operation, argument)
    assert show(run, "rules") == []


def test_no_click_kills_a_node_during_the_start_or_disturbs_the_final_reads(run):
    with connect(run) as client:
        client.lift()
    with pytest.raises(InputError, match="rules are lifted"):
        click(run, "kill", "n1")

    record(run, "workload ended")
    with pytest.raises(InputError, match="workload is over"):
        click(run, "cut", links=["n1->n2"])

    run.events.unlink()
    for operation in ("kill", "finish"):
        with pytest.raises(InputError, match="until they have begun"):
            click(run, operation, "n1")
    assert not (run.path / FINISH).exists()


def test_a_run_is_over_when_its_report_is_written(run, monkeypatch):
    monkeypatch.setattr(RunFolder, "is_live", False)
    run.save(RESULTS, {"valid": "valid"})
    assert show(run, "stage") == "checking"
    record(run, "run ended", valid="valid")
    assert show(run, "stage") == "over"
