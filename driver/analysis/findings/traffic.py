"""What the detectors examine, and what they return."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.links import UNKNOWN_PEER, Link, MemberNames, Network
from raftmon.driver.analysis.findings.payloads import Content, Sighting
from raftmon.driver.analysis.findings.replication import Progress, Replication, merge_progress
from raftmon.driver.analysis.findings.rhythm import Rhythm, infer_rhythms, measure_interval_s, read_rhythm
from raftmon.driver.analysis.findings.series import Delays, Period, Series, merge_series
from raftmon.driver.analysis.findings.tcp import Segments
from raftmon.monitor.packets.view import ACK, FIN
from raftmon.monitor.raft.database.query import read_meta

STALL_S = 1.0
"""A shorter interruption is not reported. This is etcd's default election timeout."""
KEEPALIVE_S = 2.5
"""A running etcd writes to each peer more often than this: every 1.67 s, even while Raft is blocked."""
RETRY_S = 6.0
"""etcd replaces a silent connection after 5 s, so the signs of a lasting trouble recur within this time."""
STREAMS = 4
"""Between two members of etcd. A process that ends closes at least that many connections at once."""
DEAD_ADVICE = "Check whether the server listens on {} (`ss -ltn`), and read the end of its log."
DEFAULT_HEARTBEAT_S = 0.1
"""etcd's default. It is used only if the recording does not show the interval."""
START_S = 10.0
"""The time that a member may take to start or to restart."""
_STEADY_TICKS_PER_S = 4
_MIN_ACKS = 10  # so many acknowledgements show that data arrives which the capture lacks
_BULK_BYTES = 20_000


@dataclass(frozen=True)
class Suspicion:
    """A detector's result. For a trouble of a ``link``, ``member`` stays empty until all links are compared."""

    cause: Cause
    period: Period
    reason: str
    advice: str
    packets: tuple[int, ...]
    member: str = ""
    link: Link | None = None
    is_directed: bool = True  # whether the direction of ``link`` is known
    witness: str = ""  # another member, whose own trouble would distort the measurement
    alternatives: tuple[Cause, ...] = ()
    symptom: str = ""  # the words after the member's name, if the detector knows better than the cause's record
    evidence: str = ""  # the facts alone, if ``reason`` also guesses
    others: tuple[str, ...] = ()  # further members that have this trouble
    former_name: str = ""  # under which a member that has moved is still dialled
    peers: tuple[str, ...] = ()  # the other ends of all links with this trouble; the ranking fills it in
    is_logged: bool = False  # whether ``period`` is exact, because it is from a run's log

    @property
    def members(self) -> tuple[str, ...]:
        """All members that have this trouble."""
        return (self.member, *self.others)


class Note(NamedTuple):
    """A detector's remark on something that is no trouble."""

    text: str


