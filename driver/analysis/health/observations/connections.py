"""Detects connections that fail: a firewall, resets, and a member that rejects its peer."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, merge_series
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.observations.silences import MIN_REFUSALS, find_exit, is_starting, select_delivered
from raftmon.driver.analysis.health.visibility.timing import (
    DRAIN_S,
    KEEPALIVE_S,
    MOMENT_S,
    PROMPT_S,
    RECURRENCE_S,
    RETRY_S,
    STALL_S,
    START_S,
)
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.monitor.packets.view import RST, SYN

_MIN_ATTEMPTS = 3
_LOSSY_SHARE = 0.1  # of retransmissions. Such a link may lose several dials in a row
_CERTAIN_DIALS = 30  # a link that delivers anything does not lose so many in a row
_STRAY = 5  # one among so many new connections may end differently from the others
_REJECTIONS = """
    SELECT e.time_ns, e.packet AS last_packet, e.text, c.name, c.source_address, c.target_address
    FROM events e JOIN channels c ON c.id = e.channel WHERE e.kind = 'refused' ORDER BY e.time_ns
"""
_ERRORS = {"cluster ID mismatch": Sign.CLUSTER_ID_ERROR, "removed": Sign.REMOVED_ERROR, "version": Sign.VERSION_ERROR}
"""By the words in etcd's response. Its status is 412 for both a cluster ID and a version."""


