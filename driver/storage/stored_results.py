"""The records of ``results.json`` (docs/reference/formats.md). ``RunFolder.results`` is its only reader."""

import functools
import types
from collections.abc import Mapping
from typing import Any, NotRequired, TypedDict, cast, get_args, get_origin, get_type_hints, is_typeddict


class CheckerRow(TypedDict):
    """A checker's ``Result``. ``sentence`` is composed of ``valid``, ``text``, ``remedy`` and ``extent``."""

    valid: str
    checker: str
    sentence: str
    text: str
    remedy: str
    extent: str
    details: dict[str, Any]
    advice: list[str]
    seconds: NotRequired[float]
    counterexample: NotRequired[dict[str, Any] | None]


class KnownBugRow(TypedDict):
    """A ``KnownBug`` that fits an anomaly and the servers' versions. ``link`` is empty if it has no report."""

    name: str
    title: str
    link: str
    fixed_in: list[str]


class ExplanationRow(TypedDict):
    """An ``Explanation`` of the anomaly that ``checker`` found."""

    checker: str
    anomaly: str
    finding: str
    blame: str
    clients: list[str]
    wire: list[str]
    nodes: list[str]
    known: str
    known_bugs: list[KnownBugRow]
    rule_only: bool
    messages: list[str]
    has_cause: NotRequired[bool]
    repeats: NotRequired[str]


class NoteRow(TypedDict):
    """A limit of what was checked, which changes no verdict. ``topic`` is the label of its line in the summary."""

    topic: str
    text: str


class ReceiptRow(TypedDict, total=False):
    """Whether a fault had its effect, and the evidence."""

    verdict: str
    sentence: str


class CutRow(TypedDict):
    """One cut of an intermittent fault (CLOCK_MONOTONIC). ``stop_ns`` is None if it was never healed."""

    start_ns: int
    stop_ns: int | None


class StoredFault(TypedDict, total=False):
    """The fields that a fault shares with a rule that was active for a while. Times are CLOCK_MONOTONIC.

    ``did`` describes the effect. ``terms`` are the terms at its start and its end. Only rules have ``hits``.
    Only intermittent faults have ``cuts``. With ``at_sender``, the dropped packets never reached the monitor.
    """

    name: str
    did: str | None
    nodes: list[str]
    links: list[str]
    start_ns: int | None
    in_force_ns: int | None
    stop_ns: int | None
    unavailable: str | None
    error: str | None
    ended_early: bool
    recovered_ms: float | None
    receipt: ReceiptRow | None
    terms: list[int] | None
    terms_at_least: bool
    leader_terms: list[int] | None
    hits: int
    mechanisms: list[str]
    cuts: list[CutRow]
    at_sender: bool
    never_due: bool
    lacked_leader: bool
    is_named: bool
    met_nothing: bool
    has_own_receipt: bool


class ConnectionWaitRow(TypedDict):
    """A time in which the programs on a client host tried to reach a node, and none replied.

    ``at_least``: no reply came until the end. ``is_outage``: meanwhile no host had a reply or a working connection.
    """

    host: str
    start_ns: int
    stop_ns: int
    at_least: bool
    is_outage: bool


class OutageRow(TypedDict):
    """A time in which no operation succeeded. ``during`` has how many of its ms lie in each fault.

    ``at_least``: it had not ended when the clients stopped, so ``ms`` is a lower bound. With ``node``, it is about the
    operations that were sent to that node.
    """

    start_s: float
    ms: float
    at_least: NotRequired[bool]
    during: NotRequired[dict[str, float]]
    timeout_ms: NotRequired[float]  # the clients' timeout, if the outage ended with their first request after it
    failover_ms: NotRequired[float]  # until a new leader first committed an entry
    node: NotRequired[str]
    halted_ms: NotRequired[float]  # in which the node was down or paused
    outlasted: NotRequired[str]  # a fault that was healed ``after_heal_ms`` before the end
    after_heal_ms: NotRequired[float]
    next_fault: NotRequired[str]  # a fault that began after that heal, and before the end
    backoff_ms: NotRequired[float]  # from that heal to TCP's next retransmission between the node and a leader


