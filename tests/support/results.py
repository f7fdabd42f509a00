"""Makes the record of a run's results from plain JSON, and reads a run's results as plain JSON."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from raftmon.driver.histories.history import History
from raftmon.driver.storage.older_runs.results import upgrade_results
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.results_writer import format_results
from raftmon.driver.storage.run_folder import RunFolder


def make_results(content: Mapping[str, Any]) -> Results:
    """Return the record of a ``results.json`` with this content, which may be that of an earlier release."""
    return msgspec.convert(upgrade_results(content, lambda: History(())), Results)


def read_results(folder: RunFolder) -> dict[str, Any]:
    """Return a run's results with the fields that the manual shows, also if an earlier release recorded the run."""
    return msgspec.json.decode(msgspec.json.encode(format_results(Recording(folder).results)))
