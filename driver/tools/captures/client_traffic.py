"""Captures the traffic between the client hosts and the nodes, and makes the run's history from it."""

from __future__ import annotations

import contextlib
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence

from raftmon.driver.analysis.applications.connections import WaitFinder
from raftmon.driver.analysis.verdict.wire import CLIENTS_CAPTURE
from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.histories.history import History
from raftmon.driver.histories.writers import write_history
from raftmon.driver.storage.config import update_config, update_settings
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import ConnectionWaitRow
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.captures.operations import Observed
from raftmon.driver.tools.captures.reader import CapturedTraffic, Clock
from raftmon.driver.tools.captures.unnamed_keys import check_unnamed_keys
from raftmon.driver.tools.captures.verdict import describe_gap, describe_uncertain
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.tcp_table import read_segment
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.python_child import module_command
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually

_SNIFFER_S = 60.0


@contextlib.contextmanager
def capture_clients(folder: RunFolder, topology: Topology) -> Iterator[None]:
    """Capture during a block. The sniffer runs on the router, so that faults on client hosts do not hit it."""
    path = folder.path / CLIENTS_CAPTURE
    interfaces = [host.router_interface for host in topology.clients]
    command = module_command("raftmon.driver.tools.captures.sniffer", str(path), *interfaces)
    sniffer = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
    try:
        eventually(lambda: path.exists() or sniffer.poll() is not None, "the capture of the clients", _SNIFFER_S)
        if not path.exists():
            raise RaftmonError(f"the capture of the clients' packets ended with exit status {sniffer.returncode}")
        yield
    finally:
        sniffer.send_signal(signal.SIGTERM)
        if sniffer.wait(_SNIFFER_S) != 0:
            update_config(folder, capture_gap="packets of the clients were not captured")


def read_connection_waits(folder: RunFolder, topology: Topology, endpoints: Sequence[str]) -> list[ConnectionWaitRow]:
    """Return the times in which a client host waited for a connection to any of the ``endpoints``."""
    finder = WaitFinder({host.name: host.address for host in topology.clients}, endpoints)
    for packet in read_capture(folder.path / CLIENTS_CAPTURE):
        if (segment := read_segment(packet.data)) is not None:
            finder.feed(segment, packet.time_ns)
    return finder.finish()


def _describe_unnamed_key(observed: Observed, history: History) -> str:
    """Describe a result that only a request which names no key explains. Empty if there is none, or a violation."""
    doubts = check_unnamed_keys(observed.strict_histories, check_safely)
    if not doubts or check_safely(RegisterChecker(), history).valid is Valid.NO:
        return ""
    return doubts[0].text


def write_traffic_history(folder: RunFolder, topology: Topology, say: Callable[[str], None]) -> None:
    """Create the history from the capture."""
    path = folder.path / CLIENTS_CAPTURE
    observed = Observed(
        names={node.address: node.name for node in topology.nodes},
        hosts={host.address: host.name for host in topology.clients},
    )
    traffic = CapturedTraffic(observed)
    traffic.read([Clock(path)])
    history, _ = observed.histories(path, closed=True)
    for sentence in traffic.sentences() + describe_uncertain(observed):
        say(sentence)

    logs = observed.log_history(path)
    if gap := describe_gap(traffic, history) or _describe_unnamed_key(observed, history):
        update_config(folder, capture_gap=Recording(folder).config.capture_gap or gap)
    # Clients that only produced and consumed records are checked as the workload "log".
    if not len(history) and len(logs):
        history = logs
        update_settings(folder, workload="log")
    if not len(history):
        update_config(folder, clients_connected=bool(traffic.servers))
    write_history(history, folder.history, "jsonl")