class ScenarioRow(TypedDict, total=False):
    """The result of an attempt of ``raftmon reproduce``."""

    title: str
    outcome: str
    sentence: str | None
    needs: str | None
    blame: list[str]
    forged: list[str]
    sources: list[str]


class TestRow(TypedDict, total=False):
    """The test that made a run. ``outcome`` is what ``raftmon test`` says, ``own_outcome`` how its own code ended.

    ``finding`` is why that did not pass, and ``evidence`` has further lines, such as the messages that broke ``rule``.
    ``statement`` is the beginning of the test's docstring. ``left_out`` are the checkers that cannot judge the run.
    None can unless it ``is_checked``, because the test was broken off.
    """

    name: str
    outcome: str
    title: str  # as ``raftmon test`` shows it
    own_outcome: str
    rule: str
    statement: str
    finding: str
    evidence: list[str]
    known_bugs: list[KnownBugRow]  # that the server showed, if any
    crashed: list[str]  # the programs whose end the test did not expect
    is_checked: bool
    left_out: list[str]


class StoredResults(TypedDict, total=False):
    """The content of ``results.json``. ``Results`` and ``RunFacts`` describe the fields.

    A run that failed has ``error`` and no checkers. An attempt at a scenario has ``scenario`` instead.
    """

    valid: str
    error: str | None
    sentences: list[str]
    reasons: list[str]
    notes: list[NoteRow]
    checkers: dict[str, CheckerRow]
    explanations: list[ExplanationRow]
    verdicts: dict[str, str]
    interventions: list[str]
    warnings: list[str]
    disturbed: list[str]
    began_ns: int | None
    ended_ns: int | None
    interrupted: bool
    deaths: list[str]
    final_reads: dict[str, Any]
    faults: list[StoredFault]
    rule_windows: list[StoredFault]
    outages: list[OutageRow]
    node_outages: list[OutageRow]
    incidents: list[dict[str, Any]]
    write_incidents: list[dict[str, Any]]
    operations: dict[str, dict[str, Any]]
    monitor: dict[str, Any] | None
    config: dict[str, Any]
    scenario: ScenarioRow
    test: TestRow


def parse_results(content: Mapping[str, Any]) -> StoredResults:
    """Return a copy of a JSON object without the fields and rows that have another type than the declared one.

    Unknown fields stay. A row may lack fields that older releases did not write: ``older_runs`` adds those.
    """
    return cast(StoredResults, _parse(dict(content), StoredResults))


_WRONG_TYPE = object()
_field_types = functools.cache(get_type_hints)


def _parse(value: Any, declared: Any) -> Any:
    """Return the parts of a value that have their declared types, or ``_WRONG_TYPE`` if the value itself has not."""
    if declared is Any:
        return value
    origin = get_origin(declared)
    arguments = get_args(declared)
    if origin is types.UnionType or types.NoneType in arguments:  # always "X | None"
        return None if value is None else _parse(value, arguments[0])

    if is_typeddict(declared) or origin is dict:
        if not isinstance(value, dict):
            return _WRONG_TYPE
        field_types = dict.fromkeys(value, arguments[1]) if origin is dict else _field_types(declared)
        fields = {name: _parse(field, field_types.get(name, Any)) for name, field in value.items()}
        return {name: field for name, field in fields.items() if field is not _WRONG_TYPE}

    if origin is list:
        if not isinstance(value, list | tuple):
            return _WRONG_TYPE
        items = (_parse(item, arguments[0]) for item in value)
        return [item for item in items if item is not _WRONG_TYPE]
    return value if isinstance(value, int | float if declared is float else declared) else _WRONG_TYPE
