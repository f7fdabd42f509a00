"""Each check of the four scripts fails on a stand-in that has its fault, and passes on one without faults."""

import contextlib
import inspect
import re
from collections import Counter
from types import SimpleNamespace
from unittest.mock import MagicMock, call

import pytest

from raftmon.driver.testing.outcomes import take_notes
from raftmon.driver.testing.scripts import test_multi_client as multi_client
from raftmon.driver.testing.scripts import test_partition as partition
from raftmon.driver.testing.scripts import test_restart as restart
from raftmon.driver.testing.scripts import test_sanity as sanity
from raftmon.setup.topology import Link
from raftmon.systems import NoConnection
from raftmon.testing import Definite, InputError, NotSetUp, RuleBroken, SystemFacts, eventually, needs
from tests.driver.checkers.making import FAIL, INFO, op

SCRIPTS = (sanity, multi_client, restart, partition)
NODES = ("n1", "n2", "n3")
NotApplicable = pytest.skip.Exception


class Client:
    def __init__(self, world, node):
        self.world = world
        self.node = node
        self.file_doubt = f"{node} answered"

    def read(self, key):
        if self.world.fault == "stale n3" and self.node == "n3":
            return None
        return self.world.applied.get(key, 0 if self.world.fault == "invented value" else None)

    def write(self, key, value):
        if not (self.world.fault == "n3 loses writes" and self.node == "n3"):
            self.world.committed[key] = value

    def cas(self, key, expected, new):
        fault = self.world.fault
        is_refused = self.world.committed.get(key) != expected and fault != "cas does not compare"
        if fault == "refused cas writes" or not (is_refused or fault == "cas does not write"):
            self.world.committed[key] = new
        if is_refused:
            raise NoConnection("refused") if fault == "no connection" else Definite("mismatch")


class World:
    """Stands in for the fixtures ``cluster``, ``monitor``, ``clients`` and ``history``, with at most one fault."""

    nodes = NODES

    def __init__(self, fault):
        self.fault = fault
        self.committed = {}
        self.applied = {}
        self.rules = set()
        self.counts = Counter()
        self.has_initial_rules = fault == "own rules"

    def client(self, node):
        return Client(self, node)

    def find_busiest_group(self):
        return "b"

    def has_read_message(self):
        return self.fault != "TLS"

    def find_leader(self, *, group):
        assert group == "b"
        return "n1"

    def leader(self, *, group):
        assert group == "b"
        return "n2" if self.fault == "election" else "n1"

    @contextlib.contextmanager
    def working(self, *_, **_options):
        refusals = {"n3": "no"} if self.fault == "n3 refuses" else {}
        work = SimpleNamespace(so_far=self.work, refusals=refusals)
        yield work
        work.stats = self.work()

    def work(self):
        self.counts["ok"] += not any(self.fault == f"stall under {rule}" for rule in self.rules)
        self.counts["accept"] += "accept" in self.rules and self.fault != "empty queue"
        self.counts["read"] += 1
        self.counts[self.fault] += 1  # a fault may name a counter
        nodes = {node: SimpleNamespace(ok=int(self.fault != f"idle {node}")) for node in NODES}
        return SimpleNamespace(ok=self.counts["ok"], info=self.counts["info"], nodes=nodes)

    @contextlib.contextmanager
    def rule(self, _line):
        self.rules.add("accept")
        yield "accept"
        self.remove("accept")

    def add_all(self, _lines, _owner):
        if self.fault == "no codec":
            raise InputError("no codec")
        self.rules.add("idle rule")
        return ["idle rule"]

    def remove(self, name):
        self.rules.remove(name)

    def stats(self):
        return {
            **{name: self.counts[name] for name in ("dropped", "modified", "delayed")},
            "passed": 100 + self.counts["passed"],
            "rules": {name: {"hits": self.counts[name]} for name in self.rules},
            "messages": {"links": {"n1->n2": {"read": self.counts["read"]}}},
        }

    def operations(self):
        operations = [op(0, "read", None, 0, 30), op(1, "write", 1, 1, 10), op(2, "cas", [5, 6], 2, 4, outcome=FAIL)]
        operations.append(op(3, "read", 1, 11 if self.fault == "no overlap" else 5, 12))
        if self.fault in ("timeout", "excused timeout"):
            operations.append(op(4, "write", 2, 20, None, outcome=INFO))
        return operations


