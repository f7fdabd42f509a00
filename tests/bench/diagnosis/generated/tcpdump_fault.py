"""Runs the manual's tcpdump command on each member's host. It is a fault, so that a run's schedule starts it."""

from __future__ import annotations

import json
import subprocess
import time
from pathlib import Path
from random import Random

from raftmon.faults import Effect, Target
from raftmon.setup.network.namespaces import in_namespace

FILTER = "tcp port {port} or icmp or icmp6"
"""As in docs/reference/causes.md."""
REPORT = "tcpdump.json"
_BUFFERED_S = 3.0
"""tcpdump gets its packets a second late, so a capture that began late and ended at once would be empty."""


class Tcpdump:
    """Writes ``NODE.pcap`` and REPORT into a folder. Its times are CLOCK_MONOTONIC."""

    def __init__(self, name: str, folder: str = ".", port: int = 2380) -> None:
        self.name = name
        self._folder = Path(folder)
        self._filter = FILTER.format(port=port)
        self._processes: dict[str, subprocess.Popen[str]] = {}
        self._began_ns: dict[str, int] = {}

    def available(self, target: Target) -> None:
        return None

    def start(self, target: Target, random: Random) -> Effect:
        for node in target.topology.node_names():
            file = self._folder / f"{node}.pcap"
            argv = ["tcpdump", "-i", "any", "-Z", "root", "-B", "16384", "-w", file, self._filter]
            with in_namespace(node):
                self._processes[node] = subprocess.Popen(argv, stderr=subprocess.PIPE, text=True)
        for node, process in self._processes.items():
            next(line for line in process.stderr if "listening on" in line)
            self._began_ns[node] = time.monotonic_ns()
        return Effect("began to capture")

    def stop(self, target: Target) -> None:
        time.sleep(max(_BUFFERED_S - (time.monotonic_ns() - max(self._began_ns.values(), default=0)) / 1e9, 0))
        ended_ns = time.monotonic_ns()
        for process in self._processes.values():
            process.terminate()
        report = {
            node: {
                "began_ns": self._began_ns[node],
                "ended_ns": ended_ns,
                "is_whole": "\n0 packets dropped by kernel" in process.communicate()[1],
            }
            for node, process in self._processes.items()
        }
        (self._folder / REPORT).write_text(json.dumps(report))
