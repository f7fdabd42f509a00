"""What happened in a run, without raftmon's analysis: from the plan, the raw history, the processes and their logs.

Only the injector knows which node was "the leader", and when a fault acted. Those two facts come from its records.
Times are seconds after the clients began.
"""

from __future__ import annotations

import itertools
import json
import math
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.histories.operation import LAST_READS
from tests.tools.soak_verdicts.etcd_log import NodeLog, read_node_logs
from tests.tools.soak_verdicts.plans import Effect, Plan
from tests.tools.soak_verdicts.processes import MONITOR, Stretch

TIMEOUT_S = 2.0
"""Of the clients. A request with an unknown outcome counts as waiting that long."""
_SESSIONS = ("watch", "observe")  # they end by the client's clock, also if the server is silent
_LAST_LOOK_S = 0.5  # between the last look that finds a process and the end of the cluster
_PROMPT_S = 0.5
_NEXT_S = 2.0
_LONG_STALL_MS = 100
_SLOW_PACKET_US = 20_000
_LOG_TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d\.\d+")
_OVERLOAD = re.compile(
    r"slow fdatasync|sync duration of|heartbeat on time|overloaded|disk.*too long|sending read state"
)


class Period(NamedTuple):
    start_s: float
    stop_s: float

    @property
    def length_s(self) -> float:
        return self.stop_s - self.start_s

    def overlaps(self, other: Period, margin_s: float = 0.0) -> bool:
        return self.start_s < other.stop_s + margin_s and other.start_s < self.stop_s + margin_s

    def measure_overlap_s(self, other: Period) -> float:
        return max(min(self.stop_s, other.stop_s) - max(self.start_s, other.start_s), 0.0)

    def __str__(self) -> str:
        return f"{self.start_s:.2f} s to {self.stop_s:.2f} s"


class Act(NamedTuple):
    """A fault or a rule as it was carried out. Without ``nodes`` it may have reached any.

    ``links`` are those that a fault has recorded. Its injection took the first ``injection_s`` of the period.
    """

    name: str
    effect: Effect
    period: Period
    nodes: frozenset[str]
    is_rule: bool = False
    links: frozenset[str] = frozenset()
    injection_s: float = 0.0

    def reaches(self, *nodes: str) -> bool:
        return not self.nodes or not self.nodes.isdisjoint(nodes)


class Request(NamedTuple):
    """An operation of the history. ``is_answered``: the server returned a result, if only that of a lost race.

    ``is_local_refusal``: it lost a race at a node that then failed, and so ends no outage.
    """

    node: str
    period: Period
    outcome: str
    is_answered: bool
    is_read: bool = False
    is_failed_cas: bool = False
    is_final_read: bool = False
    is_local_refusal: bool = False
    is_local_read: bool = False  # it needs no quorum, and so counts only for its node

    @property
    def is_served(self) -> bool:
        return self.is_answered and not self.is_local_refusal


class Downtime(NamedTuple):
    """A node had no process: from the last look that found the old one to the first that found the new one, or inf."""

    node: str
    period: Period


