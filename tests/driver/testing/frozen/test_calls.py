"""Requests of clients and changes of members, while the cluster is frozen."""

import time

import pytest

from raftmon.adapters.base import Indefinite
from raftmon.driver.run.faults import membership
from raftmon.testing import NotSetUp
from tests.support.machine import needs_clocks

pytestmark = [needs_clocks, pytest.mark.cluster(frozen=True)]


def test_every_request_delivers_messages_and_is_noted_once(raft, cluster, monkeypatch):
    monkeypatch.setattr("raftmon.driver.testing.fixtures.cluster_fixture.FROZEN_TIMEOUT_S", 30.0)
    client = cluster.client("n1")
    client.transact({}, {"a": 1})
    client.append("list", 2)
    assert client.read_many(["a", "list"]) == {"a": 1, "list": [2]}
    client.revoke(client.grant(60).lease)
    client.write(key="b", value=3)

    requests = [line for line in raft.transcript().splitlines() if " is asked to " in line]
    names = ["transact", "append list", "read_many", "grant", "revoke", "write b=3"]
    assert requests == [f"n1 is asked to {name}" for name in names]

    raft.propose("n1", "c")
    assert cluster.client("n2").read_local("c") is None
    assert len(raft.in_flight()) == 2


def test_a_cached_client_has_the_usual_timeout_when_time_runs_again(raft, cluster):
    frozen_client = cluster.client("n1")
    raft.require_progress()
    assert cluster.client("n1")._timeout_s == cluster.connect("n1")._timeout_s < frozen_client._timeout_s
    assert frozen_client.read("x") is None


def test_a_write_without_an_append_has_no_index(raft):
    forwarded = raft.propose("n2", "x")
    for name in ("index", "append"):
        with pytest.raises(NotSetUp, match=f"the {name} of the write of x is unknown"):
            getattr(forwarded, name)
    assert raft.propose("n1", "y").index == raft.index + 1


@pytest.mark.cluster(spares=1)
def test_a_change_of_members_is_sent_once(raft, cluster, monkeypatch):
    monkeypatch.setattr(membership, "ASK_S", 0.3)
    change = raft.begin(lambda: raft.members.add("n4", learner=True, start=False))
    time.sleep(1.5)  # for the timeout and a repetition
    raft.stabilize()
    assert change.succeeded(60)
    assert raft.state("n1").last_index == raft.index + 1

    requests = []

    def fail(*arguments):
        requests.append(arguments)
        raise Indefinite("no answer")

    monkeypatch.setattr(cluster.inner.adapter, "promote", fail)
    with pytest.raises(membership.Unavailable, match="no answer"):
        raft.members.promote("n4")
    assert len(requests) == 1
    raft.members.remove("n4")
