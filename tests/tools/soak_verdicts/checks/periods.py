"""Check 4: outages agree with the history, and downtimes with the processes. A period that was cut off says so."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any

from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.evidence import TIMEOUT_S, Evidence, Period
from tests.tools.soak_verdicts.outputs import Outputs
from tests.tools.soak_verdicts.plans import Effect
from tests.tools.soak_verdicts.retransmissions import list_retransmissions

_CERTAIN_OUTAGE_S = 0.52  # the manual's 500 ms, and rounding
_SHORT_WAIT_S = 0.48  # certainly below the 500 ms
_ROUNDING_S = 0.003
_CLOCKS_S = 0.02  # between the capture's clock and the run's
_SIGNAL_S = 0.5  # between a signal and its record, or its effect
_RESTART_S = 0.7  # between the launch of a process and the look that finds it
_LOOK_S = 1.5  # between two looks at the processes, on a busy machine


def check_periods(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    yield from _check_outages(evidence.select_node(None), outputs.results["outages"])
    yield from _check_node_outages(evidence, outputs)
    yield from check_backoffs(evidence, [*outputs.results["outages"], *outputs.results.get("node_outages", [])])
    yield from _check_service(evidence, outputs.results["checkers"]["availability"]["details"])
    yield from _check_faults(evidence, outputs.results["faults"])
    yield from _check_process_ends(evidence, outputs.commands["timeline"].text)
    for finding in outputs.findings:
        if finding["ongoing"] and re.search(r"\([\d.]+ s\)", finding["symptom"]):
            yield Mistake('a finding that was cut off does not say "at least"', finding["symptom"])
        if finding["cause"] == "dead" and not finding["alternatives"]:
            yield from _check_downtime(evidence, finding)


def _check_outages(
    evidence: Evidence, outages: list[dict[str, Any]], excused: Sequence[Period] = ()
) -> Iterator[Mistake]:
    silences = evidence.list_silences()
    stated = []
    for outage in outages:
        period = Period(outage["start_s"], outage["start_s"] + outage["ms"] / 1000)
        stated.append(period)
        silence = next((each for each in silences if each.overlaps(period, -_ROUNDING_S)), None)
        if silence is None or not _covers_wait(period, silence, evidence.find_wait(silence)):
            yield Mistake("an outage does not last from the first call to the next answer", str(period))
        elif silence is silences[-1] and not outage.get("at_least"):
            yield Mistake("an outage that was cut off is given as complete", str(period))
        elif silence is not silences[-1] and outage.get("at_least"):
            yield Mistake("a complete outage is given as cut off", str(period))

    for silence in silences:
        is_stated = any(silence.overlaps(period, -_ROUNDING_S) for period in stated)
        if (
            silence.length_s >= _CERTAIN_OUTAGE_S <= evidence.measure_wait_s(silence)
            and not is_stated
            and silence not in excused
        ):
            yield Mistake("an outage is missing", str(silence))


def _check_node_outages(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    """Check each node's outages against its own requests, and what is said of their end against the heals."""
    outages = outputs.results.get("node_outages", ())
    of_cluster = [Period(each["start_s"], each["start_s"] + each["ms"] / 1000) for each in outputs.results["outages"]]
    for node in sorted({each.node for each in evidence.requests} - {""}):
        own = evidence.select_node(node)
        excused = [each for each in own.list_silences() if _may_be_up_to_clients(own, node, each, of_cluster)]
        for kind, detail in _check_outages(own, [outage for outage in outages if outage["node"] == node], excused):
            yield Mistake(f"of one node, {kind}", f"{node}, {detail}")

    for outage in outages:
        if "outlasted" in outage:
            heal_s = outage["start_s"] + (outage["ms"] - outage["after_heal_ms"]) / 1000
            acts = (act for act in evidence.acts if outage["outlasted"] in (act.name, f"rule {act.name}"))
            if not any(abs(act.period.stop_s - heal_s) <= (_SIGNAL_S if act.is_rule else _ROUNDING_S) for act in acts):
                yield Mistake("an outage outlasts a heal that was not then", str(outage))

    for outage in [*outputs.results["outages"], *outages]:
        period = Period(outage["start_s"], outage["start_s"] + outage["ms"] / 1000)
        lost = (each.period for each in evidence.requests if not each.is_answered and each.period.overlaps(period))
        if "timeout_ms" in outage and not any(each.length_s >= 0.9 * outage["timeout_ms"] / 1000 for each in lost):
            yield Mistake("no request timed out in an outage that is put down to that", str(outage))


