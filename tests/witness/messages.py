"""Raft messages as a node sees them, and conditions on them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

MS = 1_000_000
S = 1000 * MS
NEVER = 1 << 62
"""A time after all others. Times are CLOCK_MONOTONIC in ns."""

VALUE_CHARS = 24
"""How much of each value the nodes log."""
REWRITTEN_VALUE = "rewritten"

Put = tuple[str, str]


class Entry(NamedTuple):
    log_index: int
    term: int
    checksum: int
    puts: tuple[Put, ...]

    def with_puts(self, puts: tuple[Put, ...]) -> Entry:
        """Return the entry with these writes. After a rewrite it has no checksum, because that cannot be predicted."""
        is_rewritten = any(value == REWRITTEN_VALUE for _, value in puts)
        return self._replace(puts=puts, checksum=0 if is_rewritten else self.checksum)


@dataclass(frozen=True)
class Header:
    """The fields that both accounts have, under their names in raftmon's JSON."""

    kind: str
    term: int = 0
    log_term: int = 0
    index: int = 0
    commit: int = 0
    reject: bool = False
    reject_hint: int = 0
    snapshot_index: int = 0
    context: str = ""
    entries: int = 0


@dataclass(frozen=True)
class Content:
    """All that Raft sees of a message. Its ``origin`` is not its sender if a follower has forwarded it."""

    origin: str
    header: Header
    entries: tuple[Entry, ...] = ()

    @property
    def puts(self) -> list[Put]:
        return [put for entry in self.entries for put in entry.puts]


class Route(NamedTuple):
    """The way to a node: one stream, or else all POST requests of a channel.

    A stream has the ``port`` that has dialled it, and its ``source``: the kernel may use one port for several peers.
    """

    target: str
    channel: str
    port: str = ""
    source: str = ""

    @classmethod
    def of(cls, source: str, target: str, channel: str, dialler: str) -> Route:
        channel = channel.removesuffix("v2")
        if channel in ("message", "msgapp"):
            return cls(target, channel, dialler.rpartition(":")[2], source)
        return cls(target, channel)

    @property
    def is_stream(self) -> bool:
        return bool(self.port)


@dataclass(frozen=True, eq=False)
class Sighting:
    """A message that ``node`` has sent or received."""

    time_ns: int
    node: str
    route: Route
    content: Content

    def __str__(self) -> str:
        header = self.content.header
        return (
            f"{self.content.origin}->{self.route.target} {self.route.channel} {header.kind} term {header.term} "
            f"index {header.index} commit {header.commit} entries {header.entries}"
        )


@dataclass(frozen=True)
class Links:
    """The links from any of ``sources`` to any of ``targets``. Empty means all nodes."""

    sources: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()

    def __str__(self) -> str:
        if not self.sources and not self.targets:
            return ""
        return f"{','.join(self.sources) or '*'}->{','.join(self.targets) or '*'}"

    def carry(self, sent: Sighting) -> bool:
        if self.sources and sent.node not in self.sources:
            return False
        return not self.targets or sent.route.target in self.targets


ALL_LINKS = Links()


@dataclass(frozen=True)
class Condition:
    """Messages of a kind, perhaps only those that write ``key``, or that have a field ``above`` a number."""

    kind: str
    links: Links = ALL_LINKS
    key: str | None = None
    above: tuple[str, int] | None = None

    def __str__(self) -> str:
        text = f"{self.links} {self.kind}".strip()
        if self.key is not None:
            text += f" key = {self.key}"
        if self.above is not None:
            text += " {} > {}".format(*self.above)
        return text

    def matches(self, sent: Sighting) -> bool:
        header = sent.content.header
        if header.kind != self.kind or not self.links.carry(sent):
            return False
        if self.key is not None and self.key not in dict(sent.content.puts):
            return False
        if self.above is None:
            return True
        field, bound = self.above
        return getattr(header, field) > bound
