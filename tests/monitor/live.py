"""A router, its hosts and a real monitor for the tests of this folder; inside a sandbox only."""

import contextlib
import socket
import struct
import subprocess
import threading
import time
from pathlib import Path

import orjson
from pyroute2 import IPRoute

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.control.client import wait_until_ready
from raftmon.setup.network.firewall import Firewall
from raftmon.setup.network.namespaces import Network, in_namespace, set_sysctls
from raftmon.setup.process.forking import start_program
from raftmon.setup.topology import Topology

PORT = 2380
_RTAX_RTO_MIN = 13  # linux/rtnetlink.h


def until(condition, timeout_s=15.0):
    """Wait until ``condition()`` is true, and give its value."""
    deadline = time.monotonic() + timeout_s
    while not (value := condition()):
        assert time.monotonic() < deadline, f"{condition} did not come true in {timeout_s} s"
        time.sleep(0.005)
    return value


class Live:
    """``nodes`` hosts around a monitored router; ``client`` talks to the monitor."""

    def __init__(self, folder: Path, nodes=2, transparent=False, **options):
        self.folder = folder
        self.topology = Topology.star(nodes, 1, transparent=transparent)
        self.options = options
        self._stack = contextlib.ExitStack()
        self.process = None

    def __enter__(self):
        self.network = self._stack.enter_context(Network(self.topology))
        self._stack.enter_context(Firewall(self.topology, 0, ipv6=self.network.has_ipv6, wanted_clients=True))
        config = MonitorConfig.of_topology(
            self.topology, self.folder, monotonic_ns=time.monotonic_ns(), wall_ns=time.time_ns(), **self.options
        )
        path = self.folder / "monitor-config.json"
        path.write_bytes(config.to_json())
        self.process = start_program("raftmon.monitor", [str(path)], stderr=subprocess.PIPE, text=True)
        self._stack.callback(self._end)
        self.client = wait_until_ready(self.folder / "monitor.sock", "test", 60, lambda: self.process.poll() is None)
        return self

    def __exit__(self, *_):
        self._stack.close()

    def _end(self):
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        self.process.stderr.close()

    def finish(self):
        """Stop the monitor; its counters."""
        self.client.stop()
        assert self.process.wait(30) == 0
        return orjson.loads((self.folder / "monitor.json").read_bytes())

    def recorder_pid(self):
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        (pid,) = [
            int(pid) for pid in children if b"raftmon.monitor.recorder" in Path(f"/proc/{pid}/cmdline").read_bytes()
        ]
        return pid

    def connect(self, source="n1", target="n2", port=PORT, timeout_s=10.0):
        """A TCP connection from ``source`` to the address its peers know ``target`` under; both ends."""
        node = self.topology.host(target)
        with in_namespace(target):
            listening = socket.create_server((node.address, port))
        with listening:
            with in_namespace(source):
                shown = node.address if source.startswith("c") else node.presented
                dialled = socket.create_connection((shown, port), timeout=timeout_s)
            accepted, _ = listening.accept()
        for end in (dialled, accepted):
            end.settimeout(timeout_s)
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return dialled, accepted

    def datagrams(self):
        """A UDP socket on n1, connected to the address that n2 is known under, and the one on n2 that hears it."""
        with in_namespace("n2"):
            receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            receiver.bind((self.topology.host("n2").address, PORT))
        with in_namespace("n1"):
            sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            sender.connect((self.topology.host("n2").presented, PORT))
        for end in (sender, receiver):
            end.settimeout(10)
        return sender, receiver

    def kernel_counter(self, host, section, name):
        """One counter of ``/proc/net/snmp`` or ``netstat`` in a host's namespace."""
        with in_namespace(host):
            text = Path("/proc/thread-self/net/snmp").read_text() + Path("/proc/thread-self/net/netstat").read_text()
        rows = [line.split() for line in text.splitlines() if line.startswith(f"{section}:")]
        return int(rows[1][rows[0].index(name)])

    def packets(self, *fields, where=""):
        """The record as tshark reads it: one tuple a packet."""
        return tshark(self.folder / "packets.pcapng", *fields, where=where)


def tshark(path, *fields, where=""):
    command = ["tshark", "-r", path, "-o", "ip.check_checksum:TRUE", "-o", "tcp.check_checksum:TRUE", "-T", "fields"]
    command += ["-Y", where] if where else []
    for field in fields:
        command += ["-e", field]
    found = subprocess.run(command, capture_output=True, text=True, check=True)
    return [tuple(line.split("\t")) for line in found.stdout.splitlines()]


def echo(accepted):
    """Send back, on a thread, what arrives."""

    def serve():
        with contextlib.suppress(OSError):
            while data := accepted.recv(1 << 16):
                accepted.sendall(data)
            accepted.shutdown(socket.SHUT_WR)

    threading.Thread(target=serve, daemon=True).start()


def exchange(dialled, data):
    """Send ``data`` and read as much back. An echo stalls if nobody reads meanwhile, and the buffers are small."""
    sender = threading.Thread(target=dialled.sendall, args=(data,), daemon=True)
    sender.start()
    got = b""
    while len(got) < len(data):
        piece = dialled.recv(1 << 16)
        assert piece, "the other end hung up"
        got += piece
    sender.join()
    return got


def exchange_many(dialled):
    """Exchange so many packets that one preemption of the monitor does not decide its time at p99."""
    for _ in range(500):
        exchange(dialled, b"x")


def postpone_retransmissions(*namespaces):
    """Let new connections of these hosts send no data twice within a minute, for tests that count packets.

    Otherwise TCP repeats the last segment of a burst if the monitor has no CPU for a few ms, and any after 200 ms.
    """
    metrics = {"rto_min": 60_000, "lock": 1 << _RTAX_RTO_MIN}
    for namespace in namespaces:
        with in_namespace(namespace), IPRoute() as netlink:
            set_sysctls(ipv4__tcp_early_retrans=0)
            (route,) = netlink.get_default_routes(socket.AF_INET)
            netlink.route("replace", dst="default", gateway=route.get_attr("RTA_GATEWAY"), metrics=metrics)


def retransmitted(connection):
    """How many segments a connection has retransmitted (tcp_info.tcpi_total_retrans)."""
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104)
    return struct.unpack_from("I", info, 100)[0]
