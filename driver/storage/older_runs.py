"""Upgrades what earlier releases recorded, while it is read. The files stay as they are.

Those releases had many facts only inside their sentences, so this is the one module that searches a stored sentence.
Its patterns match the released wording, and never follow a change of today's.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from itertools import cycle
from typing import Any

from raftmon.driver.storage.stored_results import (
    CheckerRow,
    ExplanationRow,
    NoteRow,
    StoredResults,
    parse_results,
)
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.util.events import ClockShifted, FaultStarted, NodeKilled, RuleSignalled
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers, check_peers
from raftmon.setup.util.run_log import RunLog
from raftmon.setup.util.secret_variables import name_program

FORMER_COMPARED_FAULTS = {"leader-recovery": "leader-recovery(peers=resets)"}
"""The faults of ``raftmon compare`` that its earlier ledgers and runs spell differently."""

_ROUNDING_S = 0.001
_SENTENCE = re.compile(
    r"(?P<text>.*?)(?:\. What to do: (?P<remedy>.*?))?"
    r"(?: \((?P<extent>[\d,]+ [a-z ]+ judged, [\d,]+ indefinite, [\d,]+ [a-z ]*passed over)\))?",
    re.DOTALL,
)
_ADVICE_BY_WORDING = {
    "in-sentence": r"What to do: ",
    "give-initial": r"say so with --initial",
    "raise-limits": r"was not done after|ran out of|time-out|undecided|had to be searched|limit",
    "fix-function-name": r"did you mean \S+ by \S+\?",
    "choose-checker": r"passed over: |understands none|no checker understands|knows none of",
    "state-promise": r"only if|if more is promised",
    "fix-checker": r"the checker \S+ failed: .*, line \d+, in ",
    "check-again": r"the checker \S+ (failed|was interrupted|died|was killed)",
}
_NOTE_TOPICS = {
    r"last reads: ": "final reads",
    r"operations have no known outcome|what clients saw was not checked": "history",
    r"the nodes talk TLS|0 Raft messages|only [\d,]+ messages read": "Raft",
}
_LEADING_COUNT = re.compile(r"^\d{4,}(?= operations)")
_NO_VIOLATION = re.compile(r"no Raft invariant violated in [\d,]+ messages; (.*?)(?:(?:; )?never at stake: .*)?")
_WITNESS = re.compile(r"Msg\w+ (\S+)->\S+ term (\d+)")
_POWER_CUT = re.compile(r"(?:^|[:;] )(n\d+|[A-Za-z][\w.-]*) lost (?!nothing)(.+?)(?=; |$)")
_SETUP_RULE = re.compile(r"first-leader(-refused)?|(latency|loss|rate)-\d+")
_CLOCK_FAULT = re.compile(
    r"(?:wall|both) clock of .*: (?:back and forth by )?(?P<amount>[+-]\d+(?:\.\d+)?(?:e[+-]\d\d)?)"
    r"(?:(?P<drift>%)| s(?: every (?P<every>\d+(?:\.\d+)?)(?P<unit>ms|m|h|))?)"
)
_UNITS_NS = {"ms": 1e6, "": 1e9, "m": 60e9, "h": 3600e9}
_MOST_STROBES = 100_000
_REVISION = re.compile(r"\brevision (\d+)")
_SAVED_SCENARIO = re.compile(r"Shrunk from |Found by raftmon |Written by raftmon step")
_RELEASE_WITH_LOUD_RULES = re.compile(r"0\.|1\.[012]\.")


def read_peers(stored: Mapping[str, Any]) -> Peers:
    """Return ``peers`` of a run's configuration or a sweep's matrix. Before it was recorded, kills were silent."""
    return check_peers("the stored configuration", stored.get("peers", "silence"))


def upgrade_peers(config: dict[str, Any], release: object, read_log: Callable[[], RunLog]) -> dict[str, Any]:
    """Return a run's configuration with ``peers`` if only rules killed in it, in a release whose rules sent resets."""
    if "peers" in config or not _RELEASE_WITH_LOUD_RULES.match(str(release or "0.")):
        return config
    causes = [type(downtime.cause) for downtime in read_log().downtimes]
    return {**config, "peers": "resets"} if RuleSignalled in causes and NodeKilled not in causes else config


