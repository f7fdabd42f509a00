"""The final check collects evidence from each voter itself, and waits for what is missing."""

import contextlib
import sqlite3
import time
from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.run.cluster import acknowledgements
from raftmon.driver.run.cluster.probe import PROBE_KEY
from raftmon.driver.run.final_check import check_voters
from raftmon.driver.storage.final_check import Duty, Evidence
from raftmon.monitor.raft.variant import Variant
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.events import SendersCut, SendersJoined
from tests.driver.run.cluster.simulation import NODES, START_TIMEOUT_S


@pytest.fixture
def cluster(simulation):
    return simulation.start()


def check(cluster):
    return check_voters(cluster, 1, print)


def list_unmet(record):
    return {node: voter.unmet for node, voter in record.voters.items() if voter.unmet}


def list_evidence(record):
    return [voter.evidence for voter in record.voters.values()]


def fail_calls(system, method, error, nodes=NODES):
    connect = system.connect

    def connect_failing(node, timeout_s):
        client = connect(node, timeout_s)
        if node.name in nodes:
            setattr(client, method, Mock(side_effect=error))
        return client

    system.connect = connect_failing


def offer_stores(system, source, stale=()):
    """Let the adapter look into the nodes' own stores. Those of the ``stale`` nodes never change."""

    def store_of(node):
        return {} if node.name in stale else system.values

    if source == "read_local":
        system.read_local = lambda node, _topology, key, _timeout_s: store_of(node).get(key)
    elif source == "contents":
        system.applied_index = lambda node, _timeout_s: 3 if node.name in stale else 7
        system.contents = lambda node, *_: {key: [1, str(value)] for key, value in store_of(node).items()}
    else:
        system.hash_at = lambda node, *_: (99, 1 + len(store_of(node)))


@pytest.fixture
def wire(monkeypatch, simulation):
    """Return a function that records a message, at a time at which the probe's write has begun."""
    database = sqlite3.connect(":memory:", check_same_thread=False)
    database.executescript("""
        CREATE TABLE messages (id INTEGER PRIMARY KEY, time_ns, grp, kind, source, target, log_index, last_index,
            commit_index, entries, reject);
        CREATE TABLE entries (message, key);
    """)
    codec = SimpleNamespace(variant=Variant(acks_match=True))
    monkeypatch.setattr(acknowledgements, "spoken_codec", lambda *_: codec)
    monkeypatch.setattr(acknowledgements, "open_messages", lambda _folder: contextlib.nullcontext(database))
    monkeypatch.setattr(acknowledgements, "read_meta", lambda _database: {})

    def record(link, index, *, group="", key=PROBE_KEY, reject=False, is_old=False):
        """The first node of ``link`` sends entry ``index``, or acknowledges it if the link is written with ``<-``."""
        is_append = "->" in link
        source, target = link.split("->") if is_append else reversed(link.split("<-"))
        time_ns = 1 if is_old else simulation.time.monotonic_ns() + 10**12
        position = (index - 1, index, index - 1, 1) if is_append else (index, 0, 0, 0)
        row = (time_ns, group, "MsgApp" if is_append else "MsgAppResp", source, target, *position, reject)
        message = database.execute("INSERT INTO messages VALUES (NULL,?,?,?,?,?,?,?,?,?,?)", row).lastrowid
        if is_append:
            database.execute("INSERT INTO entries VALUES (?, ?)", (message, key))

    yield record
    database.close()


def test_a_system_without_evidence_passes_at_once_and_says_so(simulation, cluster):
    record = check(cluster)

    assert record.has_passed
    assert list_evidence(record) == [Evidence.UNAVAILABLE] * 3
    assert PROBE_KEY in simulation.system.values
    assert record.waited_s == 0


@pytest.mark.parametrize(
    ("source", "evidence"),
    [("read_local", Evidence.LOCAL_READ), ("contents", Evidence.LOCAL_READ), ("hash_at", Evidence.HASH)],
)
@pytest.mark.parametrize("stale", [(), ("n2",)])
def test_a_node_whose_reads_another_node_answers_must_have_the_write(simulation, cluster, source, evidence, stale):
    offer_stores(simulation.system, source, stale)

    record = check(cluster)

    assert list_unmet(record) == dict.fromkeys(stale, (Duty.HOLD_WRITE,))
    assert list_evidence(record) == [None if node in stale else evidence for node in NODES]
    assert record.waited_s == pytest.approx(START_TIMEOUT_S if stale else 0, abs=2)


