"""Reports what servers and raftmon state themselves: alarms, clocks, halts, and what rules held back."""

from __future__ import annotations

import contextlib
import sqlite3
from collections import defaultdict
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import Delays, Interval
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.rhythm import select_appends
from raftmon.driver.analysis.health.visibility.timing import PROMPT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.quantities import enumerated
from raftmon.monitor.raft.codecs.protobuf import Malformed, fields
from raftmon.monitor.raft.database.contents import read_member_names

_ALARMS = """
    SELECT MIN(m.time_ns) AS time_ns, m.last_packet, m.source, e.value FROM entries e CROSS JOIN messages m
    ON m.id = e.message WHERE e.operation = 'alarm' AND m.kind = 'MsgApp' GROUP BY e.log_index ORDER BY 1
"""
_ACTION, _MEMBER, _KIND = 1, 2, 3  # the fields of etcd's AlarmRequest
_ACTIVATE, _DEACTIVATE = 1, 2
_NO_SPACE, _CORRUPT = 1, 2
_ALARM_BYTES = range(67, 75)  # of an append with one alarm; the IDs and the index vary in length
_EMPTY_APPEND_BYTES = 17  # without its HTTP chunk
_MIN_ALARMS = 10
_ALARM_SHARE = 0.6  # of the entries; the others are deletes and leases
_CHUNK_BYTES = 6  # what HTTP adds to a short message
_ALARM_SIGNS = {_NO_SPACE: Sign.NOSPACE_ALARM, _CORRUPT: Sign.CORRUPT_ALARM}
_CLOCK_LIMIT_S = 1.0  # etcd warns from here on


