"""Reports what servers and the monitor state themselves: alarms, clocks, and the messages that rules held back."""

from __future__ import annotations

import contextlib
import sqlite3
from collections import defaultdict
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings import remedies
from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.rhythm import select_appends
from raftmon.driver.analysis.findings.series import Delays, Period
from raftmon.driver.analysis.findings.traffic import (
    KEEPALIVE_S,
    RETRY_S,
    STALL_S,
    Suspicion,
    Traffic,
    format_delay,
    format_evidence,
)
from raftmon.driver.quantities import enumerated
from raftmon.monitor.raft.codecs.protobuf import Malformed, fields
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.treatment import Effect

_ALARMS = """
    SELECT MIN(m.time_ns) AS time_ns, m.last_packet, m.source, e.value FROM entries e CROSS JOIN messages m
    ON m.id = e.message WHERE e.operation = 'alarm' AND m.kind = 'MsgApp' GROUP BY e.log_index ORDER BY 1
"""
_ACTION, _MEMBER, _KIND = 1, 2, 3  # the fields of etcd's AlarmRequest
_ACTIVATE, _DEACTIVATE = 1, 2
_NO_SPACE, _CORRUPT = 1, 2
_ALARM_BYTES = range(67, 75)  # of an append with one alarm; the IDs and the index vary in length
_EMPTY_APPEND_BYTES = 17  # without the 6 of its HTTP chunk
_MIN_ALARMS = 10
_ALARM_TEXTS = {
    _NO_SPACE: (
        "NOSPACE",
        "the database of {member} has reached its quota, so the cluster accepts only reads and deletes",
        f"Check `etcdctl endpoint status`. {remedies.FREE_SPACE}",
    ),
    _CORRUPT: (
        "CORRUPT",
        "the data of {member} differs from that of its peers, so the cluster refuses requests",
        f"Compare `etcdctl endpoint hashkv --cluster`. {remedies.REPLACE_DATA}",
    ),
}
_CLOCK_LIMIT_S = 1.0  # etcd warns from here on
_PROMPT_S = 0.25  # a response that took longer says little about a clock
_VERBS = {Effect.DROP: "dropped", Effect.HOLD: "held", Effect.DELAY: "delayed"}
_HELD_BACK = """
    SELECT time_ns, last_packet, source, target, kind, action FROM messages
    WHERE action IN ('drop', 'hold', 'delay') AND source IS NOT NULL AND target IS NOT NULL ORDER BY time_ns
"""