def _may_be_up_to_clients(own: Evidence, node: str, silence: Period, of_cluster: Sequence[Period]) -> bool:
    """Whether a node may have been ready while its clients did not ask. Their own timeout is no outage of the node.

    If they did ask again and again, the check of the incidents objects.
    """

    def measure_untold_s(period: Period) -> float:
        return period.length_s - sum(map(period.measure_overlap_s, of_cluster))

    if silence.length_s < _CERTAIN_OUTAGE_S:
        return False
    if any(map(silence.overlaps, own.client_stalls)):
        return True
    wait = own.find_wait(silence)
    for act in own.acts:
        if act.effect & (Effect.KILL | Effect.PAUSE) and not act.is_rule and set(act.nodes) == {node}:
            halt = Period(max(wait.start_s, act.period.start_s), min(wait.stop_s, act.period.stop_s))
            if measure_untold_s(halt) >= _CERTAIN_OUTAGE_S + _SIGNAL_S:
                return False
    if all(each.is_answered for each in own.requests if each.period.overlaps(silence)):
        return False
    return measure_untold_s(Period(wait.start_s, silence.stop_s)) >= _SHORT_WAIT_S


def check_backoffs(evidence: Evidence, outages: list[dict[str, Any]]) -> Iterator[Mistake]:
    """Check that a connection of the node sent no data from the heal until the stated time, and then retransmitted."""
    stated = [outage for outage in outages if "backoff_ms" in outage]
    retransmissions = list(list_retransmissions(evidence.folder, evidence.began_ns)) if stated else []
    for outage in stated:
        heal_s = outage["start_s"] + (outage["ms"] - outage["after_heal_ms"]) / 1000
        own = (each for each in retransmissions if outage.get("node") in (None, *each.nodes))
        waits_s = [each.time_s - heal_s for each in own if each.previous_s <= heal_s + _CLOCKS_S]
        if not any(abs(wait_s - outage["backoff_ms"] / 1000) <= _CLOCKS_S for wait_s in waits_s):
            yield Mistake("the packets show no such backoff", str(outage))


def _covers_wait(outage: Period, silence: Period, wait: Period) -> bool:
    """Whether an outage lies in a silence, and has all the time in which clients waited, and little more."""
    earliest_s = wait.start_s
    latest_s = min(silence.stop_s, wait.stop_s + TIMEOUT_S + _CERTAIN_OUTAGE_S)
    lateness_s = _SIGNAL_S if wait.stop_s < silence.stop_s else _ROUNDING_S  # of the record of a timeout
    return (
        earliest_s - _ROUNDING_S < outage.start_s < wait.start_s + _ROUNDING_S
        and wait.stop_s - lateness_s < outage.stop_s < latest_s + _ROUNDING_S
    )


def _check_service(evidence: Evidence, availability: dict[str, Any]) -> Iterator[Mistake]:
    """Check how many requests each node is said to have answered during each fault."""
    windows = {row["name"]: evidence.convert(row["start_ns"], row["stop_ns"]) for row in availability["windows"]}
    for row in availability["served"]:
        if window := windows.get(row["window"]):
            answers = (each.period for each in evidence.requests if each.is_answered and each.node == row["node"])
            count = sum(window.start_s <= each.start_s and each.stop_s < window.stop_s for each in answers)
            if count != row["answered"]:
                detail = f"{row['node']} during {row['window']}: {row['answered']}, not {count}"
                yield Mistake("a node answered another number of requests", detail)


