"""Measures for how long a peer waited for a member's message. It works under TLS.

A message falls due at a known time, such as a reply when its request has arrived. The wait lasts from then until the
message is seen. ``holdups.py`` decides why it was late, and ``lateness.py`` if that matters.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum, auto

import numpy as np

from raftmon.driver.analysis.health.columns.replication import Messages, Replication
from raftmon.driver.analysis.health.columns.series import Column, Delays, Interval, Series, merge_series, quantile
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.visibility.rhythm import (
    EARLIEST_REPLY,
    KEEPALIVE_EVERY_S,
    Rhythm,
    measure_interval_s,
)
from raftmon.driver.analysis.health.visibility.timing import BURST_S, HANDOVER_SHARE, MOMENT_S, RETRY_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight

_OVERDUE_BEATS = 1.5  # a heartbeat is missing after so many intervals
_MIN_IGNORED = 6  # requests. Only etcd is known to answer each
_PROBE_BYTES = range(91, 200)  # GET /raft/probing, with or without TLS


class Awaited(IntEnum):
    """What a peer waits for."""

    REPLY = auto()  # of a follower: any reply to a heartbeat or an entry
    ACK = auto()  # of a follower: the acknowledgement of an entry, after it has synced that
    HEARTBEAT = auto()  # of a leader: any message within its heartbeat interval
    COMMIT = auto()  # of a leader: the commit index of an entry that a majority has
    SYNC = auto()  # of etcd's leader: its next message after it has sent and synced an entry
    ANSWER = auto()  # of a leader: any message after a follower has forwarded a read or a write
    PROBE = auto()  # of any member: the response to a probe, or a keepalive. Neither waits for the disk


OF_A_LEADER = (Awaited.HEARTBEAT, Awaited.COMMIT, Awaited.SYNC, Awaited.ANSWER)


class Holdup(IntEnum):
    """Why a member was late."""

    NETWORK = auto()
    DISK = auto()
    PROCESS = auto()
    UNDECIDED = auto()  # the disk or the process
    OTHER = auto()  # nothing shows that it could have answered: it restarts, for example, or gets a snapshot


@dataclass(frozen=True)
class Waits(Delays):
    """The times until a member sent what a peer awaited, without the link's usual round trip."""

    awaited: Column  # see ``Awaited``
    is_writing: Column  # the member had an entry to sync
    peer: Column  # the member that waited, as an index of ``PeerTraffic.members``
    holdup: Column  # see ``Holdup``

    @property
    def is_own(self) -> Column:
        """For each wait, whether the member's disk or process held it up."""
        return ~np.isin(self.holdup, (Holdup.NETWORK, Holdup.OTHER))

    @property
    def has_led(self) -> bool:
        """Whether any of these was for the member as the leader."""
        return bool(np.isin(self.awaited, OF_A_LEADER).any())

    def drop_repeats(self) -> Waits:
        """Return one wait for each stall. A stall delays several messages, which then leave together."""
        added_s = np.diff(np.maximum.accumulate(self.ends.time_s), prepend=-np.inf)
        return self[added_s > np.where(self.awaited == Awaited.ACK, BURST_S, self.delay_s / 4)]


def measure_waits(traffic: PeerTraffic, link: Link) -> list[Waits]:
    """Return the waits of a link's target for its source. Their ``peer`` and ``holdup`` are yet to be set."""
    parts = []
    for rhythm in traffic.rhythms:
        if (rhythm.follower, rhythm.leader) == link and Sight.RESPONSE_TERMS in traffic.sight:
            entries = _arrive(traffic, rhythm, rhythm.entries)
            acks = _make_waits(Awaited.ACK, entries, _find_acks_s(traffic, rhythm, rhythm.entries), is_writing=True)
            parts += [_measure_replies(traffic, rhythm), acks]
        elif (rhythm.leader, rhythm.follower) == link and rhythm.replies:
            parts.append(_measure_heartbeats(traffic, rhythm))
            if rhythm.replication and shows_majority(traffic, rhythm):
                parts.append(_measure_commits(traffic, rhythm, rhythm.replication))
            if traffic.is_etcd:  # the order in which it syncs and sends shows much shorter stalls
                parts += [_measure_syncs(traffic, rhythm), _measure_answers(traffic, rhythm)]
    if traffic.is_etcd and link in traffic.links:
        parts += [_measure_probes(traffic, link), *_measure_keepalives(traffic, link)]
    return parts


