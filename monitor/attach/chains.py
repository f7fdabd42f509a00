"""Attach mode: parses the nodes that users give, plans the iptables rules for their packets, and finds old chains."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import psutil
from pyroute2 import IPRoute
from pyroute2.netlink.exceptions import NetlinkError

from raftmon.monitor.config import INJECT_MARK, MonitoredHost
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.commands import locate_system_command, try_command

_HOST = re.compile(r"(?P<name>[^=\s]+)=(?:\[(?P<bracketed>[^]]+)\]|(?P<plain>[^:]+|[^:]*:[^:]*:.*))(?::(?P<port>\d+))?")


def parse_hosts(
    nodes: Sequence[str], presented: Sequence[str] = (), *, needs_link: bool = True
) -> tuple[MonitoredHost, ...]:
    """Return the hosts for ``n1=10.0.0.1``, ``n2=10.0.0.2:2380``, ``n3=[fd00::3]:2380``, and ``presented`` addresses.

    Raises InputError that names the invalid text.
    """
    hosts: dict[str, MonitoredHost] = {}
    for text in nodes:
        name, address, port = _parse_host(text, "--node")
        if name in hosts:
            raise InputError(f"--node {text}: there is already a node {name}")
        hosts[name] = MonitoredHost(name, address, port=port)
    if needs_link and len(hosts) < 2:
        raise InputError("two nodes or more make a link: give --node NAME=ADDRESS[:PORT] for each")

    for text in presented:
        name, address, port = _parse_host(text, "--present")
        if name not in hosts:
            raise InputError(f"--present {text}: unknown node {name} (available: {', '.join(hosts)})")
        if port is not None:
            raise InputError(f"--present {text}: a presented address has no port")
        hosts[name] = replace(hosts[name], presented=address)

    parsed = tuple(hosts.values())
    _check_shared(parsed)
    return parsed


def _parse_host(text: str, option: str) -> tuple[str, str, int | None]:
    """Parse ``NAME=ADDRESS[:PORT]`` into its three parts. ``option`` is the flag that errors name."""
    match = _HOST.fullmatch(text)
    try:
        if match is None:
            raise ValueError
        address = match["bracketed"] or match["plain"]
        ipaddress.ip_address(address)
    except ValueError:
        raise InputError(f"{option} {text}: write it as n2=10.0.0.2, n2=10.0.0.2:2380 or n2=[fd00::2]:2380") from None

    port = None if match["port"] is None else int(match["port"])
    if port is not None and not 1 <= port <= 65_535:
        raise InputError(f"{option} {text}: a port is 1 to 65535, not {port}")
    return match["name"], address, port


def _check_shared(hosts: Sequence[MonitoredHost]) -> None:
    """Hosts that share an address must differ by port."""
    name_by_endpoint: dict[tuple[str, int | None], str] = {}
    addresses = [host.address for host in hosts]
    for host in hosts:
        shared = addresses.count(host.address) > 1
        if shared and host.port is None:
            raise InputError(f"{host.name} shares {host.address} with another node: say its port, as in =ADDRESS:2380")
        if shared and host.presented is not None:
            raise InputError(f"{host.name} shares {host.address} with another node and so cannot be presented")
        if (host.address, host.port) in name_by_endpoint:
            raise InputError(
                f"{host.name} and {name_by_endpoint[host.address, host.port]} have the same address and port"
            )
        name_by_endpoint[host.address, host.port] = host.name


def local_addresses() -> frozenset[str]:
    """Return the IP addresses of this network namespace."""
    return frozenset(
        address.address.partition("%")[0] for addresses in psutil.net_if_addrs().values() for address in addresses
    )


def find_largest_mtu(hosts: Sequence[MonitoredHost], local: frozenset[str]) -> tuple[str, int]:
    """Return the name and MTU of the interface that may carry the largest packets between the hosts.

    Loopback counts only if two hosts are in this namespace, whose addresses are ``local``.
    """
    local_hosts = [host for host in hosts if host.address in local or ipaddress.ip_address(host.address).is_loopback]
    mtus = {name: interface.mtu for name, interface in psutil.net_if_stats().items()}
    if len(local_hosts) < 2:
        mtus.pop("lo", None)
    return max(mtus.items(), key=lambda item: item[1], default=("", 0))


@dataclass(frozen=True, slots=True)
class IptablesPlan:
    """Commands as argument vectors. ``install`` activates the chains, ``remove`` removes them. Any removal may fail."""

    install: tuple[tuple[str, ...], ...]
    remove: tuple[tuple[str, ...], ...]

    def lines(self) -> Iterable[str]:
        """Return the install commands as text."""
        return (" ".join(command) for command in self.install)


def plan(
    hosts: Sequence[MonitoredHost], queue: int, local: frozenset[str], *, several_bridges: bool = False
) -> IptablesPlan:
    """Return the chains for these hosts in a namespace with the addresses ``local`` (127/8 and ::1 are always local).

    A packet is forwarded once by each bridge that it passes. With ``several_bridges``, the first bridge marks it like
    the monitor's own packets, and the others accept it.
    """
    install: list[tuple[str, ...]] = []
    remove: list[tuple[str, ...]] = []
    presented = any(host.presented for host in hosts)
    # The traffic must continue when the monitor ends. Traffic to presented addresses cannot.
    jump = ["-j", "NFQUEUE", "--queue-num", str(queue), *([] if presented else ["--queue-bypass"])]

    for version, command in ((4, "iptables"), (6, "ip6tables")):
        family_hosts = [host for host in hosts if ipaddress.ip_address(host.address).version == version]
        matches_by_hook: dict[str, list[tuple[str, ...]]] = {}
        for hook, match in dict.fromkeys(_list_matches(family_hosts, local)):  # without duplicates
            matches_by_hook.setdefault(hook, []).append(match)

        base = (command, "-w", "-t", "mangle")
        for hook, matches in matches_by_hook.items():
            # Each hook gets a chain that skips the monitor's own packets and queues those of the links.
            chain = f"RAFTMON-{queue}-{hook}"
            install.append((*base, "-N", chain))
            install.append((*base, "-A", chain, "-m", "mark", "--mark", hex(INJECT_MARK), "-j", "RETURN"))
            for match in matches:
                if several_bridges and hook == "FORWARD":
                    install.append((*base, "-A", chain, *match, "-j", "MARK", "--set-mark", hex(INJECT_MARK)))
                install.append((*base, "-A", chain, *match, *jump))
            install.append((*base, "-I", hook, "-j", chain))

            remove.append((*base, "-D", hook, "-j", chain))
            remove.append((*base, "-F", chain))
            remove.append((*base, "-X", chain))
    return IptablesPlan(tuple(install), tuple(remove))


def _list_matches(hosts: Sequence[MonitoredHost], local: frozenset[str]) -> Iterable[tuple[str, tuple[str, ...]]]:
    """Yield the hook and iptables' match for each directed link. Links of equal addresses and ports yield the same."""
    for source in hosts:
        for target in hosts:
            if source is target:
                continue
            ends = ("-s", source.address, "-d", target.presented or target.address)
            hook = _choose_hook(source, target, local)
            if source.port is None or target.port is None:
                yield hook, ends
            else:  # the target was dialled, or it dialled the source
                yield hook, (*ends, "-p", "tcp", "--dport", str(target.port))
                yield hook, (*ends, "-p", "tcp", "--sport", str(source.port))


