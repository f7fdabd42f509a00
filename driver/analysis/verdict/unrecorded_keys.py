"""Leaves out of a test's history the keys that were also changed by a client whose calls are not recorded."""

from __future__ import annotations

from raftmon.driver.checkers.wire.checker import same_text
from raftmon.driver.histories.history import History

UNRECORDED_KEYS = "unrecorded_keys"
"""The field of config.json that lists such keys as text. It is absent if there are none."""


def drop_unrecorded_keys(history: History) -> History:
    """Return the part of a run's history that has all writes of its keys, as every checker assumes."""
    keys = set(history.meta.config.get(UNRECORDED_KEYS) or ())
    if not keys:
        return history
    return history.with_operations(operation for operation in history if same_text(operation.key) not in keys)
