"""Measures how long packets wait in the queue and how busy the loop is, and finds the rules that cause that work.

The kernel gives no time of arrival for packets that are queued at their sender, and no length of the queue without
root. So the loop puts *markers* with the current time behind the waiting packets, and sees when it reads them.
"""

from __future__ import annotations

import statistics
import struct
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from raftmon.monitor.fidelity import Histogram, StarvedPeriods
from raftmon.monitor.raft.fields import MESSAGE_FIELDS
from raftmon.monitor.rules.conditions import PayloadMatches, leaves
from raftmon.monitor.rules.conditions.messages import fields_read
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.stored_counters import Bottleneck, CostlyRule, LoadCounts, Percentiles, RuleWork
from raftmon.setup.topology import Link

MARKER_START = b"\0raftmon"  # no IP packet begins like this
MARKER = struct.Struct("8sQ")  # with the time at which it was queued
_MARKER_GAP_NS = 10_000_000

BOUND_BUSY = 0.55
"""The share of a second from which the loop limits the cluster. Packets then mostly find it occupied.

A busy etcd has then lost more than a third of its operations. With small values, a latency on all links stays below.
"""
BOUND_WAIT_NS = 20_000_000
"""The median wait during a second from which the loop limits the cluster."""

_MIN_HANDLING = 0.25  # of a second; a loop that is busy only with copies of forwarded packets delays none
_MIN_MARKERS = 5  # for a median
_MIN_PERIODS = 2  # a single one is a burst, such as a snapshot, or a stall
_SHORTEST_PERIOD_NS = 500_000_000
_LONGEST_PAUSE_NS = 1_500_000_000  # within one overload, so that a load near the bounds may miss them for a period
_COSTLY_CODE = 0.4  # of the time for handling packets
_MAX_NAMED_RULES = 3
# The approximate cost of a packet, for ranking the rules whose time is not measured.
_WEIGHTS = {RuleWork.PACKETS: 1, RuleWork.HEADERS: 1, RuleWork.PATTERN: 3, RuleWork.MESSAGES: 3}


class ThreadTimes(NamedTuple):
    """For how long a thread has run, and for how long it has waited for a CPU."""

    cpu_ns: int
    starved_ns: int


def read_thread_times() -> ThreadTimes:
    """Return the times of the calling thread. On a kernel without scheduler statistics, it has never waited."""
    try:
        starved_ns = int(Path("/proc/thread-self/schedstat").read_bytes().split()[1])
    except OSError:
        starved_ns = 0
    return ThreadTimes(time.thread_time_ns(), starved_ns)


class _Reading(NamedTuple):
    """The totals at the end of a period. ``code_ns`` has the time of each active rule in Python, by its name."""

    time_ns: int
    thread: ThreadTimes
    handling_ns: int
    code_ns: Counter[str]
    link_packets: Counter[Link]


@dataclass(slots=True)
class _Overload:
    """The totals of a series of periods in which the loop limited the cluster."""

    first_ns: int = 0
    last_ns: int = 0
    periods: int = 0
    limited_ns: int = 0
    busy_ns: int = 0
    starved_ns: int = 0
    waits_ns: Histogram = field(default_factory=Histogram)
    blamed_periods: Counter[str] = field(default_factory=Counter)
    blamed: dict[str, CostlyRule] = field(default_factory=dict)

    def summarize(self) -> Bottleneck:
        """Return the record for ``monitor.json``."""
        return Bottleneck(
            seconds=round(self.limited_ns / 1e9, 1),
            first_ns=self.first_ns,
            last_ns=self.last_ns,
            busy=round(self.busy_ns / self.limited_ns, 3),
            starved=round(self.starved_ns / self.limited_ns, 3),
            wait_ms=Percentiles(**self.waits_ns.summary(1e6)),
            rules=[self.blamed[name] for name in _select_largest(self.blamed_periods)],
        )


