"""``operators/`` has tcpdump's captures on one member of plain clusters. Member mK is 10.9.K.2."""

import json
from pathlib import Path

import pytest

from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.condition import assess
from raftmon.driver.analysis.health.observations import detectors, lateness
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.reading import read_clusters
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.recorder.message_sink import decode_capture

pytestmark = pytest.mark.slow
OPERATORS = Path(__file__).with_name("operators")
RUNS = Path(__file__).parents[3] / "monitor/raft/cuts/data"


def name_members(size, address="10.9.{0}.2"):
    return [f"--node=m{number}={address.format(number)}" for number in range(1, size + 1)]


@pytest.fixture
def explain(explain_json, copy_capture):
    def run(name, size=3, address="10.9.{0}.2", *, keep=None):
        """``keep`` selects packets by their second and their two members' numbers."""
        capture = OPERATORS / f"{name}.pcap.gz"
        if keep:
            zero_ns = next(read_capture(capture)).time_ns
            is_kept = lambda each: keep((each.time_ns - zero_ns) / 1e9, {each.data[14], each.data[18]})  # noqa: E731
            capture = copy_capture(capture, lambda packet: [packet.data] * is_kept(packet))
        return explain_json(capture, *name_members(size, address))

    return run


def list_causes(diagnosis):
    return {each["member"]: each["cause"] for each in diagnosis["findings"]}


@pytest.mark.parametrize(
    ("name", "size", "causes", "leaderless_ms"),
    [
        # The host of m3 is off. At 4 s, m4 is added, and never joins. m1 steps down at 5.7 s.
        ("quorum-lost-tls", 4, {"m3": "unreachable", "m4": "dead"}, 22_000),
        # The hosts of m3, m4 and m5 go off at 3.6 s. m1 steps down at 5.6 s.
        ("three-of-five-off-tls", 5, dict.fromkeys(("m3", "m4", "m5"), "unreachable"), 10_000),
    ],
)
def test_under_tls_a_leader_that_lost_its_majority_neither_leads_nor_is_blamed(
    name, size, causes, leaderless_ms, explain
):
    diagnosis = explain(name, size)
    assert (diagnosis["condition"], diagnosis["leader"], diagnosis["probable_leader"]) == ("degraded", None, None)
    assert "m1 reached no majority from 5." in diagnosis["headline"]
    assert list_causes(diagnosis) == causes
    assert [each["ms"] for each in diagnosis["incidents"]] == [pytest.approx(leaderless_ms, abs=300)]


def test_a_follower_does_not_blame_the_disk_of_a_leader_that_stepped_down(explain):
    """Only the link between m1 and m2 is left, so the capture does not show that m1 had lost its majority."""
    diagnosis = explain("quorum-lost-tls", 0, keep=lambda _, ends: ends == {1, 2})
    assert set(list_causes(diagnosis).values()) == {"no-leader"}


def test_a_leader_whose_commit_index_stands_still_has_stalled(explain):
    """On the leader of nats-server. From 3.5 s on, each write to its disk takes 2 s."""
    (finding,) = explain("nats-slow-leader-disk")["findings"]
    assert (finding["member"], finding["ongoing"]) == ("m1", True)
    assert [each["cause"] for each in finding["possible_causes"]] == ["slow-leader-disk", "slow-process"]
    assert "the commit index stands still" in finding["observed"]


def test_without_progress_only_etcd_is_healthy(explain):
    """On Consul's leader m3, whose syncs hang from 3.6 s on. Its heartbeats go on."""
    frozen = explain("consul-frozen-leader-disk")
    assert (frozen["condition"], frozen["findings"]) == ("unknown", [])
    assert "no entry was committed for 14.3 s" in frozen["headline"]
    assert explain("consul-frozen-leader-disk", keep=lambda second, _: second < 3.5)["condition"] == "healthy"


def test_examined_has_only_the_checks_that_ran_for_each_member(explain, monkeypatch):
    examined = explain("nats-healthy")["examined"]
    assert examined.endswith("m1 for missed heartbeats and stalled commits; m2 and m3 for lag and slow writes")
    # Consul's responses state no index here.
    assert explain("consul-frozen-leader-disk")["examined"].endswith("elections; m3 for missed heartbeats")
    monkeypatch.delitem(detectors.DETECTORS, lateness.find_late_members)
    assert explain("nats-healthy")["examined"].endswith("elections; m2 and m3 for lag")


