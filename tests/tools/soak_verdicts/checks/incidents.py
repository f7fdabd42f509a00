"""Check 8: each incident agrees with the history, and its phases with the faults, the packets and etcd's log."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from typing import Any

from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.evidence import Evidence, Period
from tests.tools.soak_verdicts.outputs import Outputs
from tests.tools.soak_verdicts.plans import Effect
from tests.tools.soak_verdicts.retransmissions import list_retransmissions

Row = dict[str, Any]
_ROUNDING_S = 0.001
_EDGE_S = 0.3  # a phase includes its neighbours of under 0.1 s, and a node logs a role before it syncs and sends
_SIGNAL_S = 0.5  # between an act and its record
_CERTAIN_OUTAGE_S = 0.7  # the manual's 500 ms, and a short phase at each end
_HIDES_CAMPAIGNS = Effect.DROP | Effect.REJECT  # a node that is cut off campaigns while the timers of the others run
_LEADERLESS = ("election-timeout", "failed-elections")


def check_incidents(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    yield from compare_incidents(evidence, outputs.results["incidents"])
    if re.search(r"\bover\b", outputs.diagnosis.get("headline", "")) and "may not" not in outputs.diagnosis["headline"]:
        for incident in (each for each in outputs.results["incidents"] if each["at_least"]):
            yield Mistake("the headline says that an open incident is over", incident["text"])


def compare_incidents(evidence: Evidence, incidents: list[Row]) -> Iterator[Mistake]:
    for incident in incidents:
        own = evidence.select_node(incident["node"])
        yield from (Mistake(kind, incident["text"]) for kind in _compare_with_history(own, incident))
        for phase in incident["phases"]:
            kinds = [*_check_causes(evidence, phase), *_check_wait(own, phase), *_compare_with_logs(evidence, phase)]
            yield from (Mistake(kind, f"{incident['text']}: {_period(phase)}: {phase['text']}") for kind in kinds)
    yield from _find_missing(evidence, incidents)


def measure_unexplained_s(incidents: list[Row]) -> tuple[float, float]:
    """Return the unexplained time of some incidents, and their whole time."""
    phases = [phase for incident in incidents for phase in incident["phases"]]
    unexplained_ms = sum(each["ms"] for each in phases if each["kind"] == "unexplained")
    return unexplained_ms / 1000, sum(each["ms"] for each in phases) / 1000


def _period(row: Row, margin_s: float = 0.0) -> Period:
    return Period(row["start_s"] - margin_s, row["end_s"] + margin_s)


def _has(period: Period, time_s: float) -> bool:
    return period.start_s <= time_s <= period.stop_s


def _compare_with_history(own: Evidence, incident: Row) -> Iterator[str]:
    edges_s = [incident["start_s"], *itertools.chain(*map(_period, incident["phases"])), incident["end_s"]]
    if edges_s != sorted(edges_s) or edges_s[::2] != edges_s[1::2]:
        yield "the phases do not add up"
    answers_s = [each.period.stop_s for each in own.requests if each.is_served]
    if any(_has(_period(incident, -_ROUNDING_S), each) for each in answers_s):
        yield "a client was served during an incident"
    if not incident["at_least"] and all(abs(each - incident["end_s"]) > _ROUNDING_S for each in answers_s):
        yield "an incident does not end with an answer"
    last_s = max((each for each in answers_s if each < incident["start_s"] + _ROUNDING_S / 10), default=0.0)
    in_vain = (each for each in own.requests if not each.is_local_refusal)
    calls_s = (each.period.start_s for each in in_vain if each.period.start_s >= last_s)
    if abs(min(calls_s, default=-1) - incident["start_s"]) > _ROUNDING_S:
        yield "an incident does not begin with the first call without an answer"


def _find_missing(evidence: Evidence, incidents: list[Row]) -> Iterator[Mistake]:
    """Yield the times in which a node was asked in vain again and again, and which no incident tells."""
    for node in sorted({each.node for each in evidence.requests} - {""}):
        own = evidence.select_node(node)
        told = [_period(each) for each in incidents if each["node"] in (None, node)]
        for silence in own.list_silences():
            calls_s = [each.period.start_s for each in own.requests if not each.is_answered and not each.is_failed_cas]
            calls_s = [each for each in calls_s if _has(silence, each)]
            vain = Period(min(calls_s, default=0), max(calls_s, default=0))
            if vain.length_s - sum(map(vain.measure_overlap_s, [*told, *evidence.client_stalls])) >= _CERTAIN_OUTAGE_S:
                yield Mistake("an incident is missing", f"{node}, {vain}")


def _check_causes(evidence: Evidence, phase: Row) -> Iterator[str]:
    in_python = {rule.name for rule in evidence.plan.rules if rule.function}
    acts = []
    for name in phase["causes"]:
        named = [act for act in evidence.acts if name == (f"rule {act.name}" if act.is_rule else act.name)]
        acts += named
        if not name.startswith("a crash") and all(act.period.start_s > phase["end_s"] + _SIGNAL_S for act in named):
            yield "a cause had not acted yet"
    if phase["kind"] in ("fault", "no-quorum") and acts and in_python.isdisjoint(act.name for act in acts):
        inner = _period(phase, -_SIGNAL_S)
        if sum(inner.measure_overlap_s(act.period) for act in acts) < inner.length_s - _ROUNDING_S:
            yield "a fault was not in force throughout its phase"
    if phase["kind"] == "restart" and not any(act.effect & Effect.KILL for act in acts):
        yield "a restart follows no kill"


def _check_wait(own: Evidence, phase: Row) -> Iterator[str]:
    middle_s = (phase["start_s"] + phase["end_s"]) / 2
    inner = _period(phase, -_EDGE_S)
    if phase["kind"] == "backoff":  # ``check_backoffs`` has its exact end
        waits = [Period(each.previous_s, each.time_s) for each in list_retransmissions(own.folder, own.began_ns)]
        moments_s = (min(inner.start_s, middle_s), max(inner.stop_s, middle_s))
        if not all(any(_has(wait, each) for wait in waits) for each in moments_s):
            yield "the packets show no such backoff"
    if phase["kind"] == "client-timeout" and not any(_has(each.period, middle_s) for each in own.requests):
        yield "no client waited for a request"
    if phase["kind"] == "clients-idle" and any(_has(inner, each.period.start_s) for each in own.requests):
        yield "a client asked while none is said to have"


def _compare_with_logs(evidence: Evidence, phase: Row) -> Iterator[str]:
    roles = [(node, role) for node, log in evidence.logs.items() for role in log.roles]
    if not roles:
        return
    inside = [(node, role) for node, role in roles if _has(_period(phase, -_EDGE_S), role.start_s)]
    near = [(node, role) for node, role in roles if _period(phase).overlaps(Period(role.start_s, role.stop_s), _EDGE_S)]
    if phase["kind"] in (*_LEADERLESS, "no-quorum") and any(role.role == "leader" for _, role in inside):
        yield "the log has a new leader in a phase without one"
    if phase["kind"] == "election-timeout":
        hit = {
            node for node, _ in inside for act in evidence.acts if act.effect & _HIDES_CAMPAIGNS and act.reaches(node)
        }
        if any(role.role.endswith("candidate") and node not in hit for node, role in inside):
            yield "the log has a campaign during the election timeout"
        if phase["ms"] / 1000 > 2 * evidence.plan.election_s + 2 * _EDGE_S:
            yield "the election timeout lasts longer than etcd's can"
    if phase["kind"] == "failed-elections" and not any(role.role.endswith("candidate") for _, role in near):
        yield "the log has no failed election"
    if phase["kind"] == "election":
        winners = (
            f"{node} in term {role.term + (role.role == 'pre-candidate')}"
            for node, role in near
            if role.role != "follower"
        )
        if not any(each in phase["text"] for each in winners):
            yield "the log has no such election"
    if phase["kind"] == "catch-up" and not any(
        role.role == "follower" and node in phase["text"] for node, role in near
    ):
        yield "the node that catches up is no follower"