def find_alarms(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods from an alarm's entry to the entry that disarms it."""
    names = read_meta(traffic.database).get("names", {})
    raised: dict[tuple[int, int], list[sqlite3.Row]] = defaultdict(list)
    periods = []
    for row in traffic.database.execute(_ALARMS) if traffic.is_etcd else ():
        request: dict[int, int] = {}
        with contextlib.suppress(Malformed):
            request = {number: value for number, value in fields(row["value"] or b"") if isinstance(value, int)}
        alarm = (request.get(_MEMBER, 0), request.get(_KIND, 0))
        if request.get(_ACTION) == _ACTIVATE and alarm[1] in _ALARM_TEXTS:
            raised[alarm].append(row)
        elif request.get(_ACTION) == _DEACTIVATE and alarm in raised:
            periods.append((alarm, raised.pop(alarm), traffic.to_seconds(row["time_ns"])))
    periods += [(alarm, rows, traffic.period.end_s) for alarm, rows in raised.items()]

    for (ident, kind), rows, end_s in periods:
        # etcd's periodic check for corruption gives the ID 0. The leader only logs such an alarm.
        owner = names.get(f"{ident:x}")
        name, meaning, advice = _ALARM_TEXTS[kind]
        meaning = meaning.format(member=owner or (f"the member {ident:x}" if ident else "some member"))
        entries = traffic.to_series(rows)
        reason = f"the alarm {name} is in the log ({format_evidence(entries)}): {meaning}."
        symptom = f"{'had' if owner else 'logged'} the alarm {name}"
        period = Period(entries.period.start_s, end_s)
        packets = (entries.first_packet,)
        yield Suspicion(Cause.ALARM, period, reason, advice, packets, owner or rows[0]["source"], symptom=symptom)


def find_encrypted_alarms(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the leaders whose entries have the size of an alarm. Over its quota, etcd logs one instead of each put."""
    for rhythm in traffic.rhythms if traffic.is_encrypted and not traffic.is_from_monitor else ():
        for stream, sizes in select_appends(traffic.network, (rhythm.leader, rhythm.follower)):
            is_entry = (sizes > 6) & ((sizes - 6) % _EMPTY_APPEND_BYTES != 0)
            larger = stream[sizes > 3 * _ALARM_BYTES.stop]
            for alarms in stream[is_entry & np.isin(sizes, _ALARM_BYTES)].split(RETRY_S, larger):
                entries = stream[is_entry].during(alarms.period)
                is_lasting = alarms.period.end_s >= traffic.period.end_s - RETRY_S and alarms.period.length_s >= RETRY_S
                if is_lasting and alarms.count_ticks() >= _MIN_ALARMS and len(alarms) >= 0.6 * len(entries):
                    reason = (
                        "the database has probably reached its quota: the entries have the size of the alarm NOSPACE "
                        f"({format_evidence(alarms)}), and none is large enough for an ordinary put. TLS hides their "
                        "content, and puts of about ten bytes would look the same."
                    )
                    advice = f"Confirm it with `etcdctl alarm list`. {_ALARM_TEXTS[_NO_SPACE][2]}"
                    packets = (alarms.first_packet,)
                    symptom = "kept logging what looks like an alarm"
                    yield Suspicion(Cause.ALARM, alarms.period, reason, advice, packets, rhythm.leader, symptom=symptom)


def find_wrong_clocks(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the members whose responses to probes state another time than those of most members."""
    ages = {}
    for member in traffic.members:
        sent = [
            each[~np.isnan(each.age_s) & each.is_new & (each.wait_s < _PROMPT_S) & ~(each.queued_s > _PROMPT_S)]
            for link, each in traffic.links.items()
            if link[0] == member and traffic.measure_network_s(link[::-1], traffic.period) < _PROMPT_S
        ]
        if sum(map(len, sent)) >= 2:
            ages[member] = Delays.merge([Delays(each.time_s, each.packet, each.age_s) for each in sent])
    if len(ages) < 2:
        return

    # Of two clocks, the one nearer to the capture's is taken to be right.
    typical_s = {member: each.quantile(0.5) for member, each in ages.items()}
    usual_s = min(typical_s.values(), key=lambda one: (sum(abs(one - each) for each in typical_s.values()), abs(one)))
    for member, each in ages.items():
        behind_s = each.delay_s - usual_s
        if np.abs(behind_s).min() >= _CLOCK_LIMIT_S > np.ptp(behind_s):
            offset_s = typical_s[member] - usual_s
            reason = (
                f"the clock of {member} is {format_delay(abs(offset_s))} {'behind' if offset_s > 0 else 'ahead of'} "
                f"that of its peers: its responses to probes state the time ({format_evidence(each)})."
            )
            advice = f"Compare `date -u` on the members, and check the time service of {member}."
            yield Suspicion(Cause.CLOCK, traffic.period, reason, advice, (each.first_packet,), member)


def find_held_back_messages(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which raftmon's rules dropped, held or delayed messages. The monitor marks each of them."""
    marked: dict[tuple[str, str, str], list[sqlite3.Row]] = defaultdict(list)
    for row in traffic.database.execute(_HELD_BACK) if traffic.is_from_monitor or not traffic.links else ():
        marked[row["source"], row["target"], row["action"]].append(row)

    for (source, target, action), rows in marked.items():
        series = traffic.to_series(rows)
        for run in series.during(traffic.period).split(max(KEEPALIVE_S, traffic.stall_s)):
            if run.period.length_s < STALL_S / 2:
                continue
            first = int(series.time_s.searchsorted(run.period.start_s))
            kinds = enumerated(sorted({row["kind"] for row in rows[first : first + len(run)]}))
            verb = _VERBS[Effect(action)]
            yield Suspicion(
                Cause.INJECTED,
                run.period,
                f"a rule {verb} {kinds} from {source} to {target} ({format_evidence(run)}).",
                f"List them with `raftmon messages --where 'action = {action}'`.",
                (run.first_packet,),
                link=(source, target),
                symptom=f"had {kinds} {verb} on its link with {{peer}}",
            )
