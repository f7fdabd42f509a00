"""The network of a run in the sandbox: a network namespace and a veth pair per host, and a router between them.

The router is the sandbox's own network namespace, in which the driver runs. The driver therefore reaches every host
directly by its real address. pyroute2 creates interfaces, addresses and routes (rtnetlink(7)). The names of namespaces
are those of ``ip netns`` (under the sandbox's private /run/netns).
"""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import threading
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from pyroute2 import IPRoute
from pyroute2.netlink.exceptions import NetlinkError

from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.network.host_names import name_hosts
from raftmon.setup.process import sandbox
from raftmon.setup.process.named_namespaces import NETWORK, UTS
from raftmon.setup.topology import MTU, Host, Link, Topology

_SYSCTL = Path("/proc/sys/net")
_IFA_F_NODAD = 2  # no duplicate address detection, which would make the address unusable for a second
_LONGEST_CARRIER_S = 10.0
_CUT_PRIORITY = 77  # of the router's rules for cut links, which precede those that look up a route
_GROUP = 77  # of the interfaces in the router, which are removed together
_FIRST_INDEX = 1000
"""Of the interfaces in the router. If both ends of a veth had one index, the kernel would mark them a second later."""


@contextlib.contextmanager
def in_namespace(name: str) -> Iterator[None]:
    """Move the calling *thread* into network namespace ``name`` for the duration of the block (setns(2)).

    The thread also takes that host's name. Sockets and processes that are created inside the block belong to the host
    permanently. Other threads are not affected. Raises RaftmonError if there is no such namespace.
    """
    host_name = UTS.enter(name) if UTS.exists(name) else contextlib.nullcontext()
    with NETWORK.enter(name), host_name:
        yield


def set_sysctls(**values: int) -> None:
    """Set values of the calling thread's namespace. ``ipv4__ip_forward=1`` is net/ipv4/ip_forward."""
    for name, value in values.items():
        (_SYSCTL / name.replace("__", "/")).write_text(str(value))


def _wait_until_up(netlink: Any, interfaces: Collection[str], deadline: float) -> None:
    """Wait for interfaces of a namespace. Raises RaftmonError if some are not up at ``deadline``."""
    pause = threading.Event()
    while True:
        links = [netlink.link("get", ifname=interface)[0] for interface in interfaces]
        down = [link.get("ifname") for link in links if link.get("operstate") != "UP"]
        if not down:
            return
        if time.monotonic() > deadline:
            raise RaftmonError(f"the interfaces {', '.join(down)} never came up")
        pause.wait(0.002)


