"""The model of etcd's API accepts the documented outcomes, and names what is wrong with others."""

import contextlib
from types import SimpleNamespace

import pytest
from etcd3.etcdrpc import rpc_pb2

from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.adapters.etcd.model.accounts import READ, READWRITE, WRITE, Accounts, User
from raftmon.adapters.etcd.model.call import ANONYMOUS, FORGER, ApiCall
from raftmon.adapters.etcd.model.membership import NOSPACE, ListedMember, Membership
from raftmon.adapters.etcd.model.server import ServerModel
from raftmon.adapters.etcd.scripts import matrix, operations
from raftmon.adapters.etcd.scripts import session as session_module
from raftmon.adapters.etcd.scripts.connection import CallError
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.adapters.etcd.services import Method, read_methods
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.setup.binaries.servers import resolve

METHODS = {
    name: Method(name, "", getattr(rpc_pb2, f"{name}Request"), getattr(rpc_pb2, f"{name}Response"))
    for name in ("Range", "Put", "DeleteRange", "Txn", "LeaseGrant", "LeaseRevoke")
}
A = {"key": b"a", "value": b"2", "create_revision": 2, "mod_revision": 2, "version": 1}
B = {"key": b"b", "value": b"1", "create_revision": 3, "mod_revision": 3, "version": 1}
BOTH = {"key": b"a", "range_end": b"z"}
PUT = {"request_put": {"key": b"a"}}


def exchange(session, method, request, outcome, revision=3):
    """Send a request to a server whose response has these fields, or whose error has this text."""

    def transmit(*_):
        if isinstance(outcome, str):
            raise CallError(outcome)
        return METHODS[method].response_class(header={"member_id": 1, "revision": revision, "raft_term": 2}, **outcome)

    with session.without_waiting():
        return session.send(session.make_call(method, request), transmit)


@pytest.fixture
def session():
    adapter = SimpleNamespace(flag=lambda _name: None, tls=SimpleNamespace(for_client_port=None))
    judge = SimpleNamespace(tolerating=contextlib.nullcontext)
    made = Session(SimpleNamespace(inner=SimpleNamespace(adapter=adapter)), judge, METHODS)
    members = {1: ListedMember("n1", frozenset()), 2: ListedMember("n2", frozenset(), is_learner=True)}
    made.model = ServerModel("3.6.0", membership=Membership(members=members, leader="n1"))
    for pair in (A, B):
        exchange(made, "Put", {"key": pair["key"], "value": pair["value"]}, {}, pair["mod_revision"])
    return made


@pytest.mark.parametrize(
    ("method", "fields", "right", "wrong", "sentence"),
    [
        ("Range", BOTH, {"kvs": [A, B], "count": 2}, {"kvs": [A], "count": 2}, 'without the key "b"'),
        (
            "Range",
            {"key": b"a"},
            {"kvs": [A], "count": 1},
            {"kvs": [A | {"version": 2}]},
            '2 instead of 1 as the version of the key "a"',
        ),
        ("Range", BOTH | {"sort_target": "VALUE"}, {"kvs": [B, A], "count": 2}, {"kvs": [A, B]}, "in the order"),
        ("Range", BOTH | {"min_mod_revision": 3}, {"kvs": [B], "count": 2}, {"kvs": [A, B]}, "wrongly include"),
        ("Range", BOTH | {"revision": 4}, "required revision is a future revision", {}, "which it must refuse"),
        ("Range", {"key": b"c"}, {}, "INTERNAL: no", 'refused Range {key: "c"}: INTERNAL: no'),
        ("Put", {"key": b""}, "key is not provided", "lease not found", "with another error"),
        ("Txn", {"success": [PUT, PUT]}, "duplicate key", {}, 'must refuse with "duplicate key"'),
        (
            "Txn",
            {"compare": [BOTH | {"target": "MOD", "result": "LESS", "mod_revision": 3}]},
            {},
            {"succeeded": True},
            "true instead of false",
        ),
        ("Txn", {"compare": [{"key": b"c", "target": "VALUE"}]}, {}, {"succeeded": True}, "true instead of false"),
    ],
)
def test_the_right_outcome_passes_and_a_wrong_one_is_named(session, method, fields, right, wrong, sentence):
    exchange(session, method, fields, right)
    with pytest.raises(Anomaly) as raised:
        exchange(session, method, fields, wrong)

    assert sentence in str(raised.value)


@pytest.mark.parametrize("is_known", [True, False])
def test_a_refusal_by_a_known_bug_is_not_excused_as_a_disturbance(session, monkeypatch, is_known):
    monkeypatch.setattr(session_module, "require_no_crash", lambda *_: None)
    monkeypatch.setattr(session_module, "find_excuse", lambda *_: "a rule acted on messages")
    monkeypatch.setattr(session_module, "mark_if_suspicious", lambda *_: None)
    session.judge.recognize = lambda anomaly: is_known and anomaly.symptom == "no space without a put"
    session.model.membership.alarms = {(1, NOSPACE)}

    with contextlib.nullcontext() if is_known else pytest.raises(NotSetUp):
        assert exchange(session, "Txn", {}, "UNAVAILABLE: database space exceeded") is None


