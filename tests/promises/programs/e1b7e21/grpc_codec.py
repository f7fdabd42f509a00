"""A codec over gRPC that unpacks its flows, and has an attribute ``headers``. A test gives it the descriptor."""
from raftmon.codecs import GRPC_ROW, Codec, GrpcCalls, grpc_taps_of


class MyCalls(GrpcCalls):
    codec = "my-raft"

    def __init__(self, out, client, server, *, joined):
        super().__init__(out, client, server, joined=joined)
        source, source_port, target, target_port, opener, from_start = client
        self.headers = f"{source} to {target}"

    def read(self, call, raw, channel, first, mark):
        if call.request:
            extra = {"link": self.headers, "encoding": self.encodings.get((call.stream, True))}
            self.emit(channel, "MsgApp", raw, first, mark, term=call.message.term, extra=extra)


CODEC = Codec(name="my-raft", summary="my Raft", taps=grpc_taps_of(MyCalls), systems=("my-raft",), **GRPC_ROW)