@pytest.mark.parametrize(
    ("response", "has_it"),
    [({"index": 9}, True), ({"index": 8}, False), ({"index": 9, "reject": True}, False), (None, False)],
)
def test_a_follower_must_itself_acknowledge_the_write(cluster, wire, response, has_it):
    wire("n1->n2", 9)
    wire("n1<-n2", 9)
    if response:
        wire("n1<-n3", **response)

    record = check(cluster)

    assert list_evidence(record)[:2] == [Evidence.ACKNOWLEDGEMENT] * 2
    assert list_unmet(record) == ({} if has_it else {"n3": (Duty.HOLD_WRITE,)})


def test_no_acknowledgement_is_required_if_the_codec_shows_none(cluster, wire):
    wire("n1->n2", 9)
    assert list_evidence(check(cluster)) == [Evidence.UNAVAILABLE] * 3


def test_a_leader_that_commits_alone_is_no_evidence_for_its_followers(cluster, wire):
    wire("n1<-n2", 4, is_old=True)
    wire("n1->n2", 9)
    assert check(cluster).list_failed() == ["n2", "n3"]


def test_a_late_recorder_is_no_evidence(cluster, wire, monkeypatch):
    monkeypatch.setattr(acknowledgements, "caught_up", lambda _folder: False)
    record = check(cluster)
    assert record.was_recorder_late
    assert not record.has_passed


@pytest.mark.parametrize("has_replica", [True, False])
def test_only_the_members_of_the_keys_group_must_have_the_write(cluster, wire, has_replica):
    wire("n3->n1", 50, group="other", key="k1")
    wire("n1->n2", 9, group="own")
    wire("n1<-n2", 9, group="own")
    if has_replica:
        wire("n1<-n3", 4, group="own", is_old=True)

    record = check(cluster)

    assert record.voters["n3"].evidence == (None if has_replica else Evidence.NO_REPLICA)
    assert record.has_passed != has_replica


def test_a_node_that_the_leader_no_longer_replicates_to_need_only_serve(simulation, cluster, wire):
    simulation.system.most_voters = 2
    wire("n1<-n3", 4, is_old=True)
    wire("n1->n2", 9)
    wire("n1<-n2", 9)

    assert check(cluster).voters["n3"].evidence is Evidence.NO_REPLICA


def test_a_cluster_that_only_reads_has_no_write(simulation, cluster):
    fail_calls(simulation.system, "write", Indefinite("database space exceeded"))

    record = check(cluster)

    assert (record.write_error, record.has_quorum, record.has_passed) == ("database space exceeded", True, False)


@pytest.mark.parametrize("stale", [(), ("n3",)])
def test_after_a_waiver_each_voter_must_have_the_commit_index(simulation, cluster, stale):
    system = simulation.system
    fail_calls(system, "write", Definite("no user"))
    fail_calls(system, "read", Definite("no user"))
    system.find_waiver = lambda _node, error, _timeout_s: "it asks for credentials" if error == "no user" else ""
    offer_stores(system, "contents", stale)

    record = check(cluster)

    assert (record.waiver, record.write_error) == ("it asks for credentials", "")
    assert list_evidence(record) == [None if node in stale else Evidence.COMMIT_INDEX for node in NODES]
    assert list_unmet(record) == dict.fromkeys(stale, (Duty.HOLD_WRITE,))


@pytest.mark.parametrize(
    ("refusing", "has_refusing_nodes", "has_failed"),
    [
        (["n2"], None, True),
        (["n2", "n3"], None, False),
        (["n2", "n3"], False, True),
        (["n2"], True, False),
        (NODES, True, True),
    ],
)
def test_a_node_may_refuse_reads_only_if_it_is_not_meant_to_serve_them(
    simulation, cluster, refusing, has_refusing_nodes, has_failed
):
    fail_calls(simulation.system, "read", Definite("not the leader"), refusing)
    cluster.has_refusing_nodes = has_refusing_nodes

    record = check(cluster)

    assert list_unmet(record) == dict.fromkeys(refusing if has_failed else (), (Duty.READ,))
    assert [record.voters[node].refuses_reads for node in refusing] == [not has_failed] * len(refusing)


