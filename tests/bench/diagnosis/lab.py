"""A live etcd cluster with writers and tcpdump, and the measurements that show a trouble's effect on the servers."""

from __future__ import annotations

import contextlib
import re
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from random import Random

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.etcd.adapter import CLIENT_PORT, PEER_PORT, EtcdAdapter
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.setup.network.namespaces import in_namespace
from raftmon.setup.util.waiting import eventually
from tests.driver.run.faults.tcpdump import tcpdump

TIMEOUT_S = 2.0


class NoEffect(Exception):
    """The servers do not show what the case is meant to show, so its captures are discarded."""


def require(holds: bool, observation: str) -> str:
    """Return the observation. Raises NoEffect with it unless the condition holds."""
    if not holds:
        raise NoEffect(observation)
    return observation


@dataclass(frozen=True)
class Load:
    """Writers that each pause for ``pause_s`` on average between two writes, through the leader or the member."""

    writers: int = 3
    pause_s: float = 0.25
    value_bytes: int = 100
    through_member: bool = False


class Lab:
    """A cluster, its first ``leader``, and the ``member`` that gets the trouble."""

    def __init__(self, cluster: Cluster, leader: str, member: str) -> None:
        assert isinstance(cluster.adapter, EtcdAdapter)
        self.cluster = cluster
        self.etcd = cluster.adapter
        self.host = cluster.topology.host
        self.leader = leader
        self.member = member

    def add_rules(self, *rules: str) -> None:
        """Add rules, in which ``{leader}`` and ``{member}`` are replaced by these nodes."""
        self.cluster.add_rules("trouble", [rule.format(leader=self.leader, member=self.member) for rule in rules])

    def run_on_member(self, *argv: str) -> None:
        """Run a command in the member's network namespace."""
        with in_namespace(self.member):
            subprocess.run(argv, check=True)

    def retry(self, request: Callable[[], object]) -> None:
        """Repeat a request until etcd accepts it."""

        def is_accepted() -> bool:
            with contextlib.suppress(Definite, Indefinite):
                request()
                return True
            return False

        eventually(is_accepted, "that etcd accepts the request", 30.0)

    @contextlib.contextmanager
    def capture(self, files: dict[str, Path]) -> Iterator[None]:
        """Run tcpdump on the peer port in each of these nodes' namespaces."""
        with contextlib.ExitStack() as stack:
            for node, file in files.items():
                with in_namespace(node):
                    stack.enter_context(tcpdump("eth0", file, "inout", f"tcp port {PEER_PORT}", buffered=True))
            yield

    @contextlib.contextmanager
    def write_meanwhile(self, load: Load, nodes: Sequence[str]) -> Iterator[None]:
        """Run the writers, which are spread over these nodes."""
        stop = threading.Event()
        threads = [
            threading.Thread(target=self._write_until, args=(stop, load, nodes[number % len(nodes)], number))
            for number in range(load.writers)
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def _write_until(self, stop: threading.Event, load: Load, node: str, number: int) -> None:
        random = Random(number)
        with contextlib.closing(self.etcd.connect(self.host(node), TIMEOUT_S)) as client:
            while not stop.wait(random.uniform(0, 2 * load.pause_s)):
                with contextlib.suppress(Definite, Indefinite):
                    client.write(f"k{random.randrange(20)}", "v" * load.value_bytes)

    def fill(self, keys: int, value_bytes: int) -> None:
        """Write that many new keys through the leader."""
        with contextlib.closing(self.etcd.connect(self.host(self.leader), 10.0)) as client:
            for number in range(keys):
                client.write(f"fill{number}", "f" * value_bytes)

    def time_write_ms(self) -> float:
        """Return the median time of three writes through the member. A failed write counts as the timeout."""
        times_s = []
        with contextlib.closing(self.etcd.connect(self.host(self.member), TIMEOUT_S)) as client:
            for _ in range(3):
                began_s = time.monotonic()
                try:
                    client.write("probe", "p")
                    times_s.append(time.monotonic() - began_s)
                except (Definite, Indefinite):
                    times_s.append(TIMEOUT_S)
        return statistics.median(times_s) * 1000

    def read_applied(self, node: str) -> int | None:
        """Return the node's applied index, or None if the node does not answer."""
        return self.etcd.applied_index(self.host(node), 1.0)

    def read_metric(self, node: str, name: str) -> float:
        """Return the sum of a Prometheus metric over its labels."""
        with contextlib.closing(HTTPConnection(self.host(node).address, CLIENT_PORT, timeout=10)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE)))

    def count_in_log(self, node: str, words: str) -> int:
        """Count the lines of the node's log that contain the words."""
        files = self.cluster.folder.node(node).glob("*.log")
        return sum(words in line for file in files for line in file.read_text(errors="replace").splitlines())

    def count_retransmissions(self, node: str) -> int:
        """Return the number of TCP segments that the node's kernel has retransmitted."""
        with in_namespace(node):
            lines = Path("/proc/thread-self/net/snmp").read_text().splitlines()
        names, values = (line.split() for line in lines if line.startswith("Tcp:"))
        return int(values[names.index("RetransSegs")])
