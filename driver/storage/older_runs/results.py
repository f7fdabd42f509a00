"""The ``results.json`` of earlier releases."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from raftmon.driver.histories.operation import LAST_READS, Outcome
from raftmon.driver.storage.older_runs.counters import upgrade_counters
from raftmon.driver.storage.stored_results import (
    CheckerRow,
    ExplanationRow,
    NoteRow,
    StoredResults,
    parse_results,
)
from raftmon.setup.errors import InputError

if TYPE_CHECKING:
    from raftmon.driver.histories.history import History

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
_REVISION = re.compile(r"\brevision (\d+)")


def upgrade_results(content: Mapping[str, Any]) -> StoredResults:
    """Return the content of a ``results.json`` of any release as today's records. Nothing that it has is changed."""
    if isinstance(faults := content.get("faults"), list):
        content = {**content, "faults": [_upgrade_receipt(fault) for fault in faults]}
    results = parse_results(content)
    if monitor := results.get("monitor"):
        results["monitor"] = upgrade_counters(monitor)

    checkers = results.get("checkers", {})
    for name, row in checkers.items():
        _upgrade_checker(name, row)
    for explanation in results.get("explanations", ()):
        _upgrade_explanation(explanation, checkers)
    _upgrade_last_outage(results)
    if "notes" not in results and (notes := _find_notes(results)):
        results["notes"] = notes
    return results


def upgrade_content(content: Mapping[str, Any], read_history: Callable[[], History]) -> dict[str, Any]:
    """Return the content of a ``results.json`` or ``facts.json`` of any release with the fields of today's."""
    results: dict[str, Any] = {**upgrade_results(content), **upgrade_exits(content)}
    results |= upgrade_results(content)
    for outage in results.get("outages", ()):
        outage.setdefault("at_least", False)
        outage.setdefault("during", {})
    match results.get("final_reads"):
        case {"wanted": int(wanted), "made": int(made)} as reads if reads.get("unread") is None:
            reads["unread"] = _count_unread_keys(wanted, made, read_history)
    return results


def _count_unread_keys(wanted: int, made: int, read_history: Callable[[], History]) -> int:
    """Return how many final reads no node answered. Every node was asked the same calls once, in the same order."""
    if made >= wanted:
        return 0
    try:
        reads = [operation for operation in read_history() if operation.process in LAST_READS]
    except InputError:
        return wanted - made  # at most

    asked: Counter[str | None] = Counter()
    answered = set()
    for read in sorted(reads, key=lambda read: read.call_ns):
        if read.outcome is Outcome.OK:
            answered.add(asked[read.node])
        asked[read.node] += 1
    return wanted - len(answered)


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
