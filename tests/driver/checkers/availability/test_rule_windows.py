"""Which rules count as faults of a run."""

from raftmon.driver.checkers.availability.rule_windows import rule_windows
from tests.support.counters import make_counters


def _row(name, start_ns, stop_ns, links=()):
    return {"name": name, "rule": "n1->n2 drop", "start_ns": start_ns, "stop_ns": stop_ns, "hits": 1234, "links": links}


def test_rules_that_were_in_force_for_a_part_of_the_run_are_rows_like_faults():
    monitor = {
        "rule_windows": [
            _row("r1", 100, 300, ["n2->n1", "n1->n2"]),
            _row("whole", 10, None),
            _row("whole-too", 10, 950),
            _row("before", 10, 90),
            _row("after", 920, 940),
            _row("late", 500, 950),
            _row("fault-ring-1", 100, 300),
            _row("dead-n1", 100, 300),
        ],
        "rule_owners": {"fault-ring-1": "fault", "dead-n1": "fault"},
    }
    first, late = rule_windows(make_counters(monitor), 100, 900)
    assert first == {
        "name": "rule r1",
        "did": "rule r1: n1->n2 drop (acted on 1,234)",
        "start_ns": 100,
        "stop_ns": 300,
        "links": ["n2->n1", "n1->n2"],
        "nodes": ["n1", "n2"],
        "hits": 1234,
    }
    assert (late["name"], late["stop_ns"]) == ("rule late", None)
    assert (
        len(rule_windows(make_counters(monitor))) == 6
    )  # where the times of the work are not known, all but those of faults
    assert rule_windows(make_counters()) == rule_windows(make_counters()) == []