def describe(world):
    return SystemFacts(
        operations=frozenset(name for name in ("read", "write", "cas") if world.fault != f"no {name}"),
        cas_creates=world.fault != "cas cannot create",
        needs_majority=True,
        serves_at_first_try=True,
        workload="register",
        file_warning="the file does not fit" if world.fault == "wrong file" else "",
    )


@pytest.fixture(autouse=True)
def _replace_helpers(monkeypatch):
    helpers = {
        "describe_system": describe,
        "draw_power_cut": lambda _cluster, node: f"drawn cut of {node}",
        "eventually": lambda ask, what, _s=0: eventually(ask, what, timeout_s=0),
        "find_excuse": lambda world, _ns: "an election" if world.fault == "excused timeout" else "",
        "register_options": lambda _world: {},
        "repeat_if_excused": lambda _world, _failure, request: request(),
        "require_settled": lambda world: world.applied.update(world.committed),
        "tear_write": lambda cluster, *arguments: cluster.tear_write(*arguments),
        "time": SimpleNamespace(sleep=lambda _s: None, monotonic_ns=lambda: 10**9),
        "under_load": lambda cluster, _clients: contextlib.nullcontext(cluster.load),
        "unless_hindered": contextlib.nullcontext,
        "until": lambda ask, _s: ask(),
    }
    for script in SCRIPTS:
        for name in helpers.keys() & vars(script).keys():
            monkeypatch.setattr(script, name, helpers[name])
    take_notes()
    yield
    take_notes()


def play(test, world, **parameters):
    """Run a script's test, and return its error, or else its notes."""
    try:
        test(**dict.fromkeys(inspect.signature(test).parameters, world) | parameters)
    except (AssertionError, NotApplicable) as error:
        return error
    return ", ".join(take_notes())


WRITE = sanity.test_what_was_written_is_read_through_every_node
MISSING = sanity.test_a_key_that_was_never_written_is_none
CAS = sanity.test_cas_changes_a_value_only_if_it_is_the_expected_one
CREATE = sanity.test_cas_creates_a_key_that_is_expected_to_be_missing
MONITOR = sanity.test_the_monitor_saw_everything_and_changed_nothing
ONE_KEY = multi_client.test_many_clients_on_one_key
EVERY_NODE = multi_client.test_every_node_serves_its_clients


@pytest.mark.parametrize(
    ("test", "fault", "kind", "words"),
    [
        (WRITE, "", str, "each of 3 nodes"),
        (WRITE, "stale n3", RuleBroken, "through n3 returned None, not 0\nn1 answered\nn3 answered"),
        (WRITE, "n3 loses writes", RuleBroken, "through n1 returned 1, not 2"),
        (WRITE, "no write", NotApplicable, "no write"),
        (MISSING, "", str, "no node returned"),
        (MISSING, "invented value", RuleBroken, "returned 0, not None"),
        (MISSING, "wrong file", NotSetUp, "does not fit"),
        (MISSING, "no read", NotApplicable, "no read"),
        (CAS, "", str, "refused"),
        (CAS, "cas does not compare", RuleBroken, "although the value was not 1\nn3 answered"),
        (CAS, "refused cas writes", RuleBroken, "returned 3, not 2"),
        (CAS, "no connection", NotSetUp, "did not reach"),
        (CAS, "no cas", NotApplicable, "no cas"),
        (CREATE, "", str, "created once"),
        (CREATE, "cas does not write", RuleBroken, "returned None, not 1"),
        (CREATE, "cas does not compare", RuleBroken, "although the value was not None"),
        (CREATE, "cas cannot create", NotApplicable, "cannot create"),
        (CREATE, "no cas", NotApplicable, "no cas"),
        (MONITOR, "", str, "2 packets queued, 2 messages read, 0 changed"),
        (MONITOR, "no codec", str, "2 packets queued, 0 changed"),
        (MONITOR, "TLS", str, "2 packets queued, no message read"),
        (MONITOR, "dropped", RuleBroken, "changed packets"),
        (MONITOR, "modified", RuleBroken, "changed packets"),
        (MONITOR, "delayed", RuleBroken, "changed packets"),
        (MONITOR, "idle rule", RuleBroken, "that it does not match"),
        (MONITOR, "stall under accept", AssertionError, "while all packets are queued"),
        (MONITOR, "stall under idle rule", AssertionError, "while a message rule matches nothing"),
        (MONITOR, "empty queue", NotSetUp, "no packet passed"),
        (MONITOR, "passed", NotSetUp, "2 packets bypassed"),
        (MONITOR, "info", NotSetUp, "got no response"),
        (MONITOR, "election", NotSetUp, "n1 lost the leadership"),
        (MONITOR, "own rules", NotApplicable, "your rules"),
        (ONE_KEY, "", str, " 1 of them during a write"),
        (ONE_KEY, "excused timeout", str, " 1 of them during a write"),
        (ONE_KEY, "timeout", RuleBroken, "although the cluster was healthy"),
        (multi_client.test_many_clients_on_many_keys, "no overlap", NotSetUp, "no operation overlapped"),
        (EVERY_NODE, "", str, "through n3"),
        (EVERY_NODE, "idle n2", RuleBroken, "succeeded through n2"),
        (EVERY_NODE, "n3 refuses", NotApplicable, "n3 refuse"),
    ],
)
def test_a_check_of_a_healthy_cluster(test, fault, kind, words):
    world = World(fault)
    outcome = play(test, world)
    assert isinstance(outcome, kind), outcome
    assert words in str(outcome)
    assert "idle rule" not in world.rules


