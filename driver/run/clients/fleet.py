"""The client hosts of a run, as the driver controls them."""

from __future__ import annotations

import contextlib
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import IO, Any

import orjson

from raftmon.adapters.hooks import hooks, nodes_needed
from raftmon.driver.run.clients.host_config import HostConfig
from raftmon.driver.run.clients.latency import percentile_ms
from raftmon.driver.run.clients.launcher import HostLauncher
from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.driver.storage.client_counts import FleetStats, NodeCounts
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.workloads.registry import check_fail_over, workload
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.user_code import UserCodeFailed
from raftmon.setup.process.limits import start_limit_s
from raftmon.setup.process.python_child import wait_until_ended
from raftmon.setup.topology import NODE_NET, Host
from raftmon.setup.util.eventlog import EventLog, open_event_log
from raftmon.setup.util.events import ClientsStalled

_TAIL_BYTES = 4096
_CONNECT_S = 20.0


class HostProcess:
    """The process of one client host, and its latest message of each kind (see host.py)."""

    def __init__(self, config: HostConfig, process: subprocess.Popen[bytes], log: Path) -> None:
        self.config = config
        self.process = process
        self.log = log
        self.connected = threading.Event()
        self.done = threading.Event()
        self.ended = threading.Event()
        self.latencies: Counter[int] = Counter()
        self.lock = threading.Lock()
        self._latest_messages: dict[str, dict[str, Any]] = {}
        threading.Thread(target=self._read, name=f"read-{config.host}", daemon=True).start()

    def latest(self, event: str) -> dict[str, Any]:
        """Return the latest message of this kind. Empty if there is none."""
        return self._latest_messages.get(event, {})

    def _read(self) -> None:
        """Process the host's JSON lines until it closes its output. This runs in a thread."""
        output: IO[bytes] | None = self.process.stdout
        assert output is not None
        for line in output:
            with contextlib.suppress(KeyError, ValueError):  # output of an adapter
                match orjson.loads(line):
                    case {"event": str()} as message:
                        self._receive(message)
        self.ended.set()
        self.connected.set()  # wakes up wait_connected, which then finds that the host has ended

    def _receive(self, message: dict[str, Any]) -> None:
        event = message["event"]
        with self.lock:
            if event == "stats":
                # JSON has turned the numbers of the buckets into strings.
                message["latencies"] = Counter({int(bucket): count for bucket, count in message["latencies"].items()})
                self.latencies.update(message["latencies"])
            self._latest_messages[event] = message

        if event == "connected":
            self.connected.set()
        elif event == "done":
            self.done.set()
        elif event == "stalled":
            length_ns = message["stop_ns"] - message["start_ns"]
            self._events.record(ClientsStalled(time_ns=message["start_ns"], host=self.config.host, length_ns=length_ns))

    @cached_property
    def _events(self) -> EventLog:
        return open_event_log(RunFolder(Path(self.config.folder)).events, "driver")

    def tell(self, order: dict[str, Any]) -> None:
        """Send an order. If the process is gone, this does nothing: ``check`` reports it."""
        stream = self.process.stdin
        assert stream is not None
        with contextlib.suppress(OSError, ValueError):
            stream.write(orjson.dumps(order) + b"\n")
            stream.flush()

    def check(self) -> None:
        """Raise RaftmonError if the host failed or ended too early, and UserCodeFailed if the adapter caused it."""
        if failed := self.latest("error"):
            if failed.get("users"):  # the user's code or input failed; the message is complete without the log
                raise UserCodeFailed(failed["error"])
            raise RaftmonError(f"client host {self.config.host} failed: {failed['error']}{self._quote_log()}")
        if self.ended.is_set() and not self.done.is_set():
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(1)
            status = self.process.returncode
            raise RaftmonError(f"client host {self.config.host} ended with status {status}{self._quote_log()}")

    def _quote_log(self) -> str:
        try:
            text = self.log.read_bytes()[-_TAIL_BYTES:].decode(errors="replace").strip()
        except OSError:
            return ""
        return f"\nend of {self.log}:\n{text}" if text else f" (nothing in {self.log})"


