"""Counts how much of the traffic the rules on messages could read, and describes what they missed.

If a stream cannot be decoded (because of a newer version's framing, encryption, or another protocol), all its messages
pass, whatever the rules say. So what could be read and what could not are counted for each link (``Reach``).
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, fields

from raftmon.monitor.stored_counters import Counters
from raftmon.setup.topology import Link

_MAX_UNREAD_SHARE = 0.05
"""If a larger share of the messages passed unread, a fault on messages did not do what it reports."""

_TOLERATED_UNREAD_BYTES = 1000
"""This many bytes may pass without a message: greetings, or the end of a message that began before the rule."""


@dataclass(slots=True)
class Reach:
    """The counters of one link, or the sum of several.

    - ``read``: the number of messages that were checked against rules
    - ``unread``: the number of packets that passed unread, on connections with messages; each contains at least one
      message
    - ``unread_bytes``: the unread bytes in these packets
    - ``foreign_bytes``: the bytes on connections on which no message was ever read
    """

    read: int = 0
    unread: int = 0
    unread_bytes: int = 0
    foreign_bytes: int = 0

    def passed(self, size: int, *, known: bool) -> None:
        """Count ``size`` unread bytes of one packet. ``known`` is whether messages were read on its connection."""
        if known:
            self.unread += 1
            self.unread_bytes += size
        else:
            self.foreign_bytes += size

    def since(self, before: Reach) -> Reach:
        """Return the difference from the earlier counters ``before``."""
        return Reach(*(getattr(self, counter.name) - getattr(before, counter.name) for counter in fields(self)))

    @property
    def blind(self) -> bool:
        """Whether data passed, but no message in it was read."""
        return not self.read and self.unread_bytes + self.foreign_bytes > _TOLERATED_UNREAD_BYTES

    @property
    def short(self) -> bool:
        """Whether rules missed a considerable share of the messages."""
        return self.blind or self.unread > _MAX_UNREAD_SHARE * (self.read + self.unread)


def reach_of(counters: Counters, links: Collection[Link] | None = None) -> Reach:
    """Return the sum over ``links`` (None: all) of the monitor's counters."""
    wanted = None if links is None else set(map(str, links))
    rows = [row for link, row in counters.messages.links.items() if wanted is None or link in wanted]
    return Reach(*(sum(row.get(counter.name, 0) for row in rows) for counter in fields(Reach)))


def describe_unread_packets(reach: Reach) -> str:
    """Describe what passed unread, as part of a sentence. Empty if nothing did."""
    if reach.blind:
        return f"0 messages read in {_format_size(reach.unread_bytes + reach.foreign_bytes)} between nodes"
    if not reach.unread:
        return ""
    return (
        f"{reach.unread:,} packets ({_format_size(reach.unread_bytes)}) passed unread, "
        f"and {reach.read:,} messages were read"
    )


def what_rules_missed(counters: Counters) -> list[str]:
    """Return messages for a run's summary about what rules on messages could not do."""
    warnings = []
    reach = reach_of(counters)
    if reach.short:
        warnings.append(f"message rules missed some traffic: {describe_unread_packets(reach)}")

    messages = counters.messages
    if undelivered := messages.undeliverable + messages.failed:
        reason = f" ({messages.errors[-1]})" if messages.errors else ""
        subject = "one message" if undelivered == 1 else f"{undelivered:,} messages"
        warnings.append(f"{subject} that rules delayed, held, repeated or forged did not arrive{reason}")
    return warnings


def _format_size(count: int) -> str:
    for unit, factor in (("MB", 1_000_000), ("kB", 1000)):
        if count >= factor:
            return f"{count / factor:.3g} {unit}" if count < 100 * factor else f"{count / factor:,.0f} {unit}"
    return f"{count} B"