@dataclass(frozen=True, slots=True)
class Evidence:
    """The facts of a run.

    For each node, ``lives`` has the periods in which it had a process, ``runs`` those in which that was not stopped,
    and ``overloads`` the times at which its log complains about the disk or the processor. ``was_monitor_slow`` is
    from the monitor's own counters.
    """

    plan: Plan
    began_ns: int
    ended_s: float
    acts: list[Act]
    requests: list[Request]
    lives: dict[str, list[Period]]
    runs: dict[str, list[Period]]
    overloads: dict[str, list[float]]
    was_monitor_slow: bool
    stretches: Sequence[Stretch]
    folder: Path
    logs: dict[str, NodeLog]

    @property
    def client_stalls(self) -> list[Period]:
        """When raftmon's clients were paused, or noticed that they had not run."""
        events = map(json.loads, (self.folder / "events.jsonl").read_bytes().splitlines())
        stalls = (each for each in events if each["event"] == "clients stalled")
        pauses = [act.period for act in self.acts if act.effect & Effect.CLIENTS]
        return pauses + [self.convert(each["time_ns"], each["time_ns"] + each["length_ns"]) for each in stalls]

    def select_node(self, node: str | None) -> Evidence:
        """Return the evidence with the requests to one node, or with those that need the cluster."""
        if node is None:
            return replace(self, requests=[each for each in self.requests if not each.is_local_read])
        return replace(self, requests=[each for each in self.requests if each.node == node])

    def convert(self, start_ns: int, stop_ns: int | None) -> Period:
        """Return a period of the run's clock in seconds. Without ``stop_ns`` it has no end."""
        return _convert(self.began_ns, start_ns, stop_ns)

    def list_silences(self) -> list[Period]:
        """Return the periods between two answers while the clients worked. The last one ends when they stopped."""
        end_s = min(self.plan.duration_s, self.ended_s)
        answers = sorted(each.period.stop_s for each in self.requests if each.is_served)
        edges = [0.0, *(time_s for time_s in answers if 0 <= time_s <= end_s), end_s]
        return [Period(*pair) for pair in itertools.pairwise(edges)]

    def find_wait(self, silence: Period) -> Period:
        """Return the part of a silence from its first request on. The last silence ends with its last request."""
        waits = [
            self._find_request_wait(each)
            for each in self.requests
            if silence.start_s <= each.period.start_s < silence.stop_s and not each.is_local_refusal
        ]
        start_s = max(silence.start_s, min((each.start_s for each in waits), default=silence.stop_s))
        if silence.stop_s < min(self.plan.duration_s, self.ended_s):
            return Period(start_s, silence.stop_s)
        return Period(start_s, min(silence.stop_s, max((each.stop_s for each in waits), default=start_s)))

    def _find_request_wait(self, request: Request) -> Period:
        """Return for how long a request waited. A client that is paused notices its timeout only afterwards."""
        start_s, stop_s = request.period
        was_paused = any(act.effect & Effect.CLIENTS and act.period.overlaps(request.period) for act in self.acts)
        return Period(start_s, min(stop_s, start_s + TIMEOUT_S) if was_paused and request.outcome == "info" else stop_s)

    def measure_wait_s(self, silence: Period) -> float:
        """Return for how long clients waited in a silence, with the exceptions of docs/reference/incidents.md."""
        wait = self.find_wait(silence)
        asked = (each for each in self.requests if silence.start_s <= each.period.start_s < silence.stop_s)
        in_vain = [each for each in asked if not each.is_answered or each.period.length_s >= _PROMPT_S]
        if all(each.is_failed_cas and each.period.length_s < _PROMPT_S for each in in_vain):
            return 0.0

        failing = {each.node for each in in_vain}
        working = {each.node for each in self.requests if each.period.start_s < self.plan.duration_s}
        answering = {each.node for each in self.requests if each.is_answered and each.period.stop_s == silence.stop_s}
        if 2 * len(failing) < len(working) and failing.isdisjoint(answering):
            return 0.0
        return wait.length_s - sum(map(wait.measure_overlap_s, self.client_stalls))

    def measure_starvation(self, node: str, period: Period) -> float:
        """Return for how many seconds per second the threads of a node or the monitor waited for a CPU."""
        own = [each for each in self.stretches if each.node == node]
        during = [each for each in own if self.convert(each.first_ns, each.last_ns).overlaps(period)]
        if len(during) < 2:
            return 0.0
        return (during[-1].waited_ns - during[0].waited_ns) / (during[-1].first_ns - during[0].first_ns)

    def list_downtimes(self, until_s: float | None = None) -> Iterator[Downtime]:
        """Yield each end of a process before a time, by default before the clients had ended, or with a restart."""
        for node, lives in self.lives.items():
            for life, following in itertools.pairwise([*lives, Period(math.inf, math.inf)]):
                is_early = life.stop_s < (self.plan.duration_s - _LAST_LOOK_S if until_s is None else until_s)
                if life.stop_s > 0 and (is_early or following.start_s < math.inf):
                    yield Downtime(node, Period(life.stop_s, following.start_s))


def gather_evidence(plan: Plan, folder: Path, stretches: Sequence[Stretch]) -> Evidence:
    """Read the evidence of a run that has a verdict."""
    facts = json.loads((folder / "results.json").read_bytes())
    began_ns = facts["began_ns"]
    ended_s = (facts["ended_ns"] - began_ns) / 1e9

    lives: dict[str, list[Period]] = {}
    runs: dict[str, list[Period]] = {}
    of_nodes = sorted(each for each in stretches if each.node != MONITOR)
    for (node, _), group in itertools.groupby(of_nodes, key=lambda each: (each.node, each.pid)):
        own = list(group)
        life = _convert(began_ns, min(each.first_ns for each in own), max(each.last_ns for each in own))
        lives[node] = sorted([*lives.get(node, ()), life])
        running = (each for each in own if not each.is_stopped)
        runs.setdefault(node, []).extend(_convert(began_ns, each.first_ns, each.last_ns) for each in running)

    clocks = json.loads((folder / "config.json").read_bytes())
    began_wall_s = (clocks["wall_ns"] + began_ns - clocks["monotonic_ns"]) / 1e9
    logs = folder.glob("nodes/*/stdout.log")
    overloads = {log.parent.name: [time_s - began_wall_s for time_s in _read_overloads(log)] for log in logs}
    acts = list(_list_acts(plan, facts["faults"], began_ns, ended_s))
    requests = _mark_local_refusals(_read_requests(folder / "history.jsonl", began_ns))
    monitor = facts["monitor"]
    stall_ms = monitor["stalls_ms"]["monitor"] if monitor["packets"] > monitor["passed"] else 0.0
    times_us = monitor["own_time_us"]
    was_monitor_slow = max(stall_ms, times_us["max"] / 1000) >= _LONG_STALL_MS or times_us["p99"] >= _SLOW_PACKET_US
    node_logs = read_node_logs(folder, began_wall_s) if "log_level=info" in plan.options else {}
    return Evidence(
        plan, began_ns, ended_s, acts, requests, lives, runs, overloads, was_monitor_slow, stretches, folder, node_logs
    )