def _make_waits(awaited: Awaited, starts: Series, ends_s: Column, *, is_writing: Column | bool) -> Waits:
    """Return the waits that have an end."""
    count = len(starts)
    waits = Waits(
        time_s=starts.time_s,
        packet=starts.packet,
        delay_s=np.maximum(ends_s - starts.time_s, 0),
        awaited=np.full(count, awaited, np.uint8),
        is_writing=np.full(count, is_writing),
        peer=np.zeros(count, np.uint16),
        holdup=np.full(count, Holdup.UNDECIDED, np.uint8),
    )
    return waits[np.isfinite(ends_s)]


def _arrive(traffic: PeerTraffic, rhythm: Rhythm, requests: Series) -> Series:
    """Return the requests at the earliest times at which their replies can pass the capture point."""
    trips_s = traffic.measure_trips_s((rhythm.leader, rhythm.follower), requests.time_s)
    return Series(np.maximum.accumulate(requests.time_s + EARLIEST_REPLY * trips_s), requests.packet)


def _find_acks_s(traffic: PeerTraffic, rhythm: Rhythm, entries: Series) -> Column:
    """Return when a follower acknowledged each entry. Under TLS, its next reply has to stand for that."""
    if rhythm.replication and isinstance(entries, Messages):
        return rhythm.replication.find_ack_times(entries.index)
    return rhythm.replies.find_next_s(_arrive(traffic, rhythm, entries).time_s)


def _measure_replies(traffic: PeerTraffic, rhythm: Rhythm) -> Waits:
    """Measure from the first request after each reply to the next reply."""
    requests = _arrive(traffic, rhythm, merge_series((rhythm.beats, rhythm.entries)))
    next_s = rhythm.replies.find_next_s(requests.time_s)
    replies_s, first, ignored = np.unique(next_s, return_index=True, return_counts=True)
    requests = requests[first]
    replies_s[np.isinf(replies_s)] = rhythm.requests.period.end_s

    entries = _arrive(traffic, rhythm, rhythm.possible_entries)
    last_entry = entries.time_s.searchsorted(requests.time_s + BURST_S)
    if rhythm.replication:
        is_writing = np.append(-np.inf, _find_acks_s(traffic, rhythm, rhythm.entries))[last_entry] > requests.time_s
    else:  # an entry that arrived during the previous wait is written during this one
        since_s = np.minimum(requests.time_s - MOMENT_S, requests.find_previous_s(requests.time_s))
        is_writing = np.append(-np.inf, entries.time_s)[last_entry] >= since_s
    is_writing[:1] = True  # as far as is known
    waits = _make_waits(Awaited.REPLY, requests, replies_s, is_writing=is_writing)
    if traffic.is_etcd:
        return waits
    return waits[(ignored >= _MIN_IGNORED) & bool(rhythm.replies)]


def _measure_heartbeats(traffic: PeerTraffic, rhythm: Rhythm) -> Waits:
    """Measure the silences of a leader that lack a heartbeat."""
    requests = traffic.requests[rhythm.leader]
    interval_s = measure_interval_s(rhythm.beats)
    overdue_s = _OVERDUE_BEATS * interval_s if interval_s else traffic.stall_s
    if not traffic.is_etcd:  # other systems stagger their heartbeats, or send none while they have entries
        overdue_s = traffic.stall_s if interval_s else traffic.silence_s
    last = requests.during(rhythm.requests.period.widen(BURST_S))
    last = last[np.minimum(requests.find_next_s(last.time_s), traffic.period.end_s) - last.time_s > overdue_s]
    ends_s = np.array([_find_end_of_silence_s(traffic, rhythm, float(start_s)) for start_s in last.time_s])

    # A write begins with its append. Anything else may have begun up to an interval after the last message.
    is_writing = rhythm.possible_entries.find_next_s(last.time_s - 2 * BURST_S) <= last.time_s
    starts = Series(last.time_s + ~is_writing * (interval_s or 0) / 2, last.packet)
    return _make_waits(Awaited.HEARTBEAT, starts, ends_s, is_writing=is_writing)


def _find_end_of_silence_s(traffic: PeerTraffic, rhythm: Rhythm, start_s: float) -> float:
    """Return when a leader next sent a message in any role. Infinity if none was due, as it had ceased to lead."""
    leader = rhythm.leader
    end_s = traffic.requests[leader].find_after_s(start_s)
    if end_s - start_s < HANDOVER_SHARE * traffic.stall_s:
        return end_s

    around = Interval(start_s, start_s).widen(traffic.stall_s / 2)
    if not _had_followers(traffic, rhythm, around) or _has_stopped_leading(traffic, rhythm, start_s):
        return np.inf
    for other in (each for each in traffic.rhythms if each.leader != leader):
        replaced_s = other.requests.find_after_s(around.start_s)
        if replaced_s - start_s < HANDOVER_SHARE * traffic.stall_s:
            return np.inf
        if other.follower == leader:
            end_s = min(end_s, other.replies.find_after_s(start_s))
        elif not traffic.shows_link(leader, other.leader):
            end_s = min(end_s, replaced_s)
    return min(end_s, traffic.find_next_message_s(leader, start_s + MOMENT_S))


