import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.monitor.fidelity import Histogram, MonitorCounters, Spoils, disturbances, find_disturbances
from tests.support.counters import make_counters

GOOD = {"finished": True, "record": True, "recorder": {"finished": True, "errors": [], "packets": 19_287}}


@given(st.lists(st.integers(0, 10**12), min_size=1), st.floats(0.01, 1))
def test_a_quantile_is_at_most_one_thirtysecond_above_the_exact_one(values, part):
    histogram = Histogram()
    for value in values:
        histogram.add(value)
    exact = sorted(values)[math.ceil(part * len(values)) - 1]
    assert exact <= histogram.quantile(part) <= exact * (1 + 1 / 32) + 1


def test_the_largest_is_exact_and_nothing_is_zero():
    histogram = Histogram()
    assert histogram.summary(1) == {"p50": 0, "p99": 0, "max": 0}
    histogram.add(-5)
    histogram.add(123_457)
    assert histogram.summary(1000)["max"] == 123.457


def test_an_undisturbed_run_has_no_reasons():
    assert disturbances(make_counters({**GOOD, **MonitorCounters().as_dict()})) == []


@pytest.mark.parametrize(
    ("counters", "words"),
    [
        ({"finished": False}, "did not end properly"),
        ({"queue_kernel_dropped": 3}, "dropped 3 packets"),
        ({"queue_user_dropped": 4}, "dropped 4 packets"),
        ({"queue_id_gaps": 4}, "dropped 4 packets"),
        ({"queue_kernel_dropped": 3, "queue_user_dropped": 4, "queue_id_gaps": 7}, "dropped 7 packets"),
        ({"copies_lost": 5}, "5 packets passed whose copies never reached"),
        ({"gap_dropped": 2}, "dropped 2 segments"),
        ({"truncated": 1}, "were truncated"),
        ({"packets": 9, "recorder": {"finished": True, "packets": 7}}, "2 packets are missing in the record"),
        ({"messages": {"lateness_ms": {"p99": 21.0}}}, "delayed messages left 21.0 ms late"),
        ({"recorder_lost_packets": 1}, "missing in the record"),
        ({"hold_overflow": 1}, "too many were held"),
        ({"own_errors": 1}, "itself failed"),
        ({"own_time_us": {"p99": 25000.0, "max": 3e6}}, "25.0 ms per packet"),
        ({"own_time_us": {"p99": 20.0, "max": 1.5e6}}, "1.5 s for one packet"),
        ({"hold_lateness_ms": {"p99": 2.0, "max": 1001.0}}, "left 1.0 s late"),
        ({"stalls_ms": {"monitor": 1001.0}}, "the monitor stood still for 1.0 s, and no packet was judged"),
        ({"stalls_ms": {"recorder": 10_500.0}}, "the recorder stood still for 10.5 s"),
        ({"stalls_ms": {"driver": 5001.0, "monitor": 999.0}}, "the driver stood still for 5.0 s, and faults came"),
        ({"stalls_ms": {"monitor": 2000.0}}, "the monitor stood still for 2.0 s"),
        ({"hold_lateness_ms": {"p99": 21.0}}, "21.0 ms late"),
        ({"recorder": {"finished": True, "lag_ms": {"max": 31_000}}}, "31.0 s behind"),
        ({"recorder": {}}, "did not finish its files"),
        (
            {
                "recorder": {
                    "finished": True,
                    "sinks": {"messages": {"codec_failures": 2, "codec_failure": "TypeError: x"}},
                }
            },
            "a decoder failed on 2 connections, whose later messages are missing in the record; first TypeError: x",
        ),
        (
            {"messages": {"codec_failures": 3, "codec_failure": "KeyError: 'x' (my_codec.py:12)"}},
            "the codec failed 3 times while applying message rules; first KeyError: 'x' (my_codec.py:12)",
        ),
        ({"recorder": {"finished": True, "errors": ["raft: KeyError: 3"]}}, "raft: KeyError"),
    ],
)
def test_each_disturbance_is_a_reason_in_words(counters, words):
    reasons = disturbances(make_counters({**GOOD, **counters}))
    assert len(reasons) == 1
    assert words in reasons[0]


def test_counts_the_machine_does_not_give_are_no_reason():
    assert disturbances(make_counters({**GOOD, "queue_kernel_dropped": None, "queue_user_dropped": None})) == []


@pytest.mark.parametrize("loss", ["queue_user_dropped", "copies_lost"])
def test_a_full_socket_names_the_hosts_limit_only_if_that_applied(loss):
    (limited,) = find_disturbances(make_counters({**GOOD, loss: 3, "socket_limit_bytes": 212_992}))
    (unlimited,) = find_disturbances(make_counters({**GOOD, loss: 3, "socket_limit_bytes": None}))
    assert "raise net.core.rmem_max, which limits its sockets to 208 KiB" in limited.advice
    assert "rmem_max" not in unlimited.sentence + unlimited.advice


def test_of_few_queued_packets_the_slowest_hundredth_is_no_reason():
    slow = {"own_time_us": {"p99": 39_241.0, "max": 60_000.0}, "packets": 19_287}
    assert disturbances(make_counters({**GOOD, **slow, "passed": 19_218})) == []
    assert len(disturbances(make_counters({**GOOD, **slow, "passed": 9_000}))) == 1
    assert len(disturbances(make_counters({**GOOD, **slow}))) == 1


@pytest.mark.parametrize(
    ("counters", "spoils"),
    [
        ({"own_time_us": {"p99": 40_000.0}}, Spoils.TIMES),
        ({"hold_lateness_ms": {"p99": 170.0}}, Spoils.TIMES),
        ({"stalls_ms": {"driver": 6000.0}}, Spoils.TIMES),
        ({"stalls_ms": {"recorder": 11_000.0}}, Spoils.TIMES),
        ({"stalls_ms": {"monitor": 1900.0}}, Spoils.TIMES),
        ({"stalls_ms": {"monitor": 2100.0}}, Spoils.RECORD),
        ({"recorder": {"finished": True, "lag_ms": {"max": 31_000}}}, Spoils.TIMES),
        ({"queue_user_dropped": 1}, Spoils.TIMES),
        ({"copies_lost": 1}, Spoils.RECORD),
        ({"truncated": 1}, Spoils.RECORD),
        ({"rules_hung": ["r1"]}, Spoils.RECORD),
    ],
)
def test_slowness_spoils_times_and_losses_spoil_the_record(counters, spoils):
    (found,) = find_disturbances(make_counters({**GOOD, **counters}), run_ms=20_000.0)
    assert found.spoils is spoils
    assert found.advice
