"""A packet rule gets the packets of a recording in the size that it would get live."""

from dataclasses import replace

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.packets.view import ACK, SYN, PacketView
from raftmon.monitor.splice.segments import build, parse
from tests.driver.tools.captures.made_captures import write_capture
from tests.monitor.raft.wire import STREAM_ANSWER, Wire, chunk, entry, full, put, raftpb, stream_request

APPEND = chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10, put(b"k", bytes(20_000)))])))


def record(path, mss, *, repeats=1):
    """Write a capture in which one segment has a whole append. Both ends announce ``mss``, unless that is None."""
    wire = Wire()
    packets = []
    for side, flags in ("client", SYN), ("server", SYN | ACK):
        syn = wire.packet(side, b"", flags, wire.seq[side] - 1)
        packets.append(syn if mss is None else build(syn, replace(parse(syn), options=b"\2\4" + mss.to_bytes(2))))
    for side, payload in ("client", stream_request("msgapp")), ("server", STREAM_ANSWER):
        packets.append(wire.packet(side, payload))
        wire.seq[side] += len(payload)
    packets += [wire.packet("server", APPEND)] * repeats
    return write_capture(path, [(10**18 + number * 10**7, packet) for number, packet in enumerate(packets)])


@pytest.mark.parametrize(
    ("mss", "monitors_mtu", "largest"),
    [(1460, None, 1500), (8960, 65000, 9000), (65495, None, 40 + len(APPEND)), (None, None, 1500), (None, 4000, 4000)],
)
def test_a_segment_is_cut_to_the_mtu_of_its_link(mss, monitors_mtu, largest, tmp_path):
    if monitors_mtu:
        (tmp_path / "monitor-config.json").write_text(f'{{"mtu": {monitors_mtu}}}')
    views = []

    replay(views.append, record(tmp_path / "packets.pcapng", mss), on="packets")

    assert max(view.size for view in views) == largest
    assert b"".join(view.payload for view in views[4:]) == APPEND


def test_a_recorded_retransmission_leaves_with_its_original(tmp_path):
    results = replay("payload > 10000 delay 50ms", record(tmp_path / "packets.pcapng", 65495, repeats=2))

    packets = [result for result in results if hasattr(result, "verdict")]
    assert [result.delays_ms for result in packets if PacketView(result.sample.data).size > 10000] == [(50,), (40,)]