class LoadMeter:
    """Judges the loop's load in periods of about a second. Only the loop's thread may call it.

    ``enqueue(data)`` puts a marker into the queue. ``starved`` gets the periods in which the loop lacked CPU time.
    """

    def __init__(
        self,
        engine: RuleEngine,
        enqueue: Callable[[bytes], None],
        clock_ns: Callable[[], int] = time.monotonic_ns,
        read_times: Callable[[], ThreadTimes] = read_thread_times,
        starved: StarvedPeriods | None = None,
    ) -> None:
        self._engine = engine
        self._enqueue = enqueue
        self._starved = starved or StarvedPeriods()
        self._clock_ns = clock_ns
        self._read_times = read_times
        self._next_marker_ns = 0
        self._last: _Reading | None = None
        self._period_waits_ns: list[int] = []
        self._waits_ns = Histogram()
        self._busy = 0.0
        self._busy_most = 0.0
        self._latest_overload = self._longest_overload = _Overload()

    def send_marker(self) -> None:
        """Queue a marker, unless the last one is recent. Call this only while packets arrive."""
        now_ns = self._clock_ns()
        if now_ns >= self._next_marker_ns:
            self._next_marker_ns = now_ns + _MARKER_GAP_NS
            self._enqueue(MARKER.pack(MARKER_START, now_ns))

    def receive_marker(self, data: bytes, now_ns: int) -> None:
        """Count the wait of a marker that the loop has read."""
        _, sent_ns = MARKER.unpack(data)
        self._period_waits_ns.append(now_ns - sent_ns)
        self._waits_ns.add(now_ns - sent_ns)

    def end_period(self, handling_ns: int, link_packets: Mapping[Link, int]) -> None:
        """Judge the time since the last call. ``handling_ns`` is the total time spent on queued packets."""
        tallies = self._engine.tallies
        scripted = (rule.name for rule in self._engine.ruleset if not rule.action.parsable)
        code_ns = Counter({name: tallies[name].code_ns for name in scripted})
        reading = _Reading(self._clock_ns(), self._read_times(), handling_ns, code_ns, Counter(link_packets))
        if self._last is not None and reading.time_ns - self._last.time_ns >= _SHORTEST_PERIOD_NS:
            self._judge(self._last, reading)
        self._last = reading
        self._period_waits_ns.clear()

    def _judge(self, start: _Reading, end: _Reading) -> None:
        span_ns = end.time_ns - start.time_ns
        handling_ns = end.handling_ns - start.handling_ns
        starved_ns = end.thread.starved_ns - start.thread.starved_ns
        # A rule that sleeps occupies the loop without using a CPU.
        busy_ns = min(max(end.thread.cpu_ns - start.thread.cpu_ns, handling_ns - starved_ns), span_ns)
        self._busy = busy_ns / span_ns
        waits_ns = self._period_waits_ns
        if waits_ns:
            self._busy_most = max(self._busy_most, self._busy)

        is_saturated = self._busy >= BOUND_BUSY and handling_ns >= _MIN_HANDLING * span_ns
        is_late = len(waits_ns) >= _MIN_MARKERS and statistics.median(waits_ns) >= BOUND_WAIT_NS
        if not is_saturated and not is_late:
            return

        # The time of a rule's code includes its waits for a CPU. The rest of it is the rule's own work or sleep.
        own_ns = max(end.thread.cpu_ns - start.thread.cpu_ns, (end.code_ns - start.code_ns).total() - starved_ns)
        if is_late and own_ns < BOUND_BUSY * span_ns:
            self._starved.add(start.time_ns, end.time_ns)

        overload = self._latest_overload
        if not overload.periods or start.time_ns - overload.last_ns > _LONGEST_PAUSE_NS:
            overload = self._latest_overload = _Overload(first_ns=start.time_ns)
        overload.periods += 1
        overload.last_ns = end.time_ns
        overload.limited_ns += span_ns
        overload.busy_ns += busy_ns
        overload.starved_ns += starved_ns
        for wait_ns in waits_ns:
            overload.waits_ns.add(wait_ns)
        if overload.periods > self._longest_overload.periods:
            self._longest_overload = overload

        costly = self._find_costly_code(end.code_ns - start.code_ns, handling_ns)
        for rule in costly or self._estimate_costly_rules(end.link_packets - start.link_packets):
            overload.blamed_periods[rule.name] += 1
            overload.blamed[rule.name] = rule

    def _find_costly_code(self, code_ns: Counter[str], handling_ns: int) -> list[CostlyRule]:
        """Return the slowest rules in Python, if users' code took much of a period's work."""
        if code_ns.total() < _COSTLY_CODE * handling_ns:
            return []
        rules = []
        for name in _select_largest(code_ns):
            tally = self._engine.tallies[name]
            call_ms = round(tally.code_ns / max(tally.packets, 1) / 1e6, 3)
            rules.append(CostlyRule(name=name, work=RuleWork.CODE, call_ms=call_ms))
        return rules

    def _estimate_costly_rules(self, link_packets: Mapping[Link, int]) -> list[CostlyRule]:
        """Return the rules that have the monitor do the most, by the packets on their links and the kind of work."""
        ruleset = self._engine.ruleset
        work = {rule.name: _classify_work(rule) for rule in ruleset}
        costs: Counter[str] = Counter()
        for link, packets in link_packets.items():
            for rule in ruleset.for_link(link):
                costs[rule.name] += packets * _WEIGHTS[work[rule.name]]
        return [CostlyRule(name=name, work=work[name]) for name in _select_largest(costs)]

    def summarize(self) -> LoadCounts:
        """Return the field ``load`` of ``monitor.json``."""
        was_bottleneck = self._longest_overload.periods >= _MIN_PERIODS
        return LoadCounts(
            wait_ms=Percentiles(**self._waits_ns.summary(1e6)),
            busy=round(self._busy, 3),
            busy_most=round(self._busy_most, 3),
            starved_ns=list(self._starved.periods),
            bottleneck=self._longest_overload.summarize() if was_bottleneck else None,
        )


def _select_largest(costs: Counter[str]) -> list[str]:
    """Return the few names that cost more than half as much as the most costly one, which comes first."""
    largest = max(costs.values(), default=0)
    return [name for name, cost in costs.most_common(_MAX_NAMED_RULES) if 2 * cost > largest]


def _classify_work(rule: Rule) -> RuleWork:
    if rule.stage == "packet":
        has_pattern = any(isinstance(leaf, PayloadMatches) for leaf in leaves(rule.match))
        return RuleWork.PATTERN if has_pattern else RuleWork.PACKETS
    reads_entries = any(MESSAGE_FIELDS[name].of_entries for name in fields_read(rule.match))
    return RuleWork.MESSAGES if reads_entries or not rule.action.parsable else RuleWork.HEADERS
