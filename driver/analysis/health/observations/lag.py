"""Detects members that stay behind their leader, and snapshots that do not complete."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, Series, group_rows, merge_series
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.observations.attempts import UPLOAD_BYTES
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.timing import CATCH_UP_S, KEEPALIVE_S, RECURRENCE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.messages.snapshots import measure_snapshot

_NO_ENTRIES_S = 3.0  # a leader that probes a follower sends an append sooner
_BACK_OFF_S = 11.0  # hashicorp/raft waits up to 10.24 s before it tries a follower again
_MIN_SNAPSHOTS = 3  # a second snapshot is usual if the log was compacted during the first


def find_stuck_learners(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the learners that were still behind at the end. The recording must show them join."""
    end_s = traffic.period.end_s
    for (change, member), added_s in traffic.member_changes.items():
        ended = (traffic.member_changes.get((later, member), -np.inf) for later in ("add_node", "remove_node"))
        if change != "add_learner" or max(ended) >= added_s or member not in traffic.matches:
            continue

        offers = [each.requests for each in traffic.replications if each.follower == member]
        match = traffic.matches[member]
        is_behind = not match or match.at(end_s) < traffic.commits.at(end_s - STALL_S)
        if not offers or not is_behind:
            continue

        commits = traffic.commits.during(Interval(added_s, end_s))
        in_time = commits[match.find_times(commits.index) - commits.time_s < STALL_S]
        period = Interval(in_time.period.end_s if in_time else offers[0].period.start_s, end_s)
        if period.length_s >= CATCH_UP_S:
            yield Observation(Sign.LEARNER_BEHIND, period, offers[0].cite(), member=member)


