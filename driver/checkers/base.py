"""Interface of checkers: a verdict of three values, a result with its reasons, and a counterexample.

A checker is any object with a ``name`` and ``check(history) -> Result``. It does no I/O except what its documentation
says, and does not change the history. ``runner.py`` turns its exceptions into *unknown*.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

import msgspec
from msgspec import structs

from raftmon.driver.checkers.advice import SAID, Advice
from raftmon.driver.histories.operation import NamedProcess, Operation
from raftmon.driver.storage.results import CheckerRow
from raftmon.driver.storage.valid import Valid as Valid

if TYPE_CHECKING:  # it imports numpy, which a run does not need while its clients work
    from raftmon.driver.histories.history import History

ASSUMPTIONS_NAME = "assumptions"
"""The checker whose *unknown* overrides every *invalid*, unless findings stand (see ``assumptions.py``)."""

INVARIANTS_NAME = "invariants"
LAST_READS_NAME = "last-reads"

APPLICATION_NAME = "application"
HOLDERS_NAME = "holders"
ABOUT_APPLICATIONS = (APPLICATION_NAME, HOLDERS_NAME)
TEST_NAME = "test"
"""The results about the user's programs. They do not rest on the history, and so not on its assumptions."""

FINDINGS_STAND = "findings_stand"
"""Key in the details of the assumptions' result: true if the broken assumptions cannot cause false findings."""

UNDERSTOOD = "understood"
"""Key in a result's details: the counts of its ``extent`` (see ``coverage.py``)."""

ONLY_IF = "only_if"
"""Key in the details of an invalid result: the condition under which it is invalid, and how to confirm it.

If the user did not choose the checker, such a result is unknown (see ``supported_operations.py``).
"""


