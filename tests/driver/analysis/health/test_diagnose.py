"""``data/`` has excerpts of tcpdump's captures on one member of etcd 3.5.30. In ``*.zst``, nK is 10.77.K.2."""

import re
import socket
import struct
from pathlib import Path
from random import Random

import pytest

from raftmon.driver.analysis.health import diagnose
from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.view import RST, SYN
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.driver.analysis.health.look_alikes import INDISTINGUISHABLE

DATA = Path(__file__).parent / "data"
NAMES = {f"10.77.{number}.2": f"n{number}" for number in range(1, 6)}
FLAGS = 33  # their offset in a packet
TROUBLES = {
    "dead": ("n2", "dead", None),
    "unreachable": ("n2", "unreachable", None),
    "paused": ("n3", "paused", None),
    "paused-leader": ("n1", "paused", None),
    "refused": ("n3", "refused", ["n1", "n3"]),
    "refused-long": ("n3", "refused", ["n1", "n3"]),
    "silent-follower": ("n3", "refused", ["n1", "n3"]),
    "reset": ("n1", "reset", None),
    "one-way": ("n3", "one-way-loss", ["n2", "n3"]),
    "lossy": ("n3", "one-way-loss", ["n3", "n2"]),
    "mtu-sender": ("n2", "mtu", ["n3", "n2"]),
    "mtu-receiver": ("n2", "mtu", ["n3", "n2"]),
    "slow-to": ("n3", "slow-link", ["n1", "n3"]),
    "slow-from": ("n2", "slow-link", ["n2", "n1"]),
    "narrow": ("n3", "narrow-link", ["n2", "n3"]),
    "narrow-bursts": ("n3", "narrow-link", ["n1", "n3"]),
    "follower-disk": ("n2", "slow-disk", None),
    "follower-stall": ("n3", "slow-disk", None),
    "leader-disk": ("n1", "slow-leader-disk", None),
    "leader-stall": ("n1", "slow-leader-disk", None),
    "throttled": ("n3", "slow-process", None),
    "cluster-id-mismatch": ("n3", "cluster-id", ["n3", "n1"]),
    "removed": ("n3", "removed-member", ["n3", "n4"]),
    "version": ("n1", "version", ["n1", "n2"]),
    "snapshot": ("n1", "snapshot", ["n3", "n1"]),
    "elections": ("n2", "elections", None),
    "learner": ("n4", "learner", None),
    "transfer": ("n2", "transfer", None),
    "tls-paused": ("n3", "paused", None),
    "tls-rejected": ("n3", "rejected", ["n1", "n3"]),
}
STOPPED_IN_CONTROLS = {
    "idle": [],
    "saturated": [],
    "join": [],
    "handover": [],
    "failover": ["n1"],
    "slow-restart": ["n2"],
    "tls-rolling-restart": ["n1", "n2"],
}


def find_capture(name):
    return next(DATA.glob(f"{name}.pcap.*"))


def summarize(finding):
    return finding["member"], finding["cause"], finding["link"]


@pytest.fixture
def explain(explain_json):
    def run(path, nodes=None):
        """By default, name the members that the capture has."""
        if nodes is None:
            hosts = {
                socket.inet_ntoa(packet.data[at : at + 4])
                for packet in read_capture(path)
                for at in (12, 16)
                if len(packet.data) >= 20
            }
            nodes = [f"--node={name}={address}" for address, name in NAMES.items() if address in hosts]
        return explain_json(path, *nodes)

    return run


@pytest.fixture
def rewrite(copy_capture):
    return lambda name, change: copy_capture(find_capture(name), lambda packet: change(packet.data))


@pytest.mark.parametrize("name", TROUBLES)
def test_the_first_finding_names_the_member_and_the_cause(name, explain):
    capture = find_capture(name)
    first = explain(capture, None if capture.suffix == ".zst" else ())["findings"][0]

    assert summarize(first) == TROUBLES[name]
    assert first["symptom"].startswith(first["member"])
    assert f"packet {first['packets'][0]}" in first["reason"]
    assert all({first["cause"], other} in INDISTINGUISHABLE for other in first["alternatives"])


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("dead", "`ss -ltn`"),
        ("narrow", "the connection with the largest Send-Q"),
        ("reset", '"connection reset by peer"'),
        ("version", '"version compatibility"'),
        ("elections", "etcd logs both when it starts"),
        ("transfer", "its log shows"),
    ],
)
def test_the_advice_says_where_the_cause_can_be_confirmed(name, words, explain):
    assert words in explain(find_capture(name))["findings"][0]["advice"]


