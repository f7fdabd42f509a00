"""What a ``read_committed`` consumer gets of a replica's batches."""

from __future__ import annotations

import struct

from raftmon.adapters.kafka.adapter import compact_text
from raftmon.adapters.kafka.codec_layouts import CONTROL, FieldReader
from raftmon.adapters.kafka.replicas import read_committed


def batch(offset: int, producer: int, value: str, attributes: int = 0) -> bytes:
    """Return a batch of one record without a key."""
    record = bytes([0, 0, 0, 1, 2 * len(value)]) + value.encode() + b"\0"
    rest = struct.pack(">ibIhiqqqhii", 0, 2, 0, attributes, 0, 0, 0, producer, 0, 0, 1) + bytes([2 * len(record)])
    return struct.pack(">qi", offset, len(rest) + len(record)) + rest + record


def test_only_the_aborted_transaction_of_a_producer_is_left_out() -> None:
    log = b"".join(
        [
            batch(0, 7, "first"),
            batch(1, 7, "", CONTROL),
            batch(2, 7, "aborted"),
            batch(3, 8, "other"),
            batch(4, 7, "aborted, too"),
            batch(5, 7, "", CONTROL),
            batch(6, 7, "last"),
        ]
    )
    assert list(read_committed(log, [{"producer": 7, "first": 2}])) == [(0, "first"), (3, "other"), (6, "last")]
    assert [offset for offset, _ in read_committed(log, [])] == [0, 2, 3, 4, 6]


def test_a_long_path_has_a_size_of_two_bytes() -> None:
    for size in (0, 126, 127, 300):
        assert FieldReader(compact_text(b"x" * size) + b"\0").read("path:s", 0)["path"] == b"x" * size
