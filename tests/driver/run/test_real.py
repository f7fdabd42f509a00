"""Whole runs of real etcd, with packets captured on the veths by tcpdump, not by us."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from pathlib import Path
from typing import Any

import orjson
import pytest

from raftmon.adapters.registry import system, with_server
from raftmon.driver.checkers.base import Valid
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.runner import execute
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually
from tests.driver.run.faults.tcpdump import tcpdump
from tests.support.retries import attempts

pytestmark = [pytest.mark.net, pytest.mark.servers]

RATE = 200.0
"""Operations a second, where the load is not the subject. A run's size and cost are then alike on all machines."""


class Quiet:
    """A progress that nobody looks at."""

    def phase(self, text: str) -> None: ...
    def event(self, text: str) -> None: ...
    def began(self, begin_ns: int) -> None: ...
    def work(self, done_s: float, whole_s: float, stats: FleetStats) -> None: ...


def config(**changes: Any) -> RunConfig:
    given = with_server(changes.get("system", "etcd"), None, {})
    settings: dict[str, Any] = {"duration_s": 2.0, "faults": "none", "seed": "1", **given, **changes}
    return RunConfig(**settings)


def identity(packet: bytes) -> bytes:
    """A packet with its addresses made real and its checksums left out: what raftmon may not change."""
    data = bytearray(packet)
    for place in (12, 16):
        if data[place : place + 2] == b"\x0a\x4e":
            data[place + 1] = 0x4D
    data[10:12] = b"\0\0"
    header = (data[0] & 15) * 4
    if data[9] == 6 and len(data) >= header + 18:
        data[header + 16 : header + 18] = b"\0\0"
    return bytes(data[: int.from_bytes(data[2:4], "big")])


def to_peers(packet: bytes) -> bool:
    return packet[16:18] == b"\x0a\x4e"


def captured(files: dict[str, Path]) -> int:
    """How many peer packets tcpdump has written so far; 0 where a file ends in the middle of one."""
    try:
        return sum(to_peers(packet.data) for file in files.values() for packet in read_capture(file))
    except InputError:
        return 0


def monitored(cluster: Cluster) -> int:
    assert cluster.monitor is not None
    return int(cluster.monitor.stats()["packets"])


def test_every_peer_packet_on_the_veths_is_in_packets_pcapng_and_nothing_else_is(tmp_path: Path):
    settings = config()
    topology = Topology.star(3)
    adapter = system("etcd", settings.adapter_options())
    folder = RunFolder.create(tmp_path / "store", "veths")
    captures = {node.name: tmp_path / f"{node.name}.pcap" for node in topology.nodes}
    with contextlib.ExitStack() as sniffers:

        class SniffedCluster(Cluster):
            def _make_nodes(self) -> None:  # the network is up, and no node runs yet
                for node in topology.nodes:
                    sniffers.enter_context(tcpdump(node.router_interface, captures[node.name]))
                super()._make_nodes()

        with SniffedCluster(ClusterSpec(topology), folder, adapter=adapter) as cluster:
            client = adapter.connect(topology.nodes[0], 5.0)
            for number in range(200):
                client.write("key", number)
            client.close()
            for node in topology.nodes:
                cluster.kill(node.name)
            # The dead nodes' kernels go on repeating their last words, as nobody answers: what the monitor had until
            # now is compared, once tcpdump has written at least as much and what came after it too.
            until_ns = time.time_ns()
            for _ in range(2):
                had = monitored(cluster)
                eventually(lambda had=had: captured(captures) >= had, "tcpdump having what the monitor had")
            sniffers.close()
    seen = Counter(
        identity(packet.data) for file in captures.values() for packet in read_capture(file) if to_peers(packet.data)
    )
    recorded = Counter(identity(packet.data) for packet in read_capture(folder.packets))
    assert sum(seen.values()) > 1000
    assert seen - recorded == Counter(), "packets on the wire that were not recorded"
    recorded = Counter(identity(packet.data) for packet in read_capture(folder.packets) if packet.time_ns < until_ns)
    assert sum(recorded.values()) > 1000
    assert recorded - seen == Counter(), "packets recorded that were not on the wire"


def test_a_run_without_faults_disturbs_nothing(tmp_path: Path):
    folder, results = execute(config(), tmp_path, Quiet())
    assert results.valid is Valid.YES, results.reasons
    assert results.leader_before == results.leader_after is not None
    counters = folder.read("monitor.json")
    assert counters["queue_kernel_dropped"] == counters["queue_user_dropped"] == counters["truncated"] == 0
    assert counters["recorder"]["packets"] == counters["packets"] > 0
    assert results.operations["write"].ok > 0
    assert results.checkers["invariants"].valid == results.checkers["wire"].valid == "valid"
    assert results.checkers["wire"].details["entries"] >= results.operations["write"].ok
    assert results.checkers["stores-agree"].valid == "valid"
    assert counters["recorder"]["sinks"]["messages"]["unparsed_bytes"] == 0


