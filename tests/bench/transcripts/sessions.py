"""Runs tests in a new pytest, and reads how each ended."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from raftmon.setup.errors import RaftmonError
from tests.bench.transcripts.step_timer import PROPERTY

EXAMPLES = Path(__file__).parents[3] / "examples" / "frozen"


class Outcome(NamedTuple):
    """How one test ended. ``problem`` is empty if it passed, and ``steps_s`` is None if its function did not run."""

    name: str
    problem: str
    steps_s: float | None
    total_s: float

    @property
    def has_other_transcript(self) -> bool:
        """Whether the test failed because its transcript is not the golden one."""
        return "the transcript differs" in self.problem


def run_session(
    arguments: Sequence[str | Path],
    folder: Path,
    python: str | Path = sys.executable,
    variables: Mapping[str, str] | None = None,
) -> list[Outcome]:
    """Run pytest in ``folder``, which keeps the runs of failed tests. Raises RaftmonError if no test ran."""
    results = folder / "results.xml"
    results.unlink(missing_ok=True)
    options = ["-q", "--tb=short", "-p", "no:cacheprovider", "-p", "step_timer", f"--junit-xml={results}"]
    environment = {**os.environ, **(variables or {}), "PYTHONPATH": str(Path(__file__).parent)}
    command = [python, "-m", "pytest", *options, *arguments]
    process = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)

    cases = list(ElementTree.parse(results).iter("testcase")) if results.exists() else []
    if not cases or process.returncode not in (0, 1):
        raise RaftmonError(f"pytest ended with status {process.returncode}:\n{process.stdout}{process.stderr}")
    return [_read_outcome(case) for case in cases]


def _read_outcome(case: ElementTree.Element) -> Outcome:
    problems = [f"{each.tag}: {each.text}" for each in case if each.tag in ("failure", "error", "skipped")]
    timer = case.find(f"properties/property[@name='{PROPERTY}']")
    steps_s = None if timer is None else float(timer.attrib["value"])
    return Outcome(case.attrib["name"], "\n".join(problems), steps_s, float(case.attrib["time"]))
