"""The trial that is a ``raftmon run``. It executes that very command, so that a user can repeat it by hand."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import options_of
from raftmon.driver.storage.quotes import Quote, remove_quotes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.shared_copy import open_shared
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow, summarize_results
from raftmon.driver.tools.trials.trial import Launcher, Trial
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.python_child import how_it_ended, module_command
from raftmon.setup.util.shell_commands import find_option_values

Details = TypeVar("Details")
_SPARE_S = 120.0  # what a run may take beside the clients' work
_MAX_ERROR_CHARS = 1000


class _PrintedRun(msgspec.Struct):
    """What matters here of the line that ``raftmon run --json`` prints."""

    path: str


@dataclass(frozen=True, kw_only=True)
class RunTrial(Trial):
    """Runs with the options of its cell. ``measure`` returns a record about the run, for the row's ``details``."""

    measure: Callable[[Recording], object] | None = None

    @classmethod
    def from_config(cls, config: RunConfig) -> RunTrial:
        """Return the trial that runs a configuration."""
        cell = Cell(system=config.system, seed=config.seed, options=tuple(options_of(config)))
        return cls(cell=cell, time_limit_s=config.duration_s + _SPARE_S)

    def execute(self, store: Path, launcher: Launcher) -> RunRow:
        """Return the run's row. If the command printed no results, its last output is the row's sentence."""
        words = module_command("raftmon.driver.cli", "run", "--json", "--store", str(store), *self.cell.options)
        began_s = time.monotonic()
        ended = launcher.run_command(words, self.time_limit_s)
        seconds = round(time.monotonic() - began_s, 2)

        try:
            path = msgspec.json.decode(ended.stdout.splitlines()[-1], type=_PrintedRun).path
        except (IndexError, msgspec.DecodeError):
            without_output = f"it {how_it_ended(ended.returncode)}, without any output"
            options = find_option_values(self.cell.options, "rule-option")
            values = [Quote(option.partition("=")[2]) for _, _, option in options]
            last_output = select_last_lines(remove_quotes(ended.stderr.decode(errors="replace"), values))
            row = RunRow(verdict="error", sentence=last_output or without_output, disturbed=False)
        else:
            recording = Recording.open(Path(path))
            row = replace(_summarize_for_sharing(recording), path=path)
            if self.measure is not None:
                row = replace(row, details=msgspec.to_builtins(_try_to_measure(recording, self.measure) or {}))
        return replace(row, exit_status=ended.returncode, seconds=seconds)


def _summarize_for_sharing(recording: Recording) -> RunRow:
    """Return a run's row with the sentences of its export, because rows go into JUnit files and pull requests."""
    row = summarize_results(recording.results)
    if not row.sentence:
        return row
    with open_shared(recording.folder) as shared:
        public = summarize_results(Recording(shared.folder).results)
    return replace(row, sentence=public.sentence, violations=public.violations)


def read_details(row: RunRow, record_type: type[Details], measure: Callable[[Recording], Details]) -> Details | None:
    """Return what ``measure`` found in a row's run, or None if that is unknown.

    An earlier release, or another command, may have written the row without it. Then the run is measured now.
    """
    if row.details:
        return msgspec.convert(row.details, record_type)
    recording = Recording.open(Path(row.path)) if row.path else Recording()
    return _try_to_measure(recording, measure) if recording.has_results else None


def _try_to_measure(recording: Recording, measure: Callable[[Recording], Details]) -> Details | None:
    with contextlib.suppress(RaftmonError):  # a run that failed may lack its history
        return measure(recording)
    return None


def select_last_lines(output: str) -> str:
    """Return the whole lines at the end of a run's output that fit into a row. A longer last line loses its end."""
    *earlier, kept = output.strip().split("\n")
    while earlier and len(earlier[-1]) + len(kept) < _MAX_ERROR_CHARS:
        kept = f"{earlier.pop()}\n{kept}"
    return kept[:_MAX_ERROR_CHARS]
