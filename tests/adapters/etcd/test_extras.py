"""Capabilities without a server; the rest: tests/driver/testing/test_capabilities.py."""

from types import SimpleNamespace

import pytest
from etcd3.etcdrpc import kv_pb2, rpc_pb2

from raftmon.adapters.base import Definite
from raftmon.adapters.capabilities import (
    Append,
    Branches,
    Fence,
    Lease,
    LeaseTimes,
    Lock,
    Objects,
    PastReads,
    Revision,
    Transactions,
    Watch,
    WatchResponses,
)
from raftmon.adapters.etcd import client as etcd_client
from raftmon.adapters.etcd.channels import range_end
from raftmon.adapters.etcd.client import EtcdClient
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.driver.workloads.registry import check_client, workload

pytestmark = pytest.mark.net  # gRPC may abort in a later fork of a process that has used it


@pytest.fixture
def client():
    made = EtcdClient(Endpoint("127.0.0.1:1"), 0.1)
    yield made
    made.close()


@pytest.mark.parametrize(
    "kind",
    [
        Append,
        Branches,
        Fence,
        Lease,
        LeaseTimes,
        Lock,
        Objects,
        PastReads,
        Revision,
        Transactions,
        Watch,
        WatchResponses,
    ],
)
def test_a_client_has_every_capability(client, kind):
    assert isinstance(client, kind)


@pytest.mark.parametrize("name", ["append", "kubernetes", "lease", "lock", "register", "txn", "watch"])
def test_workloads_accept_the_class_of_clients(name):
    check_client(workload(name), EtcdClient, "etcd")


@pytest.mark.parametrize(
    ("prefix", "end"), [(b"a", b"b"), (b"lock/", b"lock0"), (b"a\xff", b"b"), (b"\xff\xff", b"\0"), (b"", b"\0")]
)
def test_a_prefixs_range_ends_at_the_first_key_behind_it(prefix, end):
    assert range_end(prefix) == end


def response(revision, *events, created=False, canceled=False):
    made = rpc_pb2.WatchResponse(created=created, canceled=canceled, events=events)
    made.header.revision = revision
    return made


def event(kind, key, value, revision):
    kv = kv_pb2.KeyValue(key=key, value=value, mod_revision=revision)
    return kv_pb2.Event(type=kind, kv=kv)


class Call(list):
    """The responses of a watch, as gRPC gives them."""

    def cancel(self):
        self.clear()


@pytest.fixture
def taken(client, monkeypatch):
    def responses(*given):
        stub = SimpleNamespace(Watch=lambda _requests, timeout, metadata: Call(given))
        monkeypatch.setattr(etcd_client.rpc_pb2_grpc, "WatchStub", lambda _channel: stub)
        return client.watch_responses("k", 0, 1.0)

    return responses


def test_watch_responses_are_told_with_the_revision_of_their_header(taken):
    put = event(kv_pb2.Event.PUT, b"k1", b"7", 5)
    delete = event(kv_pb2.Event.DELETE, b"k1", b"", 6)
    assert list(taken(response(4, created=True), response(6, put, delete))) == [
        {
            "revision": 6,
            "events": [
                {"type": "put", "key": "k1", "value": 7, "revision": 5},
                {"type": "delete", "key": "k1", "value": None, "revision": 6},
            ],
        }
    ]


def test_a_watch_that_was_never_created_did_nothing(taken):
    with pytest.raises(Definite, match="not created"):
        list(taken())


def test_a_watch_that_etcd_cancels_says_so(taken):
    with pytest.raises(Definite, match="ended the watch"):
        list(taken(response(4, created=True), response(9, canceled=True)))


def test_a_lock_that_this_client_does_not_hold_cannot_be_released(client):
    with pytest.raises(Definite, match="does not hold lock with the token 7"):
        client.release("lock", 7)
