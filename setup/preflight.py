"""Runs the probes of ``raftmon doctor``, and recommends fixes from the kernel's error and the machine's settings.

Each probe tries one thing that a run needs, in a temporary child process or sandbox. It returns its result as one line,
or raises OSError or RaftmonError. Nothing is changed on the host. Probes that depend on a failed one are skipped.
"""

from __future__ import annotations

import contextlib
import errno
import multiprocessing
import os
import selectors
import shutil
import socket
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Literal

from raftmon.setup.binaries import servers
from raftmon.setup.errors import RaftmonError
from raftmon.setup.network.firewall import Firewall
from raftmon.setup.network.namespaces import Network, in_namespace
from raftmon.setup.network.nfqueue import (
    BURST_BYTES,
    NetfilterQueue,
    ResentPacket,
    bind_queue,
    content_can_be_replaced,
    find_socket_limit,
    has_room_for_bursts,
)
from raftmon.setup.network.nftables import PassingLinks, kernel_can
from raftmon.setup.process import sandbox_init
from raftmon.setup.process.refusals import CONTAINER_OPTIONS, advise_on_modules, diagnose, name_raftmon
from raftmon.setup.process.refusals import Facts as Facts
from raftmon.setup.process.sandbox_init import CLONE_NEWNET, CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWUSER
from raftmon.setup.topology import Topology
from raftmon.setup.util import syscalls

_LONGEST_PROBE_S = 30.0


@dataclass(frozen=True, slots=True)
class HostProbe:
    """One thing to try. Raftmon cannot run if an ``essential`` probe fails."""

    name: str
    do: Callable[[], str]
    essential: bool = True


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The result of a probe: a line of text, or the error and its errno (0 if it has none)."""

    works: bool
    words: str
    errno: int = 0


def _try(do: Callable[[], str]) -> ProbeResult:
    """Run a probe, and turn any exception into a failed result with the errno of its cause."""
    try:
        return ProbeResult(True, do())
    except OSError as error:
        return ProbeResult(False, error.strerror or str(error), error.errno or 0)
    except Exception as error:  # a probe that breaks is an answer too
        cause = error.__cause__
        return ProbeResult(False, str(error), (cause.errno or 0) if isinstance(cause, OSError) else 0)


def _collect_from_child(run: Callable[[Callable[[ProbeResult], None]], object], count: int) -> list[ProbeResult]:
    """Call ``run(send)`` in a forked child, and return up to ``count`` results that it sends within the timeout."""
    receiver, sender = multiprocessing.Pipe(duplex=False)

    def work() -> None:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2)  # silence stderr, because the results report the errors
        run(sender.send)

    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    sender.close()

    results: list[ProbeResult] = []
    deadline = time.monotonic() + _LONGEST_PROBE_S
    with receiver, contextlib.suppress(EOFError):
        while len(results) < count and receiver.poll(max(0.0, deadline - time.monotonic())):
            results.append(receiver.recv())
    child.kill()
    child.join()
    return results


def ask(probe: HostProbe) -> ProbeResult:
    """Run a probe in a child process, which may change its namespaces."""
    answers = _collect_from_child(lambda send: send(_try(probe.do)), 1)
    return answers[0] if answers else ProbeResult(False, "it gave no answer in time")


def ask_in_sandbox(probes: Sequence[HostProbe]) -> list[ProbeResult]:
    """Run probes one after another in a new sandbox. Results after its death or a timeout are missing."""

    def run(send: Callable[[ProbeResult], None]) -> None:
        def body() -> None:
            for probe in probes:
                send(_try(probe.do))

        sandbox_init.run(body)

    return _collect_from_child(run, len(probes))


_QUEUE = 0
_TOPOLOGY = Topology.star(2, client_hosts=0)
_MIN_FREE_MB = 500
_SLOW_SYNC_MS = 50.0
_SYNCS = 20
_LOG_GROUP = 77
_UNUSED_ADDRESS = "127.77.0.1"


def _user_flag() -> int:
    """Return CLONE_NEWUSER if it is needed, and 0 for a root user that can create namespaces without it."""

    def try_without_user_namespace() -> str:
        sandbox_init.make_namespaces(CLONE_NEWNET)
        return "made"

    return 0 if os.geteuid() == 0 and ask(HostProbe("", try_without_user_namespace)).works else CLONE_NEWUSER


def _probe_user_namespace() -> str:
    if not _user_flag():
        return "not needed: root may make all others"
    sandbox_init.make_namespaces(CLONE_NEWUSER)
    return f"user {os.geteuid()} inside"


def _make_namespace_probe(flag: int, kind: str) -> Callable[[], str]:
    """Return a probe that creates a namespace (a CLONE_NEW* flag), and checks that /proc/self/ns/KIND has changed."""

    def do() -> str:
        before = os.readlink(f"/proc/self/ns/{kind}")
        sandbox_init.make_namespaces(flag | _user_flag())
        # A new pid namespace applies only to the children of this process.
        link = "pid_for_children" if kind == "pid" else kind
        try:
            after = os.readlink(f"/proc/self/ns/{link}")
        except FileNotFoundError:  # pid_for_children does not exist before the first child
            after = "new"
        if after == before:
            raise RaftmonError("the kernel agreed, but the namespace is the old one")
        return "made"

    return do


def _probe_private_mounts() -> str:
    """Try the sandbox's mounts in new namespaces."""
    sandbox_init.make_namespaces(CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET | _user_flag())

    def mount() -> str:
        sandbox_init.mount_private()
        return "/proc and /run are private, loopback is up"

    # This runs in a child, because only children are in the new pid namespace.
    answer = ask(HostProbe("", mount))
    if not answer.works:
        raise OSError(answer.errno, answer.words)
    return answer.words


