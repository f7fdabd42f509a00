"""The checks of etcd's features, on hand-made events and stores."""

import contextlib
import threading
from types import SimpleNamespace

import pytest
from etcd3.etcdrpc import kv_pb2

from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.features import keyspace, watchers
from raftmon.adapters.etcd.features.authentication import Permissions
from raftmon.adapters.etcd.features.keyspace import Keyspace
from raftmon.adapters.etcd.features.watchers import Watchers
from raftmon.adapters.etcd.features.wording import describe_response
from raftmon.adapters.etcd.observer import MemberWatch, ObservedEvent
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.outcomes import NotSetUp, Undecided
from raftmon.driver.testing.server_features.features import Occurrence

NODES = [SimpleNamespace(name=f"n{number}", address=f"127.0.0.{number}") for number in (1, 2, 3)]
CLUSTER = SimpleNamespace(
    inner=SimpleNamespace(
        topology=SimpleNamespace(nodes=NODES),
        spec=SimpleNamespace(start_timeout_s=1.0),
        adapter=SimpleNamespace(raft_traits=RaftTraits(election_timeout_s=(0.001, 0.001))),
        capability=lambda _kind: None,
    )
)
A2, B3, A4 = (
    ObservedEvent(revision, False, f"w/{key}", "v", 2, 1, 0) for revision, key in ((2, "a"), (3, "b"), (4, "a"))
)
GONE_A5, GONE_B5 = (ObservedEvent(5, True, f"w/{key}", "", 0, 0, 0) for key in "ab")
HISTORY = [A2, B3, A4, GONE_A5, GONE_B5]
MODEL = [[2, 0, "a", "v"], [3, 0, "b", "v"], [4, 0, "a", "v"]]


@pytest.fixture
def watching(monkeypatch):
    """Return a function that makes watchers of which each has got the history, or the events given by its name."""
    monkeypatch.setattr(watchers, "_DELIVERY_S", 0.0)
    monkeypatch.setattr(watchers, "_OVERTAKEN_S", 0.0)
    monkeypatch.setattr(MemberWatch, "_watch", lambda _self: None)

    def make(received, probe=lambda: 7, tolerate=contextlib.nullcontext):
        def open_watch(*arguments, **options):
            watch = MemberWatch(*arguments, **options)
            watch.changes = received.get(watch.name, list(filter(watch.selects, HISTORY)))
            watch.next = 1 + max((change.revision for change in watch.changes), default=0)
            watch.began = threading.Event()
            watch.began.set()
            return watch

        monkeypatch.setattr(watchers, "MemberWatch", open_watch)
        made = Watchers(CLUSTER, "w/", 2, probe, tolerate)
        made.add("watcher of a", key="a")
        made.add("late watcher", 4)
        return made

    return make


def test_watchers_with_every_event_pass(watching):
    watching({}).check(5, MODEL)
    watching({}).check_history(5, MODEL)


@pytest.mark.parametrize(
    ("name", "events", "sentence"),
    [
        ("n3's watcher", [A2, GONE_A5, GONE_B5], "n3's watcher missed revisions 3 to 4, which its snapshot covered$"),
        ("n2's watcher", [A2, GONE_A5, GONE_B5], "n2's watcher missed revisions 3 to 4$"),
        ("n3's watcher", HISTORY[:3], "n3's watcher missed revision 5$"),
        ("n2's watcher", [*HISTORY[:3], GONE_B5, GONE_A5], "n2's watcher got .* revision 5 in another order than n1's"),
        ("n2's watcher", HISTORY[:4], "n2's watcher got the events of revision 5 differently"),
        (
            "n1's watcher",
            [A2._replace(value="x1"), *HISTORY[1:]],
            'got the put of a with the value "x1" instead of "v" at',
        ),
        ("n2's watcher of a", [A2, GONE_A5], "n2's watcher of a missed revision 4"),
        ("n2's watcher of a", HISTORY, "n2's watcher of a got put a, put b"),
        ("n1's late watcher", HISTORY, "n1's late watcher begins at 4, but got revisions 2 to 3"),
    ],
)
def test_a_wrong_watcher_is_named_with_its_revisions(watching, name, events, sentence):
    with pytest.raises(Anomaly, match=sentence):
        watching({name: events}).check(5, MODEL, {"n3": range(3, 5)})


