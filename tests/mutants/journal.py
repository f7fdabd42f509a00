"""Keeps the results of a measurement, so that it resumes after an interruption."""

from __future__ import annotations

import dataclasses
import json
from pathlib import Path

from tests.mutants.trials import Detection, Trial


class Journal:
    """A folder with one file per trial, which includes the command's output."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir(parents=True, exist_ok=True)

    def get(self, command: str, bug: str) -> Trial | None:
        """Return the recorded trial, or None. The control's ``bug`` is empty."""
        path = self._path(command, bug)
        if not path.exists():
            return None
        fields = json.loads(path.read_text())
        return Trial(**fields | {"detection": Detection(fields["detection"])})

    def add(self, trial: Trial) -> None:
        """Record a trial. An interruption leaves no partial record."""
        path = self._path(trial.command, trial.bug)
        draft = path.with_suffix(".new")
        draft.write_text(json.dumps(dataclasses.asdict(trial)))
        draft.replace(path)

    def _path(self, command: str, bug: str) -> Path:
        return self.folder / f"{command}.{bug or 'control'}.json"