def _probe_veth() -> str:
    with Network(_TOPOLOGY) as network:
        return f"two hosts and a router; IPv6 {'too' if network.has_ipv6 else 'is not in this kernel'}"


def _probe_iptables() -> str:
    """Try to install the firewall with both backends, and return which of them work."""
    working = []
    reasons = []
    for backend, name in (("iptc", "python-iptables (legacy tables)"), ("restore", "iptables-restore")):
        try:
            with Network(_TOPOLOGY), Firewall(_TOPOLOGY, _QUEUE, backend=backend):  # type: ignore[arg-type]
                working.append(name)
        except RaftmonError as error:
            reasons.append(str(error))
    if not working:
        raise RaftmonError("; ".join(dict.fromkeys(reasons)))
    return f"{' and '.join(working)} work{'' if len(working) > 1 else 's'}"


@contextlib.contextmanager
def _queue(judge: Callable[[Any], None]) -> Iterator[Any]:
    """Set up a test network whose packets go to ``judge``, and yield its bound queue."""
    queue = NetfilterQueue()
    with Network(_TOPOLOGY), Firewall(_TOPOLOGY, _QUEUE):
        try:
            bind_queue(queue, _QUEUE, judge)
        except OSError as error:
            raise RaftmonError(f"the queue cannot be opened: {error}") from error
        try:
            yield queue
        finally:
            queue.unbind()


def _rewrite_addresses(packet: Any) -> None:
    """Change the destination from 10.78.x.x to 10.77.x.x, and the source in reverse. Every checksum stays valid."""
    data = bytearray(packet.get_payload())
    data[13] += 1  # the second byte of the source address
    data[17] -= 1  # the second byte of the destination address
    # In a user namespace, the kernel may drop a changed packet, so it is sent through a raw socket instead.
    chosen = packet if content_can_be_replaced() else ResentPacket(packet, _send)
    chosen.set_payload(bytes(data))
    chosen.accept()


def _send(packet: bytes) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        raw.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))


def _probe_raw_sockets() -> str:
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW):
        return "packets can be sent as they are"


