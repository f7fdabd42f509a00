"""The ``results.json`` and ``facts.json`` of earlier releases.

This works on plain JSON, before it becomes a record. It passes over a part of the wrong type, which the conversion to
the record then names.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from numbers import Real
from typing import TYPE_CHECKING, Any

from raftmon.driver.histories.operation import LAST_READS, Outcome
from raftmon.driver.storage.older_runs.config import upgrade_settings
from raftmon.setup.errors import InputError

if TYPE_CHECKING:
    from raftmon.driver.histories.history import History

_CHECKS_OF_FACTS = ("recovery", "majority", "experiment")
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
_NOT_DECODED = "0 Raft messages decoded in {:,} packets: Raft's invariants were not checked"


def upgrade_results(content: Mapping[str, Any], read_history: Callable[[], History]) -> dict[str, Any]:
    """Return the content of a ``results.json`` of any release with today's fields. ``content`` stays as it is."""
    results = upgrade_facts(content, read_history)
    if isinstance(stored := results.get("checkers"), dict):
        results["checkers"] = {name: _upgrade_checker(name, row) for name, row in stored.items()}

    if isinstance(settings := results.get("config"), dict):
        results["config"] = upgrade_settings(settings)
    if monitor := results.pop("monitor", None):  # it is null in a run without a monitor
        from raftmon.driver.storage.older_runs.counters import upgrade_counters

        results["monitor"] = upgrade_counters(monitor) if isinstance(monitor, dict) else monitor

    checker_by_sentence = _index_sentences(results.get("checkers"))
    _upgrade_rows(results, "explanations", lambda row: _upgrade_explanation(row, checker_by_sentence))
    _upgrade_rows(results, "outages", lambda row: _upgrade_outage(row, results))
    if "settled_checks" not in results and results.get("checkers"):
        results["settled_checks"] = list(_CHECKS_OF_FACTS)  # earlier releases stored too few facts to repeat them
    if "final_check" not in content and isinstance(results.get("settled_checks"), list):
        results["settled_checks"] = [*results["settled_checks"], *_list_waived_checks(content)]
    if "notes" not in results:
        results["notes"] = _find_notes(results, checker_by_sentence)
    return results


def _list_waived_checks(results: Mapping[str, Any]) -> Iterator[str]:
    """Yield the checks that the rules up to format 3 did not hold against a run. Today's would only doubt it."""
    match results:
        case {"test": {"left_out": list(left_out)}}:
            yield from map(str, left_out)
    match results:
        case {"checkers": dict(checkers)} if checkers and "recovery" not in checkers and not results.get("not_serving"):
            yield "recovery"


def upgrade_facts(content: Mapping[str, Any], read_history: Callable[[], History]) -> dict[str, Any]:
    """Return the content of a ``facts.json`` of any release with today's fields. ``content`` stays as it is."""
    from raftmon.driver.storage.older_runs.faults import upgrade_fault_row

    facts = dict(content)
    _upgrade_rows(facts, "faults", upgrade_fault_row)
    if "exits" not in facts and "stayed_down" in facts:  # the other ends were not recorded
        facts["exits"] = facts["stayed_down"]
        usual = {"exit_code": None, "how": "by itself", "grace_s": 0.0, "stayed_down": True}
        _upgrade_rows(facts, "exits", lambda row: usual | row)
    match facts.get("final_reads"):
        case {"wanted": int(wanted), "made": int(made), **others} if others.get("unread") is None:
            facts["final_reads"] = facts["final_reads"] | {"unread": _count_unread_keys(wanted, made, read_history)}
    if "final_check" not in facts:
        facts["final_check"] = _derive_final_check(facts)
    return facts


def _derive_final_check(facts: Mapping[str, Any]) -> dict[str, Any] | None:
    """Up to format 3, the voters were only asked whether they serve, and a test without a workload made no claim."""
    match facts:
        case {"running": list(running), "not_serving": dict(silent), "liberties": None | dict() as liberties}:
            has_workload = liberties is None or liberties.get("ran_workload")
            if silent or (facts.get("health_after") and has_workload):
                return {
                    "began_ns": facts.get("ended_ns") or 0,
                    "waited_s": next(iter(silent.values()), 0.0),
                    "voters": {node: {"unmet": ["serve"] if node in silent else []} for node in map(str, running)},
                    "absent": [node for node in _list_known_nodes(facts) if node not in running],
                }
    return None


def _list_known_nodes(facts: Mapping[str, Any]) -> list[str]:
    """Return the first members if the facts are part of results, and else the nodes that have ended."""
    match facts:
        case {"config": {"nodes": int(count)}}:
            return [f"n{number}" for number in range(1, count + 1)]
        case {"exits": list(exits)}:
            return sorted({str(row.get("node")) for row in exits if isinstance(row, dict)})
    return []