BY_GRAVITY = (Valid.NO, Valid.UNKNOWN, Valid.YES)


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A set of operations that cannot be linearized, with a description and a text timeline.

    ``operations`` come from the history, ordered by call time. ``sentence`` says why they contradict each other.
    ``key`` is their key, or None if keys do not matter. ``at_ns`` is when the contradiction first appeared
    (CLOCK_MONOTONIC), or None if times are not meaningful. ``timeline`` is plain text of several lines, or empty.
    ``minimal`` is true only if each operation was proved necessary, and the set was proved wrong on its own.
    ``anomaly`` names the kind of contradiction, such as ``stale-read``, or is empty. ``offender`` is the operation that
    the others show to be wrong; the default is the one that returned last.
    """

    operations: tuple[Operation, ...]
    sentence: str
    key: Any = None
    at_ns: int | None = None
    timeline: str = ""
    minimal: bool = False
    anomaly: str = ""
    offender: Operation | None = None


def _to_verdict(given: object) -> Valid:
    """Convert a bool or a text to ``Valid``. Raises TypeError for anything else."""
    verdicts = {"true": Valid.YES, "false": Valid.NO, **{str(verdict): verdict for verdict in Valid}}
    if str(given).lower() not in verdicts:
        raise TypeError(f"Result: valid is {given!r}: give Valid.YES, Valid.NO or Valid.UNKNOWN")
    return verdicts[str(given).lower()]


def _compose(text: str, remedy: str, extent: str) -> str:
    body = f"{text}. {SAID}{remedy}" if remedy else text
    return f"{body} ({extent})" if body and extent else body or extent


@dataclass
class Result:
    """A checker's verdict. ``sentence`` is a complete description, and ``details`` are plain JSON values.

    ``valid`` may also be given as True, False or its text. Raises TypeError for anything else.

    - ``advice``: what may resolve an unknown verdict
    - ``names_verdict``, ``text``, ``remedy``, ``extent``: the parts of ``sentence``: whether it begins with the
      verdict, what was found, what to do, and how much was checked. To use or change a part of it, use these fields
    """

    valid: Valid
    checker: str
    sentence: str
    details: dict[str, Any] = field(default_factory=dict)
    counterexample: Counterexample | None = None
    seconds: float = 0.0
    advice: list[Advice] = field(default_factory=list)
    text: str = field(init=False, repr=False, compare=False)
    remedy: str = field(init=False, repr=False, compare=False)
    extent: str = field(init=False, repr=False, compare=False)
    names_verdict: bool = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        """Convert ``valid`` from a bool or a text to ``Valid``."""
        self.valid = _to_verdict(self.valid)

    @property
    def finding(self) -> str:
        """The sentence for a summary: without the verdict, and with the extent only if something was skipped."""
        has_skipped = self.details.get(UNDERSTOOD, {}).get("passed_over")
        return _compose(self.text, self.remedy, self.extent if has_skipped else "")

    def with_advice(self, text: str) -> Result:
        """Return a copy whose sentence ends with what to do. Commands then add no advice of their own."""
        advised = copy.copy(self)
        advised.remedy = text
        advised.advice = [Advice.IN_SENTENCE]
        return advised

    def retract(self, why: str) -> None:
        """Make the verdict unknown, and replace the sentence."""
        self.valid = Valid.UNKNOWN
        self.sentence = why
        self.names_verdict = True

    @classmethod
    def from_row(cls, row: CheckerRow) -> Result:
        """Return a stored result, without its counterexample."""
        advice = [kind for kind in Advice if kind in row.advice]
        result = cls(row.valid, row.checker, "", row.details, advice=advice)
        result.text, result.remedy, result.extent = row.text, row.remedy, row.extent
        result.names_verdict = True
        return result

    @classmethod
    def from_json(cls, row: Mapping[str, Any]) -> Result:
        """Return the result of ``as_json``, without its counterexample. Raises TypeError if it has no known verdict."""
        return cls.from_row(msgspec.convert({**row, "valid": _to_verdict(row["valid"])}, CheckerRow))

    def as_json(self) -> dict[str, Any]:
        """Return a dict of JSON values for ``--json``. Operations are dicts with their indexes."""
        return structs.asdict(self.to_row()) | {"valid": self.valid.value}

    def to_row(self) -> CheckerRow:
        """Return the record for results.json."""
        counterexample = self.counterexample
        example = None
        if counterexample is not None:
            names = ("sentence", "key", "at_ns", "minimal", "timeline", "anomaly")
            example = {name: getattr(counterexample, name, None) for name in names}
            example["operations"] = [operation_as_json(operation) for operation in counterexample.operations]
            if (offender := getattr(counterexample, "offender", None)) is not None:
                example["offender"] = offender.index

        return CheckerRow(
            valid=self.valid,
            checker=self.checker,
            sentence=self.sentence,
            text=self.text,
            remedy=self.remedy,
            extent=self.extent,
            seconds=round(self.seconds, 6),
            details=self.details,
            advice=[kind.value for kind in self.advice],
            counterexample=example,
        )


def _get_sentence(result: Result) -> str:
    body = _compose(result.text, result.remedy, result.extent)
    return f"{result.valid.value}: {body}" if result.names_verdict else body


def _set_sentence(result: Result, sentence: str) -> None:
    """Take what a checker wrote. It may begin with the verdict, which is no part of ``text``."""
    prefix = f"{_to_verdict(result.valid).value}: "
    written = str(sentence or "")
    result.names_verdict = written.startswith(prefix)
    result.text = written.removeprefix(prefix)
    result.remedy = result.extent = ""


# Users' checkers pass ``sentence`` to the constructor and to ``dataclasses.replace``, so it is declared as a field.
Result.sentence = property(_get_sentence, _set_sentence)  # type: ignore[assignment]


def operation_as_json(operation: Operation) -> dict[str, Any]:
    """Return the fields of an operation as JSON values, without empty optional ones."""
    always = ("index", "process", "f", "key", "value", "call_ns", "return_ns")
    fields = {name: getattr(operation, name) for name in always} | {"outcome": operation.outcome.value}
    if isinstance(operation.process, NamedProcess):
        fields["process"] = operation.process.name
    for name in ("node", "host", "error", "extra"):
        if getattr(operation, name) is not None:
            fields[name] = getattr(operation, name)
    return fields | ({"seen": operation.seen} if operation.has_seen else {})


def stops_by_itself(checker: object) -> bool:
    """Whether a checker ends without a separate process. By default, this is true for raftmon's own checkers."""
    return bool(getattr(checker, "stops_by_itself", type(checker).__module__.startswith("raftmon.")))


@runtime_checkable
class Checker(Protocol):
    """A checker answers one question about a history."""

    @property
    def name(self) -> str:
        """The name under which its results are listed."""

    def check(self, history: History) -> Result:
        """Return the verdict on ``history``. May raise any exception, so callers use ``runner.check_safely``."""


def combine(results: Iterable[Result]) -> Valid:
    """Return the verdict over several results: invalid if any is invalid, else unknown if any is unknown, else valid.

    The verdict is unknown if no checker other than ``Assumptions`` has a result. If an assumption is broken, the
    verdict is never valid. It can then be invalid only if the broken assumption cannot cause false findings
    (``FINDINGS_STAND``).
    """
    listed = list(results)
    if any(result.checker in (*ABOUT_APPLICATIONS, TEST_NAME) and result.valid is Valid.NO for result in listed):
        return Valid.NO  # the findings of a test, and those about programs, do not depend on the history's assumptions

    broken = [result for result in listed if result.checker == ASSUMPTIONS_NAME and result.valid is not Valid.YES]
    if any(not result.details.get(FINDINGS_STAND) for result in broken):
        return Valid.UNKNOWN

    verdicts = [result.valid for result in listed if result.checker != ASSUMPTIONS_NAME]
    if broken or not verdicts:
        verdicts.append(Valid.UNKNOWN)
    return min(verdicts, key=BY_GRAVITY.index)
