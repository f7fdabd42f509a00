"""Leaves out of a test's history the keys that were also changed by a client whose calls are not recorded."""

from __future__ import annotations

from raftmon.driver.checkers.run_config import read_run_config
from raftmon.driver.checkers.wire.checker import same_text
from raftmon.driver.histories.history import History


def drop_unrecorded_keys(history: History) -> History:
    """Return the part of a run's history that has all writes of its keys, as every checker assumes."""
    keys = set(read_run_config(history).unrecorded_keys)
    if not keys:
        return history
    return history.with_operations(operation for operation in history if same_text(operation.key) not in keys)