@pytest.mark.parametrize(
    ("leader", "excuse", "error"), [("n2", "", None), ("n1", "", Anomaly), ("n1", "the machine stood still", NotSetUp)]
)
def test_the_target_of_an_accepted_move_must_lead(session, monkeypatch, leader, excuse, error):
    session.methods = {"MoveLeader": Method("MoveLeader", "", rpc_pb2.MoveLeaderRequest, rpc_pb2.MoveLeaderResponse)}
    session.model.membership.members[2] = ListedMember("n2", frozenset())
    monkeypatch.setattr(session, "_await_leader", lambda: setattr(session.model.membership, "leader", leader))
    monkeypatch.setattr(session_module, "find_excuse", lambda *_: excuse)

    outcome = pytest.raises(error, match="n1 led instead of n2") if error else contextlib.nullcontext()
    with outcome, session.without_waiting():
        session.send(session.make_call("MoveLeader", {"targetID": 2}), lambda *_: rpc_pb2.MoveLeaderResponse())

    assert session.leader == leader


def test_a_delete_of_nothing_takes_no_revision(session):
    with pytest.raises(Anomaly, match="4 instead of 3 as the revision"):
        exchange(session, "DeleteRange", {"key": b"c"}, {}, revision=4)


@pytest.mark.parametrize(
    ("method", "fields", "node", "user", "alarms", "symptoms"),
    [
        ("Put", {"key": b"a"}, "n1", "ann", set(), []),
        ("Put", {"key": b"a"}, "n2", "ann", set(), ["learner serves"]),
        ("Put", {"key": b"a"}, "n1", ANONYMOUS, set(), ["access permitted"]),
        ("Put", {"key": b"a", "prev_kv": True}, "n1", "ann", set(), ["access permitted"]),
        (
            "Txn",
            {"success": [{"request_put": {"key": b"a", "prev_kv": True}}]},
            "n1",
            "ann",
            set(),
            ["option of a put permitted"],
        ),
        ("Txn", {"failure": [{"request_txn": {"success": [PUT]}}]}, "n1", "bob", set(), ["nested write permitted"]),
        ("Put", {"key": b"a"}, "n1", "ann", {(1, NOSPACE)}, ["alarm ignored"]),
        ("DeleteRange", {"key": b"a"}, "n1", "ann", {(1, NOSPACE)}, []),
        ("DeleteRange", {"key": b"a"}, "n1", "bob", {(1, NOSPACE)}, ["permitted during an alarm"]),
    ],
)
def test_each_missing_refusal_has_its_own_symptom(session, method, fields, node, user, alarms, symptoms):
    users = {"ann": User("", frozenset({"writer"})), "bob": User("")}
    session.model.accounts = Accounts(True, users, {"writer": {("a", ""): WRITE}})
    session.model.membership.alarms = alarms

    prediction = session.predict(ApiCall(method, METHODS[method].request_class(**fields), node, user))

    assert [refusal.symptom for refusal in prediction.required_refusals] == symptoms
    assert session.model.store.revision == 3


@pytest.mark.parametrize(
    ("first", "end", "is_permitted"),
    [("b", "f", True), ("b", "g", False), ("f", "", False), ("a", "c", False), ("y", "\0", True), ("b", "\0", False)],
)
def test_permissions_that_touch_cover_a_range_together(first, end, is_permitted):
    permissions = {("b", "d"): READWRITE, ("d", "f"): READ, ("f", "g"): WRITE, ("x", "\0"): READ}
    accounts = Accounts(True, {"ann": User("", frozenset({"role"}))}, {"role": permissions})

    assert accounts.permits("ann", READ, [first, end]) is is_permitted


def test_each_bug_without_a_scenario_names_a_test():
    keywords = {test.title.replace(" ", "-") for test in (*matrix.list_tests(False), *operations.list_tests(False))}
    of_features = ("authentication-", "members-")

    keywords |= {"replace-a-member", "long-cut"}  # of the scripts restart and partition
    assert {bug.test for bug in KNOWN_BUGS if bug.test and not bug.test.startswith(of_features)} <= keywords


@pytest.mark.servers
def test_the_requests_are_those_of_the_release(tmp_path):
    old, new = (read_methods(resolve(f"etcd@{version}").path) for version in ("3.4.23", "3.5.30"))

    assert new.keys() - old.keys() == {"AuthStatus", "Downgrade"}
    assert (old["HashKV"].gateway_path, new["HashKV"].gateway_path) == ("", "maintenance/hashkv")
    (tmp_path / "etcd").write_text("#!/bin/sh\n")
    with pytest.raises(LookupError, match="does not contain the definitions"):
        read_methods(tmp_path / "etcd")


@pytest.mark.parametrize(
    ("user", "has_key", "symptoms"),
    [
        (ANONYMOUS, False, {"unguarded request"}),
        (ANONYMOUS, True, {"unguarded request", "access permitted"}),
        (FORGER, False, {"access permitted"}),
    ],
)
def test_a_revocation_that_old_releases_refuse_has_a_symptom_of_no_known_bug(session, user, has_key, symptoms):
    exchange(session, "LeaseGrant", {"ID": 7, "TTL": 60}, {"ID": 7, "TTL": 60}, 3)
    if has_key:
        exchange(session, "Put", {"key": b"a", "lease": 7}, {}, 4)
    session.model.accounts = Accounts(True, {}, {})
    prediction = session.predict(ApiCall("LeaseRevoke", METHODS["LeaseRevoke"].request_class(ID=7), "n1", user))
    assert {refusal.symptom for refusal in prediction.required_refusals} == symptoms
