"""An attached monitor reports each problem once, and an absence only if it lasts."""

from raftmon.driver.analysis.results.live_warnings import PATIENCE_S, LiveWarnings
from tests.support.counters import make_counters

HEALTHY = {"packets": 100, "record": True, "recorder": {"finished": False, "packets": 90}}


def test_a_healthy_monitor_has_no_warning():
    warnings = LiveWarnings()
    assert warnings.find_new(make_counters(HEALTHY), 0) == warnings.find_new(make_counters(HEALTHY), 1000) == []


def test_a_growing_counter_is_reported_once():
    warnings = LiveWarnings()
    (warning,) = warnings.find_new(make_counters({**HEALTHY, "truncated": 3}), 0)
    assert warning.startswith("3 packets were larger")
    assert warnings.find_new(make_counters({**HEALTHY, "truncated": 40}), 1) == []


def test_a_rule_gets_time_to_match_from_when_it_was_added():
    warnings = LiveWarnings()
    idle = {**HEALTHY, "rules": {"r1": {"packets": 0, "hits": 0}}}
    assert warnings.find_new(make_counters(HEALTHY), 0) == warnings.find_new(make_counters(idle), 100) == []

    (warning,) = warnings.find_new(make_counters(idle), 100 + PATIENCE_S)
    assert "rule r1 matched nothing" in warning


def test_silence_points_to_the_addresses():
    warnings = LiveWarnings()
    assert warnings.find_new(make_counters({"packets": 0}), 0) == []
    assert "--node" in warnings.find_new(make_counters({"packets": 0}), PATIENCE_S)[0]


def test_a_problem_is_reported_once_although_its_wording_changes():
    warnings = LiveWarnings()
    (warning,) = warnings.find_new(make_counters({**HEALTHY, "messages": {"codec_failures": 1}}), 0)
    assert "failed once" in warning
    assert warnings.find_new(make_counters({**HEALTHY, "messages": {"codec_failures": 2}}), 1) == []


def test_problems_whose_sentences_differ_only_in_a_number_are_both_reported():
    assert len(LiveWarnings().find_new(make_counters({**HEALTHY, "rules_hung": ["slow-1", "slow-2"]}), 0)) == 2
