"""The results of ``raftmon test adapter``. Its processes return them in a file, with one JSON object per line."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import orjson

from raftmon.setup.errors import RaftmonError
from raftmon.setup.redaction import redact

_OUTCOMES = {True: "ok", False: "failed", None: "not applicable"}


@dataclass(frozen=True, slots=True)
class CheckResult:
    """One promise: ``kept`` is None if it could not be checked. ``sentence`` says what was wrong, or why not."""

    name: str
    promise: str
    kept: bool | None
    sentence: str = ""

    def __post_init__(self) -> None:
        # Many checks quote a client's error, which may have a secret, or be a whole page of HTML.
        object.__setattr__(self, "sentence", " ".join(redact(self.sentence).splitlines()))

    def __str__(self) -> str:
        word = {True: "kept   ", False: "BROKEN ", None: "skipped"}[self.kept]
        return f"{word}  {self.promise}" + (f"\n         {self.sentence}" if self.sentence else "")


def report_fields(path: Path | None, **fields: object) -> None:
    """Append fields of the command's result to the file, if there is one."""
    if path is not None:
        with path.open("ab") as file:
            file.write(orjson.dumps(fields) + b"\n")


def report_checks(path: Path | None, results: Iterable[CheckResult]) -> None:
    """Append one round of checks, with the fields and the outcomes that the tests of a script have."""
    tests = [
        {
            "script": "adapter",
            "name": result.name,
            "title": result.promise,
            "outcome": _OUTCOMES[result.kept],
            "messages": [result.sentence] if result.sentence else [],
        }
        for result in results
    ]
    report_fields(path, tests=tests)


def report_error(path: Path | None, error: RaftmonError) -> int:
    """Print and append the error that has ended the checks, and return its exit status."""
    print(error, file=sys.stderr)
    report_fields(path, error=str(error))
    return error.exit_status
