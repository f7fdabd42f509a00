"""``raftmon test`` runs fewer tests at a time if clients load large clusters, and more while CPUs are idle."""

from types import SimpleNamespace

import pytest

from raftmon.driver.testing.command.pacing import Pace, has_room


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


@pytest.mark.parametrize(
    ("cpus_per_test", "most_jobs", "at_a_time"), [(0.5, 12, 6), (0.2, 12, 9), (0.01, 12, 12), (0.01, 6, 6)]
)
def test_cheap_tests_are_added_until_two_cpus_are_busy(cpus_per_test, most_jobs, at_a_time):
    machine = SimpleNamespace(now_s=0.0, idle_s=0.0)
    pace = Pace(6, most_jobs, lambda: machine.now_s, lambda: machine.idle_s)
    running = []
    for _ in range(100):
        while pace.admit(test := make_test("raft"), running):
            running.append(test)
        machine.now_s += 0.1
        machine.idle_s += 0.1 * max(0.0, 1 - cpus_per_test * len(running) / 2)

    assert len(running) == at_a_time


@pytest.mark.parametrize(
    ("is_repeating", "idle_s", "is_admitted"), [(False, 0.0, True), (True, 0.0, False), (True, 0.5, True)]
)
def test_beside_a_repeated_test_another_begins_only_on_idle_cpus(is_repeating, idle_s, is_admitted):
    machine = SimpleNamespace(now_s=0.0, idle_s=0.0)
    pace = Pace(6, 12, lambda: machine.now_s, lambda: machine.idle_s)
    machine.now_s, machine.idle_s = 1.0, idle_s

    assert pace.admit(make_test("raft"), [make_test("raft")], is_repeating=is_repeating) == is_admitted
