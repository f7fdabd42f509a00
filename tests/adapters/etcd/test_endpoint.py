"""Every client of etcd logs in through its endpoint, against a server of gRPC in this process."""

import contextlib
from concurrent import futures

import grpc
import pytest
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused
from raftmon.adapters.etcd.client import EtcdClient
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.observer import MemberWatch, member_api
from raftmon.setup.util.waiting import eventually

pytestmark = pytest.mark.net  # gRPC may abort in a later fork of a process that has used it


class GuardedMember(rpc_pb2_grpc.KVServicer, rpc_pb2_grpc.WatchServicer, rpc_pb2_grpc.LeaseServicer):
    def __init__(self):
        self.token = "as long as a JSON Web Token" * 10
        self.has_quorum = True
        self.logins = self.requests = 0

    def authenticate(self, *_):
        self.logins += 1
        if not self.has_quorum:
            raise Indefinite("timed out")
        return {"token": self.token}

    def accepts(self, context):
        self.requests += 1
        return dict(context.invocation_metadata()).get("token", "") == self.token

    def Put(self, request, context):
        if not self.accepts(context):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")
        if not self.has_quorum:
            context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: request timed out")
        return rpc_pb2.PutResponse(header={"revision": 2})

    def LeaseKeepAlive(self, requests, context):
        self.Put(next(requests), context)
        yield rpc_pb2.LeaseKeepAliveResponse(TTL=2)

    def Watch(self, requests, context):
        for _ in requests:
            if self.accepts(context):
                yield rpc_pb2.WatchResponse(created=True, events=[{"kv": {"key": b"k", "mod_revision": 2}}])
            else:
                yield rpc_pb2.WatchResponse(created=True, canceled=True, cancel_reason="etcdserver: permission denied")


@pytest.fixture
def member(monkeypatch):
    member = GuardedMember()
    server = grpc.server(futures.ThreadPoolExecutor(8))
    rpc_pb2_grpc.add_KVServicer_to_server(member, server)
    rpc_pb2_grpc.add_WatchServicer_to_server(member, server)
    rpc_pb2_grpc.add_LeaseServicer_to_server(member, server)
    member.endpoint = Endpoint(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", "root:secret", name="n1")
    monkeypatch.setattr(Endpoint, "post", member.authenticate)
    server.start()
    with contextlib.closing(EtcdApi(member.endpoint, 30.0)) as member.api:
        yield member
    server.stop(None).wait()


def put_on_plain_channel(member):
    with member_api(member.endpoint, 30.0) as api:
        return api.put("k", "")


def watch_in_background(member):
    with contextlib.closing(MemberWatch(member.endpoint, "", 2, "a watcher")) as watch:
        eventually(lambda: watch.changes, "an event")
        assert watch.connections == 1
        return watch.changes[0].revision


@pytest.mark.parametrize(
    "ask",
    [
        lambda member: member.api.put_many("k", "", 3),
        lambda member: member.api.keep_alive(1),
        lambda member: member.api.watch("k", 2, 1, 30.0)[0].revision,
        put_on_plain_channel,
        watch_in_background,
    ],
)
def test_a_request_logs_in_only_if_it_must(member, ask):
    for token, logins in (("", 0), (member.token, 1), (member.token, 1), ("after a restart", 2)):
        member.token = token
        assert ask(member) == 2
        assert member.logins == logins


@pytest.mark.parametrize(("token", "error"), [("", "request timed out"), ("needed", "root could not log in at n1")])
def test_nothing_is_sent_again_after_a_timeout(member, token, error):
    member.token, member.has_quorum = token, False
    with pytest.raises(EtcdRefused, match=error):
        member.api.put("k", "")
    assert member.requests == 1


@pytest.mark.parametrize(
    "operate", [lambda client: client.write("k", 1), lambda client: next(client.watch("k", 2, 30))]
)
def test_a_refused_operation_is_not_repeated_and_the_next_one_logs_in(member, operate):
    with contextlib.closing(EtcdClient(member.endpoint, 30.0)) as client:
        member.token = "after a restart"
        with pytest.raises(Definite):
            operate(client)
        assert member.requests == 1
        operate(client)