def _probe_queue() -> str:
    """Send one datagram through the queue to a presented address, and return the result as text."""
    count = 0

    def judge(packet: Any) -> None:
        nonlocal count
        count += 1
        _rewrite_addresses(packet)

    target = _TOPOLOGY.host("n2")
    with _queue(judge) as queue:
        with in_namespace("n2"):
            server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        with in_namespace("n1"):
            client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        with server, client:
            server.bind((target.address, 2380))
            server.setblocking(False)
            client.sendto(b"raftmon", (target.presented, 2380))
            _drain(queue, lambda: _received(server))
    return f"{count} packet queued, rewritten and delivered"


def _received(server: socket.socket) -> bool:
    with contextlib.suppress(BlockingIOError):
        return bool(server.recv(99))
    return False


def _drain(queue: Any, done: Callable[[], bool]) -> None:
    """Run the queue until ``done()`` is true. Raises RaftmonError after five seconds."""
    deadline = time.monotonic() + 5
    with selectors.DefaultSelector() as selector:
        selector.register(queue.get_fd(), selectors.EVENT_READ)
        while not done():
            if time.monotonic() > deadline:
                raise RaftmonError("the packets never arrived")
            if selector.select(0.02):
                queue.run(block=False)


def _probe_tcp() -> str:
    """Exchange 100 messages over TCP, rewritten both ways, and return the time per round trip as text."""
    target = _TOPOLOGY.host("n2")
    round_trip_us: list[float] = []
    with _queue(_rewrite_addresses) as queue:
        with in_namespace("n2"):
            listening = socket.create_server((target.address, 2380))

        def serve() -> None:
            with listening, listening.accept()[0] as accepted:
                while data := accepted.recv(99):
                    accepted.sendall(data)

        def exchange() -> None:
            with in_namespace("n1"):
                client = socket.create_connection((target.presented, 2380), timeout=5)
            with client:
                began = time.monotonic()
                for _ in range(100):
                    client.sendall(b"raftmon")
                    client.recv(99)
                round_trip_us.append((time.monotonic() - began) * 1e6 / 100)

        threads = [threading.Thread(target=job, daemon=True) for job in (serve, exchange)]
        for thread in threads:
            thread.start()
        _drain(queue, lambda: not threads[1].is_alive())
    if not round_trip_us:
        raise RaftmonError("the connection under the presented address failed")
    return f"rewritten both ways, {round_trip_us[0]:.0f} us per round trip"


def _probe_socket_buffers() -> str:
    limit = find_socket_limit()
    if limit is None:
        return "as large as the monitor asks for"
    size = f"net.core.rmem_max allows {limit >> 10:,} KiB"
    if limit < BURST_BYTES:
        raise RaftmonError(f"{size}: a burst of large values can overflow the queue, which disturbs the times")
    return size


def _probe_forwarding() -> str:
    """Say whether the kernel can forward links without rules. Raise RaftmonError if all packets are queued."""
    if not kernel_can():
        raise RaftmonError(f"Linux {os.uname().release} is older than 5.18: every packet is queued")
    try:
        # The networks are 10.77 and 10.78. Creating the table is the test.
        PassingLinks(
            real=bytes([10, 77]), presented=bytes([10, 78]), group=_LOG_GROUP, at_once=1, call=_UNUSED_ADDRESS
        ).close()
    except PermissionError as error:
        raise RaftmonError("this kernel lets no sandbox of this user change packets: every packet is queued") from error
    if not has_room_for_bursts():
        raise RaftmonError("the socket buffers are too small for its copies: every packet is queued")
    return "links without rules are left to the kernel"


def _probe_server() -> str:
    installed = [binary.spec for _, binary in servers.available() if binary is not None]
    if not installed:
        raise RaftmonError("no server binary is installed")
    return f"{', '.join(installed)} in {servers.cache_folder()}"