class Network:
    """The namespaces and veths of one topology. They are created on entry and removed on exit.

    ``has_ipv6`` is whether the hosts also have IPv6 addresses (the kernel may not support them). Raises RaftmonError
    outside of a sandbox, so that the host's own network is never changed, and if the kernel refuses a step.
    """

    def __init__(self, topology: Topology) -> None:
        self.topology = topology
        self.has_ipv6 = (_SYSCTL / "ipv6").is_dir()
        self._hosts: list[Host] = []
        self._host_names = contextlib.ExitStack()

    def __enter__(self) -> Network:
        if not sandbox.inside():
            raise RaftmonError(
                "networks are made only inside raftmon's sandbox: call raftmon.setup.process.sandbox.enter() first"
            )
        try:
            self._set_up_router()
            with IPRoute() as router:
                for host in self.topology.hosts():
                    self._add(router, host)
            self._wait_for_carriers()
            self._host_names.enter_context(name_hosts(self._hosts))
        except (NetlinkError, OSError) as error:
            self.remove()
            raise RaftmonError(f"the kernel refused a part of the network: {error}") from error
        except BaseException:
            self.remove()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.remove()

    def _set_up_router(self) -> None:
        # Reverse path filtering would drop packets with a presented source, because no route leads back to it.
        set_sysctls(ipv4__ip_forward=1, ipv4__conf__all__rp_filter=0, ipv4__conf__default__rp_filter=0)
        set_sysctls(ipv4__conf__lo__rp_filter=0, ipv4__conf__lo__forwarding=1)  # the monitor sends segments there
        if self.has_ipv6:
            set_sysctls(ipv6__conf__all__forwarding=1)

    def _add(self, router: Any, host: Host) -> None:
        """Create a host's namespace, connect it to the router by a veth pair, and set its addresses and routes."""
        NETWORK.create(host.namespace)
        self._hosts.append(host)
        peer = {"ifname": "eth0", "net_ns_fd": host.namespace, "mtu": MTU}
        index = _FIRST_INDEX + len(self._hosts)
        router.link("add", index=index, ifname=host.router_interface, kind="veth", mtu=MTU, peer=peer)
        # The group lets ``remove`` delete all interfaces at once.
        router.link("set", index=index, IFLA_GROUP=_GROUP)
        self._bring_up(router, host.router_interface, host.gateway, host.gateway6)

        with in_namespace(host.namespace):
            set_sysctls(ipv4__conf__all__rp_filter=0, ipv4__conf__default__rp_filter=0)
            with IPRoute() as inner:
                inner.link("set", index=socket.if_nametoindex("lo"), state="up")
                index = self._bring_up(inner, "eth0", host.address, host.address6)
                inner.route("add", dst="default", gateway=host.gateway)
                if self.has_ipv6:
                    inner.route("add", family=socket.AF_INET6, dst="default", gateway=host.gateway6, oif=index)

    def _bring_up(self, netlink: Any, interface: str, address: str, address6: str) -> int:
        """Give an interface its addresses, enable it without reverse path filtering, and return its index."""
        index = socket.if_nametoindex(interface)  # in this thread's namespace; pyroute2 is slow to decode a link
        set_sysctls(**{f"ipv4__conf__{interface}__rp_filter": 0})
        if self.has_ipv6:
            # No router solicitations and no duplicate address detection, so that captures show only what matters.
            set_sysctls(
                **{f"ipv6__conf__{interface}__{name}": 0 for name in ("accept_ra", "accept_dad", "disable_ipv6")}
            )
        netlink.addr("add", index=index, address=address, prefixlen=24)
        if self.has_ipv6:
            netlink.addr("add", index=index, address=address6, prefixlen=64, family=socket.AF_INET6, flags=_IFA_F_NODAD)
        netlink.link("set", index=index, state="up")
        return index

    def _wait_for_carriers(self) -> None:
        """Wait until every interface can send packets, and is marked as running.

        The kernel marks it some time after it was set up, and Java ignores the addresses of one without the mark.
        """
        deadline = time.monotonic() + _LONGEST_CARRIER_S
        with IPRoute() as router:
            _wait_until_up(router, {host.router_interface for host in self._hosts}, deadline)
        for host in self._hosts:
            with in_namespace(host.namespace), IPRoute() as inner:
                _wait_until_up(inner, {"eth0"}, deadline)

    def remove(self) -> None:
        """Remove the veths and the names of the namespaces. A namespace exists as long as it has processes."""
        self._host_names.close()
        with IPRoute() as router:
            # All at once, by their group, because the kernel waits tens of milliseconds after each removal.
            with contextlib.suppress(NetlinkError):  # there are none
                router.link("del", index=0, IFLA_GROUP=_GROUP)
            while self._hosts:
                NETWORK.remove(self._hosts.pop().namespace)

    def cut(self, links: Iterable[Link]) -> None:
        """Let the router discard these links' packets, unnoticed by their ends, which must use real addresses."""
        self._change_blackhole_rules("add", links)

    def join(self, links: Iterable[Link]) -> None:
        """Undo ``cut`` for these links."""
        self._change_blackhole_rules("del", links)

    def _change_blackhole_rules(self, operation: str, links: Iterable[Link]) -> None:
        """Add or delete ("add", "del") a routing rule per link that silently discards its packets."""
        with IPRoute() as router:
            for link in links:
                source = self.topology.host(link.source)
                target = self.topology.host(link.target)
                router.rule(
                    operation,
                    src=source.address,
                    src_len=32,
                    dst=target.address,
                    dst_len=32,
                    action="FR_ACT_BLACKHOLE",
                    priority=_CUT_PRIORITY,
                )

    def popen(self, host_name: str, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start ``argv`` on a host, in its own session and process group. The Popen's pid is that of the command.

        ``options`` are passed to subprocess.Popen. No parent-death signal is set, because it depends on the *thread*
        that forked (prctl(2)): it would kill a node that a fault's thread restarted. The sandbox's pid 1 ends
        everything instead. Raises InputError for an unknown host or a missing program, and RaftmonError if the command
        cannot be executed for another reason.
        """
        host = self.topology.host(host_name)
        options.setdefault("start_new_session", True)
        env = options.get("env") or {}
        if "HOSTNAME" in env and env["HOSTNAME"] == os.environ.get("HOSTNAME"):  # containers export their name
            options["env"] = {**env, "HOSTNAME": host.name}
        with in_namespace(host.namespace):
            try:
                return subprocess.Popen(argv, **options)
            except OSError as error:
                advice = "" if "/" in argv[0] else "; is it installed, and on PATH?"
                is_missing = isinstance(error, FileNotFoundError) and error.filename == argv[0]  # and not the folder
                kind = InputError if is_missing else RaftmonError
                raise kind(f"cannot start {argv[0]} on {host_name}: {error.strerror}{advice}") from error
