"""Client hosts as real processes, on this host: what they talk to lives inside them."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import textwrap
import time
from collections import Counter, defaultdict

import pytest

from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.clients.launcher import HostLauncher
from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.node import is_paused
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually


@pytest.fixture
def fleets(tmp_path):
    made = []

    def make(system="memory", *, slots=4, hosts=1, nodes=3, options=(), **rest):
        topology = Topology.star(nodes, hosts) if nodes else Topology((), Topology.star(1, hosts).clients)
        spec = ClusterSpec(topology, system=str(system), system_options=dict(options))
        load = LoadSpec(clients=slots, seed="7", **rest)
        launcher = HostLauncher(tmp_path, lambda _host, argv, **options: subprocess.Popen(argv, **options))
        fleet = ClientFleet(spec, load, tmp_path, launcher)
        made.append(fleet)
        return fleet

    yield make
    for fleet in made:
        fleet.close()
        for pid in list_pids(fleet):
            assert not os.path.exists(f"/proc/{pid}")


def list_pids(fleet):
    return [host.process.pid for host in fleet._hosts]


def run(fleet, duration_s=0.3):
    fleet.start()
    fleet.wait_connected()
    fleet.begin(time.monotonic_ns(), duration_s)
    return fleet.join()


def run_operations(fleet, least_ok=200):
    fleet.start()
    fleet.wait_connected()
    fleet.begin(time.monotonic_ns(), 3600)
    eventually(lambda: fleet.stats().ok >= least_ok, f"{least_ok} successful operations", 60)
    fleet.stop()
    return fleet.join()


def events(tmp_path):
    return [json.loads(line) for line in (tmp_path / "history.jsonl").read_text().splitlines()]


def system_file(tmp_path, client_body):
    path = tmp_path / "mine.py"
    path.write_text(
        "import os, time\n"
        "from raftmon.adapters.base import Definite, Indefinite\n"
        "class Mine:\n"
        "    name = 'mine'\n"
        "    def command(self, node, topology, folder): raise NotImplementedError\n"
        "    def ready(self, node, topology, timeout_s): return True\n"
        "    def connect(self, node, timeout_s): return Client()\n"
        "class Client:\n"
        "    def read(self, key): return None\n"
        "    def write(self, key, value): pass\n"
        "    def cas(self, key, expected, new): pass\n"
        "    def close(self): pass\n" + textwrap.indent(textwrap.dedent(client_body), "    ")
    )
    return path


@pytest.mark.slow
def test_every_event_is_paired_and_counted(fleets, tmp_path):
    stats = run_operations(fleets())
    seen = events(tmp_path)
    kinds = Counter(event["type"] for event in seen)
    assert kinds["invoke"] == kinds["ok"] + kinds["fail"] + kinds["info"] > 100
    assert (kinds["ok"], kinds["fail"], kinds["info"]) == (stats.ok, stats.fail, stats.info)
    assert set(stats.nodes) == {"n1", "n2", "n3"}
    assert stats.all_p50_ms > 0


@pytest.mark.slow
def test_several_hosts_share_the_slots_and_one_history(fleets, tmp_path):
    run(fleets("nothing", hosts=2, slots=5))
    seen = events(tmp_path)
    where = defaultdict(set)
    for event in seen:
        if event["type"] == "invoke":
            where[event["host"]].add(event["process"])
    assert dict(where) == {"c1": {0, 2, 4}, "c2": {1, 3}}
    assert len({event["index"] for event in seen}) == len(seen)


@pytest.mark.slow
def test_a_process_does_one_thing_at_a_time_and_no_id_comes_back_after_info(fleets, tmp_path):
    run_operations(fleets(options={"lie": "timeout-lost", "lie_probability": 0.2}))
    ended, busy = set(), set()
    for event in sorted(events(tmp_path), key=lambda event: (event["time_ns"], event["type"] == "invoke")):
        process = event["process"]
        assert process not in ended
        if event["type"] == "invoke":
            assert process not in busy
            busy.add(process)
        else:
            busy.remove(process)
            if event["type"] == "info":
                ended.add(process)
    assert ended
    assert {process % 4 for process in ended} <= {0, 1, 2, 3}


@pytest.mark.slow
def test_pinned_clients_talk_to_that_node_alone(fleets):
    assert set(run(fleets("nothing", pin="n2")).nodes) == {"n2"}


@pytest.mark.slow
def test_a_system_without_nodes_runs(fleets, tmp_path):
    assert run(fleets(nodes=0)).ok > 0
    assert {event["node"] for event in events(tmp_path) if event["type"] == "invoke"} == {"memory"}


@pytest.mark.slow
def test_a_rate_is_kept_and_not_passed(fleets, tmp_path):
    run_operations(fleets("nothing", rate=200.0))

    # Each of the four clients has an operation due every 20 ms. It may be late, but skips none and is never early.
    calls = [event for event in events(tmp_path) if event["type"] == "invoke"]
    assert all(call["time_ns"] >= call["due_ns"] for call in calls)
    due_ns = [[call["due_ns"] for call in calls if call["process"] == slot] for slot in range(4)]
    assert {later - earlier for own in due_ns for earlier, later in itertools.pairwise(own)} == {20_000_000}


@pytest.mark.slow
def test_all_hosts_begin_when_told_and_not_before(fleets, tmp_path):
    fleet = fleets("nothing", hosts=2)
    fleet.start()
    fleet.wait_connected()
    at_ns = time.monotonic_ns() + 300_000_000
    fleet.begin(at_ns, 0.2)
    fleet.join()
    times = [event["time_ns"] for event in events(tmp_path)]
    assert min(times) >= at_ns
    assert max(event["time_ns"] for event in events(tmp_path) if event["type"] == "invoke") < at_ns + 200_000_000


@pytest.mark.slow
def test_stop_ends_a_run_that_would_go_on(fleets):
    fleet = fleets("memory")
    fleet.start()
    fleet.wait_connected()
    fleet.begin(time.monotonic_ns(), 3600)
    while fleet.stats().ok == 0:
        time.sleep(0.01)
    fleet.stop()
    assert fleet.join().ok > 0


@pytest.mark.slow
def test_the_invocation_of_an_operation_that_never_ends_is_in_the_history_and_stays_open(fleets, tmp_path):
    path = system_file(tmp_path, "def write(self, key, value): time.sleep(3600)")
    parameters = {"reads": 0, "writes": 1, "cas": 0}
    stats = run(fleets(path, parameters=parameters, op_timeout_s=0.2, slots=2))
    assert [event["type"] for event in events(tmp_path)] == ["invoke", "invoke"]
    assert stats.open == 2


def test_a_host_that_is_killed_is_an_error_with_its_name(fleets):
    fleet = fleets("memory")
    fleet.start()
    fleet.wait_connected()
    fleet.begin(time.monotonic_ns(), 60)
    os.kill(list_pids(fleet)[0], signal.SIGKILL)
    with pytest.raises(RaftmonError, match="client host c1 ended with status -9"):
        fleet.join()


@pytest.mark.slow
def test_a_host_that_has_done_its_work_and_does_not_go_costs_no_run(fleets, tmp_path, monkeypatch):
    monkeypatch.setattr("raftmon.driver.run.clients.fleet._JOIN_SLACK_S", 0.3)
    path = system_file(tmp_path, "def close(self): import atexit; atexit.register(time.sleep, 3600)")
    assert run(fleets(path)).ok == sum(event["type"] == "ok" for event in events(tmp_path)) > 0


@pytest.mark.slow
def test_a_host_that_crashes_is_an_error_with_its_last_words(fleets, tmp_path):
    path = system_file(tmp_path, "def read(self, key): os.write(2, b'the disk is on fire'); os._exit(3)")
    fleet = fleets(path)
    fleet.start()
    with pytest.raises(RaftmonError, match=r"(?s)status 3.*the disk is on fire"):
        fleet.wait_connected()


@pytest.mark.slow
def test_a_node_that_never_answers_is_named_with_the_reason(fleets, tmp_path, monkeypatch):
    path = system_file(tmp_path, "def read(self, key): raise Definite('nobody home')")
    monkeypatch.setattr("raftmon.driver.run.clients.fleet.choose_connect_timeout_s", lambda _spec: 0.3)
    fleet = fleets(path)
    fleet.start()
    with pytest.raises(RaftmonError, match=r"4 of 4 clients got no answer.*n1: Definite: nobody home"):
        fleet.wait_connected()


@pytest.mark.slow
def test_what_an_adapter_prints_does_not_confuse_the_driver(fleets, tmp_path):
    path = system_file(tmp_path, "def read(self, key): print('hello', end='', flush=True)")
    assert run(fleets(path)).ok > 0


@pytest.mark.slow
def test_hosts_end_when_the_driver_is_gone(fleets):
    fleet = fleets("memory")
    fleet.start()
    fleet.wait_connected()
    process = fleet._hosts[0].process
    process.stdin.close()
    assert process.wait(10) == 0


@pytest.mark.slow
def test_the_lies_told_are_in_the_runs_folder(fleets, tmp_path):
    run_operations(fleets(options={"lie": "lost-write,phantom-read", "lie_probability": 0.2}))
    lies = [json.loads(line) for line in (tmp_path / "lies.jsonl").read_text().splitlines()]
    assert {lie["lie"] for lie in lies} == {"lost-write", "phantom-read"}
    done = {(event["process"], event["f"], event["key"], str(event["value"])) for event in events(tmp_path)}
    for lie in lies:
        f = "write" if lie["lie"] == "lost-write" else "read"
        assert (lie["process"], f, lie["key"], str(lie["value"])) in done


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"system": "mongo"}, "unknown system 'mongo'"),
        ({"workload": "ledger"}, "unknown workload 'ledger'"),
        ({"pin": "n9"}, r"unknown node 'n9' \(available: n1, n2, n3"),
        ({"pin": "c1"}, "unknown node 'c1'"),
        ({"hosts": 2}, "lives inside one client host: use --client-hosts 1"),
        ({"slots": 1, "hosts": 2}, "every host needs at least one client"),
        ({"arrival": "bursty"}, "unknown arrival 'bursty' .available: uniform, poisson"),
        ({"options": {"lie": "white"}}, "knows no lie 'white'; it knows stale-read"),
        ({"options": {"size": 3}}, "has no option 'size'; it has lie"),
        ({"system": "etcd", "nodes": 0}, "needs at least one node"),
    ],
)
def test_what_cannot_run_is_refused_before_anything_starts(fleets, changes, words):
    with pytest.raises(InputError, match=words):
        fleets(**changes)


@pytest.mark.slow
def test_each_planned_operation_is_sent_or_counted_as_unsent(fleets, tmp_path):
    slow = system_file(tmp_path, "def write(self, key, value): time.sleep(0.05)\n")
    stats = run(fleets(slow, slots=3, rate=1000, workload="uniform"), 0.3)
    assert stats.unsent > 200
    assert stats.unsent + sum(event["type"] == "invoke" for event in events(tmp_path)) == 300


@pytest.mark.slow
def test_a_stall_of_a_host_is_in_the_events(fleets, tmp_path):
    fleet = fleets(rate=100)
    fleet.start()
    fleet.wait_connected()
    fleet.begin(time.monotonic_ns(), 3600)
    eventually(lambda: fleet.stats().ok, "an operation", 60)

    (pid,) = list_pids(fleet)
    os.kill(pid, signal.SIGSTOP)
    eventually(lambda: is_paused(pid), "the stall")
    time.sleep(0.5)
    stalled_ns = time.monotonic_ns()
    os.kill(pid, signal.SIGCONT)
    fleet.stop()
    fleet.join()
    assert any(stall.contains(stalled_ns) for stall in Recording.open(tmp_path).log.client_stalls)


@pytest.mark.slow
def test_the_soft_limit_of_open_files_does_not_limit_the_clients(tmp_path):
    def launch(_host, argv, **options):
        return subprocess.Popen(["sh", "-c", 'ulimit -Sn 64; exec "$@"', "sh", *argv], **options)

    greedy = system_file(tmp_path, "def __init__(self): self.pipes = [os.pipe() for _ in range(20)]\n")
    spec = ClusterSpec(Topology.star(3), system=str(greedy))
    load = LoadSpec(clients=4, seed="7", rate=100)
    with contextlib.closing(ClientFleet(spec, load, tmp_path, HostLauncher(tmp_path, launch))) as fleet:
        assert run_operations(fleet, 1).ok
