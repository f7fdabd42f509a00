"""Makes the labelled lines of a verdict: history, Raft, replicas, availability, and whatever else decided it.

The summary box, ``raftmon check``, ``raftmon explain``, the report and ``raftmon serve`` all show these lines.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec import structs

from raftmon.adapters.registry import SYSTEMS
from raftmon.driver.analysis.anomalies.evidence import MAJORITY, OUTAGE_LIMIT, RECOVERY
from raftmon.driver.analysis.results.outages import recall_incidents
from raftmon.driver.analysis.results.rule_outcomes import EXPERIMENT
from raftmon.driver.checkers.anomalies import count_cases, find_repeats
from raftmon.driver.checkers.availability.plain_summary import describe_service
from raftmon.driver.checkers.base import (
    APPLICATION_NAME,
    ASSUMPTIONS_NAME,
    HOLDERS_NAME,
    INVARIANTS_NAME,
    LAST_READS_NAME,
    TEST_NAME,
    UNDERSTOOD,
    Result,
    Valid,
)
from raftmon.driver.checkers.stores_agree import StoresAgree
from raftmon.driver.checkers.wire.checker import Wire, describe_unseen
from raftmon.driver.quantities import counted, enumerate_nodes
from raftmon.driver.storage.crashes import KNOWN_CRASH, list_crashes
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.incidents import Incident, tell_incidents
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.repetition import make_fault_namer
from raftmon.driver.storage.results import CheckerRow, Explanation, Results

RUN = "run"
"""The label of problems of the run itself, such as an interruption, and the name of their result."""
AVAILABILITY = "availability"
CRASH = "crash"
_MAX_NAMES = 3
_HISTORY = "history"
_RAFT = "Raft"
_LOG = "log"
"""The label of a log that contradicts the history. The replicas may agree with each other all the same."""
_LABELS = {
    TEST_NAME: TEST_NAME,
    RUN: RUN,
    ASSUMPTIONS_NAME: "assumptions",
    "fidelity": "recording",
    EXPERIMENT: "experiment",
    APPLICATION_NAME: "application",
    HOLDERS_NAME: "application",
    _HISTORY: _HISTORY,
    _LOG: _LOG,
    LAST_READS_NAME: "final reads",
    INVARIANTS_NAME: _RAFT,
    MAJORITY: _RAFT,
    StoresAgree.name: "replicas",
    Wire.name: "replicas",
    RECOVERY: "recovery",
    OUTAGE_LIMIT: "limit",
    AVAILABILITY: AVAILABILITY,
}
"""The label of each checker, in the order of the lines. All other checkers are about the history."""
_VERDICT_ORDER = {
    Valid.YES: (Valid.NO, Valid.UNKNOWN, Valid.YES),
    Valid.NO: (Valid.NO, Valid.UNKNOWN, Valid.YES),
    Valid.UNKNOWN: (Valid.UNKNOWN, Valid.NO, Valid.YES),
}
"""For each verdict of a run, the order in which the verdicts of its checkers are shown."""


class Conclusion(NamedTuple):
    """One line of a verdict. ``verdict`` is None for a note or a measurement, which decides nothing.

    ``text`` names the verdict only if that is a problem, and differs from the run's. ``is_doubtful``: the checker found
    an anomaly, but a broken assumption may have caused it.
    """

    label: str
    verdict: Valid | None
    text: str
    checker: str = ""
    explanation: Explanation | None = None
    is_doubtful: bool = False


def list_conclusions(
    results: Results, recording: Recording | None = None, *, with_incidents: bool = True
) -> list[Conclusion]:
    """Return the lines of a run's verdict, the decisive ones first. With a ``recording``, they include crashes."""
    run_verdict = results.valid
    conclusions = [Conclusion(RUN, Valid.UNKNOWN, problem, RUN) for problem in list_run_problems(results)]
    conclusions += _read_checkers(results, run_verdict)
    if recording is not None:
        conclusions += [Conclusion(CRASH, None, crash) for crash in list_crashes(recording, results.deaths)]
    for note in results.notes:
        topic = note.topic
        conclusions.append(Conclusion(topic, None, note.text.removeprefix(f"{topic}: ")))
    recording = recording or Recording()
    incidents = recall_incidents(recording, results)
    told = list(map(make_fault_namer(recording.config), tell_incidents(incidents))) if with_incidents else []
    conclusions += [Conclusion(AVAILABILITY, None, text) for text in told + _describe_availability(results, incidents)]

    labels = [CRASH, KNOWN_CRASH, *_LABELS.values()]

    def importance(conclusion: Conclusion) -> tuple[int, bool, int]:
        # A broken property of Raft comes first, because what the clients saw is usually its consequence.
        breaks_raft = conclusion.verdict is Valid.NO and conclusion.checker == INVARIANTS_NAME
        position = labels.index(conclusion.label) if conclusion.label in labels else len(labels)
        return _VERDICT_ORDER[run_verdict].index(conclusion.verdict or Valid.YES), not breaks_raft, position

    protocol = name_protocol(results)
    ordered = _shorten_repeated_causes(sorted(conclusions, key=importance))
    return [line._replace(label=protocol) if line.label == _RAFT else line for line in ordered]