@pytest.mark.parametrize("address", ["10.9.{0}.2", "10.9.{0}.2:6222"])
def test_given_names_replace_those_that_nats_states(address, explain, capsys):
    diagnosis = explain("nats-healthy", 3, address)
    assert (diagnosis["condition"], diagnosis["members"], diagnosis["leader"]) == ("healthy", ["m1", "m2", "m3"], "m1")

    assert main(["messages", str(OPERATORS / "nats-healthy.pcap.gz"), "--format=json", *name_members(3, address)]) == 0
    messages = json.loads(capsys.readouterr().out)
    assert {each[end] for each in messages for end in ("from", "to")} == {"m1", "m2", "m3"}


def test_peers_that_close_their_ends_in_response_are_not_dead(explain):
    """On the leader m1. It gets SIGTERM at 3.6 s, hands over to m3, and is started again 5 s later."""
    diagnosis = explain("leader-restarted")
    assert (diagnosis["condition"], list_causes(diagnosis)) == ("degraded", {"m1": "dead"})
    assert diagnosis["facts"][1]["text"] == "m2: follower until 3.6 s (later not visible from here), heard to the end."


@pytest.mark.parametrize("length_s", [20, 9], ids=["restarted", "the capture ends with the crash"])
def test_peers_that_hang_up_first_are_dead(length_s, explain):
    """On m1. All three get SIGKILL at 3.65 s, and m1 is the last. They are started again at 10 s."""
    diagnosis = explain("all-crashed", keep=lambda second, _: second < length_s)
    assert (diagnosis["condition"], list_causes(diagnosis)) == ("no-quorum", dict.fromkeys(("m1", "m2", "m3"), "dead"))
    assert (diagnosis["leader"] is None) == (length_s == 9)


def test_the_advice_has_the_address_that_fails(explain):
    """On m3. Each member has two peer URLs. From 4.7 s on, 10.8.1.2 is cut off, and 10.9.1.2 goes on answering."""
    (finding,) = explain("two-networks", 3, "10.8.{0}.2,10.9.{0}.2")["findings"]
    assert "no packet of 10.8.1.2 reaches m3" in finding["observed"]
    assert "`ping -c 3 10.8.1.2`" in finding["advice"]
    assert [each["member"] for each in explain("two-networks", 0)["findings"]] == ["10.8.1.2"]


def test_keepalives_are_no_heartbeats_and_a_rhythm_only_suggests_a_leader(explain):
    """On m3, with TLS. m3 is down from 4 s to 9 s, and m2 from 15 s to 20 s. At the end, m1 hands over to m3."""
    diagnosis = explain("follower-restarted-tls")
    assert (diagnosis["heartbeat_s"], diagnosis["leader"], diagnosis["probable_leader"]) == (0.1, None, "m3")
    assert "m3 seems to lead" in diagnosis["headline"]
    assert {each["role"] for each in diagnosis["facts"]} == {None}


def test_a_member_is_not_down_before_it_was_added(explain):
    """On the leader m1. The host of m3 is off. m4 is added at 3.7 s, which costs the quorum, and never starts."""
    diagnosis = explain("member-added", 4)
    assert [each["start_s"] for each in diagnosis["findings"]] == pytest.approx([0, 3.7], abs=0.1)
    assert "Added at 3.7 s, and has not joined." in diagnosis["facts"][3]["text"]


def test_each_possible_cause_is_printed_below_the_observation_with_its_check(capsys):
    assert main(["explain", str(OPERATORS / "member-added.pcap.gz"), *name_members(4)]) == 0
    finding = next(part for part in capsys.readouterr().out.split("\n\n") if part.startswith("m4 sent nothing"))
    labels = [line.split(":")[0].strip() for line in finding.splitlines()[1:] if ": " in line[:20]]
    assert labels == ["time", "seen", "likeliest cause", "next", "or", "next"]


def test_one_link_says_nothing_about_the_quorum(explain_json, copy_capture):
    """Consul's follower n2 talks only to its leader n3, which exits at 14 s. n1 may take over out of sight."""
    source = Path(__file__).parents[3] / "bench/diagnosis/generated/data/918/n2.pcap.zst"
    capture = copy_capture(source, lambda packet: [packet.data] * (1 not in (packet.data[14], packet.data[18])))
    diagnosis = explain_json(capture)
    assert (diagnosis["condition"], diagnosis["incidents"]) == ("degraded", [])


def test_two_exits_are_no_lost_quorum_among_an_unknown_number_of_members(explain):
    diagnosis = explain("all-crashed", 0, keep=lambda _, ends: ends == {1, 2})
    assert (diagnosis["condition"], set(list_causes(diagnosis).values())) == ("degraded", {"dead"})


def test_a_long_failover_is_no_lost_quorum(explain_json):
    """The leader of five members of dqlite is cut off. The others take 6 s, and two elections, to replace it."""
    diagnosis = explain_json(RUNS / "dqlite.pcapng.zst")
    assert diagnosis["condition"] == "degraded"
    assert max(each["ms"] for each in diagnosis["incidents"] if each["node"] is None) >= 6000