def _convert(began_ns: int, start_ns: int, stop_ns: int | None) -> Period:
    return Period((start_ns - began_ns) / 1e9, math.inf if stop_ns is None else (stop_ns - began_ns) / 1e9)


def _list_acts(plan: Plan, records: Sequence[dict[str, Any]], began_ns: int, ended_s: float) -> Iterator[Act]:
    effects = {fault.name: Effect.NONE for fault in plan.faults}
    for fault in plan.faults:
        effects[fault.name] |= fault.effect
    for record in records:
        if record["start_ns"] is not None and not record["unavailable"]:
            nodes = {*record["nodes"], *(node for link in record["links"] for node in link.split("->"))}
            period = _convert(began_ns, record["start_ns"], record["stop_ns"])
            in_force_ns = record.get("in_force_ns") or record["start_ns"]
            yield Act(
                record["name"],
                effects[record["name"]],
                period,
                frozenset(nodes),
                links=frozenset(record["links"]),
                injection_s=(in_force_ns - record["start_ns"]) / 1e9,
            )
    for rule in plan.rules:
        period = Period(-math.inf if rule.start_s is None else rule.start_s, rule.stop_s or ended_s)
        if rule.function:
            if not rule.acted_ns:
                continue
            period = _convert(began_ns, *rule.acted_ns)
        yield Act(rule.name, rule.effect, period, frozenset(rule.nodes), is_rule=True)


def _mark_local_refusals(requests: Iterable[Request]) -> list[Request]:
    """Return the requests in their order, with the refusals marked that docs/reference/incidents.md does not count."""
    marked = list(requests)
    next_other: dict[str, Request] = {}  # by node
    for position, request in sorted(enumerate(marked), key=lambda pair: -pair[1].period.start_s):
        is_refusal = request.is_answered and request.outcome == "fail" and request.period.length_s < _PROMPT_S
        if not is_refusal:
            next_other[request.node] = request
        elif (other := next_other.get(request.node)) and other.period.start_s - request.period.stop_s < _NEXT_S:
            has_failed = not other.is_answered or other.period.length_s >= _PROMPT_S
            marked[position] = request._replace(is_local_refusal=has_failed)
    return marked


def _read_requests(path: Path, began_ns: int) -> Iterator[Request]:
    calls: dict[int, dict[str, Any]] = {}
    for line in path.read_bytes().splitlines():
        event = json.loads(line)
        if event["type"] == "invoke":
            calls[event["process"]] = event
            continue
        call = calls.pop(event["process"])
        is_answered = event["type"] == "ok" or (
            event["type"] == "fail" and bool(event.keys() & {"seen", "mismatch", "conflict"})
        )
        period = _convert(began_ns, call["time_ns"], event["time_ns"])
        if call["f"] in _SESSIONS:
            period, is_answered = Period(-math.inf, -math.inf), False
        yield Request(
            call.get("node", ""),
            period,
            event["type"],
            is_answered,
            call["f"] == "read",
            (call["f"], event["type"]) == ("cas", "fail"),
            call["process"] in LAST_READS,
            is_local_read=call["f"] == "read-local",
        )
    for call in calls.values():
        yield Request(
            call.get("node", ""),
            _convert(began_ns, call["time_ns"], None),
            "info",
            is_answered=False,
            is_local_read=call["f"] == "read-local",
        )


def _read_overloads(log: Path) -> Iterator[float]:
    """Yield the wall time of each line in which a server complains about its disk, its processor or its Raft loop."""
    for line in log.read_text(errors="replace").splitlines():
        if _OVERLOAD.search(line) and (stamp := _LOG_TIME.search(line)):
            yield datetime.fromisoformat(stamp[0]).replace(tzinfo=UTC).timestamp()
