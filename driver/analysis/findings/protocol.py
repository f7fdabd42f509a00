"""Detects troubles that only Raft's messages show: snapshots, elections, transfers, and members that stay behind."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings.record import Cause
from raftmon.driver.analysis.findings.replication import Replication
from raftmon.driver.analysis.findings.series import Period, quantile
from raftmon.driver.analysis.findings.traffic import (
    KEEPALIVE_S,
    RETRY_S,
    STALL_S,
    Suspicion,
    Traffic,
    format_evidence,
)
from raftmon.driver.analysis.messages.snapshots import measure_snapshot
from raftmon.driver.quantities import counted

_MIN_CAMPAIGNS = 3
_CAMPAIGNS_WITHIN_S = 30.0
_CATCH_UP_S = 5.0  # that a new or restarted member may take
_TRANSFER_CONTEXT = b"CampaignTransfer"


def _group_messages(messages: list[sqlite3.Row], column: str) -> dict[str, list[sqlite3.Row]]:
    groups = defaultdict(list)
    for message in messages:
        if message[column]:
            groups[message[column]].append(message)
    return groups


def find_failed_snapshots(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the members that were sent snapshot after snapshot, or a snapshot that did not end."""
    for member, messages in _group_messages(traffic.select_messages("MsgSnap"), "target").items():
        if member not in traffic.matches:
            continue
        indexes = np.array([message["snapshot_index"] or 0 for message in messages])
        attempts_until: dict[float, list[sqlite3.Row]] = defaultdict(list)
        for message, installed_s in zip(messages, traffic.matches[member].find_times(indexes), strict=True):
            attempts_until[min(float(installed_s), traffic.period.end_s)].append(message)

        for end_s, attempts in attempts_until.items():
            first = attempts[0]
            period = Period(traffic.to_seconds(first["time_ns"]), end_s)
            is_repeated = traffic.is_etcd and len(attempts) >= 3 and period.length_s >= STALL_S
            if not is_repeated and not (end_s == traffic.period.end_s and period.length_s >= KEEPALIVE_S):
                continue

            transfer = measure_snapshot(traffic.database, first)
            outcome = ""
            if transfer["complete"]:
                outcome = f" All {transfer['bytes']:,} B were sent, but {member} did not acknowledge them."
            elif transfer["bytes"] is not None and len(attempts) > 1:
                outcome = f" The first transfer broke off after {transfer['bytes']:,} B."
            elif transfer["bytes"] is not None:
                outcome = f" {transfer['bytes']:,} B were sent when the recording ended."
            yield Suspicion(
                Cause.SNAPSHOT,
                period,
                f"the snapshot that {first['source']} sends to {member} does not complete "
                f"({format_evidence(traffic.to_series(attempts))}).{outcome}",
                f"Check the bandwidth and any proxy's limits on this path, and the free disk space of {member}.",
                (first["last_packet"],),
                member,
                (first["source"], member),
                symptom="waited for a snapshot",
            )