def find_refusals(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which the port of a running member refused a peer."""
    for link, sent in traffic.links.items():
        member = link[1]
        for refused in sent[sent.is_refused].split(RETRY_S, sent[sent.is_dial & np.isfinite(sent.acked_s)]):
            period = refused.period
            if len(refused) < MIN_REFUSALS or period.length_s < KEEPALIVE_S or is_starting(traffic, member, period):
                continue
            later_half = Interval(period.start_s + period.length_s / 2, period.end_s - DRAIN_S)
            if alive := traffic.signs_of_life[member].during(later_half) or select_delivered(sent, period):
                is_brief = period.length_s < START_S and period.end_s < traffic.period.end_s - PROMPT_S
                closed = find_exit(traffic, member, period) if is_brief else None
                sign = Sign.SHUTS_DOWN if closed else Sign.REFUSES_WHILE_RUNNING
                port = int(refused.port[0])
                observation = Observation(sign, period, refused.cite(), member=member, peers=link[:1], port=port)
                yield replace(observation, link=None if closed else link, proof=(closed or alive).first_packet)


def find_filtered_ports(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which a port did not respond, although other connections of the same hosts worked."""
    for (dialler, member), sent in traffic.links.items():
        dials = sent[sent.is_dial]
        is_ignored = np.isinf(dials.acked_s) & np.isinf(dials.reset_s)
        for ignored in dials[is_ignored].split(RETRY_S, dials[~is_ignored]):
            others = sent.during(ignored.period)
            working = others[others.is_new_data & (others.wait_s < STALL_S / 2)]
            repeats = others[others.is_repeat & (others.size > 0) & (others.port != ignored.port[0])]
            is_lasting = working and working.period.length_s >= ignored.period.length_s / 3
            may_be_chance = len(repeats) > _LOSSY_SHARE * len(working) and len(ignored) < _CERTAIN_DIALS
            if may_be_chance or not is_lasting:
                continue  # the link loses the packets of other ports too
            if ignored.is_repeat.sum() >= 2 and working.count_ticks(STALL_S) >= max(2, ignored.period.length_s / 3):
                yield Observation(
                    Sign.PORT_IGNORES, ignored.period, ignored.cite(), link=(dialler, member), port=int(ignored.port[0])
                )


def find_failing_dials(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the links on which many new connections failed, in whichever way."""
    for link, sent in traffic.links.items():
        dials = sent[sent.is_dial & sent.is_new & (sent.time_s < traffic.period.end_s - STALL_S)]
        for run in dials[np.isinf(dials.acked_s)].split(RETRY_S):
            life = traffic.signs_of_life[link[1]]
            if life and life.period.start_s > run.period.end_s:
                continue  # it has yet to start
            if run.count_ticks(STALL_S) >= RETRY_S and len(run) >= len(dials.during(run.period)) / _STRAY:
                yield Observation(Sign.DIALS_FAIL, run.period, run.cite(), link=link)


def find_resets(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which open connections between two running members were reset again and again."""
    for link in traffic.links:
        if link > link[::-1]:
            continue
        resets = merge_series(_select_aborts(traffic, direction) for direction in (link, link[::-1]))
        for run in resets.split(RECURRENCE_S):
            dials = [traffic.links[each].during(run.period) for each in (link, link[::-1])]
            closed = sum(
                np.count_nonzero(each.is_dial & (each.closed_s - each.time_s < STALL_S) & np.isinf(each.reset_s))
                for each in dials
            )
            if closed >= max(_STRAY * len(run), 2 * run.period.length_s):
                continue
            if run.count_ticks(STALL_S) >= _MIN_ATTEMPTS and run.period.length_s >= KEEPALIVE_S:
                yield Observation(Sign.RESETS, run.period, run.cite(), link=link, is_directed=False)


def _select_aborts(traffic: PeerTraffic, link: Link) -> Segments:
    """Return the resets that ended a working connection, unless their sender was closing others or was down."""
    sent = traffic.links[link]
    resets = sent[sent.has(RST) & (sent.time_s == sent.closed_s)]
    if not resets:
        return resets

    received = traffic.links[link[::-1]]
    refused = received[received.is_dial & np.isinf(received.acked_s)]
    resets = resets[~np.isin(resets.flow ^ 1, refused.flow)]
    is_down = refused.find_next_s(resets.time_s - STALL_S) < resets.time_s + STALL_S

    # A host that gave up on a stalled connection resets it when its packets arrive again.
    stalled = received[
        received.is_repeat & np.isinf(received.acked_s) & (received.reset_s - received.time_s > MOMENT_S)
    ]
    unanswered = sent[sent.is_new_data & (np.minimum(sent.acked_s, sent.closed_s) - sent.time_s >= STALL_S)]
    abandoned = np.concatenate([stalled.flow ^ 1, unanswered.flow[unanswered.acked_s >= unanswered.closed_s]])
    for cut in traffic.run.log.sender_cuts:  # no packet shows that these stalled
        if "->".join(link) in cut.links or "->".join(link[::-1]) in cut.links:
            since_cut = sent.during(traffic.to_period(cut.start_ns, None))
            older_flows = np.setdiff1d(since_cut.flow, since_cut.flow[since_cut.has(SYN)])
            abandoned = np.append(abandoned, older_flows)

    # So does one that closes a connection of TLS while the peer's farewell is unread.
    farewells = [each.flow[each.is_tls_farewell] // 2 for each in (sent, received)]
    is_orderly = np.isin(resets.flow // 2, np.concatenate(farewells))
    return resets[~is_down & ~is_orderly & ~np.isin(resets.flow, abandoned)]


def find_rejections(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which a member answered a peer's requests with an error."""
    rejections: dict[tuple[str, str, str], list[sqlite3.Row]] = defaultdict(list)
    for row in traffic.database.execute(_REJECTIONS):
        # A stream's messages flow from the server, all others towards it.
        ends = (row["source_address"], row["target_address"])
        client, server = ends[::-1] if row["name"] in ("message", "msgapp") else ends
        dialler = traffic.network.roster.find_name(client, listens=False)
        rejections[dialler, traffic.network.roster.find_name(server, listens=True), row["text"]].append(row)

    for (dialler, listener, text), rows in rejections.items():
        sign = next((sign for words, sign in _ERRORS.items() if words in text), Sign.OTHER_ERROR)
        for run in traffic.to_series(rows).during(traffic.period).split(RECURRENCE_S):
            if sign is Sign.OTHER_ERROR and run.count_ticks(STALL_S) < RETRY_S:
                continue  # members learn of a new peer at different times
            member = dialler if sign is Sign.REMOVED_ERROR else ""
            yield Observation(sign, run.period, run.cite(), member=member, link=(dialler, listener), stated=text)