@pytest.mark.parametrize(("serves_at_s", "failed"), [(0, []), (7, []), (inf, ["n2"])])
def test_each_voter_has_the_start_timeout_to_serve(simulation, cluster, serves_at_s, failed):
    simulation.system.ready_at_s.update(n2=serves_at_s)
    messages = []

    record = check_voters(cluster, 1, messages.append)

    assert list_unmet(record) == dict.fromkeys(failed, (Duty.SERVE,))
    assert record.waited_s == pytest.approx(min(serves_at_s, START_TIMEOUT_S), abs=3)
    assert messages == (["waiting for n2 to serve, for at most 20 s"] if serves_at_s else [])


def test_a_node_has_further_time_for_the_backoff_after_a_long_cut(simulation, cluster):
    cluster.log.record(SendersCut(name="cut", links=["n1->n2"], time_ns=time.monotonic_ns() - 40 * 10**9))
    cluster.log.record(SendersJoined(name="cut", time_ns=time.monotonic_ns()))
    simulation.system.ready_at_s.update(n2=50)

    assert check(cluster).has_passed


def test_an_added_voter_is_checked_and_a_learner_is_not(simulation, cluster):
    cluster.start_fresh("n4", [*NODES, "n4"])
    cluster.member_roles.update(n2="learner", n4="voter")
    simulation.system.ready_at_s.update(n2=inf, n4=inf)

    assert check(cluster).list_failed() == ["n4"]


@pytest.mark.parametrize(
    ("roles", "most_voters", "failed"),
    [(["removed", "learner"], None, []), (["voter", "removed"], None, ["n2"]), (["removed"] * 2, 2, ["n2"])],
)
def test_a_node_is_no_voter_only_if_all_others_say_so(simulation, cluster, roles, most_voters, failed):
    cluster.list_reported_roles = lambda _node: roles
    simulation.system.most_voters = most_voters
    simulation.system.ready_at_s.update(n2=inf)

    record = check(cluster)

    assert (record.list_failed(), record.non_voters) == (failed, [] if failed else ["n2"])


def test_a_voter_that_another_tool_has_added_is_checked(simulation, cluster):
    cluster.start_fresh("n4", [*NODES, "n4"])
    cluster.list_reported_roles = lambda _node: ["voter"]
    simulation.system.ready_at_s.update(n4=inf)

    assert check(cluster).list_failed() == ["n4"]


@pytest.mark.parametrize(("promises", "failed"), [({"register": "local-reads"}, []), ({}, ["n2", "n3"])])
def test_followers_need_not_answer_an_ordinary_read_by_themselves(simulation, cluster, promises, failed):
    def read_local(node, _topology, key, _timeout_s):
        if node.name != "n1":
            raise Definite("not the leader")
        return simulation.system.values[key]

    simulation.system.read_local = read_local
    simulation.system.promises = promises

    assert check(cluster).list_failed() == failed


@pytest.mark.parametrize(("dead", "checked"), [(["n3"], ["n1", "n2"]), (["n2", "n3"], [])])
def test_nothing_is_awaited_of_dead_nodes_or_of_a_minority(cluster, dead, checked):
    for node in dead:
        cluster.kill(node)

    record = check(cluster)

    assert (record.absent, list(record.voters), record.waited_s, record.has_passed) == (dead, checked, 0, False)


def test_the_death_of_the_monitor_ends_the_wait(simulation, cluster):
    simulation.system.ready_at_s.update(n2=inf)
    cluster.check_alive = Mock(side_effect=RaftmonError("the monitor has died"))

    with pytest.raises(RaftmonError, match="the monitor has died"):
        check(cluster)


@pytest.mark.parametrize("node", NODES)
def test_the_write_is_first_sent_through_a_restarted_node(simulation, cluster, node):
    cluster.kill(node)
    cluster.start(node)
    refuse = Mock(side_effect=Definite("no space"))
    connect = simulation.system.connect

    def connect_to_full_node(host, timeout_s):
        """Like etcd beyond its quota: once this node has refused a write, all do."""
        client = connect(host, timeout_s)
        if host.name == node or refuse.called:
            client.write = refuse
        return client

    simulation.system.connect = connect_to_full_node

    assert check(cluster).write_error == "no space"


@pytest.mark.parametrize("method", ["write", "read"])
def test_a_clients_error_is_recorded_without_the_password(simulation, cluster, monkeypatch, method):
    monkeypatch.setenv("RAFTMON_PASSWORD", "Zq81-made-up")
    fail_calls(simulation.system, method, ConnectionError("502 for http://root:Zq81-made-up@n1"))

    record = repr(check(cluster))

    assert "root:$RAFTMON_PASSWORD@n1" in record
    assert "Zq81" not in record