def make_loaded(size=3):
    """Return a cluster, led by n1, that records its calls and those of its ``load``. A fault hits n2."""

    def wait(condition, missing, error=NotSetUp):
        if not (result := condition()):
            raise error(missing)
        return result

    cluster = MagicMock(nodes=[f"n{number}" for number in range(1, size + 1)])
    cluster.others = lambda node: [other for other in cluster.nodes if other != node]
    cluster.answering = lambda: ["n1", "n3"]
    cluster.query = lambda *_: [(7,)]
    cluster.messages = lambda _where: [SimpleNamespace(id=7, time_ns=2 * 10**9, target="n2")]
    cluster.load.await_leader = lambda: SimpleNamespace(node="n1")
    cluster.load.wait = wait
    cluster.load.writers = SimpleNamespace(acknowledged_since=lambda _ns: [], add=cluster.add_writer)
    effect = SimpleNamespace(nodes=["n2"], links=[Link("n2", "n1"), Link("n3", "n2")])
    cluster.load.fault.return_value = contextlib.nullcontext(effect)
    return cluster


SNAPSHOT = restart.test_a_follower_catches_up_by_a_snapshot_and_restarts_from_it
REPLACE = restart.test_a_member_with_an_empty_disk_replaces_a_follower
MAJORITY = partition.test_the_majority_stays_available_and_the_minority_does_not
COMPACT = call.load.await_compaction()
RECOVER = call.load.await_recovery()


@pytest.mark.parametrize(
    ("test", "size", "parameters", "fault"),
    [
        (restart.test_killed_nodes_come_back_and_agree, 3, {"who": "all"}, "kill-all"),
        (restart.test_paused_nodes_go_on_as_if_no_time_had_passed, 3, {"who": "leader"}, "pause-leader"),
        (restart.test_what_was_acknowledged_survives_a_power_cut, 3, {"who": "all"}, "drawn cut of all"),
        (partition.test_nothing_acknowledged_is_gone, 3, {"kind": "one-way"}, "one-way(how=reject)"),
        (partition.test_nothing_acknowledged_is_gone, 3, {"kind": "star"}, "cut(links=n3<->n1)"),
        (
            partition.test_nothing_acknowledged_is_gone_in_a_larger_cluster,
            5,
            {"kind": "bridge"},
            "cut(links=n2<->n5+n2<->n1+n3<->n5+n3<->n1)",
        ),
        (
            partition.test_a_leader_with_one_node_too_few_loses_nothing,
            4,
            {"side": 2, "size": 4},
            "cut(links=n1<->n3+n1<->n4+n2<->n3+n2<->n4)",
        ),
    ],
)
def test_a_test_injects_the_fault_of_its_title(test, size, parameters, fault):
    cluster = make_loaded(size)
    play(test, cluster, **parameters)
    cluster.load.outlast.assert_called_once_with(fault)