def _upgrade_rows(content: dict[str, Any], name: str, upgrade: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
    if isinstance(rows := content.get(name), list):
        content[name] = [upgrade(row) if isinstance(row, dict) else row for row in rows]


def _count_unread_keys(wanted: int, made: int, read_history: Callable[[], History]) -> int:
    """Return how many final reads no node answered. ``made`` also counted those that failed.

    Every node was asked the same calls once, in the same order.
    """
    if not wanted:
        return 0
    try:
        columns = read_history().columns
    except InputError:
        return wanted - made
    (rows,) = ((columns.process >= LAST_READS.start) & (columns.process < LAST_READS.stop)).nonzero()
    reads = map(columns.operation, rows.tolist())

    asked: Counter[str | None] = Counter()
    answered = set()
    for read in sorted(reads, key=lambda read: read.call_ns):
        if read.outcome is Outcome.OK:
            answered.add(asked[read.node])
        asked[read.node] += 1
    return wanted - len(answered)


def _upgrade_outage(outage: dict[str, Any], results: Mapping[str, Any]) -> dict[str, Any]:
    """Earlier releases did not mark the outage that ends with the clients' work."""
    if "at_least" in outage:
        return {"during": {}, **outage}

    match results, outage:
        case {"began_ns": int(began_ns), "ended_ns": int(ended_ns)}, {"start_s": Real(), "ms": Real()}:
            work_s = min((ended_ns - began_ns) / 1e9, _read_duration_s(results))
            at_least = abs(outage["start_s"] + outage["ms"] / 1000 - work_s) <= _ROUNDING_S
        case _:  # the run did not get that far
            at_least = False
    return {"during": {}, "at_least": at_least, **outage}


def _read_duration_s(results: Mapping[str, Any]) -> float:
    match results:
        case {"config": {"duration_s": float(duration_s) | int(duration_s)}} if duration_s:
            return duration_s
    return math.inf


def _upgrade_checker(name: str, stored: Any) -> Any:
    """Add the fields that a row has only inside its sentence."""
    if not isinstance(stored, dict):
        return stored
    row = {"checker": name, "valid": "unknown", **stored}
    sentence = row.get("sentence")
    details = row.get("details", {})
    if {"text", "remedy", "extent", "advice"} <= row.keys() or not isinstance(sentence, str):
        return row

    row.setdefault("advice", [kind for kind, pattern in _ADVICE_BY_WORDING.items() if re.search(pattern, sentence)])
    parts = _split_sentence(sentence, row["valid"])
    row["text"] = _LEADING_COUNT.sub(lambda count: f"{int(count[0]):,}", parts["text"])
    row["remedy"] = parts["remedy"] or ""
    row["extent"] = parts["extent"] or ""
    if not isinstance(details, dict):
        return row

    if name == "invariants" and (passed := _NO_VIOLATION.fullmatch(row["text"])) and passed[1]:
        row["details"] = {"caveats": [passed[1]], **details}
    if name in ("watch", "kubernetes"):
        row["details"] = dict(details)
        _upgrade_rows(row["details"], "examples", _upgrade_watch_finding)
    return row


def _split_sentence(sentence: str, verdict: str) -> re.Match[str]:
    parts = _SENTENCE.fullmatch(sentence.removeprefix(f"{verdict}: "))
    assert parts is not None  # each part is optional
    return parts


def _upgrade_watch_finding(example: dict[str, Any]) -> dict[str, Any]:
    revision = _REVISION.search(str(example.get("sentence")))
    return {"revision": int(revision[1]), **example} if revision else example


def _index_sentences(checkers: Any) -> dict[str, str]:
    """Return the name of the first checker with each sentence."""
    checker_by_sentence: dict[str, str] = {}
    for name, row in checkers.items() if isinstance(checkers, dict) else ():
        if isinstance(row, dict):
            checker_by_sentence.setdefault(str(row.get("sentence")), name)
    return checker_by_sentence


def _upgrade_explanation(explanation: dict[str, Any], checker_by_sentence: Mapping[str, str]) -> dict[str, Any]:
    """Name an explanation's checker, and add the fields that it has only inside its lines."""
    anomaly = str(explanation.get("anomaly", ""))
    wire = explanation.get("wire")
    return {
        "checker": checker_by_sentence.get(anomaly, ""),
        "finding": _split_sentence(anomaly, "invalid")["text"],
        "rule_only": str(explanation.get("blame")).startswith("a server broke a rule of Raft"),
        "messages": [line for line in wire if str(line).startswith("Msg")] if isinstance(wire, list) else [],
        **explanation,
    }


def _find_notes(results: Mapping[str, Any], checker_by_sentence: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the sentences of a run that are not those of its checkers, each with its topic."""
    sentences = results.get("sentences")
    notes = []
    for sentence in sentences if isinstance(sentences, list) else ():
        if isinstance(sentence, str) and sentence not in checker_by_sentence:
            topic = next((topic for pattern, topic in _NOTE_TOPICS.items() if re.match(pattern, sentence)), "note")
            notes.append({"topic": topic, "text": sentence})

    # The first releases did not say that they had decoded nothing.
    mentions_raft = "invariants" in checker_by_sentence.values() or any(note["topic"] == "Raft" for note in notes)
    match results.get("monitor"):
        case {"recorder": {"packets": int(packets), "sinks": {"messages": {"messages": 0}}}} if not mentions_raft:
            notes.append({"topic": "Raft", "text": _NOT_DECODED.format(packets)})
    return notes
