"""Renders the list of a store's runs: what ran, with which faults and rules, and why it failed."""

from __future__ import annotations

import contextlib
import functools
import math
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.analysis.report.report import name_faults, name_rules
from raftmon.driver.analysis.report.templates import render
from raftmon.driver.analysis.results.conclusions import list_conclusions
from raftmon.driver.checkers.base import Valid
from raftmon.driver.serve.pages import SHOWN_TIME, run_name
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.setup.errors import RaftmonError

MOST_RUNS = 2000
_WITHOUT_RESULTS = "the run has no results: it broke off, or is being checked"
_FOLDER_TIME = "%Y%m%dT%H%M%S.%fZ"


class _Outcome(NamedTuple):
    """What the store's index does not know of a run. ``worked_s`` is less than planned if the run ended early."""

    reason: str = ""
    rules: Sequence[str] = ()
    worked_s: float = math.inf


def render_run_list(runs: Sequence[Mapping[str, Any]], where: str, error: str | None) -> str:
    """Return the page with the newest of some rows of ``select_runs``, a filter by expression and a search box."""
    rows = []
    for run in reversed(runs[-MOST_RUNS:]):
        time = str(run["time"])
        with contextlib.suppress(ValueError):  # another name
            time = datetime.strptime(time, _FOLDER_TIME).strftime(SHOWN_TIME)

        outcome = _Outcome(_WITHOUT_RESULTS if run["verdict"] == "none" else "")
        with contextlib.suppress(OSError, RaftmonError), DamageGuard(f"the outcome of {run['path']}"):
            path = Path(run["path"])
            outcome = _read_outcome(path, (path / RESULTS).stat().st_mtime_ns)
        rows.append((run, run_name(run), time, name_faults(run["fault"] or ""), outcome))
    return render("serve/web/runs.html", runs=rows, where=where, error=error, total=len(runs))


@functools.lru_cache(maxsize=MOST_RUNS)
def _read_outcome(path: Path, _modified_ns: int) -> _Outcome:
    folder = RunFolder(path)
    if folder.outward_link is not None:
        return _Outcome()

    results = folder.results()
    reason = ""
    if scenario := results.get("scenario"):
        reason = scenario.get("sentence") or ""
    elif results.get("valid") != Valid.YES:
        problems = (line for line in list_conclusions(results) if line.verdict in (Valid.NO, Valid.UNKNOWN))
        reason = next((f"{line.label}: {line.text}" for line in problems), "")

    rules = (f"rule {name}" if text == name else text for name, text in name_rules(folder).items())
    began_ns, ended_ns = results.get("began_ns"), results.get("ended_ns")
    worked_s = math.ceil((ended_ns - began_ns) / 1e9) if began_ns and ended_ns else math.inf
    return _Outcome(reason, list(dict.fromkeys(rules)), worked_s)
