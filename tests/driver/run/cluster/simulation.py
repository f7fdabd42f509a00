"""Runs the real ``Cluster`` with real processes and signals. Network, firewall, disks, monitor and time are fakes."""

import contextlib
import copy
import os
import signal
import subprocess
from functools import partial
from types import SimpleNamespace

from raftmon.driver.run.cluster import lifecycle
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder, json_lines
from raftmon.setup.process.node import NodeProcess
from tests.driver.run.cluster.fake_monitor import FakeMonitor, FakeMonitorProcess
from tests.driver.run.cluster.fake_system import FakeSystem

NODES = ["n1", "n2", "n3"]
START_TIMEOUT_S = 20.0
CRASH = signal.SIGUSR1  # it leaves no core file


def read_events(folder, name):
    return [event for event in json_lines(folder.events) if event["event"] == name]


def list_node_events(cluster):
    """Return the log's events about nodes, such as ``n1 killed``."""
    events = json_lines(cluster.folder.events)
    return [event["event"].replace("node", event["node"]) for event in events if "node" in event]


def leave_hosts_alone(monkeypatch):
    """Let kills and starts work on nodes that have no network namespaces."""
    monkeypatch.setattr("raftmon.driver.run.cluster.cluster.silence_toward_nodes", lambda _host: None)
    monkeypatch.setattr(lifecycle, "power_on", lambda _host: None)


class SimulatedNode(NodeProcess):
    """Listens from ``listens_at_s`` on, and is polled without real pauses."""

    def __init__(self, simulation, *arguments, beside):
        super().__init__(*arguments, clock=simulation.time.monotonic, beside=beside)
        self._simulation = simulation

    def count_listeners(self):
        return int(self._simulation.time.elapsed_s >= self._simulation.listens_at_s)

    def wait_ready(self, ask, timeout_s, **options):
        super().wait_ready(ask, timeout_s, poll_s=0, **options)


class Simulation:
    """``steps`` lists what was started and stopped, and ``messages`` what the user reads.

    ``processes`` and ``environments`` are those of the latest program on each host.
    """

    def __init__(self, store, monkeypatch, virtual_time):
        self.time = virtual_time
        self.system = FakeSystem(virtual_time)
        self.monitor = FakeMonitor()
        self.monitor_process = None
        self.firewall_options = None
        self.listens_at_s = 0
        self.steps = []
        self.messages = []
        self.processes = {}
        self.environments = {}
        self._store = store
        self._cleanup = contextlib.ExitStack()
        self._cleanup.callback(self.monitor.signals.close)

        monkeypatch.setattr("raftmon.setup.network.namespaces.Network", lambda _topology: self._hold("network"))
        leave_hosts_alone(monkeypatch)
        monkeypatch.setattr(lifecycle, "Firewall", self._make_firewall)
        monkeypatch.setattr(lifecycle, "MonitorProcess", self._make_monitor_process)
        monkeypatch.setattr(lifecycle, "NodeDisk", self._make_disk)
        monkeypatch.setattr(lifecycle, "NodeProcess", partial(SimulatedNode, self))
        monkeypatch.setattr(lifecycle, "system", self._make_adapter)
        monkeypatch.setattr(lifecycle, "with_server", lambda _system, server, options: {**options, "server": server})

    def create(self, network=None, **options):
        """Return a cluster of three nodes and a spare, which has not started. ``options`` are the spec's."""
        options.setdefault("start_timeout_s", START_TIMEOUT_S)
        spec = ClusterSpec.star(len(NODES), spares=1, adapter=self.system, **options)
        folder = RunFolder.create(self._store, "run")
        return Cluster(spec, folder, adapter=self.system, say=self.messages.append, network=network)

    def start(self, **options):
        """Return a cluster that runs until the end of the test."""
        return self._cleanup.enter_context(self.create(**options))

    def close(self):
        self._cleanup.close()

    def popen(self, host, argv, **options):
        process = subprocess.Popen(argv, **{"start_new_session": True, **options})
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)
        self.processes[host] = process
        self.environments[host] = options.get("env")
        self.steps.append(f"start {host}")
        return process

    def list_running(self):
        return [host for host, process in self.processes.items() if process.poll() is None]

    def crash(self, node):
        self.processes[node].send_signal(CRASH)
        self.await_end(node)

    def await_end(self, node):
        """Wait without reaping the process, so that the cluster has to find its end."""
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, self.processes[node].pid, os.WEXITED | os.WNOWAIT)

    @contextlib.contextmanager
    def _hold(self, name):
        self.steps.append(f"{name} up")
        yield self
        self.steps.append(f"{name} down")

    def _make_firewall(self, _topology, _queue, **options):
        self.firewall_options = options
        return self._hold("firewall")

    def _make_monitor_process(self, _folder, options, _log, on_death):
        self.monitor_process = FakeMonitorProcess(self.monitor, self.steps, options, on_death)
        return self.monitor_process

    def _make_disk(self, data, seed):
        node = data.parent.name

        def unmount():
            assert node not in self.list_running(), "the disk is in use"
            self.steps.append(f"unmount {node}")

        return SimpleNamespace(seed=seed, open=lambda: self.steps.append(f"mount {node}"), close=unmount)

    def _make_adapter(self, name, options):
        self.steps.append(f"new adapter of {name}")
        adapter = copy.copy(self.system)
        adapter.options = options
        return adapter
