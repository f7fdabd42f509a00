"""The watches of a search, against a server of gRPC in this process."""

import threading
from concurrent import futures

import grpc
import pytest
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

from raftmon.adapters.etcd import observer
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.observer import EtcdObserver, MemberWatch
from raftmon.setup.util.waiting import eventually

pytestmark = pytest.mark.net  # gRPC may abort in a later fork of a process that has used it

N1, N2 = (Endpoint(f"127.0.0.{number}:0", name=f"n{number}") for number in (1, 2))
LAST = 7


class FakeMember(rpc_pb2_grpc.KVServicer, rpc_pb2_grpc.WatchServicer):
    """Has a put of ``value`` in each revision up to ``LAST``. A watch ends after the revision ``breaks``."""

    def __init__(self):
        self.value, self.breaks, self.compacted, self.asked = b"v", 0, 0, []

    def Put(self, request, context):
        return rpc_pb2.PutResponse(header={"revision": LAST})

    def Watch(self, requests, context):
        for request in requests:
            self.asked.append(first := request.create_request.start_revision)
            yield rpc_pb2.WatchResponse(created=True)
            if first < self.compacted:
                yield rpc_pb2.WatchResponse(canceled=True, compact_revision=self.compacted)
                continue
            for revision in range(first, LAST + 1):
                kv = {"key": b"k", "value": self.value, "mod_revision": revision}
                yield rpc_pb2.WatchResponse(events=[{"kv": kv}])
                if revision == self.breaks:
                    return


@pytest.fixture
def member(monkeypatch):
    member = FakeMember()
    member.server = grpc.server(futures.ThreadPoolExecutor(8))
    rpc_pb2_grpc.add_KVServicer_to_server(member, member.server)
    rpc_pb2_grpc.add_WatchServicer_to_server(member, member.server)
    monkeypatch.setattr(N1, "target", f"127.0.0.1:{member.server.add_insecure_port(N1.target)}")
    member.server.start()
    yield member
    member.server.stop(None).wait()


def watched():
    watch = MemberWatch(N1, "k", 1, "n1")
    eventually(lambda: watch.next > LAST, "the last event")
    return watch


@pytest.mark.slow
def test_a_search_compares_the_events_of_all_members(member, monkeypatch):
    monkeypatch.setattr(observer, "_CATCH_UP_S", 3.0)  # n2 never has the last event
    both = EtcdObserver([N1, N2], "k", LAST)
    assert both.wrong() == ["watches of revision 7 differ: n1 put k; n2 nothing; n1 later put k; n2 later nothing"]
    both.close()
    eventually(lambda: not any(one.name.startswith("watch-n") for one in threading.enumerate()), "the threads' end")


def test_a_watch_that_broke_is_resumed_at_the_next_revision(member):
    member.breaks = 3
    watch = watched()
    watch.close()
    assert (member.asked, list(watch.group_by_revision()), watch.wrong) == ([1, 4], [1, 2, 3, 4, 5, 6, 7], [])


def test_a_watch_skips_what_was_compacted(member):
    member.compacted = 6
    watch = watched()
    watch.close()
    assert (watch.skipped, list(watch.group_by_revision())) == ([range(1, 6)], [6, 7])


def test_a_watch_takes_messages_of_many_frames(member):
    member.value = b"v" * 1_500_000
    watch = watched()
    watch.close()
    assert (member.asked, len(watch.changes)) == ([1], LAST)


def test_a_member_that_stops_does_not_wait_for_a_watch(member):
    watch = watched()
    stopped = member.server.stop(grace=600)
    assert stopped.wait(60)
    watch.close()


@pytest.mark.parametrize(("responses", "wrong"), [([[2, 2], [3]], 0), ([[2], [2]], 1), ([[3], [2]], 1), ([[3, 2]], 1)])
def test_a_watch_that_gets_its_last_revision_again_went_back(responses, wrong, monkeypatch) -> None:
    monkeypatch.setattr(MemberWatch, "_watch", lambda _self: None)
    watch = MemberWatch(N1, "k", 2, "n1")
    for revisions in responses:
        events = [{"kv": {"mod_revision": one, "key": b"k"}} for one in revisions]
        watch._record_events(rpc_pb2.WatchResponse(events=events))
    assert len(watch.wrong) == wrong
