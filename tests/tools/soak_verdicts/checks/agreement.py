"""Check 5: the summary, explain, timeline, check and the report agree with the JSON outputs, and so with each other."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.evidence import Evidence
from tests.tools.soak_verdicts.outputs import Outputs, contains, unwrap

_VERDICT_BY_STATUS = {0: "valid", 1: "invalid", 2: "unknown"}
_INCIDENT = re.compile(r"served no client for")
_MAX_INCIDENTS = {"summary": 4, "check": 4, "explain": 20, "timeline": None, "report": None}
_CLAIMS_OF_AVAILABILITY = ("consistent and available", "served throughout", "served all the time")


def check_agreement(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    yield from _compare_verdicts(outputs)
    yield from _compare_conclusions(outputs)
    yield from _compare_incidents(outputs)
    yield from _compare_findings(outputs)
    yield from _compare_counts(evidence, outputs)
    yield from _compare_leaders(evidence, outputs)


def _search(pattern: str, text: str) -> str | None:
    match = re.search(pattern, text, re.MULTILINE)
    return match[1].lower() if match else None


def _compare_verdicts(outputs: Outputs) -> Iterator[Mistake]:
    texts = outputs.list_texts()
    rechecked = outputs.parse("check --json")
    valid = outputs.results["valid"]
    is_undecided = _search(r"^verdict: (unknown)", texts["explain"])
    verdicts = {
        "the exit status": _VERDICT_BY_STATUS[outputs.run.status],
        "the summary": _search(r"^╭─ (\w+)", texts["summary"]),
        "the report": _search(r"^\W*(VALID|INVALID|UNKNOWN)$", texts["report"]),
        "check": _search(r"^verdict: (\w+)", texts["check"]),
        "check --json": rechecked.get("valid"),
        "check's exit status": _VERDICT_BY_STATUS.get(outputs.commands["check"].status),
        "explain": is_undecided or _VERDICT_BY_STATUS.get(outputs.commands["explain"].status),
    }
    for name, verdict in verdicts.items():
        if verdict != valid:
            yield Mistake(f"{name} has another verdict", f"{verdict}, not {valid}")

    for name, row in rechecked.get("checkers", {}).items():
        stored = outputs.results["checkers"].get(name, {}).get("valid")
        if row["valid"] != stored:
            yield Mistake(f"check --json has another result of {name}", f"{row['valid']}, not {stored}")


def _compare_conclusions(outputs: Outputs) -> Iterator[Mistake]:
    """Check that the summary and the report have each labelled line that ``check`` prints."""
    texts = outputs.list_texts()
    for label, line in re.findall(r"^(history|Raft|replicas|availability)  +(.*)", texts["check"], re.MULTILINE):
        for name in ("summary", "report"):
            if not contains(texts[name], line):
                yield Mistake(f"the {name} lacks check's line on {label}", line)


def _expect_line(phase: dict[str, Any], lone_phases: list[dict[str, Any]]) -> str:
    """Return the text for a phase. A node's refers to the cluster's outage, which may print only its cause."""
    for lone in lone_phases:
        is_within = lone["start_s"] - 0.5 < phase["start_s"] < phase["end_s"] < lone["end_s"] + 0.5
        if is_within and lone["text"] == phase["text"] and phase["of_node"]:
            return "the cluster's outage"
    return "the restart" if phase["kind"] == "restart" else phase["text"]


def _compare_incidents(outputs: Outputs) -> Iterator[Mistake]:
    """Check that each output tells the stored incidents once, with their phases, and nothing that competes."""
    incidents = outputs.results["incidents"]
    ranked = sorted(incidents, key=lambda each: (each["node"] is not None, not each["at_least"], -each["ms"]))
    for name, text in outputs.list_texts().items():
        wanted = ranked[: _MAX_INCIDENTS[name]]
        if all(each["node"] is None for each in wanted):  # the longest of a node always has a place
            wanted[-1:] = [each for each in ranked if each["node"]][:1] or wanted[-1:]
        lines = [each["text"] for each in wanted]
        phases = [
            {**phase, "of_node": each["node"]} for each in wanted for phase in each["phases"] if each["phases"][1:]
        ]
        # A restart is one line, and a short pause between two calls has none.
        phases = [phase for phase in phases if phase["kind"] != "clients-idle" or phase["ms"] >= 500]
        lone = [each["phases"][0] for each in wanted if each["node"] is None and not each["phases"][1:]]
        lines += [_expect_line(phase, lone) for phase in phases]
        if len(_INCIDENT.findall(unwrap(text))) != len(wanted) or not all(contains(text, each) for each in lines):
            yield Mistake(f"the {name} has other incidents", str([each["text"] for each in wanted]))
        # In the sense of CAP, a cluster is available although one of its nodes is down.
        claims = _CLAIMS_OF_AVAILABILITY if outputs.results["outages"] else ("served throughout",)
        for claim in claims if incidents else ():
            if claim in unwrap(text).lower():
                yield Mistake(f'the {name} says "{claim}" beside an incident', ranked[0]["text"])


def _compare_findings(outputs: Outputs) -> Iterator[Mistake]:
    texts = outputs.list_texts()
    for finding in outputs.findings:
        words = f"{finding['symptom']} Cause: {finding['reason']}"
        is_hidden = finding["repeats_fault"] and finding["injected"]
        for name in ("explain", "timeline", "report"):
            parts = [each["reason"] for each in finding["possible_causes"]] or [finding["reason"]]
            is_shown = all(contains(texts[name], part) for part in (finding["symptom"], *parts))
            if is_shown == bool(is_hidden):
                yield Mistake(f"the {name} {'repeats a fault' if is_shown else 'lacks a finding'}", words)
    listed = re.findall(r"^ *[+-][\d.]+ s +finding .*", texts["timeline"], re.MULTILINE)
    if len(listed) > sum(not each["repeats_fault"] for each in outputs.findings):
        yield Mistake("the timeline has more findings", "; ".join(listed))


def _compare_counts(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    of_workload = (request for request in evidence.requests if not request.is_final_read)
    counts = Counter("ok" if request.is_answered else request.outcome for request in of_workload)
    expected = [counts[outcome] for outcome in ("ok", "fail", "info")]
    stated = re.search(r"([\d,]+) answered, ([\d,]+) failed, ([\d,]+) unknown", unwrap(outputs.list_texts()["summary"]))
    if not stated or [int(number.replace(",", "")) for number in stated.groups()] != expected:
        yield Mistake("the summary counts other operations than the history", f"{stated and stated[0]}, not {expected}")


def _compare_leaders(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    """Check that the timeline has the summary's leaders of etcd. Under TLS it has none."""
    leaders = re.findall(r"wire +(\S+) LEADS term (\d+)", outputs.commands["timeline"].text)
    if leaders and evidence.plan.server.startswith("etcd"):
        for stated in filter(None, (outputs.results["leader_before"], outputs.results["leader_after"])):
            if (stated["leader"], str(stated["term"])) not in leaders:
                yield Mistake("the timeline lacks a leader of the summary", f"{stated}, not among {leaders}")
