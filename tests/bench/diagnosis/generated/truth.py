"""What happened in a generated run. Times are seconds after ``Truth.zero_ns``, which is on the clock of the packets."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

import msgspec

FILE = "truth.json"
NEVER_S = 1e6
"""The end of what did not end."""


class Kind(StrEnum):
    """What was the matter with a member, or with one direction of a link."""

    DOWN = "down"  # no process, on a host that answers
    OFF = "off"  # no process, on a silent host
    IN_TRANSIT = "in-transit"  # signalled but not yet ended, or added but not yet listening
    PAUSED = "paused"
    STALLING = "stalling"  # paused again and again
    SLOW_DISK = "slow-disk"
    MAINTAINED = "maintained"
    WRONG_CLOCK = "wrong-clock"
    REMOVED = "removed"
    CUT = "cut"
    REJECTING = "rejecting"
    LOSSY = "lossy"
    SLOW = "slow"
    NARROW = "narrow"
    DUPLICATING = "duplicating"


class Span(NamedTuple):
    """A period."""

    start_s: float
    end_s: float

    def overlap_s(self, other: Span) -> float:
        """Return the time that both share. It is negative if they are apart."""
        return min(self.end_s, other.end_s) - max(self.start_s, other.start_s)


class Trouble(msgspec.Struct, frozen=True, array_like=True):
    """``ends`` are one member, or a link's source and target."""

    kind: Kind
    ends: tuple[str, ...]
    span: Span


class Status(msgspec.Struct, frozen=True, array_like=True):
    """The role that a member stated to the driver's polls. It is ``silent`` if it did not answer."""

    member: str
    role: str
    term: int | None
    span: Span


class CpuWait(msgspec.Struct, frozen=True, array_like=True):
    """For how long a member's threads waited for a CPU in about a second. No fault causes that: the machine is busy."""

    member: str
    waited_s: float
    span: Span


class Truth(msgspec.Struct, frozen=True):
    """``captures`` has the time from the first to the last packet, for each member whose capture counts."""

    plan: str
    has_tls: bool
    zero_ns: int
    addresses: dict[str, str]
    captures: dict[str, Span]
    troubles: list[Trouble]
    statuses: list[Status]
    cpu_waits: list[CpuWait]
    system: str = "etcd"
    captured_s: float = 0.0  # for how long tcpdump ran. If all members are dead, their packets end earlier
    outages: tuple[Span, ...] = ()  # in which no client was served

    def select(self, ends: Iterable[tuple[str, ...]], kinds: Iterable[Kind] = Kind) -> list[Trouble]:
        """Return the troubles of these kinds that these members and links had."""
        ends, kinds = set(ends), set(kinds)
        return [trouble for trouble in self.troubles if trouble.ends in ends and trouble.kind in kinds]

    def list_peers(self, member: str) -> list[str]:
        """Return all other members, former and later ones too."""
        return [name for name in self.addresses if name != member]

    def find_status(self, member: str, time_s: float) -> Status | None:
        """Return a member's status at that time."""
        own = (status for status in self.statuses if status.member == member)
        return next((status for status in own if status.span.start_s <= time_s < status.span.end_s), None)


def list_links(member: str, peers: Iterable[str]) -> Iterator[tuple[str, ...]]:
    """Yield both directions of a member's links to these peers."""
    return itertools.chain.from_iterable(((member, peer), (peer, member)) for peer in peers)


def load_truth(folder: Path) -> Truth:
    """Read the truth of a recorded run."""
    return msgspec.json.decode((folder / FILE).read_bytes(), type=Truth)
