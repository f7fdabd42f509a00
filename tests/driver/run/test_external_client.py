"""A program of the user is the clients of a run: its traffic is the history."""

from __future__ import annotations

import json
import sys

import pytest

from raftmon.driver.cli import main
from raftmon.driver.cli.run import parser
from raftmon.driver.cli.run_options import config_of
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import options_of
from raftmon.driver.storage.results import RunFacts
from raftmon.monitor.recorder.message_sink import MessageSink
from raftmon.monitor.recorder.pipe import RecordedPacket
from raftmon.setup.topology import Link
from tests.driver.analysis.results.test_outages import list_outages
from tests.support.command_line import raftmon

PROGRAM = """
import os, time
import etcd3
hosts = [one.split(":") for one in os.environ["RAFTMON_ENDPOINTS"].split(",")]
clients = [etcd3.client(host=host, port=int(port), timeout=5) for host, port in hosts]
made = clients[0].transactions
clients[0].transaction(compare=[made.mod("new") == 0], success=[made.put("new", "1")], failure=[])
ends = time.monotonic() + 4
number = 0
while time.monotonic() < ends:
    number += 1
    clients[number % 3].put("x", str(number))
    assert clients[(number + 1) % 3].get("x")[0] == str(number).encode()
"""


@pytest.mark.servers
def test_its_traffic_is_checked(tmp_path):
    program = tmp_path / "load.py"
    program.write_text(PROGRAM)
    options = ["--fault", "slow-links(5ms)@1s..2s", "--duration", 4, "--store", tmp_path / "store", "--json"]
    done = raftmon("run", "--server", "etcd@3.4.23", "--client", f"{sys.executable} {program}", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    found = json.loads(done.stdout)
    assert found["operations"]["write"]["ok"] > 10
    assert found["operations"]["read"]["ok"] > 10
    assert found["operations"]["cas"]["ok"] == 1  # a key that must not exist
    assert found["faults"][0]["did"]
    again = raftmon("check", f"{found['path']}/clients.pcapng", "--closed")
    assert again.returncode == 0, again.stdout


@pytest.mark.servers
def test_a_command_that_is_none(tmp_path):
    done = raftmon("run", "--client", "'", "--store", tmp_path)
    assert (done.returncode, "give a command as for a shell" in done.stderr) == (64, True)


FAILS_ON_C2 = """
import os, sys
import etcd3
host = os.environ["RAFTMON_HOST"]
client = etcd3.client(*os.environ["RAFTMON_ENDPOINTS"].split(",")[0].split(":"))
client.put("x", "the same value")
client.get("x")
sys.exit("broken" if host == "c2" else 0)
"""


@pytest.mark.servers
def test_a_failed_instance_is_not_a_failure_of_the_cluster(tmp_path):
    (tmp_path / "app.py").write_text(FAILS_ON_C2)
    options = ["--instances", 2, "--duration", 200, "--fault", "none", "--json"]
    done = raftmon("run", "--client", f"{sys.executable} app.py", *options, cwd=tmp_path)

    assert done.returncode == 1, done.stdout + done.stderr
    results = json.loads(done.stdout)
    assert results["verdicts"] == {"application": "invalid", "cluster": "valid"}
    assert results["operations"]["write"]["ok"] == 2
    assert "c2 exited with status 1" in results["checkers"]["application"]["sentence"]
    assert "clients/c2/stdout.log" in results["explanations"][0]["blame"]
    assert raftmon("check", cwd=tmp_path).returncode == 1
    assert "--trust" in raftmon("run", "--replay", "latest", cwd=tmp_path).stderr


@pytest.mark.servers
def test_a_program_that_hangs_is_stopped(tmp_path):
    options = ["--client-timeout", 1, "--nodes", 1, "--fault", "none", "--json"]
    done = raftmon("run", "--client", "sleep 1000", *options, cwd=tmp_path)
    assert done.returncode == 2, done.stdout + done.stderr
    assert json.loads(done.stdout)["verdicts"]["application"] == "unknown"


@pytest.mark.servers
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--client ./missing", "there is no program"),
        ("--instances 2", "give --client"),
        ("--client-user nobody", "give --client"),
        ("--client true --client-user no-body", "there is no user 'no-body'"),
        ("--client true --instances 0", "1 to 64"),
        ("--fault pause-holder", "give --client"),
        ("--client true --fault kill-c2", "no client host c2"),
        ("--client true --client-hosts 2 --fault kill-c2", "no program runs on c2"),
    ],
)
def test_an_impossible_run_starts_nothing(tmp_path, capsys, line, message):
    assert main(["run", *line.split(), "--store", str(tmp_path), "--seed", "1"]) == 64
    assert message in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("line", "commands", "timeout_s"),
    [
        ("--client a --client-hosts 3", "a", 3600),
        ("--client a --duration 30", "a", 90),
        ("--client a --instances 1 --client-user nobody", "a", None),
        ("--client a --client b --instances 2 --client-timeout 2m", "aabb", 120),
    ],
)
def test_options_select_instances_and_their_limit(line, commands, timeout_s):
    config = config_of(parser().parse_args([*line.split(), "--server", sys.executable, "--seed", "1"]))
    assert config.instance_commands == list(commands)
    assert config.client_timeout_s == timeout_s
    assert config_of(parser().parse_args(options_of(config))) == config


