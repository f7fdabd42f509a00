"""Replaces the runs of a ``TrialPool`` by functions, so that a command's planning and its ledger need no cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.run_trial import RunTrial
from raftmon.driver.tools.trials.scenario_attempt import Attempt


def fake_runs(monkeypatch: pytest.MonkeyPatch, run: Callable[[Cell, Path], RunRow]) -> None:
    """Call ``run`` with a cell and the store in place of ``raftmon run``."""
    monkeypatch.setattr(RunTrial, "execute", lambda trial, store, _launcher: run(trial.cell, store))


def fake_attempts(monkeypatch: pytest.MonkeyPatch, play: Callable[[Attempt, Path], RunRow]) -> None:
    """Call ``play`` with an attempt and the store in place of the attempt's scenario."""
    monkeypatch.setattr(Attempt, "execute", lambda attempt, store, _launcher: play(attempt, store))


def attempt_row(outcome: str, sentence: str | None = None, path: Path | str | None = None, **details: Any) -> RunRow:
    """Return the row of an attempt that took one second."""
    return RunRow(verdict=str(outcome), sentence=sentence, seconds=1.0, path=path and str(path), details=details)
