"""Which rules count as faults of a run."""

from raftmon.driver.storage.rule_faults import list_rule_windows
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
    first, late = list_rule_windows(make_counters(monitor), 100, 900)
    assert (first.name, first.did) == ("rule r1", "rule r1: n1->n2 drop (acted on 1,234)")
    assert (first.start_ns, first.stop_ns, first.hits) == (100, 300, 1234)
    assert (first.links, first.nodes) == (("n2->n1", "n1->n2"), ("n1", "n2"))
    assert (late.name, late.stop_ns) == ("rule late", None)
    # If the times of the work are not known, only the rules of faults are left out.
    assert len(list_rule_windows(make_counters(monitor))) == 6
    assert list_rule_windows(make_counters()) == []
