"""Maps node ids, names and addresses to each other, as they are learnt from the messages.

A node can have several addresses: the one at which it is reached, and the one that its peers know (behind a NAT, or
behind raftmon's presented addresses). Every address in a message is resolved here, so that one node is one party.

Raft's properties depend on a node's stored data. An empty member that replaces another one has its name and address,
but made none of its promises. The same applies to a node whose data was modified. Before a node is accused of having
forgotten something, ``Incarnations`` is asked whether it was still the same node.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from raftmon.monitor.raft.message import Channel, Entry
from raftmon.setup.topology import Link
from raftmon.setup.util.run_log import RunLog

MEMBER_ID = re.compile(r"[0-9a-f]{12,16}")
"""The label of an unnamed member of etcd. It is too long to occur in a text by chance."""

_MAX_NAMES = 4096
_MAX_TIMES = 1000


def find_member_ids(renamed: Mapping[str, str]) -> dict[str, str]:
    """Return the member ID of each name in ``Directory.renamed``, except those that several members have had."""
    ids = {ident: name for ident, name in renamed.items() if MEMBER_ID.fullmatch(ident)}
    members = Counter(ids.values())
    return {name: ident for ident, name in ids.items() if members[name] == 1}


def same_host(first: str | None, second: str | None) -> bool:
    """Whether two nodes are known only as ``IP:port``, with the same IP address."""
    host = (first or "").rpartition(":")[0]
    return bool(host) and host == (second or "").rpartition(":")[0]


def is_loopback(address: str) -> bool:
    """Whether an IP address is one that all nodes of a host may use."""
    return address.startswith("127.") or address == "::1"


class Incarnations:
    """Knows when a node's name began to refer to another node, or to a node with other data.

    ``told`` returns such times from outside the recording, as name -> ns. It is called before a violation is reported.
    ``replaced`` has the names that moved to another node according to the messages. The caller removes them.
    ``restarts`` returns the log with the nodes' ends and starts, or None if nobody logged them.
    """

    def __init__(self, told: Callable[[], Mapping[str, Sequence[int]]] = dict) -> None:
        self.told = told
        self.restarts: Callable[[], RunLog | None] = lambda: None
        self.replaced: list[str] = []
        self._began: dict[str, list[int]] = {}
        self._identities: dict[str, set[object]] = {}

    def identify(self, name: str, identity: object, since_ns: int) -> None:
        """Record the protocol's identity of the node with this name. Systems give each new member a new identity."""
        known = self._identities.get(name)
        if known is None and len(self._identities) < _MAX_NAMES:
            self._identities[name] = {identity}
        elif known is not None and identity not in known and len(known) < _MAX_TIMES:
            # The name has a second identity, so a new member has replaced the old one.
            known.add(identity)
            self._began.setdefault(name, []).append(since_ns)
            self.replaced.append(name)

    def began(self) -> list[tuple[int, str]]:
        """Return when each name began to refer to another node, or to one with other data: (ns, name) by time."""
        times = [(time_ns, name) for table in (self._began, self.told()) for name in table for time_ns in table[name]]
        return sorted(times)

    def same(self, name: str, one_ns: int, other_ns: int) -> bool:
        """Whether ``name`` referred to the same node when both connections were opened, at these times."""
        first, last = sorted((one_ns, other_ns))
        times = (*self._began.get(name, ()), *self.told().get(name, ()))
        return not any(first < time_ns <= last for time_ns in times)

    def ran_throughout(self, name: str, since_ns: int, until_ns: int) -> bool:
        """Whether a node is known to have been one process between two times."""
        log = self.restarts()
        return log is not None and log.ran_throughout(name, since_ns, until_ns)

    def restarted_between(self, name: str, since_ns: int, until_ns: int) -> bool:
        """Whether a node is known to have both ended and started again between two times."""
        log = self.restarts()
        return log is not None and log.restarted_between(name, since_ns, until_ns)


_MAX_NODES = 4096


class _Labels(dict[int, str | None]):
    """id -> the name it is shown under, by default in hexadecimal as in etcd. ``since`` has when each was first met."""

    def __init__(self, clock: Callable[[], int]) -> None:
        super().__init__()
        self.since: dict[int, int] = {}
        self._clock = clock

    def __missing__(self, ident: int) -> str | None:
        """Label an unknown id in hexadecimal, and record when it was first seen. Id 0 means no node."""
        label = f"{ident:x}" if ident else None
        if len(self) < _MAX_NODES:
            self[ident] = label
            self.since.setdefault(ident, self._clock())
        return label

    def met(self, ident: int) -> int:
        return self.since.setdefault(ident, self._clock())


