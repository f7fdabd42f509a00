"""A held append without entries keeps its index, although its frame has none and the rule came later."""

import pytest

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.monitor.recorder.message_sink import MessageRecord
from tests.monitor.message_rules.bench import Bench
from tests.monitor.raft.wire import Wire, append_entries, chunk, entry, frame, raftpb


@pytest.mark.parametrize(("is_recorded", "index"), [(True, 32), (False, 31)])
def test_the_index_comes_from_the_recording_or_is_the_commit_index(tmp_path, is_recorded, index):
    bench = Bench("MsgApp hold")
    bench.agent.capture = tmp_path / "packets.pcapng"
    bench.engine.chain(0)(Wire(port=40001).packet("server", chunk(frame(raftpb(8)))), bench.now_ns)
    empty = chunk(append_entries([], 31))
    bench.send(empty)
    if is_recorded:
        record = MessageRecord(tmp_path / "messages.sqlite", live=True)
        stream = chunk(append_entries([entry(2, 32)], 30)) + empty
        record.packet(1, bench.now_ns, Wire().packet("server", stream), None, True)
        record.finish()

    bench.load()
    ((_, body, _),) = bench.agent.posted
    message = read_message(body, 0, len(body))
    assert (message.term, message.index, message.commit) == (2, index, 31)
