"""Topologies: the hosts, and the quality of each directed link, which rules implement. Pure.

A star with equal links, distant sites as in reckon, entry points of ``raftmon.topologies``, a ``.py`` or a ``.toml``
file (docs/topologies.md).

``wan`` has the mean round trips in ms between ten regions of AWS: "Latency Between AWS Global Regions" (2017), from
https://acomputerscientistlearnsaws.blogspot.com/2017/04/aws-regions.html. The latency of each direction is half of the
mean of both measured directions.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import permutations
from pathlib import Path
from typing import Any

from raftmon.driver.quantities import latency_ms, loss_percent, plain_number, rate_kbit_s, toml_table
from raftmon.monitor.rules.actions.kinds import Delay
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import is_file, kinds_of
from raftmon.setup.topology import MAX_NODES, Host, Link, Topology
from raftmon.setup.util.file_names import has_suffix
from raftmon.setup.util.grouping import group_pairs

MAX_LATENCY_MS = 60_000.0


@dataclass(frozen=True, slots=True)
class Quality:
    """One direction of a link: one-way latency and jitter (± uniform) in ms, loss in %, rate in kbit/s.

    ``rate_kbit_s`` None means no limit. Raises InputError if a value is impossible.
    """

    latency_ms: float = 0.0
    jitter_ms: float = 0.0
    loss_percent: float = 0.0
    rate_kbit_s: float | None = None

    def __post_init__(self) -> None:
        for name, value, most, unit in (
            ("latency", self.latency_ms, MAX_LATENCY_MS, "ms"),
            ("jitter", self.jitter_ms, MAX_LATENCY_MS, "ms"),
            ("loss", self.loss_percent, 100.0, "%"),
        ):
            if not 0 <= value <= most:
                raise InputError(f"a link's {name} is {value:g}: give 0 to {most:g} ({unit})")
        if self.jitter_ms > self.latency_ms:
            raise InputError(
                f"a link's jitter is {self.jitter_ms:g} ms and its latency {self.latency_ms:g} ms: "
                "no packet can arrive before it was sent"
            )
        if self.rate_kbit_s is not None and self.rate_kbit_s <= 0:
            raise InputError(f"a link's rate is {self.rate_kbit_s:g} kbit/s: give more than 0")

    @property
    def perfect(self) -> bool:
        """Whether the link needs no rules."""
        return self == PERFECT

    def actions(self) -> list[tuple[str, str]]:
        """Return (name for the rule, action of the rule language) pairs, in the order in which packets meet them."""
        actions = []
        if self.loss_percent:
            actions.append(("loss", f"loss {plain_number(self.loss_percent)}%"))
        if self.rate_kbit_s is not None:
            actions.append(("rate", f"rate {plain_number(self.rate_kbit_s)}kbit"))
        if self.latency_ms:
            jitter = f" ±{plain_number(self.jitter_ms)}ms" if self.jitter_ms else ""
            actions.append(("latency", f"delay {plain_number(self.latency_ms)}ms{jitter}"))
        return actions


PERFECT = Quality()


@dataclass(frozen=True, slots=True)
class Placement:
    """A topology with the quality of its links and, if it has sites, the site of each host.

    ``rules`` are one-line rules for the monitor. If ``client_traffic`` is true, clients' links have a quality too, so
    their packets have to go through the queue. ``between_clients`` has the qualities of the links between two client
    hosts, which get rules only in a run with the user's programs.
    """

    topology: Topology
    rules: tuple[str, ...] = ()
    client_traffic: bool = False
    sites: Mapping[str, str] = field(default_factory=dict)
    between_clients: Mapping[Link, Quality] = field(default_factory=dict)


def link_rules(topology: Topology, qualities: Mapping[Link, Quality]) -> tuple[tuple[str, ...], bool]:
    """Return (rules, whether clients' links are among them) for all links that are not perfect.

    Links of the same quality share a rule, in which each link has its own state (buckets, order).
    """
    clients = {host.name for host in topology.clients}
    rules = []
    affects_clients = False
    for number, (action, links) in enumerate(group_by_action(qualities), 1):
        name, action_text = action
        rules.append(f"{name}-{number}: {_format_links(links)} {action_text}")
        if any(link.source in clients or link.target in clients for link in links):
            affects_clients = True
    return tuple(rules), affects_clients


def group_by_action(qualities: Mapping[Link, Quality]) -> list[tuple[tuple[str, str], list[Link]]]:
    """Return each pair of ``Quality.actions`` with the links that need it, sorted."""
    links_by_action: dict[tuple[str, str], list[Link]] = {}
    for link, quality in qualities.items():
        for action in quality.actions():
            links_by_action.setdefault(action, []).append(link)
    return sorted(links_by_action.items())


def _format_links(links: Iterable[Link]) -> str:
    """Return a condition such as ``n1->n2,n3 or n2->n1``. The links are sorted, and grouped by source."""
    targets = group_pairs((link.source, link.target) for link in sorted(links, key=str))
    return " or ".join(f"{source}->{','.join(ends)}" for source, ends in targets.items())


_ROUND_TRIP_MS: Mapping[str, tuple[float, ...]] = {
    "virginia": (),
    "oregon": (87.83,),
    "ireland": (80.535, 137),
    "tokyo": (145.3, 89.13, 212.4),
    "frankfurt": (88.64, 159.5, 19.555, 236.55),
    "singapore": (216.7, 161.4, 238.55, 73.8, 325.9),
    "sydney": (229.85, 162.05, 309.6, 103.9, 323.35, 175.35),
    "california": (72.185, 19.33, 153.2, 102.5, 166.6, 173.95, 157.65),
    "seoul": (177.5, 118.25, 242.4, 31.38, 265.75, 71.58, 134, 132.05),
    "sao-paulo": (119.5, 182.7, 191.3, 256.8, 194.9, 328.1, 322.5, 192.7, 286.3),
}
"""The mean round trip in ms from each region to those before it, in the order in which ``--topology wan`` uses them."""
REGIONS = tuple(_ROUND_TRIP_MS)


def one_way_ms(a: str, b: str) -> float:
    """Return half of the mean round trip between two regions, or 0 if they are the same."""
    first, second = sorted((REGIONS.index(a), REGIONS.index(b)))
    return 0.0 if a == b else round(_ROUND_TRIP_MS[REGIONS[second]][first] / 2, 3)


def regions(count: int, names: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the sites of ``count`` nodes: ``names``, or else the first ones of REGIONS.

    Raises InputError if a region is unknown or repeated, or if the number is wrong.
    """
    for name in names:
        if name not in REGIONS:
            raise InputError(f"--topology wan: unknown region {name!r} (available: {', '.join(REGIONS)})")
    chosen = tuple(names) or REGIONS[:count]
    if len(set(chosen)) != len(chosen):
        raise InputError(f"--topology wan: a region is named twice in {', '.join(chosen)}")
    if len(chosen) != count:
        raise InputError(
            f"--topology wan has one node per site: {count} nodes but {len(chosen)} regions; change --nodes, or name "
            f"the regions (wan:{','.join(REGIONS[:3])}), or write a topology file"
        )
    return chosen


def all_links(topology: Topology) -> list[Link]:
    """Return every directed link between two nodes, or between a node and a client host."""
    clients = {host.name for host in topology.clients}
    return [link for link in _pair_hosts(topology.hosts()) if not clients >= {link.source, link.target}]


def _pair_hosts(hosts: Iterable[Host]) -> list[Link]:
    return [Link(source.name, target.name) for source, target in permutations(hosts, 2)]


def _make_placement(topology: Topology, qualities: Mapping[Link, Quality], sites: Mapping[str, str]) -> Placement:
    """Return the placement with these qualities, which cover every pair of hosts."""
    rules, client_traffic = link_rules(topology, {link: qualities[link] for link in all_links(topology)})
    between_clients = {link: qualities[link] for link in _pair_hosts(topology.clients)}
    return Placement(topology, rules, client_traffic, sites, between_clients)


def place_simple(topology: Topology, quality: Quality, _argument: str = "") -> Placement:
    """Return a placement in which every link, including those of clients, has this quality in each direction."""
    return _make_placement(topology, dict.fromkeys(_pair_hosts(topology.hosts()), quality), {})


def place_wan(topology: Topology, quality: Quality, argument: str = "") -> Placement:
    """Return a placement with a node and a client host per site. Links inside a site are perfect.

    ``argument`` names the regions, separated by commas. By default, they are the first ones of REGIONS. If ``quality``
    has a latency, or the argument is ``equal``, that latency applies between all sites. Otherwise latencies are those
    between regions. Jitter, loss and rate are always those of ``quality``. A spare host is at the site of the node with
    the same position in the order.
    """
    names = [part.strip() for part in argument.split(",")] if argument else []
    at_same_distance = quality.latency_ms > 0 or argument == "equal"
    count = len(topology.nodes)
    site_names = tuple(f"site{n}" for n in range(1, count + 1)) if at_same_distance else regions(count, names)
    sites = {}
    for hosts in (topology.nodes, topology.spares, topology.clients):
        for index, host in enumerate(hosts):
            sites[host.name] = site_names[index % count]

    qualities = {}
    for link in _pair_hosts(topology.hosts()):
        source_site = sites[link.source]
        target_site = sites[link.target]
        if source_site == target_site:
            qualities[link] = PERFECT
        elif at_same_distance:
            qualities[link] = quality
        else:
            qualities[link] = replace(quality, latency_ms=one_way_ms(source_site, target_site))

    return _make_placement(topology, qualities, sites)


def honour_latency(name: str, given_ms: float) -> str:
    """Return the topology for a latency that the user gave. A stored ``wan`` with 0 has the regions' latencies."""
    return "wan:equal" if given_ms == 0 and name.partition(":")[0] == "wan" else name


__all__ = ["TOPOLOGIES", "TopologyKind", "place", "topology_kind", "topology_kinds"]

_TOML = "FILE.toml"


@dataclass(frozen=True, slots=True)
class TopologyKind:
    """The entry that registers a topology.

    - ``place(topology, quality, argument)``: a pure function; ``topology`` has the hosts, ``quality`` comes from the
      options ``--link-…``, ``argument`` is the text after the colon of ``NAME:ARGUMENT``
    - ``argument``: a placeholder for that text; empty if the topology takes no argument
    - ``client_host_a_node``: whether there are as many client hosts as nodes, whatever ``--client-hosts`` is
    """

    place: Callable[[Topology, Quality, str], Placement]
    summary: str
    argument: str = ""
    client_host_a_node: bool = False


TOPOLOGIES: dict[str, TopologyKind] = {
    "simple": TopologyKind(place_simple, "a star of identical links (--link-latency, --link-jitter, --link-loss)"),
    "wan": TopologyKind(
        place_wan,
        "one node and one client host per region, with measured latencies; wan:ireland,tokyo,oregon picks regions",
        "REGION,…",
        client_host_a_node=True,
    ),
}


_KINDS = kinds_of(TopologyKind, "raftmon.topologies", "docs/topologies.md")


def topology_kinds() -> dict[str, TopologyKind]:
    """Return every topology's row by name, including those of installed packages."""
    return _KINDS.rows(TOPOLOGIES)


def topology_kind(name: str) -> TopologyKind:
    """Return the row of a topology, by name (without an argument) or ``.py`` path. Raises InputError if unknown."""
    return _KINDS.find(name, TOPOLOGIES, f", {_TOML}, or FILE.py")


def place(
    name: str, nodes: int, client_hosts: int, *, transparent: bool, quality: Quality | None = None, spares: int = 0
) -> Placement:
    """Return the topology ``name`` with its links: a pure function of its arguments (and of the file, if it is one).

    ``wan`` has as many client hosts as nodes, a TOML file has its own numbers. ``spares`` is the number of hosts for
    nodes that may be added later. Raises InputError if the name is unknown or the topology impossible.
    """
    quality = quality or Quality()
    if has_suffix(name, ".toml"):
        if not quality.perfect:
            raise InputError("--link-… options go with simple and wan: a topology file says what its links are like")
        return _note_round_trip(place_file(Path(name), transparent=transparent, spares=spares))

    kind_name = name
    argument = ""
    if not is_file(name):
        kind_name, _, argument = name.partition(":")
    kind = topology_kind(kind_name)
    if argument and not kind.argument:
        raise InputError(f"--topology {name}: {kind_name} takes nothing after a colon")
    hosts = Topology.star(nodes, nodes if kind.client_host_a_node else client_hosts, transparent=transparent)
    return _note_round_trip(kind.place(hosts.with_spares(spares), quality, argument))


def _note_round_trip(placement: Placement) -> Placement:
    """Return the placement with its topology's ``round_trip_s``. Only the rules have it for a user's own topology."""
    rules = ruleset_from_items(placement.rules, [host.name for host in placement.topology.hosts()])
    latencies_ms = [rule.action.ms + rule.action.jitter_ms for rule in rules if isinstance(rule.action, Delay)]
    round_trip_s = 2 * max(latencies_ms, default=0.0) / 1000
    return replace(placement, topology=replace(placement.topology, round_trip_s=round_trip_s))


_QUALITY: dict[str, tuple[str, Callable[[object], float]]] = {
    "latency": ("latency_ms", latency_ms),
    "jitter": ("jitter_ms", latency_ms),
    "loss": ("loss_percent", loss_percent),
    "rate": ("rate_kbit_s", rate_kbit_s),
}
_TOP_LEVEL_KEYS = ("links", "site", "link")
_SITE_KEYS = ("name", "nodes", "clients", "inside")
_LINK_KEYS = ("from", "to", "one_way", *_QUALITY)


def place_file(path: Path, *, transparent: bool, spares: int = 0) -> Placement:
    """Return the topology in a file, which also sets the numbers of hosts. Raises InputError if it is invalid."""
    table = toml_table(path, "--topology")
    _check_keys(table, _TOP_LEVEL_KEYS, f"{path}")
    sites, inner_quality = _read_sites(_read_entries(table, "site", path), path)
    # Nodes are named n1, n2, … and client hosts c1, c2, …
    host_names = [name for hosts in sites.values() for name in hosts]
    nodes = sum(name.startswith("n") for name in host_names)
    clients = sum(name.startswith("c") for name in host_names)
    if not nodes or not clients:
        raise InputError(f"--topology {path}: its sites have no nodes or no clients: give [[site]] nodes and clients")

    topology = Topology.star(nodes, clients, transparent=transparent).with_spares(spares)
    node_sites = [hosts for hosts in sites.values() if any(name.startswith("n") for name in hosts)]
    for index, spare in enumerate(topology.spares):  # the sites with nodes get the spares in turn
        node_sites[index % len(node_sites)].append(spare.name)

    default = _read_quality(table.get("links", {}), PERFECT, f"{path}, [links]")
    site_of_host = {name: site for site, hosts in sites.items() for name in hosts}
    qualities = {}
    for link in _pair_hosts(topology.hosts()):
        source_site = site_of_host[link.source]
        target_site = site_of_host[link.target]
        qualities[link] = inner_quality[source_site] if source_site == target_site else default

    # Entries [[link]] override the quality between single hosts or sites.
    hosts_by_name = {name: [name] for name in site_of_host} | sites
    for number, entry in enumerate(_read_entries(table, "link", path), 1):
        location = f"{path}, [[link]] {number}"
        _check_keys(entry, _LINK_KEYS, location)
        for link in _read_links(entry, hosts_by_name, location):
            if link in qualities:
                qualities[link] = _read_quality(entry, qualities[link], location, _LINK_KEYS)

    return _make_placement(topology, qualities, site_of_host)


def _read_entries(table: Mapping[str, Any], name: str, path: Path) -> list[dict[str, Any]]:
    entries = table.get(name, [])
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise InputError(f"--topology {path}: write [[{name}]], as there may be several")
    return entries


def _check_keys(table: Mapping[str, Any], names: tuple[str, ...], location: str) -> None:
    for name in table:
        if name not in names:
            raise InputError(f"--topology {location}: unknown {name!r} (available: {', '.join(names)})")


def _read_sites(entries: list[dict[str, Any]], path: Path) -> tuple[dict[str, list[str]], dict[str, Quality]]:
    """Return the hosts of each site, nodes first, and the quality of its inner links."""
    sites: dict[str, list[str]] = {}
    inside: dict[str, Quality] = {}
    node_numbers = itertools.count(1)
    client_numbers = itertools.count(1)
    for number, entry in enumerate(entries, 1):
        location = f"{path}, [[site]] {number}"
        _check_keys(entry, _SITE_KEYS, location)
        node_count = entry.get("nodes", 0)
        client_count = entry.get("clients", 0)
        if any(type(count) is not int or not 0 <= count <= MAX_NODES for count in (node_count, client_count)):
            raise InputError(f"--topology {location}: nodes and clients are whole numbers from 0 to {MAX_NODES}")
        name = str(entry.get("name", f"site{number}"))
        if name in sites:
            raise InputError(f"--topology {location}: there is another site {name!r}")

        # Hosts are numbered across all sites: n1, n2, ... and c1, c2, ...
        sites[name] = [f"n{next(node_numbers)}" for _ in range(node_count)]
        sites[name] += [f"c{next(client_numbers)}" for _ in range(client_count)]
        inside[name] = _read_quality(entry.get("inside", {}), PERFECT, f"{location}, inside")
    return sites, inside


def _read_links(entry: Mapping[str, Any], hosts: Mapping[str, list[str]], location: str) -> list[Link]:
    """Return the links that an entry describes. ``hosts`` has those of each site, and each host by its own name."""
    ends = []
    for side in ("from", "to"):
        if (name := str(entry.get(side, ""))) not in hosts:
            available = ", ".join(hosts)
            raise InputError(
                f"--topology {location}: {side} = {name!r} is neither a site nor a host (available: {available})"
            )
        ends.append(hosts[name])
    sources, targets = ends
    links = [Link(source, target) for source in sources for target in targets if source != target]
    return links if entry.get("one_way") else [*links, *(link.reverse for link in links)]


def _read_quality(table: Any, base: Quality, location: str, names: tuple[str, ...] = (*_QUALITY,)) -> Quality:
    """Return ``base`` with the values that a table overrides. The table may only have these ``names``."""
    if not isinstance(table, Mapping):
        raise InputError(f"--topology {location}: write a table with {', '.join(_QUALITY)}")
    _check_keys(table, names, location)
    try:
        overrides = {field: parse(table[name]) for name, (field, parse) in _QUALITY.items() if name in table}
        return replace(base, **overrides)
    except InputError as error:
        raise InputError(f"--topology {location}: {error}") from error
