"""The axes that all figures share."""

from raftmon.driver.analysis.plots.svg import Axis


def test_a_narrow_axis_has_room_for_its_numbers():
    assert Axis(0, 84, 12).list_ticks() == [0, 5, 10]
    assert Axis(0, 400, 12).list_ticks() == [0, 2, 4, 6, 8, 10, 12]