def _check_faults(evidence: Evidence, faults: list[dict[str, Any]]) -> Iterator[Mistake]:
    """Check that a killed node had no process, and that a paused one stood still, for as long as the summary says."""
    for fault in faults:
        if not fault["did"] or not fault["in_force_ns"]:
            continue
        period = evidence.convert(fault["in_force_ns"], fault["stop_ns"])
        certain = Period(period.start_s + _SIGNAL_S, period.stop_s - _LOOK_S)  # a heal is recorded when it is complete
        for node in fault["nodes"] if certain.length_s > 0 else ():
            if fault["name"].startswith("kill-") and any(map(certain.overlaps, evidence.lives.get(node, ()))):
                yield Mistake("a node had a process while it is said to be killed", f"{node}, {period}")
            if fault["name"].startswith("pause-") and any(map(certain.overlaps, _list_runs(evidence, node))):
                yield Mistake("a node ran while it is said to be paused", f"{node}, {period}")


def _list_runs(evidence: Evidence, node: str) -> list[Period]:
    """Return the periods in which a node ran, without the moment between a new process's launch and its pause."""
    launches_s = {life.start_s for life in evidence.lives.get(node, ())}
    return [run for run in evidence.runs.get(node, ()) if run.start_s not in launches_s or run.length_s > _SIGNAL_S]


def _check_process_ends(evidence: Evidence, timeline: str) -> Iterator[Mistake]:
    """Check that each end of a process was asked for, and that the timeline has it."""
    ends = re.findall(r"^ *([+-][\d.]+) s +node +(\S+) (?:killed|stopped|died|ended)", timeline, re.MULTILINE)
    for at, effect in re.findall(r"^ *([+-][\d.]+) s +fault +fault (?:started|healed): (.*)", timeline, re.MULTILINE):
        ends += [(at, node) for node in evidence.lives if re.search(rf"\b{node}\b", effect)]  # instead of its own row
    for node, period in evidence.list_downtimes():
        ended = Period(period.start_s, period.start_s + _LOOK_S)
        kills = (act for act in evidence.acts if act.effect & Effect.KILL and act.reaches(node))
        if not any(act.period.overlaps(ended, _SIGNAL_S) for act in kills):
            yield Mistake("a process ended although no fault kills it", f"{node}, {period}")
        if not any(
            name == node and ended.overlaps(Period(float(at), float(at)), _LOOK_S + _SIGNAL_S) for at, name in ends
        ):
            yield Mistake("the timeline lacks the end of a process", f"{node}, {period}")


def _check_downtime(evidence: Evidence, finding: dict[str, Any]) -> Iterator[Mistake]:
    """Check that a member answered no client while it is said to be down, and that it had no process until then."""
    node = finding["member"]
    period = evidence.convert(finding["start_ns"], finding["end_ns"])
    answers = (each.period for each in evidence.requests if each.is_answered and each.node == node)
    stays_at_node = evidence.plan.server.startswith("etcd")  # other systems' clients may go on to the leader
    if stays_at_node and (served := next((each for each in answers if _lies_inside(each, period)), None)):
        yield Mistake("a member served a client while it is said to be down", f"{finding['symptom']} But: {served}")

    own = (each.period for each in evidence.list_downtimes(period.start_s + _SIGNAL_S) if each.node == node)
    downtimes = [each for each in own if each.overlaps(period, _SIGNAL_S)]
    if not downtimes:
        yield Mistake("a member that is said to be down kept its process", finding["symptom"])
    elif not finding["ongoing"] and all(abs(each.stop_s - period.stop_s) > _RESTART_S for each in downtimes):
        yield Mistake("a downtime does not end with the restart", f"{finding['symptom']} But: {downtimes[-1]}")


def _lies_inside(request: Period, period: Period) -> bool:
    return period.start_s + _SIGNAL_S < request.start_s and request.stop_s < period.stop_s - _SIGNAL_S