@pytest.mark.parametrize("name", STOPPED_IN_CONTROLS)
def test_a_control_shows_only_the_members_that_were_stopped(name, explain):
    findings = explain(find_capture(name))["findings"]
    assert sorted(map(summarize, findings)) == [(member, "dead", None) for member in STOPPED_IN_CONTROLS[name]]


def test_a_follower_is_not_accused_of_ignoring_an_isolated_leader(explain):
    """This excerpt is from the monitor, which also records the packets that it drops."""
    findings = explain(find_capture("isolated-leader"))["findings"]
    assert {finding["member"] for finding in findings} == {"n1"}


def copy_peers(copies):
    """Return a change that gives the packets of each peer to a list of peers, with distinct IP IDs."""

    def change(data):
        data = data[: 20 + (data[32] >> 4) * 4].ljust(len(data), b"\0")  # the payload has the IDs of the members
        at = next(at for at in (14, 18) if data[at] in copies)
        return [data[:4] + bytes([new]) + data[5:at] + bytes([new]) + data[at + 1 :] for new in copies[data[at]]]

    return change


def test_a_capture_point_that_hears_no_peer_is_probably_cut_off_itself(explain, rewrite):
    first = explain(rewrite("unreachable", copy_peers({1: [], 2: [1, 2]})))["findings"][0]
    assert first["member"] == "n3"
    assert first["reason"].startswith("n3 is cut off, or the hosts of n1 and n2 are all down")


@pytest.mark.parametrize("copies", [{1: [1, 5], 2: [2, 4]}, {1: [1], 2: [2, 4, 5]}], ids=["two", "three"])
def test_a_capture_point_that_hears_a_peer_is_not_blamed_for_the_silent_ones(copies, explain, rewrite):
    findings = explain(rewrite("unreachable", copy_peers(copies)))["findings"]
    assert sorted(map(summarize, findings)) == [(f"n{number}", "unreachable", None) for number in copies[2]]


def test_the_evidence_of_a_refusal_is_the_refused_syn(explain):
    (finding,) = explain(find_capture("refused"))["findings"]
    packets = list(read_capture(find_capture("refused")))
    assert packets[finding["packets"][0] - 1].data[FLAGS] == SYN


def test_a_healthy_cluster_gets_its_evidence_and_what_was_examined(explain):
    diagnosis = explain(find_capture("idle"))
    assert re.match(r"no problem found between the members: n\d leads, and n\d and n\d answer", diagnosis["headline"])
    assert "n1, n2 and n3" in diagnosis["examined"]
    assert "no entry was replicated" in diagnosis["unseen"][0]


def test_with_tls_members_have_addresses_and_the_limits_are_stated(explain):
    diagnosis = explain(find_capture("tls-paused"), ())
    assert diagnosis["findings"][0]["member"] == "10.77.3.2"
    assert 0 < diagnosis["findings"][0]["start_s"] < 2
    assert "TLS hides" in diagnosis["unseen"][0]


def test_the_timeline_has_the_findings(capsys):
    assert main(["timeline", str(find_capture("silent-follower"))]) == 0
    assert re.search(r"\+23\.\d+ s +finding n3 answered no heartbeat of n1 .* to the end", capsys.readouterr().out)


def test_faults_of_the_capture_are_not_faults_of_the_cluster(explain, rewrite):
    random = Random(1)
    assert not explain(rewrite("saturated", lambda data: [data] * (random.random() > 0.1)))["findings"]
    assert not explain(rewrite("idle", lambda data: [data, data]))["findings"]  # -i any on a bridge
    assert not explain(rewrite("idle", lambda data: [data] * (data[14] == 3)))["findings"]  # one direction


def test_a_short_snap_length_still_shows_the_network(explain, rewrite):
    findings = explain(rewrite("mtu-sender", lambda data: [data[:68]]))["findings"]
    assert summarize(findings[0]) == TROUBLES["mtu-sender"]


def test_ipv6(explain, rewrite):
    def to_ipv6(data):
        prefix = b"\xfd" + bytes(14)
        header = struct.pack(">IHBB", 6 << 28, len(data) - 20, 6, 64)
        return [header + prefix + data[14:15] + prefix + data[18:19] + data[20:]]

    findings = explain(rewrite("slow-to", to_ipv6), ())["findings"]
    assert summarize(findings[0]) == ("fd00::3", "slow-link", ["fd00::1", "fd00::3"])


