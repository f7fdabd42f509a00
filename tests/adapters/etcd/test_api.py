"""etcd's own API against a server in this process, over a Unix socket: no cluster, no network."""

import threading
from concurrent import futures

import grpc
import pytest
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused, Event, Watched
from raftmon.adapters.etcd.endpoint import Endpoint

pytestmark = pytest.mark.net  # gRPC may abort in a later fork of a process that has used it


class FakeEtcd(rpc_pb2_grpc.KVServicer, rpc_pb2_grpc.WatchServicer, rpc_pb2_grpc.AuthServicer):
    """Numbers the puts, and gives each watch one event, or a compaction to every second one."""

    def __init__(self):
        self.lock = threading.Lock()
        self.revision = 0
        self.users = []

    def Put(self, request, context):
        with self.lock:
            self.revision += 1
            self.users += [value for name, value in context.invocation_metadata() if name == "token"]
            if request.value == b"too much":
                context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "etcdserver: too many requests")
            return rpc_pb2.PutResponse(header=rpc_pb2.ResponseHeader(revision=self.revision))

    def Authenticate(self, request, context):
        return rpc_pb2.AuthenticateResponse(token=f"{request.name}:{request.password}")

    def Watch(self, requests, context):
        self.users += [value for name, value in context.invocation_metadata() if name == "token"]
        for number, request in enumerate(requests):
            if request.HasField("progress_request"):
                yield rpc_pb2.WatchResponse(watch_id=-1, header=rpc_pb2.ResponseHeader(revision=8))
                continue
            yield rpc_pb2.WatchResponse(watch_id=number, created=True)
            if number % 2:
                yield rpc_pb2.WatchResponse(watch_id=number, canceled=True, compact_revision=9)
            else:
                kv = {"key": request.create_request.key, "value": b"v", "mod_revision": 7}
                yield rpc_pb2.WatchResponse(watch_id=number, events=[{"type": 0, "kv": kv}])


@pytest.fixture
def fake(tmp_path):
    server, fake = grpc.server(futures.ThreadPoolExecutor(8)), FakeEtcd()
    rpc_pb2_grpc.add_KVServicer_to_server(fake, server)
    rpc_pb2_grpc.add_WatchServicer_to_server(fake, server)
    rpc_pb2_grpc.add_AuthServicer_to_server(fake, server)
    fake.target = f"unix:{tmp_path / 'etcd'}"
    server.add_insecure_port(fake.target)
    server.start()
    yield fake
    server.stop(None).wait()


def test_many_puts_are_all_waited_for(fake):
    api = EtcdApi(Endpoint(fake.target))
    for count in (1, 4, 5, 23):
        before = fake.revision
        assert api.put_many("k", "v", count, at_once=4) == before + count == fake.revision
    with pytest.raises(EtcdRefused, match="too many requests"):
        api.put_many("k", "too much", 3)
    api.close()


def test_watches_of_one_stream_are_told_apart(fake):
    api = EtcdApi(Endpoint(fake.target))
    stream = api.watches("k", 3)
    seen = [next(stream) for _ in range(6)]
    event = Event("put", "k", "v", 7)
    assert [one for one in seen if one.events] == [Watched(0, (event,)), Watched(2, (event,))]
    assert [one for one in seen if one.compacted] == [Watched(1, (), 9)]
    stream.close()
    stream = api.watches("k", 1, 5, progress=True)
    assert [next(stream) for _ in range(3)][-1] == Watched(-1, (), revision=8)
    stream.close()
    assert api.watch("k", 1, 1) == [event]
    assert next(api.watch_all("k", 1)) == event
    api.close()


def test_who_logs_in_writes_by_that_name(fake):
    api = EtcdApi(Endpoint(fake.target))
    api.put("k", "v")
    api.log_in("ann", "secret")
    api.put("k", "v")
    api.put_many("k", "v", 2)
    api.watch("k", 1, 1)
    assert fake.users == ["ann:secret"] * 4
    api.close()
