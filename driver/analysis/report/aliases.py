"""Numbers the keys and values of a private history, so that a page still shows which of them are equal."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import replace
from typing import Any

from raftmon.driver.histories.history import freeze
from raftmon.driver.histories.operation import Operation


class Aliases:
    """Gives keys the names k1, k2 and so on, and values v1, v2 and so on."""

    def __init__(self) -> None:
        self._keys: dict[Hashable, int] = {}
        self._values: dict[Hashable, int] = {}

    def disguise(self, operation: Operation) -> Operation:
        """Return an operation with aliases for its ``key`` and ``value``. Its other fields are still private."""
        key = operation.key
        if key is not None:
            key = f"k{self._keys.setdefault(freeze(key), len(self._keys) + 1)}"
        return replace(operation, key=key, value=self._disguise_value(operation.value))

    def _disguise_value(self, value: Any) -> Any:
        if value is None:
            return None
        if isinstance(value, list | tuple):
            return list(map(self._disguise_value, value))
        return f"v{self._values.setdefault(freeze(value), len(self._values) + 1)}"
