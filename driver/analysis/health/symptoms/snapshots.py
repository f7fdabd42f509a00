"""Detects snapshots that do not complete."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, Series, group_rows, merge_series
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.attempts import UPLOAD_BYTES
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, RECURRENCE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.messages.snapshots import measure_snapshot

_MIN_ATTEMPTS = 3  # a second snapshot is usual if the log was compacted during the first


def find_failed_snapshots(traffic: PeerTraffic) -> Iterator[Symptom]:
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
            is_repeated = traffic.is_etcd and len(attempts) >= _MIN_ATTEMPTS and period.length_s >= STALL_S
            if not is_repeated and not (end_s == traffic.period.end_s and period.length_s >= KEEPALIVE_S):
                continue

            link = (first["source"], member)
            if not is_repeated and traffic.is_sending_bulk(link, period):
                yield Symptom(Sign.SNAPSHOT_FLOWS, period, member=member, link=link)
                continue

            transfer = measure_snapshot(traffic.database, first)
            sign = Sign.SNAPSHOT_UNACKNOWLEDGED if transfer["complete"] else Sign.SNAPSHOT_INCOMPLETE
            evidence = traffic.to_series(attempts).cite()
            yield Symptom(sign, period, evidence, member=member, link=link, size_bytes=transfer["bytes"] or 0)


def find_repeated_uploads(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the members that were sent one large request after another. Only snapshots are sent that way."""
    for link in traffic.links:
        for run in _select_uploads(traffic, link).split(RECURRENCE_S):
            if run.count_ticks(STALL_S) >= _MIN_ATTEMPTS:
                yield Symptom(Sign.REPEATED_UPLOADS, run.period, run.cite(), member=link[1], link=link)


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
