"""What a recording shows of one cluster. The detectors examine nothing else."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Set
from dataclasses import dataclass
from enum import Flag, auto
from functools import cached_property
from typing import Any

import numpy as np

from raftmon.driver.analysis.account.reading import read_waits_ns
from raftmon.driver.analysis.health.columns.payloads import Content
from raftmon.driver.analysis.health.columns.replication import Progress, Replication, merge_progress
from raftmon.driver.analysis.health.columns.series import Column, Delays, Interval, Series, merge_series
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.network import PeerNetwork
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER, Link
from raftmon.driver.analysis.health.visibility.holds import HeldMessages, read_held_messages
from raftmon.driver.analysis.health.visibility.rhythm import (
    RaftStream,
    Rhythm,
    infer_rhythms,
    list_streams,
    measure_interval_s,
    read_rhythm,
)
from raftmon.driver.analysis.health.visibility.run import RunRecords
from raftmon.driver.analysis.health.visibility.timing import DEFAULT_HEARTBEAT_S, KEEPALIVE_S, PROMPT_S, STALL_S
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.packets.view import ACK
from raftmon.monitor.raft.database.contents import read_member_names

STREAMS = 4
"""Between two members of etcd. A process that ends closes at least that many connections at once."""
_STALL_BEATS = 2.5  # a silence of so many intervals lacks two heartbeats
_MIN_ACKS = 10  # so many acknowledgements show that data arrives which the capture lacks
_BULK_BYTES = 20_000  # more than a handshake and a posted message
_BULK_SEGMENT_BYTES = 500
_PEER_HOST = re.compile(rb'"peerURLs":\["https?://([\d.]{7,15}):')


class Sight(Flag):
    """What a recording shows. A detector declares what it needs, and does not run without it."""

    ANY = 0
    ETCD = auto()  # its streams, keepalives and probes, and the order in which it syncs and sends
    BOTH_DIRECTIONS = auto()  # otherwise every peer seems silent
    PAIRED = auto()  # the connections that each member dials and those that it accepts are known to be its own
    MESSAGES = auto()  # appends or heartbeats are decoded
    RESPONSE_TERMS = auto()  # responses state their term, so that they can be matched with requests
    TLS = auto()  # it hides the messages
    TCPDUMP = auto()  # the recording is not the monitor's, which has a packet even if a rule drops it


@dataclass(frozen=True)
class PeerTraffic:
    """The segments and messages between members in ``period``. Seconds count from ``zero_ns``."""

    recording: Recording
    groups: list[str]  # of Raft. Only the first is examined
    leaderless_s: float  # of several groups: the longest time in which the first held elections without a leader
    zero_utc_ns: int
    period: Interval
    network: PeerNetwork
    replications: list[Replication]
    listed_learners: dict[str, float]  # see ``HeaderReader.learners``
    foreign: Set[str]  # the members of the recording's other clusters
    named: Set[str]  # by the user or the run
    absent: dict[str, str]  # the address of each member that the user named, and that has no packet
    run: RunRecords
    is_etcd: bool  # some detectors rely on the order in which etcd syncs and sends
    is_from_monitor: bool  # the monitor records a packet before a rule drops or delays it

    @property
    def database(self) -> sqlite3.Connection:
        """The messages of all clusters in the recording."""
        return self.recording.messages

    @property
    def zero_ns(self) -> int:
        """The time of second 0."""
        return self.recording.zero_ns

    @property
    def links(self) -> dict[Link, Segments]:
        """The segments of each link and its reverse."""
        return self.network.links

    @cached_property
    def members(self) -> list[str]:
        """The names of the members that appear in the recording."""
        pairs = [*self.links, *((each.leader, each.follower) for each in self.replications)]
        return sorted({member for pair in pairs for member in pair} - {UNKNOWN_PEER, *self.network.roster.strangers})

    @cached_property
    def size(self) -> int:
        """The number of members, with those that the user named and that have no packet."""
        return len(set(map(self.shorten, self.members)) | set(self.absent))

    @cached_property
    def sight(self) -> Sight:
        """What the recording shows."""
        facts = {
            Sight.ETCD: self.is_etcd,
            Sight.BOTH_DIRECTIONS: self._has_both_directions(),
            Sight.PAIRED: not self.network.roster.unpaired,
            Sight.MESSAGES: bool(self.replications),
            Sight.RESPONSE_TERMS: not any(each.termless_responses for each in self.replications),
            Sight.TLS: self.is_encrypted,
            Sight.TCPDUMP: not self.is_from_monitor,
        }
        return Sight(sum(sight.value for sight, holds in facts.items() if holds))

    @cached_property
    def gaps(self) -> list[Interval]:
        """The periods that the capture missed: it has no packet, but TCP went on without a retransmission."""
        links = self.links.values()
        jumps = merge_series(sent[(sent.missing_bytes > 0) & (sent.wait_s < PROMPT_S)] for sent in links)
        if not jumps:
            return []

        repeats = merge_series(sent[sent.is_repeat & np.isfinite(sent.acked_s)] for sent in links)
        gaps = []
        for gap in merge_series(links).find_gaps(self.period, PROMPT_S):
            afterwards = Interval(gap.end_s, gap.end_s + STALL_S / 2)
            if jumps.during(afterwards) and not repeats.during(afterwards):
                gaps.append(gap)
        return gaps

    @cached_property
    def freezes(self) -> list[Interval]:
        """The periods in which the whole run stood still. No member is to blame for its silence in them."""
        return [self.to_period(*each) for each in self.run.freezes]

    def is_in_gap(self, period: Interval) -> bool:
        """Whether the capture missed most of a period, or the run stood still for most of it."""
        return sum(max(gap.overlap_s(period), 0) for gap in (*self.gaps, *self.freezes)) > period.length_s / 2

    def is_dialled(self, link: Link) -> bool:
        """Whether a link's source has a connection to the peer port of its target."""
        return bool(np.isin(self.links[link].port, self.network.ports).any())

    @property
    def shows_all_links(self) -> bool:
        """Whether no link is out of sight. A capture with two members may be that of either."""
        return self.capture_point is None and (self.is_from_monitor or len(self.members) > 2)

    @property
    def shows_all_members(self) -> bool:
        """Whether ``size`` counts every member. Only in etcd is a follower known to talk to the other followers."""
        is_counted = self.is_etcd or len(self.named) > 2 or self.capture_point in self.find_leaders(self.period)
        return self.shows_all_links or (self.size > 2 and is_counted)

    def shows_link(self, member: str, peer: str) -> bool:
        """Whether the packets between two members pass the capture point."""
        return self.capture_point in (None, member, peer)

    @cached_property
    def held_messages(self) -> list[HeldMessages]:
        """The messages that raftmon's rules held back."""
        if self.links and not self.is_from_monitor:
            return []
        return list(read_held_messages(self.database, self.zero_ns, self.run.injections))

    def _has_both_directions(self) -> bool:
        """Whether the recording has replies too. If it has only one host's packets, its peers may all be silent."""
        if any(self.round_trips.values()):
            return True
        acks = sum(int(np.sum((sent.flags == ACK) & (sent.size == 0))) for sent in self.links.values())
        return acks < _MIN_ACKS

    @cached_property
    def capture_point(self) -> str | None:
        """The member on which the capture was taken: the only member that is on all links."""
        common = [member for member in self.members if all(member in link for link in self.links)]
        may_be_partial = not self.is_from_monitor or (self.is_etcd and not self.run.log.events)
        return common[0] if len(common) == 1 and may_be_partial else None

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
    def requests(self) -> dict[str, Series]:
        """The appends and heartbeats of each member to all its followers."""
        return {
            name: merge_series(each.requests for each in self.rhythms if each.leader == name)
            for name in self.signs_of_life
        }

    @cached_property
    def streams(self) -> dict[Link, list[RaftStream]]:
        """The streams on which the source of each link writes."""
        return {link: list(list_streams(self.network, link)) for link in self.links}

    def list_own_streams(self, member: str) -> list[RaftStream]:
        """Return the streams on which a member writes."""
        return [each for link, streams in self.streams.items() if link[0] == member for each in streams]

    @cached_property
    def heartbeat_s(self) -> float | None:
        """The heartbeat interval of the link with the most heartbeats, or None if no leader keeps a regular one."""
        answered = sorted((each for each in self.rhythms if each.replies), key=lambda each: -len(each.beats))
        return next(filter(None, (measure_interval_s(each.beats) for each in answered)), None)

    @cached_property
    def stall_s(self) -> float:
        """The shortest silence that is a problem at this cluster's heartbeat interval."""
        return max(STALL_S, _STALL_BEATS * self.beat_s)

    @property
    def beat_s(self) -> float:
        """The measured heartbeat interval, or else etcd's default."""
        return self.heartbeat_s or DEFAULT_HEARTBEAT_S

    @property
    def group_name(self) -> str:
        """What people call the examined group. That of Kafka's controllers has no name."""
        return f"Raft group {self.groups[0]}" if self.groups[0] else "unnamed Raft group"

    @property
    def silence_s(self) -> float:
        """A silence of this length lacks both heartbeats and a keepalive."""
        return max(KEEPALIVE_S, self.stall_s)

    @property
    def ending(self) -> Interval:
        """The last part of the recording in which each running member must appear."""
        return Interval(self.period.end_s - self.silence_s, self.period.end_s)

    @cached_property
    def last_leader(self) -> str | None:
        """The member that was seen to lead when the recording ended."""
        signs = [(each.leader, self.select_signs_of_leading(each).during(self.ending)) for each in self.rhythms]
        latest = [(seen.period.end_s, leader) for leader, seen in signs if seen]
        return max(latest)[1] if latest else None

    def select_signs_of_leading(self, rhythm: Rhythm) -> Series:
        """Return the follower's replies. In its own capture, requests count instead: the others may well answer."""
        return rhythm.requests if rhythm.follower == self.capture_point else rhythm.replies

    def list_vacancies(self, least_s: float) -> list[Interval]:
        """Return the periods without a sign of a leader, if the recording would show one."""
        signs = merge_series(map(self.select_signs_of_leading, self.rhythms))
        if self.is_etcd and self.members:
            return signs.find_gaps(self.period, least_s)
        has_heartbeats = any(each.requests.is_heartbeat.any() for each in self.replications)
        if signs and has_heartbeats:  # its Raft group may be created later
            return signs.find_gaps(Interval(signs.period.start_s, self.period.end_s), least_s)
        return []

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
            for member in (*self.members, UNKNOWN_PEER, *self.network.roster.strangers)
        }

    @cached_property
    def packets(self) -> dict[str, Series]:
        """All packets of each member's host."""
        return {
            member: merge_series(sent for link, sent in self.links.items() if link[0] == member)
            for member in self.signs_of_life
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
        names = dict(read_member_names(self.database))
        query = """
            SELECT e.detail, e.key, MIN(m.time_ns), e.value FROM entries e CROSS JOIN messages m ON m.id = e.message
            WHERE e.operation = 'conf_change' AND m.kind = 'MsgApp' GROUP BY 1, 2 ORDER BY 3
        """
        changes = {("add_learner", names.get(ident, ident)): at_s for ident, at_s in self.listed_learners.items()}
        for change, ident, time_ns, value in self.database.execute(query):
            if host := _PEER_HOST.search(value or b""):  # a member that never starts is known only by its address
                names.setdefault(ident, self.network.roster.name_host(host[1].decode()))
            changes[change, names.get(ident, ident)] = self.to_seconds(time_ns)
        return changes

    def to_seconds(self, time_ns: int) -> float:
        """Return a time of the message database as seconds after ``zero_ns``."""
        return (time_ns - self.zero_ns) / 1e9

    def to_ns(self, period: Interval) -> tuple[int, int]:
        """Return a period's ends on the clock of the message database."""
        return self.zero_ns + round(period.start_s * 1e9), self.zero_ns + round(period.end_s * 1e9)

    def to_period(self, start_ns: int, stop_ns: int | None) -> Interval:
        """Return a period of the message database in seconds. Without ``stop_ns``, it ends with the recording."""
        return Interval(self.to_seconds(start_ns), self.period.end_s if stop_ns is None else self.to_seconds(stop_ns))

    def select_messages(self, *kinds: str, during: Interval | None = None) -> list[sqlite3.Row]:
        """Return the messages of some rare kinds, in the order of time."""
        query = f"""
            SELECT * FROM messages WHERE kind IN ({",".join("?" * len(kinds))}) AND grp = ? AND source IS NOT NULL
            AND time_ns BETWEEN ? AND ? ORDER BY time_ns
        """
        rows = self.database.execute(query, (*kinds, self.groups[0], *self.to_ns(during or self.period)))
        return [row for row in rows if row["source"] not in self.foreign]

    @cached_property
    def _waits_ns(self) -> dict[int, int]:
        return read_waits_ns(self.database, self.recording.capture, self.recording.log)

    def select_campaigns(self, during: Interval | None = None) -> list[sqlite3.Row]:
        """Return the requests for votes that were written when they were seen. The others show no election then."""
        requests = self.select_messages("MsgPreVote", "MsgVote", during=during)
        return [row for row in requests if row["last_packet"] not in self._waits_ns]

    def find_oldest_campaign_s(self, during: Interval) -> float | None:
        """Return since when the requests for votes that were seen in a period can have waited. None if none did."""
        requests = self.select_messages("MsgVote", during=during)
        late = (row for row in requests if row["last_packet"] in self._waits_ns)
        written_ns = (row["time_ns"] - self._waits_ns[row["last_packet"]] for row in late)
        return min(map(self.to_seconds, written_ns), default=None)

    def find_next_message_s(self, member: str, after_s: float) -> float:
        """Return when a member next sent a message of the examined group, or else when the recording ends."""
        query = "SELECT time_ns FROM messages WHERE time_ns > ? AND +source = ? AND +grp = ? ORDER BY time_ns LIMIT 1"
        row = self.database.execute(query, (self.zero_ns + round(after_s * 1e9), member, self.groups[0])).fetchone()
        return self.period.end_s if row is None else self.to_seconds(row[0])

    def to_series(self, messages: list[sqlite3.Row]) -> Series:
        """Return the times and packets of rows with ``time_ns`` and ``last_packet``."""
        times_s = [self.to_seconds(message["time_ns"]) for message in messages]
        return Series(np.array(times_s), np.array([message["last_packet"] for message in messages]))

    def find_leaders(self, period: Interval) -> set[str]:
        """Return the members that sent appends or heartbeats in a period."""
        return {each.leader for each in self.rhythms if each.requests.during(period)}

    def find_next_reply_s(self, member: str, after_s: float) -> float:
        """Return when a member next answered a leader, or was answered as one. Infinity if it never did."""
        own = (each for each in self.rhythms if member in (each.follower, each.leader))
        return min((each.replies.find_after_s(after_s) for each in own), default=np.inf)

    def measure_network_s(self, link: Link, period: Interval, share: float = 0.25) -> float:
        """Return a quantile of a link's ``round_trips``. The upper quantiles include TCP's delayed acknowledgements."""
        return self.round_trips[link].during(period).quantile(share) if link in self.links else 0.0

    def measure_trips_s(self, link: Link, times_s: Column) -> Column:
        """Return for each time the shortest of a link's ``round_trips`` in that second, or the last before it."""
        trips = self.round_trips.get(link)
        if not trips:
            return np.zeros(len(times_s))
        seconds, first = np.unique(np.floor(trips.time_s), return_index=True)
        return np.asarray(np.minimum.reduceat(trips.delay_s, first)[seconds[1:].searchsorted(times_s, "right")])

    def is_sending_bulk(self, link: Link, period: Interval) -> bool:
        """Whether a large transfer, such as a snapshot, still flows at the end of a period on a dialled connection."""
        if link not in self.links:
            return False
        sent = self.links[link].during(period)
        large = sent[sent.is_new & (sent.size >= _BULK_SEGMENT_BYTES) & np.isin(sent.port, self.network.ports)]
        is_bulk = np.bincount(large.flow, large.size)[large.flow] >= _BULK_BYTES
        return bool(large[is_bulk].during(Interval(period.end_s - KEEPALIVE_S, period.end_s)))

    def shorten(self, member: str) -> str:
        """Return a member's name for a reader. See ``KnownNames.shorten``."""
        return self.network.roster.names.shorten(member)