@pytest.mark.parametrize(
    ("test", "steps"),
    [
        (
            restart.test_one_after_the_other_each_node_is_restarted,
            [step for node in NODES for step in (call.restart(node, graceful=False), RECOVER)],
        ),
        (
            restart.test_one_after_the_other_each_node_is_stopped_and_started,
            [step for node in NODES for step in (call.restart(node, graceful=True), RECOVER)],
        ),
        (
            restart.test_what_was_acknowledged_survives_a_restart_of_all,
            [call.restart(*NODES), RECOVER, call.restart(*NODES)],
        ),
        (
            SNAPSHOT,
            [
                call.load.fault("kill-follower"),
                COMPACT,
                RECOVER,
                COMPACT,
                call.load.fault("kill-n2"),
                COMPACT,
                RECOVER,
                call.restart("n2"),
            ],
        ),
        (
            REPLACE,
            [
                call.load.fault("member-replace(node=follower)"),
                RECOVER,
                call.kill("n1"),
                call.load.await_service(),
                call.start("n1"),
            ],
        ),
        (MAJORITY, [call.load.fault("full-partition"), call.load.await_service(["n1", "n3"], error=RuleBroken)]),
    ],
)
def test_a_test_takes_its_steps_in_order(test, steps):
    cluster = make_loaded()
    notes = play(test, cluster)
    assert isinstance(notes, str)
    assert notes
    assert cluster.method_calls == steps


@pytest.mark.parametrize(
    ("test", "changes", "kind"),
    [
        (SNAPSHOT, {"query": lambda *_: []}, NotApplicable),
        (SNAPSHOT, {"messages": lambda _where: [SimpleNamespace(time_ns=0)]}, NotSetUp),
        (MAJORITY, {"answering": lambda: NODES}, RuleBroken),
        *((test, {"nodes": NODES[:2]}, NotApplicable) for test in (SNAPSHOT, REPLACE, MAJORITY)),
    ],
)
def test_a_check_under_load(test, changes, kind):
    cluster = make_loaded()
    cluster.configure_mock(**changes)
    assert isinstance(play(test, cluster), kind)


@pytest.mark.parametrize(
    ("outcome", "call_ns", "is_waiting"), [(None, 0, True), ("ok", 0, False), (None, 10**9, False)]
)
def test_only_an_old_write_without_a_response_waits_at_the_heal(outcome, call_ns, is_waiting):
    cluster = make_loaded()
    cluster.load.writers.begun_since = lambda *_: [SimpleNamespace(outcome=outcome, call_ns=call_ns)]
    cluster.load.outlast = lambda _fault, before_heal: before_heal()

    result = play(partition.test_clients_that_still_wait_at_the_heal_get_true_results, cluster)
    assert result == "1 client waiting" if is_waiting else isinstance(result, NotSetUp)
    assert cluster.add_writer.call_count == partition.PATIENT_CLIENTS


def test_a_node_writes_after_a_drawn_power_cut_and_loses_power_again():
    cluster = make_loaded()
    cluster.load.outlast.return_value.nodes = ["n1"]

    play(restart.test_what_was_acknowledged_survives_a_power_cut, cluster, who="leader")

    drawn, plain = call.load.outlast("drawn cut of leader"), call.load.fault("power-cut(node=n1)")
    assert cluster.method_calls == [drawn, RECOVER, plain]


@pytest.mark.parametrize(("forgetful_step", "kind"), [("", str), ("tear_write", RuleBroken), ("fault", RuleBroken)])
def test_a_write_is_read_after_each_later_cut(forgetful_step, kind):
    store = {}
    cluster = make_loaded(1)
    cluster.recorded.return_value = SimpleNamespace(write=store.__setitem__, read=store.get)
    if forgetful_step:
        getattr(cluster, forgetful_step).side_effect = lambda *_, **__: contextlib.nullcontext(store.clear())

    assert isinstance(play(restart.test_what_was_acknowledged_survives_torn_writes, cluster), kind)


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_script_uses_no_inner_part_of_a_fixture(script):
    assert not re.findall(r"\.(?:inner|activity|_\w+)\b", inspect.getsource(script))


def test_needs_names_the_first_missing_ability():
    marker = needs("crash", "power-cut", "members")
    assert marker.kwargs["disks"]
    assert "a power cut" in marker.kwargs["unless"](SimpleNamespace(survives=["crash"]))
    assert needs("crash").kwargs["unless"](SimpleNamespace(survives=["crash"])) is None
    with pytest.raises(InputError, match="no ability 'snapshot'"):
        needs("snapshot")
