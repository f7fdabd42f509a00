"""``raftmon test`` runs fewer tests at a time if clients load large clusters."""

from types import SimpleNamespace

import pytest

from raftmon.driver.testing.script_session import has_room


def make_test(fixture, **options):
    marks = [SimpleNamespace(kwargs=options)]
    return SimpleNamespace(fixturenames=[fixture], iter_markers=lambda _name: marks)


@pytest.mark.parametrize(
    ("fixture", "options", "at_a_time"),
    [
        ("clients", {}, 6),
        ("clients", {"nodes": 1}, 6),
        ("clients", {"nodes": 5}, 2),
        ("clients", {"nodes": 9}, 1),
        ("clients", {"nodes": "many"}, 6),
        ("raft", {"nodes": 5}, 6),
    ],
)
def test_how_many_tests_share_six_jobs(fixture, options, at_a_time):
    test = make_test(fixture, **options)

    assert has_room(test, [test] * (at_a_time - 1), jobs=6)
    assert not has_room(test, [test] * at_a_time, jobs=6)