class Directory:
    """Maps node ids, names and addresses. ``names``: address (``IP`` or ``IP:port``) -> name, if the topology is known.

    ``renamed`` maps the hexadecimal form of ids to names that became known later. ``learnt_from`` are the entries that
    were last searched for names. ``incarnations`` records when a name moves to another node. ``clock`` returns the time
    of the current packet in ns, and ``packet_link`` is its link if the monitor knows it.
    """

    def __init__(self, names: Mapping[str, str] | None = None, clock: Callable[[], int] = lambda: 0) -> None:
        self.labels = _Labels(clock)  # node id -> the name under which it is shown
        self.incarnations = Incarnations()
        self.labels[0] = None
        self.packet_link: Link | None = None
        self.renamed: dict[str, str] = {}  # hexadecimal id or address -> the name that was learnt later
        self.learnt_from: tuple[Entry, ...] = ()  # the entries that were last searched for names
        self.addresses: dict[str, int] = {}  # listening IP:port -> node id
        self._id_by_host: dict[str, int] = {}
        self._places: dict[int, tuple[str, int | None]] = {}  # node id -> its IP, and its listening port if known
        self._claims: dict[str, str | None] = {}  # IP in packets -> the IP that the node states; None if ambiguous
        self._names = dict(names or {})  # address -> name, from the topology
        self._named_by_topology: set[int] = set()
        self._id_by_name: dict[str, int] = {}

    def name(self, ident: int, name: str) -> None:
        """Record that the node with this id is called ``name``."""
        if not ident or not name or ident in self._named_by_topology or len(self.renamed) >= _MAX_NODES:
            return
        if name in self._names.values():
            # The topology has one node of this name, so another id means that it was replaced.
            self.incarnations.identify(name, ident, self.labels.met(ident))
        elif self._id_by_name.setdefault(name, ident) != ident:
            name = f"{name}/{ident:x}"  # members may have one name: etcd's is "default" unless it is given
        self.labels[ident] = name
        self.renamed[f"{ident:x}"] = name

    def seen(self, ident: int, address: str, port: int | None) -> None:
        """Add an address of the node with this id. ``port`` is its listening port, or None for an ephemeral one."""
        if not ident or len(self.addresses) >= _MAX_NODES:
            return

        endpoint = address if port is None else f"{address}:{port}"
        name = self._names.get(endpoint) or self._names.get(address)
        if name is not None and ident not in self._named_by_topology:
            self.name(ident, name)
            self._named_by_topology.add(ident)

        if port is not None:
            self.addresses[endpoint] = ident
        _, known_port = self._places.get(ident, ("", None))
        if known_port is None and len(self._places) < _MAX_NODES:
            self._places[ident] = address, port
        if not is_loopback(address):
            # An address that several nodes share identifies none of them, which id 0 expresses.
            self._id_by_host[address] = ident if self._id_by_host.get(address, ident) == ident else 0

    def name_by_addresses(self) -> None:
        """Name the nodes that are still known only by an id after their addresses. Call this after the last packet.

        The name is the IP address, with the port (or else the id) if several nodes share the address.
        """
        listeners = Counter(address for address, port in set(self._places.values()) if port is not None)
        for ident, (address, port) in self._places.items():
            name = address
            if listeners[address] > 1 or is_loopback(address):
                name = f"{address}/{ident:x}" if port is None else f"{address}:{port}"
            self.renamed.setdefault(f"{ident:x}", name)

    def has_final_name(self, label: str | None) -> bool:
        """Whether a message's sender or receiver is known by a name. An id or an address may still give way to one."""
        name = self.renamed.get(label or "", label)
        if name is None:
            return False
        is_id = any(name == f"{ident:x}" for ident in self.labels)
        return name in self._names.values() or not (is_id or ":" in name)

    def place(self, channel: Channel) -> None:
        """Set source and target of a channel from its addresses, as far as they are certain."""
        if channel.source is None:
            channel.source = self._find_name(channel.source_address)
        if channel.target is None:
            channel.target = self._find_name(channel.target_address)

        # If nodes share an address, only the listening end has a name.
        if channel.source is None:
            channel.source = self._find_other_end(channel.target)
        if channel.target is None:
            channel.target = self._find_other_end(channel.source)

    def _find_other_end(self, node: str | None) -> str | None:
        """Return the node with which this one exchanges the current packet, or None if that is not known."""
        link = self.packet_link
        if link is None:
            return None
        return {link.source: link.target, link.target: link.source}.get(node or "")

    def find_given_name(self, address: str) -> str | None:
        """Return the topology's name for ``IP:port``. Any port of a host belongs to its only node."""
        host = address.rpartition(":")[0]
        on_host = {name for known, name in self._names.items() if host in (known, known.rpartition(":")[0])}
        is_unambiguous = len(on_host) == 1 and not is_loopback(host)
        return self._names.get(address) or (on_host.pop() if is_unambiguous else None)

    def party(self, address: str) -> str:
        """Return the name of the node at ``IP:port``.

        That is the topology's name for this address or for the one by which the node identified itself, else the latter
        address, else ``address`` unchanged.
        """
        host, _, port = address.rpartition(":")
        claimed_host = self._claims.get(host) or host
        claimed = address if claimed_host == host else f"{claimed_host}:{port}"
        names = (self._names.get(each) for each in (address, host, claimed, claimed_host))
        is_shared = self._claims.get(host, host) is None  # then the first node's name may be in ``renamed``
        name = next(filter(None, names), None) or (address if is_shared else self.renamed.get(claimed, claimed))
        if claimed != address and len(self.renamed) < _MAX_NODES:  # earlier messages may be labelled by the address
            self.renamed.setdefault(address, name)
        return name

    def claimed(self, address: str, seen_at: str) -> str:
        """Record that a peer at the host ``seen_at`` identifies itself as ``address`` (``IP:port``). Return its name.

        Two different statements from one host are ignored: nodes on one host (loopback) cannot be distinguished.
        """
        host, _, port = address.rpartition(":")
        if seen_at != host and port and max(len(self._claims), len(self.renamed)) < _MAX_NODES:
            first_claim = self._claims.setdefault(seen_at, host)
            if first_claim is not None and first_claim != host:
                self._claims[seen_at] = None
            elif first_claim is not None:
                seen = f"{seen_at}:{port}"
                if self.party(address) == address and (name := self.find_given_name(seen)):
                    self.renamed[address] = name
                self.renamed.setdefault(seen, self.party(address))
        return self.party(address)

    def _find_name(self, address: str) -> str | None:
        if (ident := self.addresses.get(address)) is not None:
            return self.labels[ident]
        host = address.rpartition(":")[0]
        return self._names.get(address) or self._names.get(host) or self.labels[self._id_by_host.get(host, 0)]