def _probe_disk(folder: Path) -> str:
    """Check that a folder has enough free space, and fast enough syncs."""
    free_mb = shutil.disk_usage(folder).free // 1_000_000
    with tempfile.NamedTemporaryFile(dir=folder, prefix=".raftmon-doctor-") as file:
        began = time.monotonic()
        for _ in range(_SYNCS):
            file.write(b"x" * 4096)
            file.flush()
            os.fdatasync(file.fileno())
        sync_ms = (time.monotonic() - began) * 1000 / _SYNCS

    if free_mb < _MIN_FREE_MB:
        raise OSError(errno.ENOSPC, f"{free_mb} MB free in {folder}")
    if sync_ms > _SLOW_SYNC_MS:
        raise RaftmonError(f"one fdatasync takes {sync_ms:.0f} ms in {folder}: the slow disk will cause elections")
    return f"{free_mb / 1000:.0f} GB free, {sync_ms:.1f} ms per fdatasync"


def _probe_store(folder: Path) -> str:
    """Check that a folder can hold a run's control socket. One that Windows shares with Linux cannot."""
    with (
        tempfile.TemporaryDirectory(dir=folder, prefix=".raftmon-doctor-") as scratch,
        contextlib.chdir(scratch),  # a socket's path has at most 107 bytes
        socket.socket(socket.AF_UNIX) as listener,
    ):
        listener.bind("monitor.sock")
    return f"sockets work in {folder}"


def _probe_system_calls() -> str:
    os.close(syscalls.memfd_create("raftmon-doctor"))
    pidfd = syscalls.pidfd_open(os.getpid())
    try:
        syscalls.pidfd_send_signal(pidfd, 0)
    finally:
        os.close(pidfd)
    return "memfd_create, pidfd_open and pidfd_send_signal work"


OUTSIDE: tuple[HostProbe, ...] = (
    HostProbe("user namespace", _probe_user_namespace),
    HostProbe("network namespace", _make_namespace_probe(CLONE_NEWNET, "net")),
    HostProbe("mount namespace", _make_namespace_probe(CLONE_NEWNS, "mnt")),
    HostProbe("pid namespace", _make_namespace_probe(CLONE_NEWPID, "pid")),
    HostProbe("private mounts", _probe_private_mounts),
    HostProbe("system calls", _probe_system_calls, essential=False),
    HostProbe("server binary", _probe_server, essential=False),
)
IN_SANDBOX: tuple[HostProbe, ...] = (
    HostProbe("veth pairs", _probe_veth),
    HostProbe("iptables", _probe_iptables),
    HostProbe("raw sockets", _probe_raw_sockets),
    HostProbe("NFQUEUE", _probe_queue),
    HostProbe("presented TCP", _probe_tcp),
    HostProbe("socket buffers", _probe_socket_buffers, essential=False),
    HostProbe("kernel forwarding", _probe_forwarding, essential=False),
)


State = Literal["ok", "warning", "failed", "skipped"]
_NAMESPACES = ("user namespace", "network namespace", "mount namespace", "pid namespace", "private mounts")
_KERNEL = {
    "user namespace": "CONFIG_USER_NS",
    "network namespace": "CONFIG_NET_NS",
    "mount namespace": "CONFIG_NAMESPACES",
    "pid namespace": "CONFIG_PID_NS",
}
_MODULES = {
    "veth pairs": ("veth", "CONFIG_VETH"),
    "iptables": ("iptable_mangle xt_NFQUEUE nf_tables nft_compat", "CONFIG_IP_NF_MANGLE or CONFIG_NFT_COMPAT"),
    "NFQUEUE": ("nfnetlink_queue xt_NFQUEUE", "CONFIG_NETFILTER_NETLINK_QUEUE, CONFIG_NETFILTER_XT_TARGET_NFQUEUE"),
    "presented TCP": ("nfnetlink_queue xt_NFQUEUE", "CONFIG_NETFILTER_NETLINK_QUEUE"),
}


@dataclass(frozen=True, slots=True)
class ProbeReport:
    """One line of the doctor: what was tried, the result, and what to change if it failed."""

    name: str
    state: State
    words: str
    advice: str = ""