def test_a_member_that_sends_to_no_watcher_is_only_slow(watching):
    with pytest.raises(Undecided, match="n3 sent revision 5 to no watcher within"):
        watching({"n3's watcher": HISTORY[:3], "a control": []}).check(5, MODEL)


def test_a_later_event_proves_that_all_watchers_of_a_member_missed_one(watching):
    def probe():
        made._whole[2].next = 8

    made = watching({"n3's watcher": HISTORY[:3], "a control": []}, probe)
    with pytest.raises(Anomaly, match=r"n3's watcher missed revision 5$"):
        made.check(5, MODEL)


@pytest.mark.parametrize(
    ("received", "symptom", "event"),
    [
        ([B3._replace(revision=4)], "missed delete at compaction", "delete of a"),
        ([A4._replace(is_delete=True, value="")], "wrong events", "put of b"),
    ],
)
def test_a_missed_delete_at_a_compaction_has_its_own_symptom(watching, received, symptom, event):
    made = watching({"n1's watcher": [*received, GONE_A5]})
    made._whole[0].skipped.append(range(2, 4))
    with pytest.raises(Anomaly, match=f"n1's watcher missed the {event} at the compacted revision 4") as raised:
        made.check(5, [[4, 1, "a", ""], [4, 0, "b", "v"]])
    assert raised.value.symptom == symptom


def test_the_other_watchers_are_checked_after_a_known_bug(watching):
    @contextlib.contextmanager
    def tolerate():
        try:
            yield
        except Anomaly as anomaly:
            if anomaly.symptom != "earlier event":
                raise

    made = watching({"n3's watcher": [A2, GONE_A5, GONE_B5]}, tolerate=tolerate)
    made._whole[0].wrong.append("it repeats revision 2")
    with pytest.raises(Anomaly, match="n3's watcher missed revisions 3 to 4"):
        made.check(5, MODEL)


def test_a_watcher_whose_stream_broke_has_not_met_an_event_without_a_restart(watching):
    made = watching({})
    made._whole[1].connections += 1
    made.require_unbroken(Occurrence("n2", "n2 restarted", restarted=["n2"]))

    made._whole[1].connections += 1
    with pytest.raises(NotSetUp, match="n2's watcher lost its stream"):
        made.require_unbroken(Occurrence("n2", "n2 was paused"))


def test_a_watcher_advances_only_when_it_has_all_events_of_a_revision(monkeypatch):
    monkeypatch.setattr(MemberWatch, "_watch", lambda _self: None)
    watch = MemberWatch(Endpoint.of_node(NODES[0]), "w/", 5, "n1's watcher")
    seen_by_other_threads = []

    def receive_events():
        for key in (b"w/a", b"w/b"):
            seen_by_other_threads.append(watch.next)
            yield kv_pb2.Event(kv=kv_pb2.KeyValue(key=key, mod_revision=5))

    watch._record_events(SimpleNamespace(events=receive_events()))

    assert seen_by_other_threads == [5, 5]
    assert (watch.next, len(watch.changes), watch.wrong) == (6, 2, [])


PAIR = (["1.", 2, 2, 1], 0)


