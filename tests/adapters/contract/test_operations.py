"""The contract's checks of operations find adapters that are wrong in one way each, without a cluster."""

import contextlib
import functools
import time
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.contract import operations
from raftmon.adapters.contract.checks import run_contract
from raftmon.adapters.contract.cluster import Context
from raftmon.adapters.contract.operations import OPERATION_CHECKS
from raftmon.adapters.memory.adapter import MemoryAdapter
from raftmon.setup.topology import Topology


def refuse(why, *_given):
    raise Definite(why)


class Cluster(MemoryAdapter):
    """An honest cluster with every operation; ``replaced`` are those that are wrong."""

    nodes_needed = True

    def __init__(self, **replaced):
        super().__init__({"latency_ms": 0})
        self.leads = "n1"
        self.client = None
        self.cut, self.goes_on = None, False
        self.names = {"n1", "n2", "n3"}
        for verb, replacement in replaced.items():
            setattr(self, verb, lambda *given, replacement=replacement: replacement(self, *given))

    def connect(self, node, timeout_s):
        self.client = super().connect(node, timeout_s)
        if self.cut is not None and (node == self.cut) is not self.goes_on:
            refused = functools.partial(refuse, "no majority")
            return SimpleNamespace(read=refused, write=refused, close=self.client.close)
        return self.client

    def leadership(self, node, _timeout_s):
        return Leadership(node.name == self.leads, 1)

    def node_time(self, _node, _timeout_s):
        return time.time()

    def compact(self, node, _timeout_s):
        return f"{node.name} compacted"

    defragment = snapshot = compact

    def members(self, _through, _timeout_s):
        return dict.fromkeys(self.names, "")

    def add_member(self, _through, node, _timeout_s):
        self.names = self.names | {node.name}

    def remove_member(self, _through, node, _timeout_s):
        self.names = self.names - {node.name}

    def move_leader(self, _leader, to, _timeout_s):
        self.leads = to.name
        return "moved"


@pytest.fixture(autouse=True)
def _soon_over(monkeypatch):
    monkeypatch.setattr(operations, "_ELECTION_S", 0.02)
    monkeypatch.setattr(operations, "_MEMBERS_S", 0.02)


def ignore(_node):
    """What was done to a node that is not there."""


def outcomes(adapter):
    @contextlib.contextmanager
    def cut_off(node):
        adapter.cut = node
        yield
        adapter.cut = None

    kept = {"kill": ignore, "start_empty": ignore, "wait_ready": ignore, "cut_off": cut_off}
    done = SimpleNamespace(**kept, topology=Topology.star(3))
    context = Context(done, adapter, 1.0, 0.02)
    return run_contract(context, checks=OPERATION_CHECKS)


def broken(adapter):
    return {one.name: one.sentence for one in outcomes(adapter) if one.kept is not True}


def test_an_honest_cluster_keeps_every_promise():
    assert broken(Cluster()) == {}


def forgetful(cluster, node, _timeout_s):
    cluster.client.write(f"contract-compact-{7}", None)
    return f"{node.name} compacted"


def stops_serving(cluster, _leader, to, _timeout_s):
    def refuse(*_):
        raise Indefinite("no leader")

    cluster.leads = to.name
    cluster.connect = lambda *_: SimpleNamespace(write=refuse, close=lambda: None)


def refuses(*_):
    raise Indefinite("no leader")


def loses_its_store(cluster, _through, node, _timeout_s):
    """Whoever connects to the node that left finds an empty store from then on."""
    connect, cluster.names = cluster.connect, cluster.names - {node.name}
    empty = SimpleNamespace(read=lambda _key: None, close=lambda: None)
    cluster.connect = lambda to, timeout_s: empty if to.name == node.name else connect(to, timeout_s)


@pytest.mark.parametrize(
    ("verb", "wrong", "check", "words"),
    [
        ("leadership", lambda *_: Leadership(True, 1), "one_node_leads", "never exactly one node"),
        ("leadership", lambda *_: None, "one_node_leads", "but 0"),
        ("node_time", lambda *_: time.time() + 3600, "nodes_tell_the_time", "+3600"),
        ("node_time", lambda *_: None, "nodes_tell_the_time", "did not report its time"),
        ("compact", forgetful, "compact_keeps_every_key", "a key that held 7 reads None"),
        ("defragment", lambda *_: None, "defragment_keeps_every_key", "did not say what it did"),
        ("move_leader", lambda *_: "moved", "leader_hands_over", "leads still"),
        ("move_leader", stops_serving, "leader_hands_over", "no write was served"),
        ("members", lambda *_: {"n1": ""}, "member_leaves_and_joins", "n1 names n1, n2, n3 as members"),
        ("remove_member", lambda *_: None, "member_leaves_and_joins", "waiting for: n1 removes n3"),
        ("add_member", refuses, "member_leaves_and_joins", "n1 adds n3 (Indefinite: no leader)"),
        ("remove_member", loses_its_store, "member_leaves_and_joins", "n3 serves what it never saw"),
    ],
)
def test_a_broken_operation_is_named(verb, wrong, check, words):
    assert words in broken(Cluster(**{verb: wrong}))[check]


@pytest.mark.slow
def test_a_leader_that_goes_on_without_the_others_is_found():
    adapter = Cluster()
    adapter.goes_on = True
    found = broken(adapter)
    assert list(found) == ["cut_off_node_acknowledges_nothing"]
    assert " was cut off from all others and acknowledged a write" in found["cut_off_node_acknowledges_nothing"]
    assert [one.kept for one in outcomes(adapter) if one.name in found] == [None]  # nobody knows what it promises
    adapter.needs_majority = True
    assert [one.kept for one in outcomes(adapter) if one.name in found] == [False]
    adapter.needs_majority = False
    assert "needs_majority = False" in broken(adapter)["cut_off_node_acknowledges_nothing"]
