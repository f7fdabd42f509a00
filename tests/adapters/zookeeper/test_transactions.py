"""What ZooKeeper's transactions do, by bytes as zookeeper.jute describes them."""

from __future__ import annotations

import struct

from raftmon.adapters.zookeeper.codec import _read_operations


def buffer(content: bytes) -> bytes:
    return struct.pack(">i", len(content)) + content


def test_each_operation_of_a_multi_is_read() -> None:
    create = buffer(b"/raftmon-k1") + buffer(b"12") + struct.pack(">i?i", 0, False, 1)
    change = buffer(b"/raftmon-k2") + buffer(b"13") + struct.pack(">i", 4)
    both = b"".join(struct.pack(">i", code) + buffer(one) for code, one in ((1, create), (5, change)))
    found = _read_operations(0, bytes(28) + struct.pack(">ii", 14, 2) + both)
    assert [(one.name, one.key, one.value) for one in found] == [
        ("txn", b"", b""),
        ("create", b"/raftmon-k1", b"12"),
        ("set_data", b"/raftmon-k2", b"13"),
    ]
    assert _read_operations(0, bytes(28) + struct.pack(">ii", 14, 2) + both[:9])[0].name == "txn"  # cut off
