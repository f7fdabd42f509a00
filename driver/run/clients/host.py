"""Runs one client host: its threads, and the JSON lines that it exchanges with the driver.

It waits for a newline on stdin, which says that its configuration is written. Then it reads ``{"op": "connect"}``,
``{"op": "begin", "at_ns": …, "duration_s": …}`` and ``{"op": "stop"}`` from stdin. The end of stdin also means stop. It
writes ``connected`` once, ``stats`` every 500 ms (counts since the start, and latencies since the last line),
``stalled`` after each stall, ``done`` at the end, and ``error`` if raftmon itself failed. Times are CLOCK_MONOTONIC, in
ns.
"""

from __future__ import annotations

import functools
import gc
import os
import resource
import selectors
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.base import Client, Definite, open_client
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.run.clients.host_config import HostConfig
from raftmon.driver.run.clients.node_choice import NodeChooser
from raftmon.driver.run.clients.stalls import StallDetector
from raftmon.driver.run.clients.worker import ClientThread, StartSignal
from raftmon.driver.storage.client_counts import NodeCounts
from raftmon.driver.workloads.registry import fit_to_system, workload
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_USAGE, RaftmonError
from raftmon.setup.plugins.user_code import place_in_user_code, with_place
from raftmon.setup.process.limits import uncollected
from raftmon.setup.redaction import format_traceback
from raftmon.setup.topology import Host
from raftmon.setup.util.background import run_in_background

FLUSH_S = 0.04
_SOON_S = 0.004  # how long it waits for an order while clients connect, which delays the whole run
STATS_NS = 500_000_000
GRACE_S = 0.5  # added to the timeout of the operations
_MAX_LINE = 1 << 16
_WANTED_FILES = 1 << 16  # the usual limit of 1,024 is too low for many clients
_STDIN = 0
_STDOUT = 1
_STDERR = 2
_FIND_THE_LEADER = " (a client that must look for the leader gets all nodes: connect(node, timeout_s, topology))"


def main(arguments: Sequence[str]) -> int:
    """Run the host whose configuration has the path ``arguments[0]``. Without the driver's newline, do nothing."""
    os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the whole group; the driver decides when to stop
    if not os.read(_STDIN, 1):
        return 0
    return run_host(HostConfig.read(Path(arguments[0])))


def run_host(config: HostConfig) -> int:
    """Run the client host that ``config`` describes, and return the exit status. End the process if a thread hangs."""
    output = os.dup(_STDOUT)
    os.dup2(_STDERR, _STDOUT)  # an adapter's output goes to the log, not between the JSON lines
    usual_files, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(usual_files, min(_WANTED_FILES, most_files)), most_files))

    host = _Host(config, output)
    try:
        host.prepare()
        status = host.run()
    except RaftmonError as error:
        # "users" tells the driver that the user's code or input is at fault.
        host.say({"event": "error", "error": str(error), "users": error.exit_status == EXIT_USAGE})
        status = error.exit_status
    except Exception as error:
        is_in_user_code = place_in_user_code(error) is not None
        host.say(
            {
                "event": "error",
                "error": with_place(error) if is_in_user_code else format_traceback(),
                "users": is_in_user_code,
            }
        )
        status = EXIT_USAGE if is_in_user_code else EXIT_INTERNAL

    if any(worker.is_alive() for worker in host.workers):  # it hangs in C code, and cannot be joined
        sys.stderr.flush()
        os._exit(status)
    return status