@pytest.mark.parametrize(("latency_ms", "outage_count"), [(5, 0), (2000, 1)])
def test_an_idle_application_has_no_outage(latency_ms, outage_count):
    millisecond_ns = 10**6
    first = Operation(0, "write", "x", 1, 0, 1_000_400, Outcome.OK)
    second = Operation(0, "read", "x", 1, (3000 - latency_ms) * millisecond_ns, 3000 * millisecond_ns, Outcome.OK)
    facts = RunFacts(began_ns=0, ended_ns=3000 * millisecond_ns)
    assert len(list_outages(History([first, second]), {"programs": ["app"]}, facts)) == outage_count


def test_a_cut_client_leaves_no_gap_between_nodes(tmp_path):
    sink = MessageSink(tmp_path / "messages.sqlite", skipped_hosts=["c1"])
    for link in (Link("c1", "n1"), Link("n1", "c1"), Link("n1", "n2")):
        sink.packet(RecordedPacket(1, 1, link, bytes(40), "", True, None))
    assert sink.close()["packets"] == 1


WAITS_THROUGH_AN_OUTAGE = """
import os, socket, subprocess, time
assert os.getuid() != 0
def connects():
    with socket.socket() as probe:
        return probe.connect_ex(("n1", 2379)) == 0
while connects():
    time.sleep(0.05)
while not connects():
    time.sleep(0.05)
subprocess.run(["etcdctl", "--endpoints=n1:2379", "--command-timeout=60s", "lease", "grant", "5"], check=True)
"""


@pytest.mark.servers
def test_a_program_without_reads_and_writes_is_told_its_outage(tmp_path):
    (tmp_path / "app.py").write_text(WAITS_THROUGH_AN_OUTAGE)
    options = ["--client-user", "nobody", "--nodes", 1, "--fault", "kill-all@2s..8s", "--duration", 10, "--json"]
    done = raftmon("run", "--client", f"{sys.executable} -S app.py", *options, cwd=tmp_path)

    results = json.loads(done.stdout)
    assert results["verdicts"] == {"application": "valid", "cluster": "unknown"}
    assert any("kill-all" in outage["during"] for outage in results["outages"])
    assert "served no client for" in raftmon("timeline", cwd=tmp_path).stdout
    assert results["reasons"] == []
    assert "read and wrote no key" in results["checkers"]["assumptions"]["sentence"]


@pytest.mark.parametrize("programs", [(), ("a", "b")])
def test_the_topology_delays_packets_between_programs(programs):
    config = RunConfig(server=sys.executable, faults="none", client_hosts=2, link_latency_ms=5, programs=programs)
    assert ("latency-2: c1->c2 or c2->c1 delay 5ms" in make_plan(config).placement.rules) == bool(programs)
