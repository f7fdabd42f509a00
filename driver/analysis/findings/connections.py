"""Detects connections that fail: a dead process, a firewall, resets, and a member that rejects its peer."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings import remedies
from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.links import Link
from raftmon.driver.analysis.findings.series import Period, merge_series
from raftmon.driver.analysis.findings.tcp import Segments
from raftmon.driver.analysis.findings.traffic import (
    DEAD_ADVICE,
    KEEPALIVE_S,
    RETRY_S,
    STALL_S,
    START_S,
    STREAMS,
    Suspicion,
    Traffic,
    format_evidence,
)
from raftmon.monitor.packets.view import RST

_MIN_ATTEMPTS = 3
_RESETS_WITHIN_S = 120.0
_LOSSY_SHARE = 0.1
_TLS_CLOSE_BYTES = (23, 24, 31)  # an encrypted alert, by version and cipher
_STRAY = 5  # a reset among this many new connections that are closed at once belongs to them
_REJECTIONS = """
    SELECT e.time_ns, e.packet AS last_packet, e.text, c.name, c.source_address, c.target_address
    FROM events e JOIN channels c ON c.id = e.channel WHERE e.kind = 'refused' ORDER BY e.time_ns
"""
_REJECTION_CAUSES = {"cluster ID mismatch": Cause.CLUSTER_ID, "removed": Cause.REMOVED_MEMBER, "version": Cause.VERSION}
"""By the words in etcd's response. Its status is 412 for both a cluster ID and a version."""
_REJECTION_ADVICE = {
    Cause.CLUSTER_ID: "Compare `etcdctl endpoint status -w fields | grep ClusterID` of both. Find out which side "
    f"has your data. {remedies.JOIN_THE_DATA}",
    Cause.REMOVED_MEMBER: f"Look for it in `etcdctl member list`. {remedies.REJOIN}",
    Cause.VERSION: 'Search the logs for "version compatibility": the line has the versions of both. Upgrade by one '
    "minor version at a time.",
    Cause.REJECTED: "Read the logs of both, and compare their `etcdctl member list`.",
}


