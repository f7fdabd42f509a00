"""Problems that overlap, and members that leave. ``members/`` has tcpdump's captures on one member of etcd 3.5.30."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.candidates import CAUSES
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.explanation.patterns import join_patterns
from raftmon.driver.analysis.health.explanation.side_effects import drop_side_effects
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.run import RunRecords
from raftmon.driver.cli import main
from raftmon.monitor.packets.capture_reader import read_capture

MEMBERS = Path(__file__).with_name("members")


def list_arguments(name, size):
    return [MEMBERS / f"{name}.pcap.gz", *(f"--node=m{number}=10.9.0.{number}" for number in range(1, size + 1))]


def hide_payload(packet):
    """Leave only the sizes and times, as TLS does."""
    return [packet.data[: 20 + (packet.data[32] >> 4) * 4].ljust(len(packet.data), b"\0")]


@pytest.fixture(params=["plain", "hidden"])
def explain(request, explain_json, copy_capture):
    def run(name, size):
        capture, *nodes = list_arguments(name, size)
        return explain_json(capture if request.param == "plain" else copy_capture(capture, hide_payload), *nodes)

    return run


def test_the_output_begins_with_each_member_and_then_has_the_headline(capsys):
    assert main(["explain", *map(str, list_arguments("leader-removed", 5))]) == 0
    facts, headline, *_ = (" ".join(part.split()) for part in capsys.readouterr().out.split("\n\n"))
    assert facts.startswith("m1: leader, heard to the end, captured here. m2: follower, heard to the end. m3: ")
    assert facts.endswith(
        "m5: leader until 3.2 s, last heard at 3.2 s. Silent from 3.2 s to the end: it closed its connections. "
        "Removed at 3.2 s."
    )
    assert headline == "degraded: m5 (removed member). It is over. At the end, m1 leads."


def test_a_dead_member_is_named_beside_a_bad_link(explain):
    """On m1. The host of the leader m3 is off from 3 s on. m2 drops the packets of m1 from 3 s to 13 s."""
    diagnosis = explain("dead-member-and-cut", 3)
    found = [(each["cause"], each["member"], each["peers"], each["ongoing"]) for each in diagnosis["findings"]]
    assert found[0] == ("unreachable", "m3", ["m1"], True)
    assert [(cause, {member, *peers}, lasts) for cause, member, peers, lasts in found[1:]] == [
        ("one-way-loss", {"m1", "m2"}, False)
    ]
    assert "It lasts to the end for m3." in diagnosis["headline"]
    assert diagnosis["facts"][2]["last_heard_s"] == pytest.approx(3, abs=0.1)


def test_votes_that_wait_in_tcp_are_no_long_election(explain_json):
    (incident,) = explain_json(*list_arguments("dead-member-and-cut", 3))["incidents"]
    lengths_ms = {phase["kind"]: phase["ms"] for phase in incident["phases"]}
    assert lengths_ms["election"] < 100
    assert lengths_ms["backoff"] == pytest.approx(5100, abs=100)


def test_members_that_crash_together_have_no_network_problem(explain):
    """On m2. All three get SIGKILL at 3 s, and are started again at 9 s."""
    diagnosis = explain("all-crashed", 3)
    assert sorted((each["member"], each["cause"]) for each in diagnosis["findings"]) == [
        (member, "dead") for member in ("m1", "m2", "m3")
    ]
    assert re.match(r"no quorum: .*\(restarted\)\. It is over", diagnosis["headline"])


def test_a_gap_without_closed_connections_claims_nothing_about_the_peers(explain_json, copy_capture):
    capture, *nodes = list_arguments("all-crashed", 3)
    zero_ns = next(read_capture(capture)).time_ns
    capture = copy_capture(capture, lambda packet: [] if 2.9e9 < packet.time_ns - zero_ns < 9e9 else [packet.data])
    findings = explain_json(capture, *nodes)["findings"]
    assert {each["member"] for each in findings} == {"m2"}
    assert "missing" in {each["cause"] for each in findings}


def test_a_follower_that_was_removed_is_no_problem(explain):
    """On the leader m1. ``etcdctl member remove`` removes m5, which exits."""
    diagnosis = explain("follower-removed", 5)
    assert (diagnosis["condition"], diagnosis["findings"]) == ("healthy", [])
    assert re.search(r"Removed at 3\.\d s|as after a removal", diagnosis["facts"][4]["text"])


def test_the_removal_of_the_leader_is_the_cause_of_its_election(explain_json):
    diagnosis = explain_json(*list_arguments("leader-removed", 5))
    (incident,) = diagnosis["incidents"]
    assert (incident["causes"], incident["phases"][0]["kind"]) == (["m5 (removed member)"], "election-timeout")
    assert not any(each["ongoing"] or "add it" in each["advice"] for each in diagnosis["findings"])


@pytest.mark.parametrize(("peer", "kept"), [("m2", 1), ("m3", 2)])
def test_a_trouble_of_one_link_of_the_capturing_member_explains_nothing_on_another(peer, kept):
    def make_trouble(sign, other):
        symptom = Observation(sign, Interval(3, 13), member="m1", link=(other, "m1"))
        return Explanation(
            causes=CAUSES[sign], members=("m1",), period=symptom.period, observation=symptom, peers=(other,)
        )

    troubles = [make_trouble(Sign.REFUSES_WHILE_RUNNING, "m2"), make_trouble(Sign.BLACKOUT, peer)]
    assert len(drop_side_effects(SimpleNamespace(capture_point="m1", is_from_monitor=False), troubles)) == kept


@pytest.mark.parametrize(("deaths", "episodes"), [(2, [1, 1]), (3, [3])])
def test_a_member_that_keeps_restarting_has_one_trouble(deaths, episodes):
    symptoms = [Observation(Sign.REFUSES_AFTER_EXIT, Interval(5 * each, 5 * each + 2)) for each in range(deaths)]
    troubles = [
        Explanation(causes=CAUSES[each.sign], members=("m1",), period=each.period, observation=each)
        for each in symptoms
    ]
    traffic = SimpleNamespace(members=["m1", "m2"], is_from_monitor=False, run=RunRecords())

    joined = join_patterns(traffic, troubles)
    assert [each.episodes for each in joined] == episodes
    assert joined[-1].period.end_s == symptoms[-1].period.end_s


def explain_signs(*signs):
    """Return an explanation for each (member, sign, start)."""
    observations = [Observation(sign, Interval(at_s, at_s + 2), member=member) for member, sign, at_s in signs]
    return [
        Explanation(causes=CAUSES[each.sign], members=(each.member,), period=each.period, observation=each)
        for each in observations
    ]


def test_refusals_without_an_exit_are_no_restarts():
    traffic = SimpleNamespace(members=["m1", "m2"], is_from_monitor=False, run=RunRecords())
    refusals = explain_signs(*(("m1", Sign.REFUSES_IN_SILENCE, at_s) for at_s in (0, 5, 10)))
    assert [each.episodes for each in join_patterns(traffic, refusals)] == [1, 1, 1]


def test_members_that_are_all_slow_keep_the_causes_of_each():
    rhythms = [SimpleNamespace(leader="m1", follower="m2")]
    traffic = SimpleNamespace(members=["m1", "m2"], rhythms=rhythms, is_from_monitor=False, run=RunRecords())
    (joined,) = join_patterns(traffic, explain_signs(("m1", Sign.STALLS_AT_WRITES, 0), ("m2", Sign.STALLS, 0)))
    assert joined.causes == ("slow-disk", "slow-process")