@pytest.mark.parametrize(
    ("revision", "cells", "sentence"),
    [
        (2, {"a": PAIR}, None),
        (3, {"a": PAIR}, "n2 is at revision 3, but the last write has revision 2, so it applied writes twice"),
        (1, {"a": PAIR}, "n2 went back from revision 2 to 1"),
        (2, {}, "n2 lacks the key a; a was last written at revision 2, without a lease; a is on n1 and n3"),
        (2, {"a": PAIR, "b": PAIR}, "n2 has the key b, which should not exist"),
        (2, {"a": PAIR, "b": (PAIR[0], 7)}, "n2 keeps the key b, whose lease has ended"),
        (2, {"a": (["1.", 2, 2, 2], 0)}, "on n2, the key a has the version 2 instead of 1"),
    ],
)
def test_a_store_is_compared_with_the_model(monkeypatch, revision, cells, sentence):
    monkeypatch.setattr(keyspace, "await_current", lambda _cluster, _node: 1)
    monkeypatch.setattr(Keyspace, "send", lambda *_: [2, []])
    stores = {"n2": {**cells, "revision": (revision, None)}}
    monkeypatch.setattr(keyspace, "read_contents", lambda node, _: {"k": stores.get(node.name, {"a": PAIR})})
    keys = Keyspace(CLUSTER, "k")
    keys.put(NODES[0], "a")

    anomaly = keys._find_difference(NODES[1])
    assert anomaly is None if sentence is None else str(anomaly).startswith(sentence)


@pytest.mark.parametrize(("others", "symptom"), [(2, "revision ahead"), (3, None)])
def test_the_other_nodes_tell_whether_an_expiry_explains_a_revision(monkeypatch, others, symptom):
    monkeypatch.setattr(keyspace, "await_current", lambda _cluster, _node: others)
    monkeypatch.setattr(keyspace, "read_contents", lambda *_: {"k": {"revision": (3, None)}})
    keys = Keyspace(CLUSTER, "k")
    keys.revision, keys.may_expire = 2, True
    assert getattr(keys._find_difference(NODES[1]), "symptom", None) == symptom


A, B = ["a", "1.", 2, 2, 1, 0], ["b", "2.", 3, 3, 1, 0]
READ = {"range": ["a", "z"], "revision": 0, "limit": 2}


@pytest.mark.parametrize(
    ("result", "difference"),
    [
        ([[A], 2, False], "left out the key b"),
        ([[B, A], 2, False], "returned the keys b, a instead of a, b"),
        ([[A, [*B[:5], 255]], 2, False], "returned b with the lease ff instead of none"),
        ([[A, B], 3, False], "counted 3 keys instead of 2"),
        ([[A, B], 2, True], "said that further keys follow, which is wrong"),
    ],
)
def test_a_wrong_response_is_told_by_its_difference(result, difference):
    right = [[A, B], 2, False]
    sentence = f"a read of a to z (limit 2) {difference}"
    assert describe_response("get", READ, [3, result], [3, right]) == sentence
    transaction = {"if": [], "then": [["get", READ]], "else": []}
    inside = describe_response("txn", transaction, [3, [True, [result]]], [3, [True, [right]]])
    assert inside == f"{sentence}, inside a transaction"


@pytest.mark.parametrize(
    ("key", "write", "response", "symptom"),
    [
        ("c", "a nested transaction", {}, "nested write permitted"),
        ("b", "a nested transaction", {"refused": "permission denied"}, "outdated permission"),
        ("a", "a put", {}, "outdated permission"),
        ("b", "", {"refused": "invalid auth token"}, "new token refused"),
        ("c", "a put", {}, "access permitted"),
        ("c", "", {"refused": "permission denied"}, "permission refused"),
    ],
)
def test_a_wrong_permission_has_the_symptom_of_its_request_and_direction(key, write, response, symptom):
    permissions = Permissions(CLUSTER, "p")
    permissions._former_rights = {"ann": {"a": "READWRITE", "c": "READ"}}
    permissions._rights = {"ann": {"b": "READWRITE", "c": "READ"}}
    with pytest.raises(Anomaly) as raised:
        permissions._judge_access(NODES[0], "ann", key, response, write)
    assert raised.value.symptom == symptom