class _Host:
    """The main thread: reads orders, writes events, and reports statistics."""

    def __init__(self, config: HostConfig, output: int) -> None:
        self._config = config
        self._output = output
        self._output_lock = threading.Lock()
        self._writer = EventWriter(Path(config.folder) / "history.jsonl", config.host_number, config.hosts)
        self._start_signal = StartSignal()
        self.workers: list[ClientThread] = []
        self._selector = selectors.DefaultSelector()
        self._selector.register(_STDIN, selectors.EVENT_READ)
        os.set_blocking(_STDIN, False)
        self._partial_line = b""
        self._reported_ns = time.monotonic_ns()
        self._reported_buckets: Counter[int] = Counter()
        self._should_connect = False
        self._begun = False

    def prepare(self) -> None:
        """Make the clients, while the nodes are starting."""
        config = self._config
        load = config.load
        adapter = system(config.system, config.system_options)
        hooks(adapter).use_folder(Path(config.folder))
        with uncollected():
            hooks(adapter).client_class()  # imports its library

        work = workload(load.workload, load.parameters)
        fit_to_system(work, adapter)

        def connect_to(node: Host, timeout_s: float = load.op_timeout_s) -> Client:
            return open_client(adapter, node, timeout_s, config.topology)

        connect = {node.name: functools.partial(connect_to, node) for node in config.nodes}
        chooser = NodeChooser(load.select_nodes(list(connect))) if load.fail_over else None
        self.workers = [
            ClientThread(config, slot, connect, work, self._writer, self._start_signal, chooser)
            for slot in config.slots
        ]

        gc.freeze()  # imports and set-up are not garbage
        gc.set_threshold(50_000, 20, 100)

    def say(self, message: dict[str, Any]) -> None:
        """Send a line to the driver. If the driver is gone, the host stops."""
        try:
            line = orjson.dumps({"host": self._config.host, "time_ns": time.monotonic_ns(), **message})
            with self._output_lock:
                os.write(self._output, line + b"\n")
        except BrokenPipeError:
            self._start_signal.stop()

    def run(self) -> int:
        """Connect the clients when the driver orders it, let them work, and report the end. Return the exit status."""
        while not self._should_connect and not self._start_signal.stopped:
            self._poll()  # the nodes may still be starting
        for worker in self.workers:
            worker.start()
        if not self._wait_connected():
            self.say({"event": "done", "open": 0})
            return 0

        refused = {worker.node: worker.refused for worker in self.workers if worker.refused}
        left_out = sorted({sentence for worker in self.workers for sentence in worker.left_out})
        self.say({"event": "connected", "refused": refused, "left_out": left_out})

        # A thread watches, because the main thread also waits for the disk, which the clients do not.
        with run_in_background(StallDetector(self._report_stall).watch, "stalls"):
            self._wait_for_workers()
        self._start_signal.stop()
        self._check_workers()
        self._writer.flush()
        self._send_stats()
        unsent = sum(worker.count_unsent() for worker in self.workers)
        self.say({"event": "done", "open": sum(worker.is_alive() for worker in self.workers), "unsent": unsent})
        return 0

    def _report_stall(self, start_ns: int, stop_ns: int) -> None:
        if self._begun and stop_ns > self._start_signal.begin_ns:
            self.say({"event": "stalled", "start_ns": start_ns, "stop_ns": stop_ns})

    def _wait_for_workers(self) -> None:
        """Handle orders until the workers have ended. An operation that hangs stays open in the history."""
        grace_ns = int((self._config.load.op_timeout_s + GRACE_S) * 1e9)
        give_up_ns: int | None = None
        while any(worker.is_alive() for worker in self.workers):
            self._poll()
            now_ns = time.monotonic_ns()
            is_past_deadline = self._begun and now_ns >= self._start_signal.deadline_ns
            if give_up_ns is None and (self._start_signal.stopped or is_past_deadline):
                give_up_ns = now_ns + grace_ns
            if give_up_ns is not None and now_ns >= give_up_ns:
                return

    def _wait_connected(self) -> bool:
        """Wait until all clients are connected. Return False if the host is stopped first. Raises RaftmonError."""
        give_up_ns = time.monotonic_ns() + int(self._config.connect_timeout_s * 1e9)
        while not self._start_signal.stopped:
            self._poll(_SOON_S)
            waiting = [worker for worker in self.workers if not worker.connected.is_set()]
            if not waiting:
                return True
            if time.monotonic_ns() >= give_up_ns:
                first = waiting[0]
                was_refused = first.connect_error.startswith(Definite.__name__)
                advice = _FIND_THE_LEADER if was_refused else ""
                raise RaftmonError(
                    f"client host {self._config.host}: {len(waiting)} of {len(self.workers)} clients got no answer in "
                    f"{self._config.connect_timeout_s:g} s; the first from {first.node}: {first.connect_error}"
                    f"{advice}"
                )
        return False

    def _poll(self, patience_s: float = FLUSH_S) -> None:
        """Wait briefly for the driver's orders. Then flush the history, check the workers, and send due statistics."""
        if not self._selector.get_map():  # stdin has ended
            time.sleep(patience_s)
        elif self._selector.select(patience_s):
            self._read_orders()

        self._writer.flush()
        self._check_workers()
        if time.monotonic_ns() - self._reported_ns >= STATS_NS:
            self._send_stats()

    def _read_orders(self) -> None:
        """Execute the driver's orders, which are JSON lines on stdin. The end of stdin means stop."""
        data = os.read(_STDIN, _MAX_LINE)
        if not data:
            self._selector.unregister(_STDIN)
            self._start_signal.stop()
            return

        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        for line in lines:
            order = orjson.loads(line)
            if order["op"] == "connect":
                self._should_connect = True
            elif order["op"] == "begin":
                self._start_signal.open(order["at_ns"], order["at_ns"] + int(order["duration_s"] * 1e9))
                self._begun = True
            elif order["op"] == "stop":
                self._start_signal.stop()

    def _check_workers(self) -> None:
        for worker in self.workers:
            if worker.failure is not None:
                raise worker.failure

    def _send_stats(self) -> None:
        """Report the counts since the start, and the histogram of latencies since the last report."""
        nodes: dict[str, NodeCounts] = {}
        buckets: Counter[int] = Counter()
        for worker in self.workers:
            for node, counts in worker.counts.items():
                nodes.setdefault(node, NodeCounts()).add(counts)
            buckets.update(worker.buckets.copy())

        new_latencies = {str(number): count for number, count in (buckets - self._reported_buckets).items()}
        self._reported_buckets = buckets
        now_ns = time.monotonic_ns()
        interval_s = (now_ns - self._reported_ns) / 1e9
        self._reported_ns = now_ns

        raised = next((worker.session.raised for worker in self.workers if worker.session.raised), "")
        self.say(
            {"event": "stats", "nodes": nodes, "latencies": new_latencies, "interval_s": interval_s, "raised": raised}
        )
