"""The cases that the search over the API gives to the engine, and its results."""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from raftmon.driver.testing.server_features.api_findings import FindingKind, worst
from raftmon.driver.tools.search.api.causes import FailureCause
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import Program
from raftmon.driver.tools.search.engine.records import Candidate, Finding
from raftmon.driver.tools.search.engine.report import exit_status, verdict_of
from raftmon.driver.tools.trials.repeats import Repeats


@dataclass(frozen=True, slots=True)
class ControlProgram:
    """A program ``without`` one thing that a failure needs. ``repeats`` counts its objects with the failure."""

    program: Program | None = None
    without: str = ""
    repeats: Repeats = field(default_factory=Repeats)


@dataclass(frozen=True, slots=True)
class ProgramCase:
    """A program, and what the search knows about it."""

    program: Program
    log_folder: Path | None = None
    """Gets the nodes' logs if the program fails."""
    avoided: frozenset[FailureCause] = frozenset()
    """The causes of earlier findings that were removed from the program."""
    suspected: FailureCause | None = None
    """Of a candidate: everything in the program that its failure may need."""
    control: ControlProgram = field(default_factory=ControlProgram)
    """Of a finding. A race may have none, and the control's ``program`` is then None."""


ProgramCandidate = Candidate[ProgramCase, ProgramResult]
ProgramFinding = Finding[ProgramCase, ProgramResult]


@dataclass(frozen=True, slots=True)
class FoundProgram:
    """A short program, and how many of its identical objects showed the finding.

    ``control`` is the same program with one necessary ingredient removed, and ``without`` names that ingredient.
    ``known`` is the name of a known bug with the same cause, or None. The search saw the finding in program ``number``
    after ``after_s``. It was confirmed after ``confirmed_s``, before the program was shortened.

    ``file`` is the scenario file, unless the disk was full. ``report`` is the report's path, or why there is none.
    ``logs`` is the folder with each node's log, unless the nodes ran on another machine.
    """

    program: Program
    kind: FindingKind
    text: str
    shown: int
    of: int
    control: Program | None
    without: str
    control_shown: int
    control_of: int
    known: str | None
    number: int
    after_s: float
    steps_before: int
    report_privately: bool = False
    confirmed_s: float = 0.0
    file: str | None = None
    report: str | None = None
    logs: str | None = None

    @property
    def verdict(self) -> str:
        """Return ``new`` or ``known as BUG``."""
        return verdict_of(True, self.known)

    def to_json(self) -> dict[str, Any]:
        """Return the finding for ``--json``. The first three fields are common to all searches."""
        record = {
            "sentence": self.text,
            "steps": [str(step) for step in self.program.steps],
            "again": self.shown,
            **{attribute.name: getattr(self, attribute.name) for attribute in fields(self)},
            "program": self.program.to_json(),
            "control": None if self.control is None else self.control.to_json(),
            "verdict": self.verdict,
        }
        del record["text"], record["shown"]  # they are ``sentence`` and ``again``
        for optional in ("file", "report", "logs"):
            if record[optional] is None:
                del record[optional]
        return record


@dataclass(frozen=True, slots=True)
class OpenFailure:
    """A failure that is not confirmed. ``description`` names its program, time and kind."""

    kind: FindingKind
    description: str

    @classmethod
    def from_candidate(cls, candidate: ProgramCandidate) -> OpenFailure:
        """Describe a candidate."""
        steps = len(candidate.case.program.steps)
        origin = f"program {candidate.number}, after {candidate.after_s:.0f} s, {steps} steps"
        return cls(worst(candidate.result.failures).kind, f"{origin}: {candidate.sentence}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiSearchResult:
    """The result of a search.

    ``objects`` counts all objects, and ``judged`` counts the objects that the model could check to the end.
    """

    server: str
    seed: int
    programs: int = 0
    seconds: float = 0.0
    objects: int = 0
    judged: int = 0
    findings: list[FoundProgram] = field(default_factory=list)
    duplicates: int = 0
    """The number of failures that share an earlier finding's cause, or resemble several failures awaiting triage."""
    vanished: list[OpenFailure] = field(default_factory=list)
    """Failures that could not be reproduced."""
    unconfirmed: list[OpenFailure] = field(default_factory=list)
    """Failures that the search had no time left to confirm."""
    failed: list[OpenFailure] = field(default_factory=list)
    """Failures of raftmon itself."""
    interrupted: bool = False
    log_folder: Path | None = None
    """The folder with the traces and the nodes' logs, if any program failed."""

    @property
    def open_failures(self) -> list[OpenFailure]:
        """Return all failures that are neither findings nor duplicates."""
        return [*self.vanished, *self.unconfirmed, *self.failed]

    @property
    def exit_status(self) -> int:
        """Return the exit status of ``raftmon search``."""
        return exit_status(has_bug=bool(self.findings), is_inconclusive=bool(self.open_failures) or self.interrupted)

    def to_json(self) -> dict[str, Any]:
        """Return the result for ``--json``."""
        return {
            "server": self.server,
            "seed": self.seed,
            "programs": self.programs,
            "seconds": self.seconds,
            "objects": self.objects,
            "judged": self.judged,
            "again": self.duplicates,
            "found": [finding.to_json() for finding in self.findings],
            "vanished": [failure.description for failure in self.vanished],
            "unconfirmed": [failure.description for failure in self.unconfirmed],
            "failed": [failure.description for failure in self.failed],
            "interrupted": self.interrupted,
        }