def advice(name: str, answer: ProbeResult, facts: Facts) -> str:
    """Return what to change on this machine so that the probe ``name`` works."""
    if name == "system calls":
        return "use Linux 5.3 or newer, and allow these calls in the container's seccomp profile"
    if name in _NAMESPACES:
        return diagnose(answer.errno, facts, _KERNEL.get(name, "namespaces")).format_line()
    if name in _MODULES:
        text = advise_on_modules(*_MODULES[name], facts)
        return f"{text}; also start the container with {CONTAINER_OPTIONS[facts.root]}" if facts.container else text
    if name == "raw sockets":
        return (
            f"the monitor needs CAP_NET_RAW{': start the container with --cap-add NET_RAW' if facts.container else ''}"
        )
    if name == "server binary":
        return f"run `{name_raftmon()} servers install etcd`, or give --server the path of one"
    if name == "socket buffers":
        host = "the container's host" if facts.container else "the host"
        return f"nothing need be changed, but root of {host} can run `sysctl net.core.rmem_max={BURST_BYTES}`"
    if name == "kernel forwarding":
        return "nothing need be changed, but runs are faster as root, or with large socket buffers and --transparent"
    if name == "disk":
        return "free some space, or run in a folder on a faster disk with more room"
    if name == "store":
        if answer.errno in (errno.EACCES, errno.EROFS, errno.ENOTDIR):
            return "run in a folder that you can write, or give --store one"
        if answer.errno in (errno.ENOSPC, errno.EDQUOT):
            return "free some space, or give --store a folder with more room"
        return "a run makes a socket in its store: give --store a folder on a Linux file system"
    return ""


def examine(
    outside: Sequence[HostProbe] = OUTSIDE,
    in_sandbox: Sequence[HostProbe] = IN_SANDBOX,
    facts: Facts | None = None,
    asking: Callable[[HostProbe], ProbeResult] = ask,
    asking_in_sandbox: Callable[[Sequence[HostProbe]], list[ProbeResult]] = ask_in_sandbox,
) -> list[ProbeReport]:
    """Run the essential probes, then those in a sandbox if one is possible, then the optional ones.

    Return a report for each. Causes come before their consequences in this order.
    """
    facts = Facts.read() if facts is None else facts
    essential = [probe for probe in outside if probe.essential]
    optional = [probe for probe in outside if not probe.essential]

    findings = [_make_report(probe, asking(probe), facts) for probe in essential]
    if all(finding.state == "ok" for finding in findings):
        answers = asking_in_sandbox(in_sandbox)
        findings += [_make_report(probe, answer, facts) for probe, answer in zip(in_sandbox, answers, strict=False)]
        unanswered = in_sandbox[len(answers) :]
        if unanswered:
            fatal, *not_reached = unanswered
            findings.append(ProbeReport(fatal.name, "failed", "the sandbox died or hung at it", "please report this"))
            findings += [ProbeReport(probe.name, "skipped", "not reached") for probe in not_reached]
    else:
        findings += [ProbeReport(probe.name, "skipped", "there is no sandbox to try it in") for probe in in_sandbox]
    return findings + [_make_report(probe, asking(probe), facts) for probe in optional]


def examine_store(store: Path) -> list[ProbeReport]:
    """Try a store, or the folder in which it would be made. Return a report for each probe."""
    folder = next(filter(os.path.exists, (store.absolute(), *store.absolute().parents)))
    probes = [HostProbe("store", partial(_probe_store, folder), essential=True)]
    if folder.is_dir() and os.access(folder, os.W_OK):  # otherwise the store's probe fails
        probes.insert(0, HostProbe("disk", partial(_probe_disk, folder), essential=False))
    return [_make_report(probe, ask(probe), Facts.read()) for probe in probes]


def _make_report(probe: HostProbe, answer: ProbeResult, facts: Facts) -> ProbeReport:
    if answer.works:
        return ProbeReport(probe.name, "ok", answer.words)
    return ProbeReport(
        probe.name, "failed" if probe.essential else "warning", answer.words, advice(probe.name, answer, facts)
    )


def fit(findings: Sequence[ProbeReport]) -> bool:
    """Whether raftmon can run here. Warnings do not matter."""
    return all(finding.state in ("ok", "warning") for finding in findings)