def _had_followers(traffic: PeerTraffic, rhythm: Rhythm, period: Interval) -> bool:
    """Whether a follower answered its leader, and so did a majority if that is visible. If not, a leader steps down."""
    own = (each for each in traffic.rhythms if each.leader == rhythm.leader)
    answering = {each.follower for each in own if each.replies.during(period)}
    is_visible = traffic.shows_all_links or traffic.capture_point == rhythm.leader
    return rhythm.follower in answering and (len(answering) >= traffic.size // 2 or not is_visible)


def _has_stopped_leading(traffic: PeerTraffic, rhythm: Rhythm, at_s: float) -> bool:
    """Whether a leader fell silent at a later term or without a quorum. One that stalls wakes up as leader."""
    leader = rhythm.leader
    if rhythm.sequel and at_s >= rhythm.requests.period.end_s - MOMENT_S:
        return not traffic.find_leaders(Interval(at_s + MOMENT_S, rhythm.sequel.period.start_s + MOMENT_S))
    silence = Interval(at_s, traffic.find_next_message_s(leader, at_s + MOMENT_S))
    votes = traffic.select_messages("MsgPreVote", "MsgVote", "MsgPreVoteResp", during=silence)
    if any(row["source"] == leader for row in votes):
        return True
    own = (each for each in traffic.replications if each.leader == leader)
    terms = [each.term for each in own if each.requests.period.start_s <= at_s]
    around = Interval(at_s - MOMENT_S, at_s + traffic.beat_s)
    messages = traffic.select_messages("MsgAppResp", "MsgVote", during=around) if terms else ()
    return any(row["target"] == leader and row["term"] > max(terms) for row in messages)


def _measure_commits(traffic: PeerTraffic, rhythm: Rhythm, replication: Replication) -> Waits:
    """Measure for how long a leader's commit index stood still below an entry that a majority had acknowledged."""
    due = Series(_find_majority_s(traffic, rhythm), rhythm.entries.packet)
    pending = select_uncommitted(traffic, replication, due)
    return _make_waits(Awaited.COMMIT, pending, pending.ends.time_s, is_writing=True)


def select_uncommitted(traffic: PeerTraffic, replication: Replication, due: Series) -> Delays:
    """Return the waits for commits that were overdue. ``due`` has a time for each of the appends.

    A leader may announce a commit only with its next heartbeat. So only a later message with the old index counts.
    """
    requests = replication.requests
    commit_s = traffic.commits.find_times(replication.appends.index)
    is_stalled = requests[requests.commit > 0].find_next_s(due.time_s + traffic.stall_s) < commit_s
    return Delays(due.time_s, due.packet, np.minimum(commit_s, requests.period.end_s) - due.time_s)[is_stalled]


def _measure_syncs(traffic: PeerTraffic, rhythm: Rhythm) -> Waits:
    """Measure the syncs of etcd's leader. It sends an entry, and then nothing until it has synced that.

    Its silence shows a sync only if a message falls due meanwhile: the commit index, or a heartbeat.
    """
    entries, requests = rhythm.entries, traffic.requests[rhythm.leader]
    majority_s = _find_majority_s(traffic, rhythm)
    if rhythm.replication:
        commit_s = traffic.commits.find_times(rhythm.replication.appends.index)
    else:
        # The majority is only estimated. If the leader went on before it, that message may have been the commit.
        commit_s = np.minimum(requests.find_next_s(majority_s), rhythm.requests.find_next_s(entries.time_s))
    next_s = requests.find_next_s(entries.time_s + BURST_S / 3)
    beat_s = rhythm.beats.find_previous_s(entries.time_s + BURST_S / 3) + (measure_interval_s(rhythm.beats) or 0)

    is_beat_late = (entries.time_s < beat_s) & (beat_s + BURST_S < next_s)
    is_commit_late = (majority_s + BURST_S < commit_s) & ~is_beat_late
    starts = Series(np.where(is_commit_late, majority_s, entries.time_s), entries.packet)
    ends_s = np.where(is_commit_late, commit_s, np.minimum(next_s, commit_s))
    is_shown = is_beat_late | is_commit_late | (ends_s - entries.time_s < BURST_S)
    is_shown &= ends_s <= np.minimum(rhythm.requests.period.end_s + BURST_S, entries.time_s + traffic.stall_s)
    return _make_waits(Awaited.SYNC, starts[is_shown], ends_s[is_shown], is_writing=True)


def _measure_answers(traffic: PeerTraffic, rhythm: Rhythm) -> Waits:
    """Measure from each forwarded request to the leader's next message. This shows stalls shorter than a heartbeat.

    etcd's leader announces a commit only after its own sync, so it waits for no disk if all its entries are committed.
    """
    forwarded = traffic.select_messages("MsgProp", "MsgReadIndex", during=rhythm.requests.period)
    forwarded = [row for row in forwarded if (row["source"], row["target"]) == (rhythm.follower, rhythm.leader)]
    asked = traffic.to_series(forwarded)
    trips_s = traffic.measure_trips_s((rhythm.follower, rhythm.leader), asked.time_s)
    asked = Series(asked.time_s + EARLIEST_REPLY * trips_s, asked.packet)
    indexes = rhythm.replication.appends.index if rhythm.replication else np.zeros(len(rhythm.entries))
    last_entry = rhythm.entries.time_s.searchsorted(asked.time_s + BURST_S / 3)
    is_writing = np.append(-np.inf, traffic.commits.find_times(indexes))[last_entry] > asked.time_s
    answered_s = traffic.requests[rhythm.leader].find_next_s(asked.time_s)
    return _make_waits(Awaited.ANSWER, asked, answered_s, is_writing=is_writing)


def shows_majority(traffic: PeerTraffic, rhythm: Rhythm) -> bool:
    """Whether a majority is seen to acknowledge a leader's entries. Two members may be part of any larger cluster."""
    is_counted = Sight.MESSAGES | Sight.RESPONSE_TERMS in traffic.sight and (
        traffic.shows_all_links or traffic.size > 2
    )
    return is_counted and bool(np.isfinite(_find_majority_s(traffic, rhythm)).any())


def _find_majority_s(traffic: PeerTraffic, rhythm: Rhythm) -> Column:
    """Return when the commit of each entry can pass the capture point. Infinity if too few followers are visible."""
    knows_all = traffic.is_etcd or traffic.shows_all_links or traffic.size > 2
    needed = max(traffic.size // 2, 1) if knows_all else 2  # a follower may talk only to its leader
    acks_s = [np.full(len(rhythm.entries), np.inf)] * needed
    for each in traffic.rhythms:
        if each.leader == rhythm.leader and each.requests.during(rhythm.requests.period):
            back_s = traffic.measure_trips_s((each.follower, each.leader), rhythm.entries.time_s)
            acks_s.append(_find_acks_s(traffic, each, rhythm.entries) + EARLIEST_REPLY * back_s)
    return np.asarray(np.sort(acks_s, axis=0)[needed - 1])


def _measure_probes(traffic: PeerTraffic, link: Link) -> Waits:
    sent, received = traffic.links[link], traffic.links[link[::-1]]
    probes = received[
        received.is_new_data & np.isin(received.port, traffic.network.ports) & np.isin(received.size, _PROBE_BYTES)
    ]
    responses = sent[sent.is_new_data & np.isin(sent.flow, probes.flow ^ 1)]
    ends_s = np.full(len(probes), np.inf)
    for row, (time_s, flow) in enumerate(zip(probes.time_s, probes.flow, strict=True)):
        later = responses.during(Interval(time_s, time_s + RETRY_S))
        ends_s[row] = later.time_s[later.flow == flow ^ 1].min(initial=np.inf)
    arrivals = Series(probes.time_s + traffic.measure_trips_s(link[::-1], probes.time_s), probes.packet)
    return _make_waits(Awaited.PROBE, arrivals, ends_s, is_writing=False)


def _measure_keepalives(traffic: PeerTraffic, link: Link) -> Iterator[Waits]:
    for stream, _ in traffic.streams[link]:
        gaps_s = np.diff(stream.time_s)
        every_s = max(KEEPALIVE_EVERY_S, quantile(gaps_s, 0.25))  # --raft-read-timeout lengthens it
        rows = np.flatnonzero(gaps_s > every_s - BURST_S)
        due = Series(stream.time_s[rows] + every_s, stream.packet[rows + 1])
        yield _make_waits(Awaited.PROBE, due, stream.time_s[rows + 1], is_writing=False)
