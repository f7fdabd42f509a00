"""One direction's offsets, timestamps and departures."""

from raftmon.monitor.splice.direction import Departure, Direction, EditMap
from tests.monitor.splice.model import Pass


def test_adjacent_removals_count_as_one_edit_and_empty_ones_as_none():
    edits = EditMap()
    edits.keep(1)
    edits.remove(0)
    edits.insert(b"")
    assert edits.is_neutral

    edits.remove(2)
    edits.remove(3)
    edits.keep(4)

    assert (len(edits.edits), edits.pieces(0, 10)) == (1, [(0, 1, 0), (6, 10, 1)])


def test_offsets_before_and_beyond_the_known_edits_keep_the_nearest_shift():
    direction = Direction(Pass())
    edits = direction.edit_map
    edits.remove(3)
    edits.keep(10)
    edits.insert(b"12345")
    edits.acknowledge(6)

    assert [direction.translate(offset) for offset in (8, 12, 20)] == [5, 9, 22]
    assert [direction.to_original(offset) for offset in (9, 12, 22)] == [12, 13, 20]


def test_the_timestamp_never_goes_back_and_wraps_around():
    direction = Direction(Pass())

    used = []
    for timestamp in (2**32 - 2, 2**32 - 3, 1):
        direction.add_timestamp(timestamp, 0, 0)
        used.append(direction.timestamp)

    assert used == [2**32 - 2, 2**32 - 2, 1]


def test_the_timestamps_of_delayed_packets_are_bounded(monkeypatch):
    monkeypatch.setattr("raftmon.monitor.splice.direction._MAX_HELD_TIMESTAMPS", 1)
    direction = Direction(Pass())
    for timestamp in (10, 11, 12):
        direction.add_timestamp(timestamp, 500, 0)

    direction.update_timestamp(499)
    assert direction.timestamp == 10
    direction.update_timestamp(500)
    assert direction.timestamp == 11


def test_a_flush_ends_the_wait_for_a_delay_but_not_for_a_task():
    tasks = ["running"]
    direction = Direction(Pass())
    direction.hold_insertions(Departure(10**9, lambda: bool(tasks)))
    direction.hold_insertions(Departure(5))
    assert direction.departure.wait_until_ns(0) == 10**9

    direction.flush()
    assert 0 < direction.departure.wait_until_ns(0) < 10**9

    tasks.clear()
    assert direction.departure.wait_until_ns(0) is None
