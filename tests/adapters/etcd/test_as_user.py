"""etcd with authentication on: raftmon's own questions and its clients ask as one user."""

from __future__ import annotations

import contextlib

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.network import EtcdNetwork
from raftmon.adapters.etcd.settings import CLIENT_PORT
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.scenarios.stage import Stage
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually


@pytest.mark.net
@pytest.mark.servers
@pytest.mark.cluster(user="root:secret")
def test_members_tell_their_state_and_clients_go_on_once_authentication_is_on(cluster, clients, history):
    adapter, nodes = cluster.inner.adapter, cluster.inner.topology.nodes
    target = f"{nodes[0].address}:{CLIENT_PORT}"
    cluster.client("n1").write("x", 1)
    with clients.working(at_least=50):
        with cluster.fault("enable-authentication"):
            pass
        with pytest.raises(Definite, match="user name is empty"):
            Endpoint(target).post("kv/range", {"key": "eA=="}, 5.0)
        leader = cluster.leader()
        cluster.restart(leader)  # it forgets its tokens
    cluster.wait_healthy()
    leading = eventually(lambda: [node.name for node in nodes if adapter.leadership(node, 5.0).leads], "a leader")
    assert leading == [cluster.leader()]
    assert set(adapter.members(nodes[1], 5.0)) == set(cluster.nodes)

    def alike():
        return len({adapter.applied_index(node, 5.0) for node in nodes}) == 1

    eventually(alike, "every member having applied the same")
    assert len({adapter.hash_at(node, 0, 5.0) for node in nodes}) == 1
    assert all("x" in adapter.contents(node, 100, 5.0) for node in nodes)
    cluster.client("n2").write("x", 2)
    assert cluster.client("n3").read("x") == 2
    history.assert_valid()

    with contextlib.closing(Stage(Scenario(), cluster.run)) as stage:
        assert stage.etcd("n1", 30.0).get("x") == "2"
    with pytest.raises(InputError, match="while authentication is on"):
        EtcdNetwork(cluster.inner)


def test_a_refused_request_is_made_again_with_a_new_token(monkeypatch):
    tokens, asked = iter(("first", "second")), []

    def post(_endpoint, method, _body, _timeout_s, token=""):
        if method == "auth/authenticate":
            return {"token": next(tokens)}
        asked.append(token)
        if token != "second":
            raise Definite("UNAUTHENTICATED: etcdserver: invalid auth token")
        return {"raftTerm": "2"}

    monkeypatch.setattr(Endpoint, "post", post)
    login = Endpoint("10.77.1.2:2379", "root:secret")
    with pytest.raises(Definite, match="invalid auth token"):  # once more, not for ever
        login.call("maintenance/status", {}, 1.0)
    assert login.call("maintenance/status", {}, 1.0) == {"raftTerm": "2"}
    assert asked == ["", "first", "first", "second"]


def test_authentication_needs_a_user():
    with pytest.raises(Definite, match="--system-option user=root:secret"):
        EtcdAdapter().enable_authentication(Topology.star(1, 0).nodes[0], 1.0)


def test_a_user_without_a_password_is_refused_before_anything_starts():
    with pytest.raises(InputError, match="name:password"):
        EtcdAdapter({"user": "root"})
