"""A run's ``facts.json``: what only the live run knew. It exists from the end of the run until its verdict is saved."""

from __future__ import annotations

import contextlib
import os
from typing import Any

from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.setup.util.format_versions import check_format

FACTS = "facts.json"
_FORMAT = 1
_FAILURE = "failure.json"


def save_facts(folder: RunFolder, facts: dict[str, Any]) -> None:
    """Save ``RunFacts.to_json``."""
    folder.save(FACTS, {"format": _FORMAT, **facts})


def read_facts(folder: RunFolder) -> dict[str, Any]:
    """Return the saved facts. Raises InputError if they are damaged, or of a newer format."""
    facts = folder.read(FACTS)
    check_format(folder.path / FACTS, facts.get("format"), _FORMAT)
    return facts


def awaits_verdict(folder: RunFolder) -> bool:
    """Whether a run has saved its facts, and has no results of checkers."""
    return (folder.path / FACTS).exists() and "checkers" not in folder.read(RESULTS)


def save_failure(folder: RunFolder, results: dict[str, Any]) -> None:
    """Save the results of a failed run, unless it has results. Another thread may be saving those. Never raises."""
    failure = folder.path / _FAILURE
    with contextlib.suppress(OSError):  # a disk that was full before the run began
        folder.save(_FAILURE, results)
        with contextlib.suppress(OSError):
            os.link(failure, folder.path / RESULTS)  # unlike a rename, this replaces nothing
        if not (folder.path / RESULTS).exists():  # a filesystem without links
            failure.replace(folder.path / RESULTS)
        failure.unlink(missing_ok=True)