def find_alarms(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods from an alarm's entry to the entry that disarms it."""
    names = read_member_names(traffic.database)
    raised: dict[tuple[int, int], list[sqlite3.Row]] = defaultdict(list)
    periods = []
    for row in traffic.database.execute(_ALARMS):
        request: dict[int, int] = {}
        with contextlib.suppress(Malformed):
            request = {number: value for number, value in fields(row["value"] or b"") if isinstance(value, int)}
        alarm = (request.get(_MEMBER, 0), request.get(_KIND, 0))
        if request.get(_ACTION) == _ACTIVATE and alarm[1] in _ALARM_SIGNS:
            raised[alarm].append(row)
        elif request.get(_ACTION) == _DEACTIVATE and alarm in raised:
            periods.append((alarm, raised.pop(alarm), traffic.to_seconds(row["time_ns"])))
    periods += [(alarm, rows, traffic.period.end_s) for alarm, rows in raised.items()]

    for (ident, kind), rows, end_s in periods:
        # etcd's periodic check for corruption gives the ID 0. The leader only logs such an alarm.
        owner = names.get(f"{ident:x}")
        entries = traffic.to_series(rows)
        period = Interval(entries.period.start_s, end_s)
        stated = owner or (f"{ident:x}" if ident else "")
        yield Observation(_ALARM_SIGNS[kind], period, entries.cite(), member=owner or rows[0]["source"], stated=stated)


def find_encrypted_alarms(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the leaders whose entries have the size of an alarm. Over its quota, etcd logs one instead of each put."""
    for rhythm in traffic.rhythms:
        for stream, sizes in select_appends(traffic.network, (rhythm.leader, rhythm.follower)):
            is_entry = (sizes > _CHUNK_BYTES) & ((sizes - _CHUNK_BYTES) % _EMPTY_APPEND_BYTES != 0)
            larger = stream[sizes > 3 * _ALARM_BYTES.stop]
            for alarms in stream[is_entry & np.isin(sizes, _ALARM_BYTES)].split(RETRY_S, larger):
                entries = stream[is_entry].during(alarms.period)
                is_lasting = alarms.period.end_s >= traffic.period.end_s - RETRY_S and alarms.period.length_s >= RETRY_S
                if is_lasting and alarms.count_ticks() >= _MIN_ALARMS and len(alarms) >= _ALARM_SHARE * len(entries):
                    yield Observation(Sign.ALARM_SIZED_ENTRIES, alarms.period, alarms.cite(), member=rhythm.leader)


def find_wrong_clocks(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members whose responses to probes state another time than those of most members."""
    ages = {}
    for member in traffic.members:
        sent = [
            each[~np.isnan(each.age_s) & each.is_new & (each.wait_s < PROMPT_S) & ~(each.queued_s > PROMPT_S)]
            for link, each in traffic.links.items()
            if link[0] == member and traffic.measure_network_s(link[::-1], traffic.period) < PROMPT_S
        ]
        if sum(map(len, sent)) >= 2:
            ages[member] = Delays.merge([Delays(each.time_s, each.packet, each.age_s) for each in sent])
    if len(ages) < 2:
        return

    # Of two clocks, the one nearer to the capture's is taken to be right.
    typical_s = {member: each.median_s for member, each in ages.items()}
    usual_s = min(typical_s.values(), key=lambda age: (sum(abs(age - each) for each in typical_s.values()), abs(age)))
    for member, each in ages.items():
        behind_s = each.delay_s - usual_s
        if np.abs(behind_s).min() >= _CLOCK_LIMIT_S > np.ptp(behind_s):
            offset_s = typical_s[member] - usual_s
            side = "behind" if offset_s > 0 else "ahead of"
            yield Observation(
                Sign.CLOCK, traffic.period, each.cite(), member=member, delay_s=abs(offset_s), stated=side
            )


def find_held_messages(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which raftmon's rules dropped, held or delayed messages. The monitor marks each of them."""
    for link, action in sorted({(each.link, each.action) for each in traffic.held_messages}):
        by_kind = {
            each.kind: each.holds for each in traffic.held_messages if (each.link, each.action) == (link, action)
        }
        for run in Delays.merge(list(by_kind.values())).during(traffic.period).split(traffic.silence_s):
            if run.period.length_s >= STALL_S / 2:
                kinds = enumerated(sorted(kind for kind, holds in by_kind.items() if holds.during(run.period)))
                yield Observation(
                    Sign.HELD_MESSAGES,
                    run.period,
                    run.cite(),
                    link=link,
                    delay_s=run.median_s,
                    stated=kinds,
                    action=action,
                )


def find_logged_downtimes(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the downtimes in a run's log. A node that stays down, and that no peer misses, has left the cluster."""
    for halt in traffic.run.log.downtimes:
        period = traffic.to_period(halt.signalled_ns, halt.stop_ns).clip(traffic.period)
        if halt.node not in traffic.members or period.length_s <= 0:
            continue
        if halt.stop_ns is not None or _is_missed(traffic, halt.node, period):
            yield Observation(Sign.LOGGED_DOWNTIME, period, member=halt.node)


def _is_missed(traffic: PeerTraffic, member: str, downtime: Interval) -> bool:
    later = Interval(downtime.start_s + STALL_S, downtime.end_s)
    received = (sent.during(later) for link, sent in traffic.links.items() if link[1] == member)
    return any(sent.is_dial.any() for sent in received)


def find_logged_pauses(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the pauses in a run's log. If all members stand still, no packet shows them."""
    for halt in traffic.run.log.pauses:
        period = traffic.to_period(halt.start_ns, halt.stop_ns).clip(traffic.period)
        if halt.node in traffic.members and period.length_s >= STALL_S:
            yield Observation(Sign.LOGGED_PAUSE, period, member=halt.node)


def find_sender_cuts(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the cuts at the sender. They leave no packet to see."""
    for cut in traffic.run.log.sender_cuts:
        period = traffic.to_period(cut.start_ns, cut.stop_ns).clip(traffic.period)
        for link in traffic.links:
            if "->".join(link) in cut.links and period.length_s >= STALL_S / 2:
                yield Observation(Sign.LOGGED_CUT, period, link=link, is_directed=False)