def find_starved_followers(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the followers that answered heartbeats and were behind at the end, and yet got no append."""
    for replication in traffic.replications:
        member, leader, requests = replication.follower, replication.leader, replication.requests
        appends = requests[~requests.is_heartbeat]
        match = traffic.matches[member].at(traffic.period.end_s)
        lacking_s = float(traffic.commits.find_times(np.array([match + 1]))[0])
        period = Interval(max(lacking_s, (appends or requests[:1]).period.end_s), requests.period.end_s)
        if not match or period.length_s < max(_NO_ENTRIES_S, 2 * traffic.stall_s):
            continue

        heartbeats = requests.during(period)
        is_answering = not replication.responses.find_gaps(period, traffic.silence_s)
        snapshots = [row for row in traffic.select_messages("MsgSnap") if row["target"] == member]
        awaits_snapshot = any((row["snapshot_index"] or 0) > match for row in snapshots)
        is_last = period.end_s >= traffic.period.end_s - traffic.stall_s or period.length_s >= _BACK_OFF_S
        if not (is_answering and is_last) or awaits_snapshot or traffic.is_sending_bulk((leader, member), period):
            continue

        yield Observation(Sign.ONLY_HEARTBEATS, period, heartbeats.cite(), member=member, link=(leader, member))


def find_stragglers(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the followers that lacked committed entries for seconds."""
    for replication in traffic.replications:
        member, term = replication.follower, replication.requests.period
        link = (replication.leader, member)
        if not (match := traffic.matches[member]):
            continue
        # On a connection from before the capture, the responses of some systems state no index.
        commits = traffic.commits.during(term if traffic.is_etcd else Interval(match.period.start_s, np.inf).clip(term))
        acked_s = np.minimum(match.find_times(commits.index), term.end_s)
        is_late = acked_s - commits.time_s >= KEEPALIVE_S
        for late in commits[is_late].split(np.inf, commits[~is_late]):
            period = Interval(late.period.start_s, float(acked_s[commits.index.searchsorted(late.index[-1])]))
            if period.length_s >= CATCH_UP_S:
                yield from classify_lag(traffic, Sign.LACKS_ENTRIES, link, period, late)


def find_silent_members(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members that keep connections to the leader, and exchange no Raft message with it."""
    for (member, leader), sent in traffic.links.items():
        own = [each for each in traffic.rhythms if (each.leader, each.follower) == (leader, member)]
        if not {member, leader} <= set(traffic.members) or (own and traffic.replications):
            continue
        exchanged = merge_series(messages for each in own for messages in (each.requests, each.replies))
        for term in traffic.requests[leader].split(traffic.silence_s):
            for gap in exchanged.find_gaps(term.period, traffic.silence_s):
                meanwhile = sent.during(gap)
                is_lasting = gap.length_s >= CATCH_UP_S or gap.end_s >= traffic.period.end_s - STALL_S
                if is_lasting and meanwhile and meanwhile.period.length_s >= gap.length_s / 2:
                    yield from classify_lag(traffic, Sign.NO_MESSAGES, (leader, member), gap, meanwhile)


def classify_lag(
    traffic: PeerTraffic, sign: Sign, link: Link, period: Interval, events: Series
) -> Iterator[Observation]:
    """Yield a follower's lag, unless it is getting a snapshot. A decoded snapshot has its own detector."""
    leader, member = link
    is_decoded = any(row["target"] == member for row in traffic.select_messages("MsgSnap"))
    sees_all = traffic.run.is_own_cluster and bool(traffic.replications)  # then other bulk data is posted appends
    if not (traffic.is_etcd and traffic.is_sending_bulk(link, period)) or (sees_all and not is_decoded):
        yield Observation(sign, period, events.cite(), member=member, witness=leader)
    elif not is_decoded:
        yield Observation(Sign.SNAPSHOT_FLOWS, period, member=member, link=link)


def find_failed_snapshots(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members that were sent snapshot after snapshot, or a snapshot that did not end."""
    snapshots = traffic.select_messages("MsgSnap")
    for member in traffic.members:
        messages = [row for row in snapshots if row["target"] == member]
        indexes = np.array([message["snapshot_index"] or 0 for message in messages])
        attempts_until: dict[float, list[sqlite3.Row]] = defaultdict(list)
        for message, installed_s in zip(messages, traffic.matches[member].find_times(indexes), strict=True):
            attempts_until[min(float(installed_s), traffic.period.end_s)].append(message)

        for end_s, attempts in attempts_until.items():
            first = attempts[0]
            period = Interval(traffic.to_seconds(first["time_ns"]), end_s)
            is_repeated = traffic.is_etcd and len(attempts) >= _MIN_SNAPSHOTS and period.length_s >= STALL_S
            if not is_repeated and not (end_s == traffic.period.end_s and period.length_s >= KEEPALIVE_S):
                continue

            link = (first["source"], member)
            if not is_repeated and traffic.is_sending_bulk(link, period):
                yield Observation(Sign.SNAPSHOT_FLOWS, period, member=member, link=link)
                continue

            transfer = measure_snapshot(traffic.database, first)
            sign = Sign.SNAPSHOT_UNACKNOWLEDGED if transfer["complete"] else Sign.SNAPSHOT_INCOMPLETE
            evidence = traffic.to_series(attempts).cite()
            yield Observation(sign, period, evidence, member=member, link=link, size_bytes=transfer["bytes"] or 0)


def find_repeated_uploads(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members that were sent one large request after another. Only snapshots are sent that way."""
    for link in traffic.links:
        for run in _select_uploads(traffic, link).split(RECURRENCE_S):
            if run.count_ticks(STALL_S) >= _MIN_SNAPSHOTS:
                yield Observation(Sign.REPEATED_UPLOADS, run.period, run.cite(), member=link[1], link=link)


def _select_uploads(traffic: PeerTraffic, link: Link) -> Series:
    """Return the start of each large request. A response ends it, and the connection may then carry another."""
    sent, received = traffic.links[link], traffic.links[link[::-1]]
    requests = sent[sent.is_new_data & np.isin(sent.port, traffic.network.ports)]
    responses = received[received.is_new_data & np.isin(received.flow ^ 1, requests.flow)]
    uploads = []
    for flow, rows in group_rows(requests.flow):
        if requests.size[rows].sum() < UPLOAD_BYTES:
            continue
        turns = responses.time_s[responses.flow == flow ^ 1].searchsorted(requests.time_s[rows])
        first = np.unique(turns, return_index=True)[1]
        is_large = np.add.reduceat(requests.size[rows], first, dtype=np.int64) >= UPLOAD_BYTES
        if is_large.mean() >= 1 / 3:  # a member without a stream posts all messages, and most are small
            uploads.append(requests[rows[first[is_large]]])
    return merge_series(uploads)