_JOIN_SLACK_S = 5.0
_CHECK_INTERVAL_S = 0.25
_BUSY_S = 30.0
"""How much longer the last operations may take on an overloaded machine."""


def choose_connect_timeout_s(spec: ClusterSpec) -> float:
    """Return how long clients may wait for their first responses. It grows with the time that nodes have to start."""
    timeout_s = max(_CONNECT_S, start_limit_s(spec.start_timeout_s) / 3)
    return spec.topology.allow_for_latency(timeout_s, round_trips=30)


def host_configs(spec: ClusterSpec, load: LoadSpec, folder: Path) -> list[HostConfig]:
    """Return one configuration per client host. Raises InputError if the load is impossible.

    The clients' slots are distributed evenly over the topology's client hosts, and over the nodes that they use.
    """
    topology = spec.topology
    names = [host.name for host in topology.clients]
    if not names or load.clients < len(names):
        raise InputError(f"{load.clients} clients on {len(names)} client hosts: every host needs at least one client")
    adapter = spec.make_adapter()
    if hooks(adapter).one_host and len(names) > 1:
        raise InputError(f"the system {spec.system} lives inside one client host: use --client-hosts 1")
    work = workload(load.workload, load.parameters)  # checks the parameters
    if load.fail_over:
        check_fail_over(work)

    nodes = topology.nodes
    if not nodes:
        if nodes_needed(adapter):
            raise InputError(f"the system {spec.system} needs at least one node")
        nodes = (Host(adapter.name, 0, NODE_NET),)  # for the history; no client connects to it
    targets = load.select_nodes([node.name for node in nodes])

    connect_timeout_s = choose_connect_timeout_s(spec)
    configs = []
    for number, name in enumerate(names):
        slots = list(range(number, load.clients, len(names)))
        node_by_slot = {slot: targets[slot % len(targets)] for slot in slots}
        configs.append(
            HostConfig(
                host=name,
                host_number=number,
                hosts=len(names),
                slots=slots,
                targets=node_by_slot,
                nodes=nodes,
                folder=str(folder),
                load=load,
                system=spec.system,
                system_options=spec.system_options,
                connect_timeout_s=connect_timeout_s,
                round_trip_s=topology.round_trip_s,
            )
        )
    return configs