def test_sequence_numbers_may_wrap(explain, rewrite):
    origins = {}

    def shift(data):
        sequence, ack = struct.unpack_from(">II", data, 24)
        ports = struct.unpack_from(">HH", data, 20)
        sequence -= origins.setdefault(ports, sequence + 500)
        ack -= origins.setdefault(ports[::-1], ack + 500) if ack else 0
        return [data[:24] + struct.pack(">II", sequence % 2**32, ack % 2**32) + data[32:]]

    assert summarize(explain(rewrite("slow-to", shift))["findings"][0]) == TROUBLES["slow-to"]


def test_an_icmp_error_is_a_refusal(explain, rewrite):
    def to_icmp(data):
        if not data[FLAGS] & RST:
            return [data]
        quoted = data[:12] + data[16:20] + data[12:16] + data[22:24] + data[20:22] + bytes(4)
        return [data[:9] + b"\1" + data[10:20] + b"\3\3" + bytes(6) + quoted]

    assert summarize(explain(rewrite("refused", to_icmp))["findings"][0]) == TROUBLES["refused"]


def test_damaged_packets_do_not_hide_a_trouble(explain, rewrite):
    random = Random(2)

    def add_noise(data):
        kept = random.randrange(20)
        return [data, data[:kept] + random.randbytes(random.randrange(80))]

    assert summarize(explain(rewrite("paused", add_noise))["findings"][0]) == TROUBLES["paused"]


def test_a_capture_without_members_is_refused(rewrite, capsys):
    assert main(["explain", str(rewrite("idle", lambda data: []))]) == 64
    assert "no traffic between members" in capsys.readouterr().err


def test_without_packets_the_cause_is_unknown(explain, tmp_path):
    decode_capture(find_capture("paused"), tmp_path / "messages.sqlite", NAMES)
    assert summarize(explain(tmp_path / "messages.sqlite", ())["findings"][0]) == ("n3", "behind", None)


@pytest.fixture
def paused_run(tmp_path):
    folder = RunFolder.create(tmp_path, "run")
    capture = folder.path / "packets.pcapng"
    capture.write_bytes(find_capture("paused").read_bytes())
    decode_capture(capture, folder.path / "messages.sqlite", NAMES)

    start_ns = next(read_capture(capture)).time_ns + 10**9
    pause = {"name": "pause", "did": "paused n3", "nodes": ["n3"], "start_ns": start_ns, "stop_ns": None}
    elsewhere = pause | {"did": "paused n1", "nodes": ["n1"]}
    earlier = pause | {"did": "paused n3 earlier", "start_ns": 1, "stop_ns": 2}
    folder.save("config.json", {"config": {"workload": "register"}})
    folder.save("results.json", {"valid": "unknown", "error": "no clients", "faults": [earlier, elsewhere, pause]})
    return folder.path


def test_a_run_names_the_injected_fault_and_keeps_its_json(explain, paused_run):
    assert explain(paused_run, ["--findings"])["findings"][0]["injected"] == "pause: paused n3"
    assert explain(paused_run, ()) == []


def test_an_injected_fault_is_the_cause_and_needs_no_advice(explain, paused_run):
    diagnosis = explain(paused_run, ["--findings"])
    assert diagnosis["headline"].startswith("degraded: raftmon injected pause.")
    assert diagnosis["findings"][0]["reason"].startswith("raftmon injected pause: paused n3.")
    assert diagnosis["findings"][0]["advice"] == ""


@pytest.mark.parametrize(
    ("outages", "headline"),
    [([], "no problem found"), ([{"start_s": 1.0, "ms": 1500.0}], "degraded: clients had outages")],
)
def test_no_problem_is_found_only_without_an_outage(outages, headline, explain, tmp_path):
    folder = RunFolder.create(tmp_path, "run")
    (folder.path / "packets.pcapng").write_bytes(find_capture("idle").read_bytes())
    decode_capture(folder.path / "packets.pcapng", folder.path / "messages.sqlite", NAMES)
    folder.save("config.json", {"config": {"workload": "register"}})
    folder.save("results.json", {"valid": "valid", "outages": outages})
    assert explain(folder.path, ["--findings"])["headline"].startswith(headline)


