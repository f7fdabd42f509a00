"""What a test with raftmon's fixtures imports: ``from raftmon.testing import eventually`` (docs/testing.md).

The fixtures ``cluster``, ``monitor``, ``clients`` and ``history`` come with the pytest plugin and need no import; the
classes are here for type annotations.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.testing.clients_fixture import TestClients, TestHistory
from raftmon.driver.testing.cluster_fixture import TestCluster, TestMonitor
from raftmon.driver.testing.load import Load, under_load
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, not_applicable, note
from raftmon.setup.util import waiting

__all__ = [
    "Definite",
    "Indefinite",
    "Load",
    "NotSetUp",
    "RuleBroken",
    "TestClients",
    "TestCluster",
    "TestHistory",
    "TestMonitor",
    "eventually",
    "not_applicable",
    "note",
    "under_load",
]
T = TypeVar("T")


def eventually(ask: Callable[[], T | None], what: str, timeout_s: float = 30.0, poll_s: float = 0.05) -> T:
    """Return the first true result of ``ask``. Raises AssertionError with ``what`` after ``timeout_s`` seconds.

    A client's error (``Definite``: nothing happened; ``Indefinite``: it is unknown) counts as *not yet*.
    """
    return waiting.eventually(ask, what, timeout_s, poll_s, (Definite, Indefinite))