@pytest.mark.parametrize("nodes", [1, 9])
def test_other_sizes_run_too(nodes: int, tmp_path: Path):
    _, results = execute(config(nodes=nodes, rate=RATE), tmp_path, Quiet())
    assert results.valid is Valid.YES, results.reasons


def test_faults_are_done_and_healed_and_the_verdict_stands(tmp_path: Path):
    faults = "partial-partition@0.5s..2s,kill-leader@2.5s..3.5s"
    settings = config(faults=faults, duration_s=4.5, rate=RATE, clients=6, client_hosts=2)
    for _ in attempts(3, "no quorum answered the one probe before a fault in time"):
        folder, results = execute(settings, tmp_path, Quiet())
        assert results.valid is Valid.YES, results.reasons
        if all(fault.health_before for fault in results.faults):
            break
    cut, kill = results.faults
    assert cut.did.startswith("cut n")
    assert kill.did.startswith("killed n")
    assert all(fault.health_before and fault.health_after for fault in results.faults)
    assert results.leader_after.term > results.leader_before.term
    said = [event for event in map(orjson.loads, folder.events.read_bytes().splitlines()) if event["event"] == "status"]
    assert [event["node"] for event in said if event["role"] == "leader"][-1] == results.leader_after.leader
    assert (folder.path / "nodes" / kill.nodes[0] / "stdout.log").read_text().count("--- start") == 2


def test_transparent_nodes_know_each_other_by_their_real_addresses(tmp_path: Path):
    folder, results = execute(config(transparent=True, nodes=5, rate=RATE), tmp_path, Quiet())
    assert results.valid is Valid.YES, results.reasons
    assert results.monitor.packets > 0
    assert b"10.78." not in (folder.path / "nodes" / "n1" / "stdout.log").read_bytes()


@pytest.mark.parametrize(
    ("options", "verdict", "label"),
    [
        ({}, "valid", "consistent and unavailable where cut"),
        ({"serializable": True}, "invalid", "available and inconsistent"),
    ],
)
def test_cap_choice_of_etcd_is_seen(options: dict[str, Any], verdict: str, label: str, tmp_path: Path):
    faults = "full-partition@1s..6s"
    settings = config(options=options, faults=faults, duration_s=7.0, rate=RATE, clients=9, op_timeout_s=0.25)
    folder, results = execute(settings, tmp_path, Quiet())
    assert results.valid.value == verdict, results.sentences
    causes = [explanation.blame for explanation in results.explanations]
    assert bool(causes) == bool(options)
    assert all("(serializable=true) answers reads without a quorum" in cause for cause in causes)
    assert any("became leader" in log.read_text() for log in folder.path.glob("nodes/*/stdout.log"))
    assert results.checkers["availability"].details["label"] == label


def test_a_mistake_in_a_rules_file_is_shown_whole_and_the_refused_run_leaves_nothing_behind(tmp_path: Path):
    rules = tmp_path / "mine.py"
    rules.write_text('match = "n2->nn3 size > 200"\n\ndef packet(view):\n    return None\n')
    with pytest.raises(InputError) as caught:
        execute(config(scripts=(str(rules),)), tmp_path / "store", Quiet())
    assert all(words in str(caught.value) for words in (str(rules), "unknown host 'nn3'", "n2->nn3 size > 200"))
    assert list((tmp_path / "store").iterdir()) == []


@pytest.mark.parametrize("packets", [5, 3_000])
def test_strict_ends_the_run_at_the_first_exception_of_a_users_rule(packets: int, tmp_path: Path):
    rules = tmp_path / "mine.py"
    rules.write_text(
        "seen = 0\n\ndef packet(view):\n    global seen\n    seen += 1\n"
        f"    if seen == {packets}:\n        raise ValueError('on purpose')\n"
    )
    with pytest.raises(RaftmonError, match="on purpose"):
        execute(config(scripts=(str(rules),), strict=True, duration_s=60.0), tmp_path / "store", Quiet())
    (counters,) = (tmp_path / "store").glob("*/*/monitor.json")
    # What waits in the queue is still let go, for a second at most; 60 s would bring hundreds of thousands.
    assert packets <= orjson.loads(counters.read_bytes())["packets"] < packets + 30_000, "it ends although packets come"