def find_repeated_elections(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the members that campaigned again and again. The split votes of a failover do not count."""
    requests = [row for row in traffic.select_messages("MsgPreVote", "MsgVote") if row["context"] != _TRANSFER_CONTEXT]
    everyone = traffic.to_series(requests)
    for member, messages in _group_messages(requests, "source").items():
        sent = traffic.to_series(messages)
        campaigns = sent[np.diff(sent.time_s // 0.25, prepend=-np.inf) > 0]
        rhythm_s = quantile(np.diff(campaigns.time_s), 0.5)
        for run in campaigns.split(min(max(2.5 * rhythm_s, 4 * STALL_S), _CAMPAIGNS_WITHIN_S)):
            period = run.period
            rounds = run.count_ticks(STALL_S)
            if rounds < _MIN_CAMPAIGNS or period.length_s < 2 * STALL_S:
                continue

            leaders = [traffic.find_leaders(Period(time_s - STALL_S / 2, time_s)) - {member} for time_s in run.time_s]
            is_disruptive = sum(map(bool, leaders)) >= _MIN_CAMPAIGNS
            is_alone = len(sent.during(period)) >= 0.8 * len(everyone.during(period))
            if not is_disruptive and not (is_alone and rounds > _MIN_CAMPAIGNS) and rounds < 2 * _MIN_CAMPAIGNS:
                continue

            context = f", although {min(next(filter(None, leaders)))} leads" if is_disruptive else ""
            yield Suspicion(
                Cause.ELECTIONS,
                period,
                f"the election timer of {member} keeps expiring{context}: it asks for votes "
                f"({format_evidence(sent.during(period.widen(0.25)))}).",
                f"Check that heartbeats reach {member}, and compare its election timeout with the leader's heartbeat "
                "interval.",
                (run.first_packet,),
                member,
                symptom="kept starting elections",
            )


def find_failed_transfers(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the leadership transfers after which the chosen member did not lead."""
    for message in traffic.select_messages("MsgTimeoutNow", "MsgTransferLeader"):
        is_order = message["kind"] == "MsgTimeoutNow"
        leader, member = (message["source"], message["target"]) if is_order else (message["target"], message["source"])
        start_s = traffic.to_seconds(message["time_ns"])
        period = Period(start_s, start_s + STALL_S)  # then the leader gives up
        if not member or period.end_s > traffic.period.end_s or member in traffic.find_leaders(period):
            continue

        # A leader that hands over in order to shut down may not see its successor.
        if not traffic.find_leaders(Period(start_s + STALL_S / 2, start_s + RETRY_S)) - {member}:
            continue

        votes = [row for row in traffic.select_messages("MsgVote", during=period) if row["source"] == member]
        outcome = f"{member} asked for votes and did not win" if votes else f"no vote request of {member} followed"
        yield Suspicion(
            Cause.TRANSFER,
            period,
            f"the leadership transfer from {leader} to {member} failed: {message['kind']} is in packet "
            f"{message['last_packet']}, but {outcome}.",
            f"Check that {member} is an up-to-date voter and reaches a majority, then repeat the transfer.",
            (message["last_packet"],),
            member,
            symptom="failed to take over as the leader",
        )


def find_stuck_learners(traffic: Traffic) -> Iterator[Suspicion]:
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

        commits = traffic.commits.during(Period(added_s, end_s))
        in_time = commits[match.find_times(commits.index) - commits.time_s < STALL_S]
        period = Period(in_time.period.end_s if in_time else offers[0].period.start_s, end_s)
        if period.length_s >= _CATCH_UP_S:
            progress = f"{match.at(end_s):,} of {traffic.commits.at(end_s):,} entries" if match else "no entry"
            yield Suspicion(
                Cause.LEARNER,
                period,
                f"the learner {member} does not catch up: it has acknowledged {progress} since packet "
                f"{offers[0].first_packet}.",
                f"Compare the write rate with the bandwidth and the disk of {member}.",
                (offers[0].first_packet,),
                member,
                symptom="did not catch up as a learner",
            )


def find_stragglers(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the followers that were silent or stayed behind. A finding about them or their leader replaces this."""
    if traffic.links and not any(traffic.round_trips.values()):
        return  # the capture has only one direction
    for replication in traffic.replications:
        member = replication.follower
        advice = f"Read the log of {member}, and capture on both {member} and {replication.leader}."
        for period, fact, packet in _list_arrears(traffic, replication):
            reason = f"unknown. {fact} from packet {packet} on, and the packets do not show why."
            yield Suspicion(Cause.BEHIND, period, reason, advice, (packet,), member, witness=replication.leader)


def _list_arrears(traffic: Traffic, replication: Replication) -> Iterator[tuple[Period, str, int]]:
    member = replication.follower
    for gap in replication.responses.find_gaps(replication.requests.period, KEEPALIVE_S):
        ignored = replication.requests.during(gap)
        if ignored.count_ticks(STALL_S) >= 3 and (traffic.is_etcd or replication.responses):
            yield gap, f"{member} leaves {counted(len(ignored), 'message')} unanswered", ignored.first_packet

    commits = traffic.commits.during(replication.requests.period)
    acked_s = np.minimum(traffic.matches[member].find_times(commits.index), replication.requests.period.end_s)
    is_late = acked_s - commits.time_s >= KEEPALIVE_S
    for late in commits[is_late].split(np.inf, commits[~is_late]):
        period = Period(late.period.start_s, float(acked_s[commits.index.searchsorted(late.index[-1])]))
        if period.length_s >= _CATCH_UP_S and traffic.matches[member]:
            yield period, f"{member} lacks committed entries", late.first_packet