def find_scenario_peers(docstring: str) -> Peers:
    """Return ``peers`` for a scenario that lacks it. A file that raftmon saved without it had silent kills."""
    return "silence" if _SAVED_SCENARIO.match(docstring) else DEFAULT_PEERS


def upgrade_results(content: Mapping[str, Any]) -> StoredResults:
    """Return the content of a ``results.json`` of any release as today's records. Nothing that it has is changed."""
    if isinstance(faults := content.get("faults"), list):
        content = {**content, "faults": [_upgrade_receipt(fault) for fault in faults]}
    results = parse_results(content)

    checkers = results.get("checkers", {})
    for name, row in checkers.items():
        _upgrade_checker(name, row)
    for explanation in results.get("explanations", ()):
        _upgrade_explanation(explanation, checkers)
    _upgrade_last_outage(results)
    if "notes" not in results and (notes := _find_notes(results)):
        results["notes"] = notes
    return results


def upgrade_exits(facts: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a run's facts with ``exits``. Earlier releases recorded only those after which a program stayed down."""
    if "exits" in facts:
        return facts
    usual = {"exit_code": None, "how": "by itself", "grace_s": 0.0, "stayed_down": True}
    return {**facts, "exits": [{**usual, **row} for row in facts.get("stayed_down") or ()]}


def _upgrade_last_outage(results: StoredResults) -> None:
    """Earlier releases did not mark the outage that ends with the clients' work."""
    outages = results.get("outages")
    began_ns = results.get("began_ns")
    ended_ns = results.get("ended_ns")
    if not outages or "at_least" in outages[-1] or began_ns is None or ended_ns is None:
        return
    last = outages[-1]
    work_s = min((ended_ns - began_ns) / 1e9, results.get("config", {}).get("duration_s") or math.inf)
    if abs(last.get("start_s", 0) + last.get("ms", 0) / 1000 - work_s) <= _ROUNDING_S:
        results["outages"] = [*outages[:-1], {**last, "at_least": True}]


def _upgrade_receipt(fault: Any) -> Any:
    """The first releases had the verdict of a receipt as a text, and its evidence beside it."""
    if not isinstance(fault, dict) or not isinstance(fault.get("receipt"), str):
        return fault
    return {**fault, "receipt": {"verdict": fault["receipt"], "sentence": fault.get("shown_by") or ""}}


def _upgrade_checker(name: str, row: CheckerRow) -> None:
    """Add the fields that a row has only inside its sentence."""
    verdict = row.setdefault("valid", "unknown")
    sentence = row.setdefault("sentence", "")
    details = row.setdefault("details", {})
    row.setdefault("checker", name)
    if {"text", "remedy", "extent", "advice"} <= row.keys():
        return

    row.setdefault("advice", [kind for kind, pattern in _ADVICE_BY_WORDING.items() if re.search(pattern, sentence)])
    parts = _split_sentence(sentence, verdict)
    row["text"] = _LEADING_COUNT.sub(lambda count: f"{int(count[0]):,}", parts["text"])
    row["remedy"] = parts["remedy"] or ""
    row["extent"] = parts["extent"] or ""

    if name == "invariants" and (passed := _NO_VIOLATION.fullmatch(row["text"])) and passed[1]:
        details.setdefault("caveats", [passed[1]])
    if name in ("watch", "kubernetes") and isinstance(details.get("examples"), list):
        details["examples"] = [_upgrade_watch_finding(example) for example in details["examples"]]


def _split_sentence(sentence: str, verdict: str) -> re.Match[str]:
    parts = _SENTENCE.fullmatch(sentence.removeprefix(f"{verdict}: "))
    assert parts is not None  # each part is optional
    return parts


def _upgrade_watch_finding(example: Any) -> Any:
    if isinstance(example, dict) and (revision := _REVISION.search(str(example.get("sentence")))):
        return {"revision": int(revision[1]), **example}
    return example


def _upgrade_explanation(explanation: ExplanationRow, checkers: Mapping[str, CheckerRow]) -> None:
    """Name an explanation's checker, and add the fields that it has only inside its lines."""
    anomaly = explanation.setdefault("anomaly", "")
    blame = explanation.setdefault("blame", "")
    wire = explanation.setdefault("wire", [])
    finder = next((row for row in checkers.values() if row["sentence"] == anomaly), None)

    explanation.setdefault("checker", finder["checker"] if finder else "")
    explanation.setdefault("finding", _split_sentence(anomaly, "invalid")["text"])
    explanation.setdefault("rule_only", blame.startswith("a server broke a rule of Raft"))
    explanation.setdefault("messages", [line for line in wire if line.startswith("Msg")])
    explanation.setdefault("known", "")
    explanation.setdefault("known_bugs", [])


def _find_notes(results: StoredResults) -> list[NoteRow]:
    """Return the sentences of a run that are not those of its checkers, each with its topic."""
    of_checkers = {row["sentence"] for row in results.get("checkers", {}).values()}
    notes = []
    for sentence in results.get("sentences", ()):
        if sentence not in of_checkers:
            topic = next((topic for pattern, topic in _NOTE_TOPICS.items() if re.match(pattern, sentence)), "note")
            notes.append(NoteRow(topic=topic, text=sentence))
    return notes


def read_sender_and_term(witness: Mapping[str, Any]) -> tuple[str | None, int]:
    """Return who sent a message of a violation in ``messages.sqlite``, and its term. (None, 0) if that is unknown."""
    if witness.get("source") is not None:
        return witness["source"], witness.get("term", 0)
    match = _WITNESS.match(witness["sentence"])
    return (match[1], int(match[2])) if match else (None, 0)


def read_offender(violation_sentence: str) -> str:
    """Return the node that a violation is about, if its messages have no sender. The sentence begins with the node."""
    return violation_sentence.partition(" ")[0].removesuffix("'s")


def read_lost_data(event: Mapping[str, Any]) -> dict[str, str]:
    """Return what the fault of an event ``fault started`` removed from each node's disk."""
    if "lost_data" in event:
        return dict(event["lost_data"])
    effect = str(event.get("effect", ""))
    return dict(_POWER_CUT.findall(effect)) if "power cut" in effect else {}


def upgrade_event(line: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a line of events.jsonl with the fields that a fault's start has only in its sentence or its name."""
    if line.get("event") != FaultStarted.NAME:
        return line
    lost_data = {} if "lost_data" in line else read_lost_data(line)
    return {"lost_data": lost_data, "changes_members": "member-" in str(line.get("fault")), **line}


def infer_clock_shifts(log: RunLog) -> list[ClockShifted]:
    """Return what faults did to the wall clocks, for a run that has no such events."""
    shifts = []
    for fault in log.faults:
        match = _CLOCK_FAULT.match(fault.started.effect or fault.started.sentence)
        if match is None:
            continue
        nodes = fault.started.nodes
        amount = float(match["amount"])
        offset_ns, rate = (0, amount / 100) if match["drift"] else (round(amount * 1e9), 0.0)
        starts_ns = [fault.start_ns]
        if match["every"] and (every_ns := round(float(match["every"]) * _UNITS_NS[match["unit"]])):
            starts_ns = list(range(fault.start_ns, fault.stop_ns or log.events[-1].time_ns, every_ns)[:_MOST_STROBES])
        for start_ns, strobe_ns in zip(starts_ns, cycle((offset_ns, 0))):
            shifts.append(ClockShifted(time_ns=start_ns, nodes=nodes, offset_ns=strobe_ns, rate=rate))
        if fault.stop_ns is not None:
            shifts.append(ClockShifted(time_ns=fault.stop_ns, nodes=nodes))
    return sorted(shifts, key=lambda shift: shift.time_ns)


def cut_program_quotes(text: str) -> str:
    """Return a sentence without a program's arguments, and without its last output, which may repeat them."""
    if text.startswith("started: "):
        return f"started: {name_program(text.removeprefix('started: '))}"
    return text.partition(" (last output: ")[0]


def guess_rule_owner(name: str) -> RuleOwner:
    """Return the owner of a rule in a ``monitor.json`` that has no ``rule_owners``."""
    if name.startswith(("fault-", "dead-")):
        return RuleOwner.FAULT
    return RuleOwner.SETUP if _SETUP_RULE.fullmatch(name) else RuleOwner.USER