@pytest.mark.parametrize(("name", "length_s"), [("quorum-lost-tls", 7.5), ("member-added", 7)])
def test_a_leader_that_stepped_down_just_before_the_end_does_not_lead(name, length_s, explain):
    assert explain(name, 4, keep=lambda second, _: second < length_s)["probable_leader"] is None


@pytest.mark.parametrize(("silent_s", "condition"), [(0, "healthy"), (2, "unknown")])
def test_a_follower_whose_leader_just_fell_silent_is_not_healthy(silent_s, condition, explain):
    def keep(second, ends):
        return second > 10 and second < (14.3 - silent_s if 3 in ends else 14.3)

    assert explain("leader-restarted", keep=keep)["condition"] == condition


@pytest.mark.parametrize(("length_s", "condition"), [(3.5, "healthy"), (5.5, "unknown")])
def test_heartbeats_without_commits_are_not_healthy(length_s, condition, explain):
    """The link between m1 and m2 of etcd. From 3.7 s on, the leader m1 has no majority, and commits nothing."""
    diagnosis = explain("member-added", 2, keep=lambda second, ends: second < length_s and ends == {1, 2})
    assert diagnosis["condition"] == condition


def test_one_follower_is_no_majority_that_has_acknowledged(explain):
    assert explain("member-added", 2, keep=lambda second, ends: second < 7 and ends == {1, 2})["findings"] == []


@pytest.mark.parametrize(("before_end_s", "is_lost"), [(0.2, True), (5, False)])
def test_exits_after_which_the_leader_commits_cost_no_quorum(before_end_s, is_lost, tmp_path):
    """Learners look like any other member."""
    capture, database = OPERATORS / "nats-healthy.pcap.gz", tmp_path / "messages.sqlite"
    decode_capture(capture, database, {})
    (traffic,) = read_clusters(Recording(database=database, capture=capture))
    period = Interval(traffic.period.end_s - before_end_s, traffic.period.end_s)
    exits = [Observation(Sign.SILENCE_AFTER_EXIT, period, member=each) for each in traffic.members[1:]]
    assert (assess(traffic, exits).lost_quorum is not None) == is_lost


@pytest.mark.parametrize("system", ["consul", "hashicorp-raft", "zookeeper", "pysyncobj"])
def test_given_names_replace_the_addresses_that_members_advertise(system, explain_json, capsys):
    """The packets have 10.77.K.2, and the members call themselves 10.78.K.2."""
    arguments = [str(RUNS / f"{system}.pcapng.zst"), *name_members(5, "10.77.{0}.2")]
    names = ["m1", "m2", "m3", "m4", "m5"]
    assert explain_json(*arguments)["members"] == names

    assert main(["messages", *arguments, "--format=json"]) == 0
    assert {each[end] for each in json.loads(capsys.readouterr().out) for end in ("from", "to")} == set(names)


def test_the_followers_of_an_isolated_leader_are_not_blamed(explain_json):
    """The host of dqlite's leader m1 fails at 4 s. Its successor m3 is cut off, and m2 and m4 have nothing to send."""
    first, second = explain_json(RUNS / "dqlite.pcapng.zst", *name_members(5, "10.77.{0}.2"))["findings"]
    assert (second["member"], second["cause"], second["peers"]) == ("m3", "unreachable", ["m1", "m2", "m4", "m5"])
    assert (first["member"], "unreachable" in first["alternatives"]) == ("m1", True)


def test_a_host_that_keeps_sending_is_not_said_to_be_down(explain_json):
    """n1 is cut off from n2 and n3."""
    finding = explain_json(OPERATORS.with_name("data") / "nats-rejecting-follower.pcapng.gz")["findings"][0]
    assert finding["possible_causes"][0]["reason"] == "n1 is cut off from n2"


def test_a_paused_leader_explains_the_time_without_one_in_any_system(explain_json):
    """OVSDB's leader m2 is paused from 11.2 s to 14.2 s."""
    diagnosis = explain_json(RUNS / "ovsdb.pcapng.zst", *name_members(5, "10.77.{0}.2"))
    assert list_causes(diagnosis) == {"m1": "unreachable", "m2": "paused", "m3": "unreachable"}


@pytest.mark.parametrize(("length_s", "condition"), [(4, "healthy"), (5, "unknown")])
def test_commits_that_stop_shortly_before_the_end_are_not_healthy(length_s, condition, explain):
    assert explain("consul-frozen-leader-disk", keep=lambda second, _: second < length_s)["condition"] == condition