def _choose_hook(source: MonitoredHost, target: MonitoredHost, local: frozenset[str]) -> str:
    """Return the netfilter hook at which a link's packets are queued. ``local`` are this namespace's addresses."""

    def is_local(host: MonitoredHost) -> bool:
        return host.address in local or ipaddress.ip_address(host.address).is_loopback

    if target.presented is not None:  # the monitor changes the destination, which routing must see
        return "OUTPUT" if is_local(source) else "PREROUTING"
    if is_local(target):
        return "INPUT"
    return "OUTPUT" if is_local(source) else "FORWARD"


_INTERFACES = "sys/class/net"
_OPEN_VSWITCH = ("ovs-system", "ovs-netdev")  # in the kernel, and in user space
_SETTING = "proc/sys/net/bridge/bridge-nf-call-iptables"


def unseen(root: Path = Path("/")) -> str | None:
    """Return a warning and a remedy if switched packets bypass iptables on this host, else None."""
    bridge_names = bridges(root)
    if any((root / _INTERFACES / name).exists() for name in _OPEN_VSWITCH):
        return (
            "Open vSwitch switches packets here, which never pass iptables: run this in the network namespace of a "
            "router or of a node instead"
        )
    if not bridge_names:
        return None

    subject = f"{', '.join(bridge_names)} {'is a bridge' if len(bridge_names) == 1 else 'are bridges'}"
    setting = root / _SETTING
    if not setting.exists():
        return (
            f"{subject}, whose packets iptables does not see without br_netfilter: run `modprobe br_netfilter` and "
            "`sysctl net.bridge.bridge-nf-call-iptables=1` first, or this command in the network namespace of each node"
        )
    if setting.read_text().strip() != "1":
        return (
            f"{subject}, whose packets iptables does not see: run `sysctl net.bridge.bridge-nf-call-iptables=1` first"
        )
    return None


