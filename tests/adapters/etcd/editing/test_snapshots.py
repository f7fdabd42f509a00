"""The databases of kept snapshots share a bound."""

from raftmon.adapters.etcd.editing.snapshots import SnapshotMemory

MIB = 1 << 20


def test_a_database_is_kept_in_blocks_of_a_mebibyte():
    database = SnapshotMemory().allocate()

    for _ in range(5):
        database.append(bytes(MIB // 2))

    assert list(map(len, database.blocks)) == [MIB, MIB, MIB // 2]


def test_a_database_that_exceeds_the_room_frees_it_for_good():
    memory = SnapshotMemory(10)
    first = memory.allocate()
    first.append(bytes(4))

    second = memory.allocate()
    for size in (6, 1, 1):
        second.append(bytes(size))
    third = memory.allocate()
    third.append(bytes(6))

    assert (second.too_large, second.blocks) == (True, [])
    assert (third.too_large, third.blocks) == (False, [bytes(6)])
