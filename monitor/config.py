"""Defines the monitor's configuration, an immutable value that is stored as JSON next to the run."""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import free_memory
from raftmon.setup.topology import CLIENT_NET, Link, Topology
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers

MONITOR_CONFIG_FILE = "monitor-config.json"
MODES = ("presented", "transparent", "attach")

INJECT_MARK = 0x52414654
"""The firewall mark ("RAFT") of everything that the monitor sends itself. An attached monitor's rules let it pass."""
_MIN_BACKLOG = 64 << 20
_MAX_BACKLOG = 1 << 30


@dataclass(frozen=True, slots=True)
class MonitoredHost:
    """One end of a link. ``presented`` is the address that its peers know, None if that is the real ``address``.

    ``port`` is required if several hosts share an address (loopback). Otherwise, it is the port of the cluster's
    protocol. ``address6`` and ``presented6`` are the IPv6 addresses, None if the host has none.
    """

    name: str
    address: str
    presented: str | None = None
    port: int | None = None
    address6: str | None = None
    presented6: str | None = None


def names_by_address(hosts: Sequence[MonitoredHost]) -> dict[str, str]:
    """Return the name of the host at each address, and at each ``IP:port`` if hosts share an address (loopback)."""
    shared = Counter(host.address for host in hosts)
    names = {host.address if shared[host.address] == 1 else f"{host.address}:{host.port}": host.name for host in hosts}
    return names | {host.presented: host.name for host in hosts if host.presented}  # peers name each other so


@dataclass(frozen=True, slots=True)
class MonitorConfig:
    """The configuration of the monitor process. ``control`` is the path of its control socket.

    - ``rules``: the initial rules, as lines or JSON objects. ``scripts``: the paths of rules files
    - ``setup_rules``: the names of those ``rules`` that are raftmon's own
    - ``first_leader``: the node that raftmon will make the leader, for which initial rules about roles wait
    - ``rule_options``: the options of the rules files, each as ``NAME=VALUE``
    - ``strict``: end the run at the first exception in user code
    - ``peers``: what the other nodes see of a rule's kill that does not choose
    - ``malformed``: ``accept`` or ``drop`` malformed packets
    - ``copy_range``: the maximum number of bytes of a packet that the kernel copies to the monitor
    - ``queue_max_len``: the maximum length of the kernel queue with held packets. ``hold_max``: that of held ones
    - ``monotonic_ns``, ``wall_ns``: the same instant on both clocks
    - ``decode``: the system whose messages the recorder decodes, or None. ``codecs``: the paths of further codecs
    - ``leave_to_kernel``: let the kernel forward links without rules, and queue whole segments, if it can
    - ``wanted_clients``: queue only those client packets that concern a rule. The monitor marks them
    - ``mtu``: the size of the largest packet between the hosts. ``tls``: the nodes are known to talk TLS
    """

    queue: int
    hosts: tuple[MonitoredHost, ...]
    folder: str
    control: str
    monotonic_ns: int
    wall_ns: int
    mode: str = "presented"
    seed: str = "0"
    rules: tuple[str | Mapping[str, Any], ...] = ()
    scripts: tuple[str, ...] = ()
    strict: bool = False
    record: bool = True
    decode: str | None = None
    codecs: tuple[str, ...] = ()
    leave_to_kernel: bool = False
    wanted_clients: bool = False
    malformed: str = "accept"
    queue_max_len: int = 65_536
    copy_range: int = 65_535
    hold_max: int = 32_768
    # An eighth of the free memory: a leader may flood a follower that was cut off with hundreds of MB in a second.
    record_backlog_bytes: int = field(
        default_factory=lambda: min(max(_MIN_BACKLOG, (free_memory() or 0) // 8), _MAX_BACKLOG)
    )
    task_limit_s: float = 10.0
    rule_options: tuple[str, ...] = ()
    mtu: int = 1500
    tls: bool = False
    setup_rules: tuple[str, ...] = ()
    peers: Peers = DEFAULT_PEERS
    first_leader: str | None = None

    def __post_init__(self) -> None:
        names = [host.name for host in self.hosts]
        if len(set(names)) != len(names):
            raise InputError(f"two hosts have the same name in {', '.join(names)}: give each its own")
        if self.mode not in MODES:
            raise InputError(f"unknown monitor mode {self.mode!r} (available: {', '.join(MODES)})")
        if self.malformed not in ("accept", "drop"):
            raise InputError(f"malformed packets are accepted or dropped, not {self.malformed!r}")
        if not 0 <= self.queue <= 65_535:
            raise InputError(f"a queue number is 0 to 65535, not {self.queue}: give --queue one in that range")
        for host in self.hosts:
            _check_host(host)

    @property
    def wall_offset_ns(self) -> int:
        """Return the offset from CLOCK_MONOTONIC to UNIX time."""
        return self.wall_ns - self.monotonic_ns

    @property
    def only_system(self) -> str | None:
        """The system of all traffic between the hosts. None if attached, because such hosts may also run others."""
        return None if self.mode == "attach" else self.decode

    @classmethod
    def of_topology(
        cls, topology: Topology, folder: Path, *, monotonic_ns: int, wall_ns: int, queue: int = 0, **options: Any
    ) -> MonitorConfig:
        """Return the configuration for a run's monitor. ``options`` are further fields of this class."""
        hosts = tuple(
            MonitoredHost(
                host.name,
                host.address,
                host.presented if host.presented_net else None,
                address6=host.address6,
                presented6=host.presented6 if host.presented_net else None,
            )
            for host in topology.hosts()
        )
        options.setdefault("mode", "transparent" if topology.transparent else "presented")
        options.setdefault("control", str(folder / "monitor.sock"))
        return cls(queue, hosts, str(folder), monotonic_ns=monotonic_ns, wall_ns=wall_ns, **options)

    def links(self) -> tuple[Link, ...]:
        """Return every directed pair of different hosts, in their order. The index of a link is its id."""
        return tuple(
            Link(source.name, target.name) for source in self.hosts for target in self.hosts if source is not target
        )

    def to_json(self) -> bytes:
        """Return the configuration as a JSON object."""
        return msgspec.json.format(msgspec.json.encode(self))

    @classmethod
    def from_json(cls, text: bytes, where: str) -> MonitorConfig:
        """Parse the output of ``to_json``. Raises InputError that names ``where`` and the mistake."""
        try:
            return msgspec.json.decode(text, type=cls)
        except msgspec.DecodeError as error:
            raise InputError(f"{where} is not a monitor's configuration: {error}") from error


def _check_host(host: MonitoredHost) -> None:
    """Raise InputError if an address or the port is invalid, or if a presented address is of the other IP family."""
    try:
        for real, presented in ((host.address, host.presented), (host.address6, host.presented6)):
            if presented is None:
                if real:
                    ipaddress.ip_address(real)  # raises ValueError if it is invalid
                continue
            versions = {ipaddress.ip_address(real or "").version, ipaddress.ip_address(presented).version}
            if len(versions) > 1:
                raise InputError(f"{host.name} is presented under an address of the other family: give both of one")
    except ValueError as error:
        raise InputError(f"the address of {host.name} is wrong: {error}") from error

    if host.port is not None and not 1 <= host.port <= 65_535:
        raise InputError(f"the port of {host.name} is 1 to 65535, not {host.port}")


def find_client_hosts(config: MonitorConfig) -> dict[str, str]:
    """Return the address of each client host by its name. An attached monitor has none."""
    if config.mode == "attach":
        return {}
    return {host.name: host.address for host in config.hosts if host.address.startswith(f"{CLIENT_NET}.")}
