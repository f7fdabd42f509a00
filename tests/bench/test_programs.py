"""The table of ``make bench-search`` says that a goal is reached only if it was measured and met."""

import pytest

from tests.bench.programs import Goal, false_alarms, table


def row(programs, *found, server="etcd@3.7.4", seed=1):
    return {"server": server, "seed": seed, "programs": programs, "found": list(found), "vanished": 0}


def finding(known=None, kind="nodes differ", after_s=10):
    return {"after_s": after_s, "steps": 3, "kind": kind, "known": known}


@pytest.mark.parametrize(
    ("rows", "few"),
    [
        ([row(999)], False),
        ([row(600), row(400, finding(), server="nats@2.15.3")], True),
        ([row(1999, finding(), finding())], False),
        ([row(1000, finding(), finding("etcd-22376"), finding(kind="a node ended by itself"))], True),
        ([row(1000, server="etcd@3.5.1")], False),
    ],
)
def test_false_alarms_are_counted_on_enough_programs_of_the_newest_releases(rows, few):
    assert false_alarms(rows)[1] is few


@pytest.mark.parametrize(
    ("rows", "reached"),
    [([], False), ([row(999)], False), ([row(1000, finding("etcd-22376"))], True), ([row(1000, finding())], False)],
)
def test_a_goal_without_findings_needs_its_speed_and_allows_known_bugs(rows, reached):
    assert table(rows, [Goal("etcd@3.7.4", 10, 0, 1, per_minute=100)])[1] is reached


@pytest.mark.parametrize(
    ("second", "reached"),
    [(finding("b", after_s=60), True), (finding("b", after_s=61), False), (finding("other"), False)],
)
def test_a_seed_counts_if_it_confirms_the_bug_in_time(second, reached):
    rows = [row(9, finding("b")), row(9, second, seed=2)]
    assert table(rows, [Goal("etcd@3.7.4", 1, 2, 2, "b")])[1] is reached