def bridges(root: Path = Path("/")) -> list[str]:
    """Return the names of this network namespace's Linux bridges."""
    return sorted(path.parent.name for path in (root / _INTERFACES).glob("*/bridge"))


def on_link(address: str) -> bool:
    """Whether this network namespace reaches the address without a gateway."""
    try:
        with IPRoute() as netlink:
            (route,) = netlink.route("get", dst=address)
    except NetlinkError:  # no route at all
        return False
    return route.get_attr("RTA_GATEWAY") is None


def unreached(nodes: Mapping[str, str], root: Path = Path("/"), reached: Callable[[str], bool] = on_link) -> str | None:
    """Return a warning if a bridge has no address in the network of the nodes (name -> address), else None.

    A switch needs none, but what the monitor sends itself (what was delayed, doubled or forged) begins here.
    """
    bridge_names = bridges(root)
    missing = [name for name, address in nodes.items() if not reached(address)] if bridge_names else []
    if not missing:
        return None
    return (
        f"no address here is in the network of {', '.join(missing)}: rules can drop packets, but what they delay, "
        "duplicate, hold, replay or forge would be lost; give the bridge an address of that network that no node has: "
        f"`ip addr add ADDRESS/24 dev {bridge_names[0]}`"
    )


_CHAIN = re.compile(r"^-N RAFTMON-(\d+)-([A-Z]+)$", re.MULTILINE)
_QUEUES = Path("/proc/net/netfilter/nfnetlink_queue")
_TABLES = {"iptables": Path("/proc/net/ip_tables_names"), "ip6tables": Path("/proc/net/ip6_tables_names")}
_COMMAND_S = 10.0


@dataclass(frozen=True, slots=True)
class StaleChain:
    """A chain of ``raftmon monitor --install`` whose queue has no reader. ``command`` is iptables or ip6tables."""

    command: str
    queue: int
    hook: str

    @property
    def name(self) -> str:
        """The chain's name."""
        return f"RAFTMON-{self.queue}-{self.hook}"

    def removal(self) -> str:
        """Return the shell commands that remove the chain."""
        base = f"{self.command} -w -t mangle"
        return f"{base} -D {self.hook} -j {self.name}; {base} -F {self.name}; {base} -X {self.name}"


def stale_chains(command: str, rules: str, bound: Collection[int]) -> list[StaleChain]:
    """Return the stale chains in ``rules``, the output of ``iptables -S``. ``bound`` are the queues with a reader."""
    chains = ((int(queue), hook) for queue, hook in _CHAIN.findall(rules))
    return [StaleChain(command, queue, hook) for queue, hook in chains if queue not in bound]


def bound_queues(text: str) -> frozenset[int]:
    """Return the queues with a reader, from the text of /proc/net/netfilter/nfnetlink_queue."""
    return frozenset(int(line.split()[0]) for line in text.splitlines() if line.split())


def find_stale() -> list[StaleChain]:
    """Return the stale chains of this network namespace. Empty if iptables is missing or forbidden to this user."""
    try:
        bound = bound_queues(_QUEUES.read_text())
    except OSError:
        bound = frozenset()
    return [chain for command in _TABLES for chain in stale_chains(command, _read_mangle_rules(command), bound)]


def _read_mangle_rules(command: str) -> str:
    """Return the rules of the mangle table, if it exists: listing a legacy one would create it for every packet."""
    executable = locate_system_command(command) or command
    try:
        legacy = "nf_tables" not in try_command([executable, "--version"], "ask iptables", longest_s=_COMMAND_S).stdout
        if legacy and "mangle" not in _TABLES[command].read_text().split():
            return ""
        return try_command([executable, "-w", "-t", "mangle", "-S"], "ask iptables", longest_s=_COMMAND_S).stdout
    except (OSError, RaftmonError):
        return ""