@dataclass(frozen=True)
class Traffic:
    """The segments and messages between members in ``period``. Seconds count from ``zero_ns``."""

    database: sqlite3.Connection
    group: str
    zero_ns: int
    period: Period
    names: MemberNames
    network: Network
    replications: list[Replication]
    listed_learners: dict[str, float]  # see ``HeaderReader.learners``
    peer_urls: dict[tuple[str, str], Sighting]  # by a host and the URLs that it states as its own
    named: dict[str, str]  # the address of each member that the user named
    is_etcd: bool  # some detectors rely on the order in which etcd syncs and sends
    is_from_monitor: bool  # the monitor records a packet before a rule drops or delays it

    @property
    def links(self) -> dict[Link, Segments]:
        """The segments of each link and its reverse."""
        return self.network.links

    @cached_property
    def members(self) -> list[str]:
        """The names of the members that appear in the recording."""
        pairs = [*self.links, *((each.leader, each.follower) for each in self.replications)]
        return sorted({member for pair in pairs for member in pair} - {UNKNOWN_PEER})

    @cached_property
    def short_names(self) -> set[str]:
        """The ``members`` as findings name them."""
        return set(map(self.names.shorten, self.members))

    @cached_property
    def sees_both_directions(self) -> bool:
        """Whether the recording has replies too. If it has only one host's packets, its peers may all be silent."""
        if any(self.round_trips.values()):
            return True
        acks = sum(int(np.sum((sent.flags == ACK) & (sent.size == 0))) for sent in self.links.values())
        return acks < _MIN_ACKS

    @cached_property
    def capture_point(self) -> str | None:
        """The member on which the capture was taken: the only member that is on all links."""
        common = [member for member in self.members if all(member in link for link in self.links)]
        return common[0] if len(common) == 1 and not self.is_from_monitor else None

    @cached_property
    def is_encrypted(self) -> bool:
        """Whether TLS hides the messages between the members."""
        records = [Content.TLS_HANDSHAKE, Content.TLS_DATA]
        return not self.replications and any(np.isin(sent.content, records).any() for sent in self.links.values())

    @cached_property
    def rhythms(self) -> list[Rhythm]:
        """The exchanges between leaders and followers. If no message is decoded, etcd's packets show them."""
        if self.replications or not self.is_etcd:
            return [read_rhythm(replication) for replication in self.replications]
        return infer_rhythms(self.network)

    @cached_property
    def heartbeat_s(self) -> float | None:
        """The longest heartbeat interval of a leader, or None if none keeps a regular interval."""
        return max(
            filter(None, (measure_interval_s(each.beats) for each in self.rhythms if each.replies)), default=None
        )

    @cached_property
    def stall_s(self) -> float:
        """The shortest silence that is a trouble at this cluster's heartbeat interval."""
        return max(STALL_S, 2.5 * (self.heartbeat_s or 0))

    @cached_property
    def writes(self) -> dict[Link, Series]:
        """The packets that only a running process causes: new data and new connections."""
        return {
            link: Series(sent.time_s, sent.packet)[sent.is_new_data | (sent.is_new & sent.is_dial)]
            for link, sent in self.links.items()
        }

    @cached_property
    def signs_of_life(self) -> dict[str, Series]:
        """The ``writes`` of each member to all its peers."""
        return {
            member: merge_series(writes for link, writes in self.writes.items() if link[0] == member)
            for member in (*self.members, UNKNOWN_PEER)
        }

    @cached_property
    def round_trips(self) -> dict[Link, Delays]:
        """TCP's round trips between the capture point and the target of each link."""
        return {
            link: Delays(sent.time_s, sent.packet, sent.round_trip_s)[~np.isnan(sent.round_trip_s)]
            for link, sent in self.links.items()
        }

    @cached_property
    def commits(self) -> Progress:
        """The highest commit index that a leader has announced."""
        return merge_progress([(each.requests, each.requests.commit) for each in self.replications])

    @cached_property
    def matches(self) -> dict[str, Progress]:
        """The highest entry that each member is known to have."""
        matches = {}
        for member in self.members:
            parts: list[tuple[Series, Any]] = []
            for each in self.replications:
                if each.leader == member:
                    parts.append((each.requests, np.maximum(each.requests.index, each.requests.commit)))
                elif each.follower == member:
                    parts.append((each.responses, each.responses.index))
                    if self.is_etcd:  # its heartbeats announce no more than the follower has
                        parts.append((each.requests, each.requests.commit * each.requests.is_heartbeat))
            matches[member] = merge_progress(parts)
        return matches

    @cached_property
    def member_changes(self) -> dict[tuple[str, str], float]:
        """When each (change, member) was first sent. The changes are ``add_node``, ``add_learner``, ``remove_node``."""
        names = read_meta(self.database).get("names", {})
        query = """
            SELECT e.detail, e.key, MIN(m.time_ns) FROM entries e CROSS JOIN messages m ON m.id = e.message
            WHERE e.operation = 'conf_change' AND m.kind = 'MsgApp' GROUP BY 1, 2 ORDER BY 3
        """
        changes = {("add_learner", names.get(ident, ident)): at_s for ident, at_s in self.listed_learners.items()}
        for change, ident, time_ns in self.database.execute(query):
            changes[change, names.get(ident, ident)] = self.to_seconds(time_ns)
        return changes

    def to_seconds(self, time_ns: int) -> float:
        """Return a time of the message database as seconds after ``zero_ns``."""
        return (time_ns - self.zero_ns) / 1e9

    def to_ns(self, period: Period) -> tuple[int, int]:
        """Return a period's ends on the clock of the message database."""
        return self.zero_ns + round(period.start_s * 1e9), self.zero_ns + round(period.end_s * 1e9)

    def select_messages(self, *kinds: str, during: Period | None = None) -> list[sqlite3.Row]:
        """Return the messages of some rare kinds, in the order of time."""
        query = f"""
            SELECT * FROM messages WHERE kind IN ({",".join("?" * len(kinds))}) AND grp = ? AND source IS NOT NULL
            AND time_ns BETWEEN ? AND ? ORDER BY time_ns
        """
        return self.database.execute(query, (*kinds, self.group, *self.to_ns(during or self.period))).fetchall()

    def find_next_message_s(self, member: str, after_s: float) -> float:
        """Return when a member next sent a Raft message, or else when the recording ends."""
        query = "SELECT time_ns FROM messages WHERE time_ns > ? AND +source = ? ORDER BY time_ns LIMIT 1"
        row = self.database.execute(query, (self.zero_ns + round(after_s * 1e9), member)).fetchone()
        return self.period.end_s if row is None else self.to_seconds(row[0])

    def to_series(self, messages: list[sqlite3.Row]) -> Series:
        """Return the times and packets of rows with ``time_ns`` and ``last_packet``."""
        times_s = [self.to_seconds(message["time_ns"]) for message in messages]
        return Series(np.array(times_s), np.array([message["last_packet"] for message in messages]))

    def find_leaders(self, period: Period) -> set[str]:
        """Return the members that sent appends or heartbeats in a period."""
        return {each.leader for each in self.rhythms if each.requests.during(period)}

    def was_deposed(self, leader: str, at_s: float) -> bool:
        """Whether a leader was sent a later term when it fell silent. A pre-vote only proposes a term."""
        terms = [
            each.term for each in self.replications if each.leader == leader and each.requests.period.start_s <= at_s
        ]
        around = Period(at_s - 0.1, at_s + (self.heartbeat_s or DEFAULT_HEARTBEAT_S))
        messages = self.select_messages("MsgAppResp", "MsgVote", during=around) if terms else ()
        return any(row["target"] == leader and row["term"] > max(terms) for row in messages)

    def find_exit(self, link: Link, period: Period) -> Segments:
        """Return the FINs with which a link's source fell silent. A kernel sends them for a process that ends."""
        life = self.signs_of_life[link[0]].during(period)
        sent = self.links[link].during(Period(life.period.end_s - 0.2, period.end_s) if life else period)
        return sent[sent.has(FIN) & sent.is_new]

    def measure_network_s(self, link: Link, period: Period, share: float = 0.25) -> float:
        """Return a quantile of a link's ``round_trips``. The upper quantiles include TCP's delayed acknowledgements."""
        return self.round_trips[link].during(period).quantile(share) if link in self.links else 0.0

    def is_stream_stuck(self, link: Link, at_s: float) -> bool:
        """Whether data that either end sent around a time was not acknowledged. No later message can overtake it."""
        around = Period(at_s - STALL_S / 2, at_s + STALL_S / 2)
        both = (self.links[each].during(around) for each in (link, link[::-1]) if each in self.links)
        return any(np.any(sent.is_new_data & (sent.wait_s >= STALL_S) & (sent.closed_s > at_s)) for sent in both)

    def is_sending_bulk(self, link: Link, period: Period) -> bool:
        """Whether a large transfer, such as a snapshot, still flows at the end of a period on a dialled connection."""
        if link not in self.links:
            return False
        sent = self.links[link].during(period)
        large = sent[sent.is_new & (sent.size >= 500) & np.isin(sent.port, self.network.ports)]
        is_bulk = np.bincount(large.flow, large.size)[large.flow] >= _BULK_BYTES
        return bool(large[is_bulk].during(Period(period.end_s - KEEPALIVE_S, period.end_s)))

    def find_host(self, member: str) -> str:
        """Return a member's IP address for a command, or its name if it is never dialled."""
        return self.network.listeners[member].host if member in self.network.listeners else member

    def has_steady_peer(self, member: str, other: str, period: Period) -> bool:
        """Whether a member exchanges heartbeats with a peer besides ``other``. With TLS, their rate shows that."""
        for each in self.replications:
            pair = (each.leader, each.follower)
            if member in pair and other not in pair and each.responses.during(period):
                return True
        return not self.replications and any(
            writes.during(period).count_ticks() >= _STEADY_TICKS_PER_S * period.length_s
            for (source, target), writes in self.writes.items()
            if target == member and source != other
        )


def format_delay(delay_s: float) -> str:
    """Return ``0.4 ms``, ``85 ms`` or ``2.5 s``."""
    if delay_s >= 1:
        return f"{delay_s:.1f} s"
    if delay_s < 0.0001:
        return "under 0.1 ms"
    return f"{delay_s * 1000:.{0 if delay_s >= 0.01 else 1}f} ms"


def format_evidence(events: Series) -> str:
    """Return ``212 times, first at packet 1840``."""
    if len(events) == 1:
        return f"packet {events.first_packet}"
    return f"{len(events):,} times, first at packet {events.first_packet}"
