"""Faults whose length only matters to real servers take no time."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftmon.driver.tools.search.api import executor, faults


@pytest.fixture(autouse=True)
def _no_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    clocks = {name: getattr(executor.time, name) for name in ("monotonic", "time")}
    for module in (faults, executor):
        monkeypatch.setattr(module, "time", SimpleNamespace(sleep=lambda _s: None, **clocks))
