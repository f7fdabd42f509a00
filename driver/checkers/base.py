"""Interface of checkers: a verdict of three values, a result with its reasons, and a counterexample.

A checker is any object with a ``name`` and ``check(history) -> Result``. It does no I/O except what its documentation
says, and does not change the history. ``safe.py`` turns its exceptions into *unknown*.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from raftmon.driver.histories.operation import NamedProcess, Operation
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID

if TYPE_CHECKING:  # it imports numpy, which a run does not need while its clients work
    from raftmon.driver.histories.history import History

ASSUMPTIONS_NAME = "assumptions"
"""The checker whose *unknown* overrides every *invalid*, unless findings stand (see ``assumptions.py``)."""

APPLICATION_NAME = "application"
HOLDERS_NAME = "holders"
ABOUT_APPLICATIONS = (APPLICATION_NAME, HOLDERS_NAME)
"""The results about the user's programs. They do not rest on the history, and so not on its assumptions."""

FINDINGS_STAND = "findings_stand"
"""Key in the details of the assumptions' result: true if the broken assumptions cannot cause false findings."""


ONLY_IF = "only_if"
"""Key in the details of an invalid result: the condition under which it is invalid, and how to confirm it.

If the user did not choose the checker, such a result is unknown (see ``understanding.py``).
"""


class Valid(enum.StrEnum):
    """The three verdicts. Their values are the words that are printed."""

    YES = "valid"
    NO = "invalid"
    UNKNOWN = "unknown"

    @property
    def exit_status(self) -> int:
        """The exit status: 0 for valid, 1 for invalid, 2 for unknown."""
        return _EXIT_STATUS[self]


_EXIT_STATUS = {Valid.YES: EXIT_VALID, Valid.NO: EXIT_INVALID, Valid.UNKNOWN: EXIT_UNKNOWN}
BY_GRAVITY = (Valid.NO, Valid.UNKNOWN, Valid.YES)


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A minimal set of operations that cannot be linearized, with a description and a text timeline.

    ``operations`` are those of the history, in order of call. ``sentence`` says why they contradict each other. ``key``
    is their key, or None if keys do not matter. ``at_ns`` is when the contradiction first appeared (CLOCK_MONOTONIC),
    or None if times are not meaningful. ``timeline`` is plain text of several lines, or empty. ``minimal`` is true only
    if each operation was proved necessary, and the set was proved wrong on its own.
    """

    operations: tuple[Operation, ...]
    sentence: str
    key: Any = None
    at_ns: int | None = None
    timeline: str = ""
    minimal: bool = False


@dataclass(slots=True)
class Result:
    """A checker's verdict. ``sentence`` is a complete description, and ``details`` are plain JSON values.

    ``valid`` may also be given as True, False or its text. Raises TypeError for anything else.
    """

    valid: Valid
    checker: str
    sentence: str
    details: dict[str, Any] = field(default_factory=dict)
    counterexample: Counterexample | None = None
    seconds: float = 0.0

    def __post_init__(self) -> None:
        """See the class."""
        words = {"true": Valid.YES, "false": Valid.NO, **{str(one): one for one in Valid}}
        if str(self.valid).lower() not in words:
            raise TypeError(f"Result: valid is {self.valid!r}: give Valid.YES, Valid.NO or Valid.UNKNOWN")
        self.valid = words[str(self.valid).lower()]

    def as_json(self) -> dict[str, Any]:
        """Return a dict of JSON values for results.json and ``--json``. Operations are dicts with their indexes."""
        found = self.counterexample
        example = {name: getattr(found, name, None) for name in ("sentence", "key", "at_ns", "minimal", "timeline")}
        operations = [operation_as_json(operation) for operation in found.operations] if found is not None else []
        return {
            "valid": self.valid.value,
            "checker": self.checker,
            "sentence": self.sentence,
            "seconds": round(self.seconds, 6),
            "details": self.details,
            "counterexample": None if found is None else {**example, "operations": operations},
        }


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
        """Return the verdict on ``history``. May raise any exception, so callers use ``safe.check_safely``."""


def combine(results: Iterable[Result]) -> Valid:
    """Return the verdict over several results: invalid if any is invalid, else unknown if any is unknown, else valid.

    Without any result except that of the assumptions, the verdict is unknown. If an assumption is broken, the verdict
    is never valid. It is invalid only with FINDINGS_STAND, because otherwise the findings may be artefacts.
    """
    listed = list(results)
    if any(result.checker in ABOUT_APPLICATIONS and result.valid is Valid.NO for result in listed):
        return Valid.NO

    broken = [one for one in listed if one.checker == ASSUMPTIONS_NAME and one.valid is not Valid.YES]
    if any(not one.details.get(FINDINGS_STAND) for one in broken):
        return Valid.UNKNOWN
    words = [one.valid for one in listed if one.checker != ASSUMPTIONS_NAME] or [Valid.UNKNOWN]
    return min(words + [Valid.UNKNOWN] * bool(broken), key=BY_GRAVITY.index)


SAID = "What to do: "
"""Begins the advice in messages that contain their own."""

_ADVICE = (
    (r"say so with --initial", "say what was there at first, as the sentence has it: raftmon check {} --initial VALUE"),
    (
        r"was not done after|ran out of|time-out|undecided|had to be searched|limit",
        "give the checkers more time or memory: raftmon check {} --timeout 600 --memory 16000",
    ),
    (r"did you mean \S+ by \S+\?", "write the operation's name as it is meant, in the file, and check it again"),
    (
        r"passed over: |understands none|no checker understands|knows none of",
        "name a checker that understands these operations: raftmon check {} --checker NAME (--list has them)",
    ),
    (
        r"only if|if more is promised",
        "name the checker that fits what the system promises: raftmon check {} --checker NAME",
    ),
    (r"the checker \S+ failed: .*, line \d+, in ", "mend the checker at that line, and check again: raftmon check {}"),
    (r"the checker \S+ (failed|was interrupted|died|was killed)", "see why: raftmon check {}"),
)


def what_to_do(sentences: Iterable[str], what: str) -> str:
    """Return the advice for these reasons, or "". ``what`` is the run or file, as on a command line."""
    listed = list(sentences)
    if any(SAID in sentence for sentence in listed):
        return ""
    for pattern, advice in _ADVICE:
        if any(re.search(pattern, sentence) for sentence in listed):
            return advice.format(what)
    return ""
