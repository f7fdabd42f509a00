"""The one list of waits: each of a member's debts, with what held it up. It works under TLS.

A kernel acknowledges packets however busy its server is, so late TCP means the network. A member of etcd that waits
for its disk still answers probes and sends keepalives. One that lacks CPU time is late with those too.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, replace
from enum import IntEnum, auto

import numpy as np

from raftmon.driver.analysis.health.columns.series import FIRST_DECILE, Column, Delays, Interval, to_delays
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.debts import Debt, Debts, measure_debts
from raftmon.driver.analysis.health.visibility.timing import (
    BURST_S,
    CATCH_UP_S,
    DRAIN_S,
    KEEPALIVE_S,
    MOMENT_S,
    NOTICEABLE_WAIT_S,
    RETRY_S,
    STALL_S,
)
from raftmon.driver.analysis.health.visibility.traffic import STREAMS, PeerTraffic


class Holdup(IntEnum):
    """Why a member was late."""

    NETWORK = auto()
    DISK = auto()
    PROCESS = auto()
    UNDECIDED = auto()  # the disk or the process
    OTHER = auto()  # nothing shows that it could have answered: it restarts, for example, or gets a snapshot


@dataclass(frozen=True)
class Waits(Debts):
    """The debts of one member."""

    peer: Column  # the member that waited, as an index of ``PeerTraffic.members``
    holdup: Column  # see ``Holdup``

    @property
    def is_own(self) -> Column:
        """For each wait, whether the member's disk or process held it up."""
        return ~np.isin(self.holdup, (Holdup.NETWORK, Holdup.OTHER))

    @property
    def has_led(self) -> bool:
        """Whether the member owed any of these as the leader."""
        return bool(np.isin(self.debt, (Debt.HEARTBEAT, Debt.COMMIT, Debt.ANSWER)).any())

    def drop_repeats(self) -> Waits:
        """Return one wait for each stall. A stall delays several messages, which then leave together."""
        added_s = np.diff(np.maximum.accumulate(self.ends.time_s), prepend=-np.inf)
        return self[added_s > np.where(self.debt == Debt.ACK, BURST_S, self.delay_s / 4)]


def list_waits(traffic: PeerTraffic) -> dict[str, Waits]:
    """Return the waits for each member that is seen to lead or to follow."""
    waits = {}
    for member in sorted({name for each in traffic.rhythms for name in (each.leader, each.follower)}):
        parts = []
        for number, peer in enumerate(traffic.members):
            if measured := measure_debts(traffic, (member, peer)):
                debts = Debts.merge(measured)
                debts = debts[~to_delays(sorted([*traffic.gaps, *traffic.freezes])).covers(debts)]
                holdup = _classify_by_link(traffic, (member, peer), debts)
                parts.append(Waits(**vars(debts), peer=np.full(len(debts), number, np.uint16), holdup=holdup))
        if parts:
            waits[member] = _classify_by_member(traffic, member, Waits.merge(parts))
    return waits


def _classify_by_link(traffic: PeerTraffic, link: Link, debts: Debts) -> Column:
    """Return ``NETWORK`` or ``OTHER`` for each debt, or ``UNDECIDED`` if it was up to the member."""
    holdup = np.full(len(debts), Holdup.UNDECIDED, np.uint8)
    holdup[(debts.debt != Debt.ACK) & ~_is_connected(traffic, link, debts)] = Holdup.OTHER
    for row in np.flatnonzero((debts.delay_s >= STALL_S / 2) & (debts.debt == Debt.REPLY) & (holdup != Holdup.OTHER)):
        if _is_occupied(traffic, link, debts[row : row + 1].span):
            holdup[row] = Holdup.OTHER

    trips_s = sum(traffic.measure_trips_s(each, debts.time_s) for each in (link, link[::-1]))
    is_jitter = debts.delay_s < np.where(debts.is_writing, trips_s / 2, trips_s)
    holdup[is_jitter | _list_late_deliveries(traffic, link).covers(debts)] = Holdup.NETWORK
    return holdup