class ClientFleet:
    """The client hosts: call ``start``, ``wait_connected``, ``begin``, ``stats`` at any time, ``stop`` and ``join``.

    ``folder`` is the run's, for the history. Every method may raise RaftmonError, with the end of the failed host's
    log. ``close`` never raises.
    """

    def __init__(self, spec: ClusterSpec, load: LoadSpec, folder: Path, launcher: HostLauncher) -> None:
        self._load = load
        self._launcher = launcher
        self._configs = host_configs(spec, load, folder)
        self._hosts: list[HostProcess] = []
        self._deadline_ns = 0

    def start(self) -> None:
        """Start the processes. They need some time to be ready, so the nodes may still be starting."""
        for config in self._configs:
            self._hosts.append(
                HostProcess(config, self._launcher.start(config), self._launcher.locate_log(config.host))
            )

    def wait_connected(self, check: Callable[[], None] = lambda: None) -> None:
        """Connect all clients, and wait until each has received a response from its node.

        The hosts' own timeout is ``connect_timeout_s``. ``check`` is called a few times per second and may raise.
        """
        limit_s = self._configs[0].connect_timeout_s + _JOIN_SLACK_S
        deadline = time.monotonic() + limit_s
        self._broadcast({"op": "connect"})

        for host in self._hosts:
            while True:
                left_s = max(0.0, deadline - time.monotonic())
                if host.connected.wait(min(_CHECK_INTERVAL_S, left_s)) or time.monotonic() >= deadline:
                    break
                check()
            if not host.connected.is_set():
                raise RaftmonError(f"client host {host.config.host} was not connected within {limit_s:g} s")
            host.check()

    def refusals(self) -> dict[str, str]:
        """Return the errors of nodes that refuse clients, though others serve them. Call it once all are connected."""
        return {
            node: reason for host in self._hosts for node, reason in host.latest("connected").get("refused", {}).items()
        }

    def left_out(self) -> list[str]:
        """Return a message for each capability that the workload does without. Known once all clients are connected."""
        return sorted({sentence for host in self._hosts for sentence in host.latest("connected").get("left_out", ())})

    def begin(self, at_ns: int, duration_s: float) -> None:
        """Let all clients begin at ``at_ns`` (CLOCK_MONOTONIC), and end ``duration_s`` later."""
        self._deadline_ns = at_ns + int(duration_s * 1e9)
        self._broadcast({"op": "begin", "at_ns": at_ns, "duration_s": duration_s})

    def stats(self) -> FleetStats:
        """Return the results so far, which may be half a second old."""
        self._check()
        return self._sum_stats()

    def _sum_stats(self) -> FleetStats:
        """Add up the latest reports of all client hosts. Latencies are histograms of the successful operations."""
        total = FleetStats()
        recent_latencies = Counter[int]()
        all_latencies = Counter[int]()
        for host in self._hosts:
            with host.lock:
                all_latencies.update(host.latencies)
                if stats := host.latest("stats"):
                    for name, counts in stats["nodes"].items():
                        total.nodes.setdefault(name, NodeCounts()).add(NodeCounts(**counts))
                    if stats["interval_s"]:
                        total.ok_per_s += sum(stats["latencies"].values()) / stats["interval_s"]
                    recent_latencies.update(stats["latencies"])
                    total.raised = total.raised or stats["raised"]
                total.open += host.latest("done").get("open", 0)
                total.unsent += host.latest("done").get("unsent", 0)

        for node in total.nodes.values():
            total.ok += node.ok
            total.fail += node.fail
            total.conflicts += node.conflicts
            total.info += node.info
        total.p50_ms, total.p99_ms = percentile_ms(recent_latencies, (0.5, 0.99))
        total.all_p50_ms, total.all_p99_ms = percentile_ms(all_latencies, (0.5, 0.99))
        return total

    def stop(self) -> None:
        """Start no more operations. Those in progress end within their timeout or stay open."""
        self._deadline_ns = time.monotonic_ns()
        self._broadcast({"op": "stop"})

    def end_within(self, seconds: float) -> FleetStats:
        """Stop, kill the hosts that have not ended after ``seconds``, and return the last counts. Never raises."""
        end_s = time.monotonic() + seconds
        with contextlib.suppress(RaftmonError):
            self.stop()
        for host in self._hosts:
            host.ended.wait(max(0.0, end_s - time.monotonic()))
        self.close()
        return self._sum_stats()

    def join(self) -> FleetStats:
        """Wait until all hosts have ended, kill those that do not, and return the last counts.

        Raises RaftmonError if a host had not finished its work.
        """
        end_s = self._deadline_ns / 1e9 + self._load.op_timeout_s + _JOIN_SLACK_S
        for host in self._hosts:
            host.ended.wait(max(0.1, end_s - time.monotonic()))
            host.check()
            try:
                wait_until_ended(host.process, _JOIN_SLACK_S if host.done.is_set() else _BUSY_S)
            except subprocess.TimeoutExpired:
                if host.done.is_set():  # everything is written; only its library keeps the process alive
                    host.process.kill()
                    continue
                self.close()
                raise RaftmonError(f"client host {host.config.host} did not end in time and was killed") from None
        return self.stats()

    def close(self) -> None:
        """Kill the processes that are still running. Never raises, and may be called twice."""
        for host in self._hosts:
            with contextlib.suppress(OSError):
                if host.process.poll() is None:
                    host.process.kill()
                wait_until_ended(host.process, 5)
            for stream in (host.process.stdin, host.process.stdout):
                # Closing a pipe would block while the reading thread still uses it.
                if stream is not None and host.ended.wait(1):
                    with contextlib.suppress(OSError):
                        stream.close()

    def _broadcast(self, order: dict[str, Any]) -> None:
        self._check()
        for host in self._hosts:
            host.tell(order)

    def _check(self) -> None:
        for host in self._hosts:
            host.check()