def _shorten_repeated_causes(conclusions: Iterable[Conclusion]) -> Iterator[Conclusion]:
    """Yield the lines. One whose anomaly has the cause of the last explained line refers to that."""
    cause_above = None
    for line in conclusions:
        explanation = line.explanation
        if explanation is None or explanation.rule_only:
            yield line
            continue
        cause = explanation.blame, explanation.known
        shortened = structs.replace(explanation, blame="the same as above", known="")
        yield line._replace(explanation=shortened) if cause == cause_above else line
        cause_above = cause


def name_protocol(results: Results) -> str:
    """Return the label of the lines about the messages between a run's nodes."""
    system = SYSTEMS.get(results.settings.system)
    return _RAFT if system is None else system.protocol


def list_run_problems(results: Results) -> list[str]:
    """Return what kept a run from being valid besides its checkers: its failure, an interruption, a damaged history."""
    reported = results.details(EXPERIMENT).get("causes", ())
    problems = [reason for reason in results.reasons if reason not in reported]
    if error := results.error:
        ending = "was interrupted before it could be checked" if results.interrupted else "failed"
        problems.insert(0, f"the run {ending}: {error}")
    return problems


def _read_checkers(results: Results, run_verdict: Valid) -> Iterator[Conclusion]:
    """Yield a conclusion for each checker. Assumptions that hold are not worth a line."""
    explanations = {explanation.checker: explanation for explanation in results.explanations}
    rows = results.checkers
    repeats = find_repeats(rows)
    has_several_on_history = len(rows.keys() - _LABELS.keys()) > 1
    node_count = results.settings.nodes

    # The log is compared with the clients after the nodes with each other.
    for name in sorted(rows, key=lambda name: name == Wire.name):
        result = Result.from_row(rows[name])
        if name == AVAILABILITY or name in repeats or (name == ASSUMPTIONS_NAME and result.valid is Valid.YES):
            continue

        text = _describe_success(result, node_count) if result.valid is Valid.YES else result.finding
        if result.valid is Valid.YES and name == INVARIANTS_NAME and results.test and results.test.rule:
            text = _describe_messages(result, "no other violation")  # than the one that a directed test found
        text += "".join(describe_repeat(rows[other]) for other, original in repeats.items() if original == name)
        if has_several_on_history and name not in _LABELS:
            text = f"{name}: {text}"
        is_doubtful = run_verdict is Valid.UNKNOWN and result.valid is Valid.NO
        if result.valid not in (Valid.YES, run_verdict):
            text = f"{'doubtful' if is_doubtful else result.valid.value}: {text}"
        explanation = explanations.get(name) if result.valid is run_verdict is Valid.NO else None
        label = _LOG if name == Wire.name and result.valid is Valid.NO else _LABELS.get(name, _HISTORY)
        yield Conclusion(label, result.valid, text, name, explanation, is_doubtful)


def describe_repeat(row: CheckerRow) -> str:
    """Return a clause for a checker that found the same anomaly as another one, with the number of its cases."""
    witness = "the log" if row.checker == Wire.name else f"the checker {row.checker}"
    cases = count_cases(row.details)
    return f"; {witness} shows {cases:,} such cases" if cases > 1 else f"; {witness} confirms that"


def _describe_success(result: Result, node_count: int) -> str:
    """Return the short form of a valid result."""
    details = result.details
    if result.checker == INVARIANTS_NAME and "messages" in details:
        return _describe_messages(result, "no violation")
    if result.checker == StoresAgree.name and len(nodes := details.get("stores", ())) > 1:
        are_all = len(nodes) == node_count > _MAX_NAMES
        return f"{f'all {node_count} nodes' if are_all else enumerate_nodes(nodes)} hold the same data"
    if result.checker == Wire.name and "entries" in details and not details.get("unsaid"):
        text = f"the log's {counted(details['entries'], 'committed write')} and the history agree"
        if truncated := details.get("truncated"):
            text += f"; of {counted(truncated, 'long value')}, only the beginning was compared"
        if unseen := details.get("unseen"):
            text += f"; {describe_unseen(unseen)}"
        return text
    return result.finding


def _describe_messages(result: Result, finding: str) -> str:
    """Return what the checks of the messages found, with the limits of those checks."""
    details = result.details
    text = f"{finding} in {counted(details.get('messages', 0), 'message')}"
    if skipped := details.get(UNDERSTOOD, {}).get("passed_over"):
        text += f"; {counted(skipped, 'byte')} could not be decoded"
    return "; ".join([text, *details.get("caveats", ())])


def _describe_availability(results: Results, incidents: list[Incident]) -> list[str]:
    row = results.checkers.get(AVAILABILITY)
    if row is None:
        return []
    if row.valid == Valid.UNKNOWN and "served" not in row.details:  # it ran out of time, or failed
        return [row.text]
    with DamageGuard("the details of availability"):
        return describe_service(row.details, None if results.ended_ns is None else incidents)
    return [row.text]
