"""Calls on a plain channel, against a server of ``grpcio`` in this process."""

import threading
from concurrent import futures

import grpc
import pytest
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.plain_grpc import PlainChannel

pytestmark = pytest.mark.net  # gRPC may abort in a later fork of a process that has used it

REFUSAL = "etcdserver: 100 % of the keys are \N{LATIN SMALL LETTER A WITH DIAERESIS}"


class FakeStore(rpc_pb2_grpc.KVServicer):
    """Has one value. A put of the key ``refused`` fails, and one of ``held`` waits until it is ``released``."""

    def __init__(self):
        self.value, self.peers = b"", []
        self.holds, self.released = threading.Event(), threading.Event()

    def Put(self, request, context):
        self.peers.append(context.peer())
        if request.key == b"refused":
            context.abort(grpc.StatusCode.OUT_OF_RANGE, REFUSAL)
        if request.key == b"held":
            self.holds.set()
            self.released.wait(60)
        self.value = request.value
        return rpc_pb2.PutResponse(header={"revision": len(self.peers)})

    def Range(self, request, context):
        return rpc_pb2.RangeResponse(kvs=[{"value": self.value}])


@pytest.fixture
def store():
    store = FakeStore()
    store.server = grpc.server(futures.ThreadPoolExecutor(4))
    rpc_pb2_grpc.add_KVServicer_to_server(store, store.server)
    store.api = EtcdApi(Endpoint(f"127.0.0.1:{store.server.add_insecure_port('127.0.0.1:0')}"), 60.0, PlainChannel)
    store.server.start()
    yield store
    store.released.set()
    store.api.close()
    store.server.stop(None).wait()


@pytest.mark.parametrize("size", [0, 16_370, 16_384, 65_535, 3_000_000])
def test_values_beyond_a_frame_and_a_window_arrive_whole(store, size):
    for letter in "abc":
        store.api.put("k", letter * size)
        assert store.api.get("k") == letter * size
    assert len(set(store.peers)) == 1


def test_a_refusal_has_its_code_and_message_and_leaves_the_connection_usable(store):
    for _ in range(2):  # the second time, the fields are references
        with pytest.raises(EtcdRefused) as refused:
            store.api.put("refused", "")
        assert (refused.value.code, refused.value.details) == ("OUT_OF_RANGE", REFUSAL)
    assert store.api.put("k", "v") == 3
    assert len(set(store.peers)) == 1


def test_a_late_response_is_not_taken_for_that_of_the_next_call(store):
    with pytest.raises(EtcdRefused):
        store.api._call(store.api._kv.Put, rpc_pb2.PutRequest(key=b"held"), 0.3)
    store.released.set()
    assert store.api.get("k") == ""


def test_a_closed_channel_connects_again(store):
    store.api.put("k", "v")
    store.api.close()
    assert store.api.put("k", "w") == len(set(store.peers)) == 2


def test_a_server_that_stops_still_answers(store):
    with futures.ThreadPoolExecutor(1) as pool:
        put = pool.submit(store.api.put, "held", "v")
        assert store.holds.wait(60)
        store.server.stop(grace=600)
        store.released.set()
        assert put.result() == 1


def test_only_a_call_without_a_connection_is_said_to_be_unsent(store):
    with futures.ThreadPoolExecutor(1) as pool:
        put = pool.submit(store.api.put, "held", "v")
        assert store.holds.wait(60)
        stopped = store.server.stop(None)
        assert "failed to connect" not in put.exception().details
    store.released.set()
    stopped.wait()
    store.api.close()
    with pytest.raises(EtcdRefused, match="UNAVAILABLE: failed to connect"):
        store.api.put("k", "v")
