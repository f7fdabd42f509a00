"""Is it the network, the disk or the process? The captures have TLS, and the truths are from their labs."""

import re

import numpy as np
import pytest

from raftmon.driver.analysis.health.columns.series import Interval, to_delays
from raftmon.monitor.packets.capture_reader import read_capture
from tests.driver.analysis.health.test_incidents import DATA, incident, to_numbers


@pytest.fixture
def explain_start(explain_json, copy_capture):
    def run(name, length_s):
        end_ns = next(read_capture(incident(name))).time_ns + length_s * 10**9
        return explain_json(copy_capture(incident(name), lambda packet: [packet.data] * (packet.time_ns < end_ns)))

    return run


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "members", "causes", "starts_s", "evidence"),
    [
        ("deposed-by-disk", [11], ["slow-disk"], [4], r"stalls for 3\.0 s.*\(3 times"),
        ("leader-disk-spikes", [11], ["slow-leader-disk"], [3], r"stalls for [78]\d\d ms.*\(4 times"),
        ("shared-storage-stall", [11, 12, 13], ["slow-disk"], [5], "the disk of each of these members"),
        ("follower-pauses", [13], ["slow-process"], [1.5], r"stalls for (9\d\d ms|1\.0 s).*\(4 times"),
        ("vpn-latency-spikes", [13], ["slow-link", "narrow-link"], [3, 13], r"takes 55\d ms instead of 3\d ms"),
        ("short-latency-spikes", [13], ["slow-link", "packet-loss", "narrow-link"], [0.7], "under way"),
    ],
)
def test_stalls_get_their_cause_and_are_not_called_over(name, members, causes, starts_s, evidence, explain_json):
    diagnosis = explain_json(incident(name))
    assert sorted(each["start_s"] for each in diagnosis["findings"]) == pytest.approx(starts_s, abs=0.3)
    for finding in diagnosis["findings"]:
        assert (to_numbers(finding["members"]), [finding["cause"], *finding["alternatives"]]) == (members, causes)
        assert re.search(evidence, finding["reason"])
    assert "was over" not in diagnosis["headline"]
    assert not any("was late" in note for note in diagnosis["notes"])


def test_one_stall_of_seconds_is_a_finding(explain_start):
    (finding,) = explain_start("deposed-by-disk", 9)["findings"]
    assert (finding["member"], finding["cause"]) == ("10.9.0.11", "slow-disk")


def test_a_stall_that_is_too_short_for_a_finding_is_a_note(explain_start):
    diagnosis = explain_start("leader-disk-spikes", 6)
    assert diagnosis["condition"] == "healthy"
    assert re.match(r"10\.9\.0\.11 was late by up to [78]\d\d ms .* for its disk", diagnosis["notes"][0])


def test_overlapping_delays_cover_a_period_only_once():
    delays = to_delays([Interval(1, 3), Interval(2, 2.5), Interval(2, 4), Interval(8, np.inf)])
    periods = to_delays([Interval(0, 1), Interval(0, 5), Interval(3.5, 9), Interval(20, 22)])
    assert delays.measure_covers_s(periods).tolist() == [0, 3, 1.5, 2]


@pytest.mark.parametrize(
    ("name", "causes"),
    [
        ("leader-short-stalls", ["slow-process"]),  # 2% of a CPU: no heartbeat is missing
        ("leader-long-stalls", ["slow-leader-disk", "slow-process"]),  # 1%, and no follower has a client
    ],
)
def test_a_leader_with_a_cpu_limit_is_found_and_its_disk_is_not_blamed_alone(name, causes, explain_json):
    (finding,) = explain_json(DATA / f"{name}.pcap.zst")["findings"]
    assert (finding["member"], [finding["cause"], *finding["alternatives"]]) == ("10.77.1.2", causes)


def test_acknowledgements_that_trail_by_dropped_messages_are_no_slow_link(explain_json):
    diagnosis = explain_json(DATA / "spliced.pcapng.zst")
    assert [finding["cause"] for finding in diagnosis["findings"]] == ["injected"]
    assert any(text.startswith("loss and delay") for text in diagnosis["unseen"])