def _is_occupied(traffic: PeerTraffic, link: Link, wait: Interval) -> bool:
    """Whether a follower talked to other members, got a snapshot, or blocked its Raft loop on purpose."""
    member = link[0]
    has_spoken = traffic.find_next_message_s(member, wait.start_s + DRAIN_S) < wait.end_s - DRAIN_S

    # etcd blocks for a second if it gets a read index for which no read waits any more.
    before = Interval(wait.start_s - STALL_S, wait.start_s + MOMENT_S)
    reads = traffic.select_messages("MsgReadIndex", "MsgReadIndexResp", during=before)
    kinds = [row["kind"] for row in reads if member in (row["source"], row["target"])]
    is_blocked = wait.length_s < KEEPALIVE_S and ("MsgReadIndexResp",) * 2 in itertools.pairwise(kinds)
    return has_spoken or is_blocked or traffic.is_sending_bulk(link[::-1], wait)


def _list_late_deliveries(traffic: PeerTraffic, link: Link) -> Delays:
    """Return when data in either direction was under way for unusually long, or a rule held a message back."""
    parts = [each.holds for each in traffic.held_messages if set(each.link) == set(link)]
    for each in traffic.links.keys() & {link, link[::-1]}:
        sent = traffic.links[each]
        left_s = sent.time_s - np.nan_to_num(sent.queued_s)
        if each[0] != traffic.capture_point and traffic.links[each[::-1]].replaces_loss.any():
            left_s = np.minimum(left_s, sent.acked_s)  # a sender whose acknowledgement is lost waits to retransmit
        ended_s = np.minimum(sent.acked_s, sent.closed_s)  # the last data of a connection may get only a reset
        ended_s = np.where(np.isinf(ended_s), sent.time_s + RETRY_S, np.maximum(ended_s, sent.time_s))
        usual_s = traffic.measure_network_s(each, traffic.period, FIRST_DECILE)
        transits = Delays(left_s, sent.packet, ended_s - left_s)
        parts.append(transits[(sent.size > 0) & (transits.delay_s > usual_s + MOMENT_S)])
    return Delays.merge([to_delays(()), *parts])


def _is_connected(traffic: PeerTraffic, link: Link, debts: Debts) -> Column:
    """Return during which debts all of etcd's streams between two members were open, and the capture lacks nothing."""
    if not traffic.is_etcd or link not in traffic.links:
        return np.zeros(len(debts), bool)
    ends_s = debts.ends.time_s
    open_streams = np.zeros(len(debts), int)
    for _, lifetime in (*traffic.streams[link], *traffic.streams[link[::-1]]):
        open_streams += (lifetime.start_s + MOMENT_S < debts.time_s) & (ends_s < lifetime.end_s)

    sent = traffic.links[link]
    is_complete = sent[sent.missing_bytes > 0].find_next_s(debts.time_s) > ends_s + BURST_S
    return np.asarray((open_streams >= STREAMS) & (is_complete | (debts.delay_s >= CATCH_UP_S)))


def _classify_by_member(traffic: PeerTraffic, member: str, waits: Waits) -> Waits:
    """Decide between the disk and the process by what else the member did meanwhile."""
    late_probes = waits[waits.is_own & (waits.debt == Debt.PROBE) & (waits.delay_s >= NOTICEABLE_WAIT_S)]
    is_starved = late_probes.measure_covers_s(waits) >= np.maximum(NOTICEABLE_WAIT_S, waits.delay_s / 10)
    life = traffic.signs_of_life[member]
    margin_s = np.clip(waits.delay_s / 4, 2 * BURST_S, DRAIN_S)
    is_running = life.find_next_s(waits.time_s + margin_s) < waits.ends.time_s - margin_s
    may_write = waits.is_writing | ((waits.debt == Debt.REPLY) & (waits.delay_s >= CATCH_UP_S))
    may_have_resigned = is_running & ~may_write & (waits.debt != Debt.REPLY) & (waits.delay_s >= STALL_S)

    # A halt has its own symptom, and the answers to its backlog are all late.
    halts = [traffic.to_period(each.start_ns, each.stop_ns) for each in traffic.run.log.pauses if each.node == member]
    halts = [each for each in halts if each.length_s >= STALL_S] + life.find_gaps(traffic.period, KEEPALIVE_S)

    conditions = {
        Holdup.NETWORK: waits.holdup == Holdup.NETWORK,
        Holdup.OTHER: ~waits.is_own | to_delays(halts).covers(waits) | may_have_resigned,
        Holdup.DISK: is_running & may_write & ~is_starved & (waits.debt != Debt.ACK),
        Holdup.PROCESS: ~is_running & (is_starved | ~may_write),
    }
    return replace(waits, holdup=np.select(list(conditions.values()), list(map(int, conditions)), Holdup.UNDECIDED))
