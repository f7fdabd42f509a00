"""The checks of etcd's features, on hand-made events and stores."""

import threading
from importlib import import_module
from types import SimpleNamespace

import pytest
from etcd3.etcdrpc import kv_pb2

from raftmon.adapters.etcd.features import keyspace, watchers
from raftmon.adapters.etcd.features.declaration import FEATURES
from raftmon.adapters.etcd.features.keyspace import Keyspace
from raftmon.adapters.etcd.features.watchers import Watchers
from raftmon.adapters.etcd.observer import Change, MemberWatch
from raftmon.driver.testing.features import Anomaly, Occurrence
from raftmon.driver.testing.outcomes import NotSetUp

NODES = [SimpleNamespace(name=f"n{number}", address=f"127.0.0.{number}") for number in (1, 2, 3)]
CLUSTER = SimpleNamespace(
    inner=SimpleNamespace(topology=SimpleNamespace(nodes=NODES), options=SimpleNamespace(start_timeout_s=1.0))
)
A2, B3, A4 = (Change(revision, False, f"w/{key}", "v", 2, 1, 0) for revision, key in ((2, "a"), (3, "b"), (4, "a")))
GONE_A5, GONE_B5 = (Change(5, True, f"w/{key}", "", 0, 0, 0) for key in "ab")
HISTORY = [A2, B3, A4, GONE_A5, GONE_B5]
MODEL = [[2, 0, "a", "v"], [3, 0, "b", "v"], [4, 0, "a", "v"]]


@pytest.fixture
def watching(monkeypatch):
    """Return a function that makes watchers of which each has got the history, or the events given by its name."""
    monkeypatch.setattr(watchers, "_DELIVERY_S", 0.0)
    monkeypatch.setattr(MemberWatch, "_watch", lambda _self: None)

    def make(received):
        def open_watch(*arguments, **options):
            watch = MemberWatch(*arguments, **options)
            watch.changes = received.get(watch.name, list(filter(watch.selects, HISTORY)))
            watch.began = threading.Event()
            watch.began.set()
            return watch

        monkeypatch.setattr(watchers, "MemberWatch", open_watch)
        made = Watchers(CLUSTER, "w/", 2)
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
        ("n1's watcher", [A2._replace(value="x1"), *HISTORY[1:]], "n1's watcher got .*x1.* for revision 2"),
        ("n2's watcher of a", [A2, GONE_A5], "n2's watcher of a missed revision 4"),
        ("n2's watcher of a", HISTORY, "n2's watcher of a got put a, put b"),
        ("n1's late watcher", HISTORY, "n1's late watcher begins at 4, but got revisions 2 to 3"),
    ],
)
def test_a_wrong_watcher_is_named_with_its_revisions(watching, name, events, sentence):
    with pytest.raises(Anomaly, match=sentence):
        watching({name: events}).check(5, MODEL, {"n3": range(3, 5)})


def test_a_watcher_whose_stream_broke_has_not_met_an_event_without_a_restart(watching):
    made = watching({})
    made._whole[1].connections += 1
    made.require_unbroken(Occurrence("n2", "n2 restarted", restarted=["n2"]))

    made._whole[1].connections += 1
    with pytest.raises(NotSetUp, match="n2's watcher lost its stream"):
        made.require_unbroken(Occurrence("n2", "n2 was paused"))


def test_a_watcher_advances_only_when_it_has_all_events_of_a_revision(monkeypatch):
    monkeypatch.setattr(MemberWatch, "_watch", lambda _self: None)
    watch = MemberWatch(NODES[0], "w/", 5, "n1's watcher")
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
        (2, {}, "n2 lacks the key a"),
        (2, {"a": PAIR, "b": PAIR}, "n2 has the key b, which should not exist"),
        (2, {"a": PAIR, "b": (PAIR[0], 7)}, "n2 keeps the key b, whose lease has ended"),
        (2, {"a": (["1.", 2, 2, 2], 0)}, "on n2, a is ['1.', 2, 2, 2] instead of ['1.', 2, 2, 1]"),
    ],
)
def test_a_store_is_compared_with_the_model(monkeypatch, revision, cells, sentence):
    monkeypatch.setattr(keyspace, "await_current", lambda _cluster, _node: 1)
    monkeypatch.setattr(Keyspace, "send", lambda *_: [2, []])
    monkeypatch.setattr(keyspace.API, "contents", lambda *_: {"k": {**cells, "revision": (revision, None)}})
    keys = Keyspace(CLUSTER, "k")
    keys.put(NODES[0], "a")

    anomaly = keys._find_difference(NODES[1])
    assert anomaly is None if sentence is None else str(anomaly).startswith(sentence)


(DROPPED_CHANGE,) = (bug for bug in FEATURES.known_bugs if "change dropped" in bug.symptoms)
WITH_SCENARIO = [bug for bug in FEATURES.known_bugs if bug is not DROPPED_CHANGE]


def test_a_dropped_change_of_members_is_a_known_bug_only_before_3_6():
    assert list(filter(DROPPED_CHANGE.affects, ["3.4.37", "3.5.30", "3.6.0", "3.7.1"])) == ["3.4.37", "3.5.30"]


@pytest.mark.parametrize("bug", WITH_SCENARIO, ids=lambda bug: bug.link.rpartition("/")[2])
def test_a_known_bug_agrees_with_its_scenario(bug):
    scenario = import_module(f"raftmon.adapters.etcd.bugs.etcd_{bug.link.rpartition('/')[2]}").SCENARIO
    assert tuple(bug.fixed_in) == scenario.fixed_in
    assert all(bug.affects(server.partition("@")[2]) for server in scenario.affected)
    assert not any(bug.affects(server.partition("@")[2]) for server in scenario.control)
