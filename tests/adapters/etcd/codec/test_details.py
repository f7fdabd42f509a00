"""The comparisons of transactions, and the sizes of snapshots."""

import pytest

from raftmon.adapters.etcd.codec.requests import read_entry_data
from tests.monitor.raft.wire import Wire, chunk, frame, raftpb, scalar, sized

KEY = sized(3, b"k")


@pytest.mark.parametrize(
    ("comparison", "text"),
    [
        (KEY, "version(k) = 0"),
        (scalar(1, 1) + scalar(2, 1) + KEY + scalar(5, (1 << 64) - 1), "create(k) > -1"),
        (scalar(1, 2) + scalar(2, 2) + KEY + scalar(6, 7) + sized(64, b"l"), "mod(k to l) < 7"),
        (scalar(1, 3) + scalar(2, 3) + KEY + sized(7, b"\n"), "value(k) != 0x0a"),
        (scalar(2, 4) + KEY + scalar(8, 255) + sized(64, b"\0"), "lease(k to the last key) = ff"),
        (scalar(2, 9) + KEY, "(unknown comparison)"),
    ],
)
def test_a_transaction_has_its_comparison_and_the_lease_of_its_put(comparison: bytes, text: str) -> None:
    put_with_lease = sized(2, sized(1, b"k") + scalar(3, 16))
    operations = read_entry_data(0, sized(6, sized(1, comparison) + sized(2, put_with_lease)))
    assert [operation.detail for operation in operations] == [f"if {text}", "then, lease 10"]


@pytest.mark.parametrize(("ending", "kind"), [(b"0\r\n\r\n", "snapshot sent"), (b"", "snapshot incomplete")])
def test_the_database_of_a_snapshot_is_counted(ending: bytes, kind: str) -> None:
    message = frame(raftpb(7, snapshot=sized(2, scalar(2, 40) + scalar(3, 2))))
    wire = Wire()
    wire.client(b"POST /raft/snapshot HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk(message[:12]))
    wire.client(chunk(message[12:] + b"D" * 50))
    wire.client(chunk(b"E" * 5000) + ending)
    wire.decoder.finish()
    assert [(event.kind, event.text) for event in wire.decoder.events] == [(kind, "5050 bytes")]