@pytest.mark.parametrize(
    ("monitor", "clause"),
    [({}, "."), ({"stalls_ms": {"monitor": 310.0}}, ", and the monitor was delayed by up to 310 ms in this run.")],
)
def test_a_slow_link_without_a_rule_is_given_with_the_monitors_measured_delay(monitor, clause, tmp_path):
    folder = RunFolder.create(tmp_path, "run")
    (folder.path / "packets.pcapng").write_bytes(find_capture("slow-to").read_bytes())
    decode_capture(folder.path / "packets.pcapng", folder.path / "messages.sqlite", NAMES)
    folder.save("config.json", {"config": {"workload": "register"}})
    folder.save("results.json", {"valid": "valid", "config": {"system": "etcd"}, "monitor": monitor})

    reason = diagnose.diagnose_if_readable(Recording(folder)).findings[0].reason
    assert reason.startswith(f"probably raftmon itself: no rule on this link explains it{clause}")


@pytest.mark.parametrize(
    ("is_attached", "wait_ms", "last_ns", "cause"),
    [
        (False, 400, 1 << 62, "slow-monitor"),
        (True, 400, 1 << 62, "slow-monitor"),
        (True, 2, 1 << 62, "slow-link"),
        (True, 400, 1, "slow-link"),
    ],
)
def test_no_link_is_blamed_for_what_the_wait_for_the_monitor_explains(is_attached, wait_ms, last_ns, cause, tmp_path):
    folder = RunFolder.create(tmp_path, "run")
    (folder.path / "packets.pcapng").write_bytes(find_capture("slow-to").read_bytes())
    decode_capture(folder.path / "packets.pcapng", folder.path / "messages.sqlite", NAMES)
    load = {"wait_ms": {"p50": wait_ms, "max": wait_ms}, "busy": 0.9, "busy_most": 0.9}
    rules = [{"name": "mine", "work": "code", "call_ms": 2}]
    load["bottleneck"] = {**load, "seconds": 9, "first_ns": 0, "last_ns": last_ns, "starved": 0, "rules": rules}
    config = {"attached": is_attached}
    folder.save("config.json", {"config": config})
    results = {"valid": "valid", "config": config, "monitor": {"load": load}, "disturbed": ["slow"]}
    folder.save("results.json", results)

    (finding,) = diagnose.diagnose_if_readable(Recording(folder)).findings
    assert finding.cause == cause
    assert ("rule mine takes 2 ms" in finding.reason) is (cause == "slow-monitor")


def test_a_cut_that_a_test_made_without_a_fault_counts_as_injected(explain, paused_run):
    start_ns = explain(paused_run, ["--findings"])["findings"][0]["start_ns"]
    cut = {
        "name": "cut-1",
        "rule": "n1->n3 drop",
        "start_ns": start_ns,
        "stop_ns": None,
        "hits": 9,
        "links": ["n1->n3"],
    }
    RunFolder(paused_run).save("results.json", {"valid": "unknown", "error": "no clients"})
    RunFolder(paused_run).save("monitor.json", {"rule_windows": [cut], "rule_owners": {"cut-1": "fault"}})

    assert explain(paused_run, ["--findings"])["findings"][0]["injected"] == "cut: n1->n3 drop"


def test_a_run_names_the_python_rule_that_acted_meanwhile(explain, paused_run):
    start_ns = explain(paused_run, ["--findings"])["findings"][0]["start_ns"]
    mine = {"name": "mine", "rule": None, "hits": 2, "first_ns": start_ns, "last_ns": start_ns + 1}
    earlier = mine | {"name": "earlier", "first_ns": 1, "last_ns": 2}
    RunFolder(paused_run).save("monitor.json", {"rule_hits": [earlier, mine | {"name": "fault-1"}, mine]})

    assert explain(paused_run, ["--findings"])["findings"][0]["injected"] == "rule mine; pause: paused n3"


def test_only_explain_examines_a_large_run(explain, paused_run, monkeypatch):
    assert diagnose.diagnose_if_readable(Recording.open(paused_run)).findings
    monkeypatch.setattr(diagnose, "LARGE_CAPTURE_BYTES", 1000)
    assert diagnose.diagnose_if_readable(Recording.open(paused_run)).is_skipped
    assert explain(paused_run, ["--findings"])["findings"]


def test_the_manual_lists_every_cause():
    page = (Path(__file__).parents[4] / "docs" / "reference" / "causes.md").read_text()
    assert set(re.findall(r"^\| `([\w-]+)` \|", page, re.MULTILINE)) == set(Cause)


def test_a_leader_that_a_failed_transfer_deposed_is_not_called_paused(explain):
    findings = explain(find_capture("transfer-deposes"))["findings"]
    assert list(map(summarize, findings)) == [("n2", "transfer", None)]