def find_refusals(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a member's port refused a peer."""
    for link, sent in traffic.links.items():
        dials = sent[sent.is_dial]
        is_accepted = np.isfinite(dials.acked_s)
        for refused in dials[~is_accepted & np.isfinite(dials.reset_s)].split(RETRY_S, dials[is_accepted]):
            is_lasting = len(refused) >= _MIN_ATTEMPTS and refused.period.length_s >= STALL_S / 2
            if is_lasting and not _is_starting(traffic, link[1], refused.period):
                yield from _explain_refusal(traffic, link, refused)


def _is_starting(traffic: Traffic, member: str, period: Period) -> bool:
    """Whether the member has yet to start for the first time, alone or with its cluster."""
    life = traffic.signs_of_life[member]
    if not life or life.period.start_s < period.start_s or period.length_s > START_S:
        return False
    is_new_peer = period.start_s > traffic.period.start_s + STALL_S or member == traffic.capture_point
    is_new_cluster = bool(traffic.rhythms) and not traffic.find_leaders(Period(-np.inf, period.end_s - 0.2))
    return is_new_peer or is_new_cluster


def _explain_refusal(traffic: Traffic, link: Link, refused: Segments) -> Iterator[Suspicion]:
    dialler, member = link
    period = refused.period
    fact = f"port {refused.port[0]} of {member} refuses every connection from {dialler} ({format_evidence(refused)})"
    packets = (refused.first_packet,)
    firewall = (
        f"Run `ss -ltn 'sport = :{refused.port[0]}'` on {member} to see the address on which it listens. Check the "
        f"firewalls (`iptables -S`) of {member} and {dialler}."
    )

    # A process that shuts down closes its port first, and writes for a little longer.
    life = traffic.signs_of_life[member]
    later_half = Period(period.start_s + period.length_s / 2, period.end_s - 0.2)
    onset = Period(period.start_s - KEEPALIVE_S, period.end_s - 0.1)
    closed = traffic.find_exit((member, dialler), onset)
    sent = traffic.links[link].during(later_half)
    alive = life.during(later_half) or sent[sent.is_new_data & (sent.wait_s < STALL_S)]  # it still has a connection
    has_exited = len(closed) >= STREAMS and period.length_s < START_S and period.end_s < traffic.period.end_s - 0.25
    if alive and not has_exited:
        if period.length_s >= KEEPALIVE_S:
            reason = f"{fact}, although {member} is running (packet {alive.first_packet})."
            yield Suspicion(Cause.REFUSED, period, reason, firewall, packets, member, link)
        return

    advice = DEAD_ADVICE.format(member)
    if closed:
        reason = f"{member} is down: it closed its connections (packet {closed.first_packet}), and {fact}."
        yield Suspicion(Cause.DEAD, period, reason, advice, (closed.first_packet, *packets), member)
    elif life.during(onset):
        reason = f"{fact}. {member} did not close its connections, so a firewall is likelier than a dead process."
        yield Suspicion(
            Cause.REFUSED, period, reason, firewall, packets, link=link, alternatives=(Cause.DEAD,), evidence=fact
        )
    else:
        reason = (
            f"{member} is down, or a firewall rejects its traffic in both directions: it sends nothing, and {fact}."
        )
        yield Suspicion(
            Cause.DEAD, period, reason, advice, packets, member, alternatives=(Cause.REFUSED,), evidence=fact
        )


def find_filtered_ports(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a port did not respond, although other connections of the same hosts worked."""
    for (dialler, member), sent in traffic.links.items():
        dials = sent[sent.is_dial]
        is_ignored = np.isinf(dials.acked_s) & np.isinf(dials.reset_s)
        for ignored in dials[is_ignored].split(RETRY_S, dials[~is_ignored]):
            others = sent.during(ignored.period)
            working = others[others.is_new_data & (others.wait_s < STALL_S / 2)]
            repeats = others[others.is_repeat & (others.size > 0) & (others.port != ignored.port[0])]
            is_lasting = working and working.period.length_s >= ignored.period.length_s / 3
            if len(repeats) > _LOSSY_SHARE * len(working) or not is_lasting:
                continue  # the link loses the packets of other ports too
            if ignored.is_repeat.sum() >= 2 and working.count_ticks(STALL_S) >= max(2, ignored.period.length_s / 3):
                reason = (
                    f"connections from {dialler} to port {ignored.port[0]} of {member} get no response "
                    f"({format_evidence(ignored)}), although other connections between them work."
                )
                advice = f"Look for a firewall rule (`iptables -S`) that drops packets from {dialler} to this port."
                yield Suspicion(
                    Cause.REFUSED, ignored.period, reason, advice, (ignored.first_packet,), link=(dialler, member)
                )


def find_resets(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which open connections between two running members were reset again and again."""
    for link in traffic.links:
        if link > link[::-1]:
            continue
        resets = merge_series(_select_aborts(traffic, direction) for direction in (link, link[::-1]))
        for run in resets.split(_RESETS_WITHIN_S):
            dials = [traffic.links[each].during(run.period) for each in (link, link[::-1])]
            closed = sum(
                np.count_nonzero(each.is_dial & (each.closed_s - each.time_s < STALL_S) & np.isinf(each.reset_s))
                for each in dials
            )
            if closed >= max(_STRAY * len(run), 2 * run.period.length_s):
                continue
            if run.count_ticks(STALL_S) >= _MIN_ATTEMPTS and run.period.length_s >= KEEPALIVE_S:
                reason = (
                    f"open connections between {link[0]} and {link[1]} are reset ({format_evidence(run)}), "
                    "although both members keep running."
                )
                advice = (
                    'Search the logs of both for "connection reset by peer". Check firewalls, NAT and proxies between '
                    "them, and their limits on connections."
                )
                yield Suspicion(
                    Cause.RESET, run.period, reason, advice, (run.first_packet,), link=link, is_directed=False
                )


def _select_aborts(traffic: Traffic, link: Link) -> Segments:
    """Return the resets that ended a working connection, unless their sender was closing others or was down."""
    sent = traffic.links[link]
    resets = sent[sent.has(RST) & (sent.time_s == sent.closed_s)]
    if not resets:
        return resets

    received = traffic.links[link[::-1]]
    refused = received[received.is_dial & np.isinf(received.acked_s)]
    resets = resets[~np.isin(resets.flow ^ 1, refused.flow)]
    is_down = refused.time_s.searchsorted(resets.time_s + STALL_S) > refused.time_s.searchsorted(
        resets.time_s - STALL_S
    )

    # A host that gave up on a stalled connection resets it when its packets arrive again.
    stalled = received[received.is_repeat & np.isinf(received.acked_s) & (received.reset_s - received.time_s > 0.1)]
    unanswered = sent[sent.is_new_data & (np.minimum(sent.acked_s, sent.closed_s) - sent.time_s >= STALL_S)]
    abandoned = np.concatenate([stalled.flow ^ 1, unanswered.flow[unanswered.acked_s >= unanswered.closed_s]])

    # So does one that closes a connection of TLS while the peer's farewell is unread.
    farewells = [each.flow[np.isin(each.size, _TLS_CLOSE_BYTES) & (each.content > 0)] // 2 for each in (sent, received)]
    is_orderly = np.isin(resets.flow // 2, np.concatenate(farewells))
    return resets[~is_down & ~is_orderly & ~np.isin(resets.flow, abandoned)]


def find_rejections(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a member answered a peer's requests with an error."""
    rejections: dict[tuple[str, str, str], list[sqlite3.Row]] = defaultdict(list)
    for row in traffic.database.execute(_REJECTIONS):
        # A stream's messages flow from the server, all others towards it.
        ends = (row["source_address"], row["target_address"])
        client, server = ends[::-1] if row["name"] in ("message", "msgapp") else ends
        dialler = traffic.names.find(client, listens=False)
        rejections[dialler, traffic.names.find(server, listens=True), row["text"]].append(row)

    for (dialler, listener, text), rows in rejections.items():
        cause = next((cause for words, cause in _REJECTION_CAUSES.items() if words in text), Cause.REJECTED)
        for run in traffic.to_series(rows).during(traffic.period).split(_RESETS_WITHIN_S):
            if cause is Cause.REJECTED and run.count_ticks(STALL_S) < RETRY_S:
                continue  # members learn of a new peer at different times
            reason = f'{listener} rejects the requests of {dialler} with "{text}" ({format_evidence(run)}).'
            member = dialler if cause is Cause.REMOVED_MEMBER else ""
            advice = _REJECTION_ADVICE[cause]
            yield Suspicion(cause, run.period, reason, advice, (run.first_packet,), member, (dialler, listener))
