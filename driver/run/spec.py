"""What a run is made from: the spec of its cluster, and the spec of its load.

Users ask for a cluster in four ways: with the options of ``raftmon run``, with a test's marker, with a ``Scenario``,
and by starting a search. The obvious design lets each of them carry its own description down to the code that starts
the nodes. Then a new setting has to be added four times, and one that was forgotten is silently missing. A description
that lacks what the system promises would accuse a correct server.

So each of the four only translates its request into the two records below, and a ``Run`` (run.py) reads nothing else.
Both are frozen and hold only plain values, so they can be compared, and sent to another process.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Self

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import START_S
from raftmon.setup.topology import Topology
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers

MAX_HOSTS = 64
"""The limit of nodes on one machine, and also that of client hosts. A link is a pair of them."""
MAX_CLIENTS = 10_000
MAX_RATE = 1_000_000  # operations a second


def check_size(name: str, count: int, limit: int = MAX_HOSTS, minimum: int = 1) -> None:
    """Raise InputError if the option or parameter ``name`` asks for too few or too many of something."""
    if not minimum <= count <= limit:
        raise InputError(f"{name} is {count}: a run needs at least {minimum} and takes at most {limit:,}")


def check_rate(name: str, rate: float | None) -> None:
    """Raise InputError if clients cannot send so many operations a second. None is no limit."""
    if rate is not None and not 0 < rate <= MAX_RATE:
        raise InputError(f"{name} is {rate:g} a second: give more than 0 and at most {MAX_RATE:,}")


@dataclass(frozen=True, slots=True)
class ClusterSpec:
    """A cluster: its hosts, the system that runs on them, and what the monitor between them does."""

    topology: Topology
    seed: str = "0"

    # The nodes.
    system: str = ""
    """The adapter's name or file. It may be empty if the cluster is given an adapter, and no client needs one."""
    system_options: Mapping[str, Any] = field(default_factory=dict)
    servers: Mapping[str, str] = field(default_factory=dict)
    """The nodes that have a server of their own, as in the middle of an upgrade."""
    disks: bool = False
    """Whether the nodes' data are on raftmon's own filesystem, as faults of disks require."""
    leader: str | None = None
    """The node that must lead once the cluster has started."""
    peers: Peers = DEFAULT_PEERS
    """What the other nodes see of a kill that does not choose."""
    logs_elections: bool = False
    """Whether servers log their elections, unless the user's settings say otherwise."""
    start_timeout_s: float = START_S

    # The monitor.
    monitored: bool = True
    """False uses no queue at all. The topology must then be transparent."""
    record: bool = True
    strict: bool = False
    client_traffic: bool = False
    """Whether the clients' packets pass through the monitor, too."""
    codecs: tuple[str, ...] = ()
    rules: tuple[str, ...] = ()
    """The one-line rules that are in force from the start."""
    setup_rules: tuple[str, ...] = ()
    """The names of those ``rules`` that raftmon has added, for the topology and the first leader."""
    scripts: tuple[str, ...] = ()
    """The paths of rules files, which get the ``rule_options``."""
    rule_options: tuple[str, ...] = ()

    @classmethod
    def star(
        cls,
        nodes: int,
        client_hosts: int = 1,
        spares: int = 0,
        *,
        transparent: bool = False,
        adapter: Adapter | None = None,
        **fields: Any,
    ) -> Self:
        """Return a spec with equal links. A caller that has the ``adapter`` saves its creation. Raises InputError."""
        check_size("nodes", nodes)
        check_size("client_hosts", client_hosts, minimum=0)
        check_size("spares", spares, minimum=0)
        spec = cls(Topology(()), **fields)
        # Only the monitor translates presented addresses, and some systems cannot use them.
        uses_real_addresses = transparent or not spec.monitored or hooks(adapter or spec.make_adapter()).transparent
        topology = Topology.star(nodes, client_hosts, transparent=uses_real_addresses)
        return replace(spec, topology=topology.with_spares(spares))

    def make_adapter(self) -> Adapter:
        """Return a new adapter of the system. Raises InputError."""
        return system(self.system, self.system_options)

    @property
    def has_user_rules(self) -> bool:
        """Whether the cluster starts with rules or rules files of the user."""
        return bool(self.scripts) or len(self.rules) > len(self.setup_rules)

    def with_setup_rules(self, lines: Sequence[str]) -> Self:
        """Return the spec with raftmon's own rules in front, each a line ``NAME: RULE``."""
        names = (line.partition(":")[0] for line in lines)
        return replace(self, rules=(*lines, *self.rules), setup_rules=(*names, *self.setup_rules))


ARRIVALS = ("uniform", "poisson")


@dataclass(frozen=True, slots=True)
class LoadSpec:
    """What raftmon's clients send, on any cluster. Raises InputError for an unknown arrival or past a limit."""

    workload: str = "register"
    parameters: Mapping[str, Any] = field(default_factory=dict)
    seed: str = "0"
    clients: int = 5
    """The number of threads on all client hosts together. Each has one operation in flight."""
    pin: str | None = None
    """The nodes that the clients use, separated by commas. By default they use all."""
    rate: float | None = None
    """Operations per second of all clients. By default each client sends as soon as it has its response."""
    arrival: str = "uniform"
    op_timeout_s: float = 2.0
    duration_s: float | None = None
    """How long the clients work. By default they work until they are stopped."""
    fail_over: bool = False
    """Whether a client moves on to the next of those nodes after a call without an answer."""
    awaits_response: bool = True
    """Whether the work begins only when each client has had a response. Otherwise one attempt is enough."""

    def __post_init__(self) -> None:
        check_size("clients", self.clients, MAX_CLIENTS)
        check_rate("rate", self.rate)
        if self.arrival not in ARRIVALS:
            raise InputError(f"unknown arrival {self.arrival!r} (available: {', '.join(ARRIVALS)})")

    def select_nodes(self, nodes: Sequence[str]) -> Sequence[str]:
        """Return the nodes over which the clients are distributed in turn. Raises InputError if one is unknown."""
        if self.pin is None:
            return nodes
        pinned = [word.strip() for word in self.pin.split(",")]
        for name in pinned:
            if name not in nodes:
                raise InputError(f"--pin: unknown node {name!r} (available: {', '.join(nodes)})")
        return pinned
