"""Rules on a gRPC stream of one-way messages, by their effect on a real caller and server."""

import contextlib
import queue
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from google.protobuf import descriptor_pb2

from raftmon.monitor.raft.codecs.calls.grpc import GrpcEditor
from raftmon.monitor.raft.codecs.table import load_named_codec
from raftmon.setup.util.waiting import until
from raftmon.systems import raft_by_names
from tests.monitor.message_rules.relay import Relay
from tests.monitor.raft.codecs.test_grpc_calls import DESCRIPTOR, Answer, Ask

PATIENCE_S = 30
METHOD = "/toy.Raft/Vote"


def describe_streaming_votes():
    files = descriptor_pb2.FileDescriptorSet.FromString(DESCRIPTOR)
    files.file[0].service[0].method[0].client_streaming = True
    return files.SerializeToString()


def count_hits(relay):
    return sum(rule["hits"] for rule in relay.counters()["rules"].values())


@pytest.mark.slow
def test_a_stream_goes_on_without_its_dropped_messages(tmp_path):
    served = []

    def vote(requests, _context):
        served.extend(request.term for request in requests)
        return Answer()

    with contextlib.ExitStack() as stack:
        handler = grpc.stream_unary_rpc_method_handler(vote, Ask.FromString, Answer.SerializeToString)
        handlers = [grpc.method_handlers_generic_handler("toy.Raft", {"Vote": handler})]
        options = [("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 1 << 16)]
        server = grpc.server(stack.enter_context(ThreadPoolExecutor(1)), handlers, options=options)
        codec = load_named_codec(raft_by_names(descriptor=describe_streaming_votes()))
        relay = Relay(codec, server.add_insecure_port("127.0.0.1:0"))
        stack.callback(relay.close)
        server.start()
        stack.callback(lambda: server.stop(0).wait())
        relay.load("MsgVote term = 2 drop")

        channel = stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{relay.port}", [("grpc.enable_http_proxy", 0)]))
        requests = queue.Queue()
        stack.callback(requests.put, None)
        call = channel.stream_unary(METHOD, Ask.SerializeToString, Answer.FromString).future(iter(requests.get, None))
        requests.put(Ask(term=1))
        for count in range(1, 41):  # together they exceed the stream's window
            requests.put(Ask(term=2, pad=bytes(4000)))
            assert until(lambda count=count: count_hits(relay) == count, PATIENCE_S, 0.005)
        requests.put(Ask(term=3))

        assert until(lambda: 3 in served or call.done(), PATIENCE_S)
        assert served == [1, 3]
        assert relay.list_marked(tmp_path) == [("MsgVote", 2, "drop", "lost")] * 40


def frame(kind, flags, payload):
    return len(payload).to_bytes(3, "big") + bytes((kind, flags, 0, 0, 0, 1)) + payload


@pytest.mark.parametrize("cut", range(1, 21))
def test_frames_are_split_at_messages_and_only_whole_ones_are_separable(cut):
    messages = [b"\0\0\0\0\x02ab", b"\0\0\0\0\0", b"\0\0\0\0\x04cdef"]
    payload = b"".join(messages)
    editor = GrpcEditor({METHOD: True})
    editor.detach(True, frame(1, 4, b"\0\x05:path\x0e" + METHOD.encode()), editable=True, is_message=False)

    pieces = [
        editor.detach(True, unit, editable=True, is_message=True)
        for flags, part in ((0, payload[:cut]), (1, payload[cut:]))
        for unit in editor.split(True, frame(0, flags, part))
    ]

    assert b"".join(piece.data[9:] for piece in pieces) == payload
    assert [piece.data[4] for piece in pieces] == [0] * (len(pieces) - 1) + [1]
    uncut = [each for each, start in zip(messages, (0, 7, 12), strict=True) if not start < cut < start + len(each)]
    assert [piece.data[9:] for piece in pieces if piece.is_separable] == uncut
