"""Helpers for tests that use raftmon's fixtures: ``from raftmon.testing import eventually`` (docs/first-test.md).

The fixtures ``cluster``, ``monitor``, ``clients``, ``history`` and ``raft`` come with the pytest plugin and need no
import; the classes are here for type annotations.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Literal, TypeVar, cast

from raftmon.adapters.base import Definite, Indefinite, NoConnection
from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, Precondition
from raftmon.driver.analysis.logs.grid import LogGrid, NodeLog
from raftmon.driver.run.applications.instance import Application
from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind
from raftmon.driver.testing.clients.clients_fixture import TestClients, TestHistory
from raftmon.driver.testing.clients.load import Load, register_options, require_settled, under_load, unless_hindered
from raftmon.driver.testing.clients.power_cuts import draw_power_cut, tear_write
from raftmon.driver.testing.clients.system_facts import SystemFacts, describe_system, needs
from raftmon.driver.testing.events.following import FollowedNode, follow_node, needs_events
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.first_try import find_excuse, repeat_if_excused
from raftmon.driver.testing.fixtures.members_fixture import TestMembers
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor
from raftmon.driver.testing.outcomes import NotSetUp, RaftmonWarning, RuleBroken, not_applicable, note
from raftmon.driver.testing.server_features.features import Feature, FeatureSet, LogFiles, Occurrence
from raftmon.driver.testing.server_features.member_feature import MemberFeature
from raftmon.monitor.control.client import MonitorClient
from raftmon.monitor.dry_run.evaluator import MessageResult, ReplayResult
from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError
from raftmon.setup.util import waiting
from raftmon.setup.util.waiting import until

if TYPE_CHECKING:
    from raftmon.driver.testing.frozen.fixture import FrozenRaft
    from raftmon.driver.testing.steering.clients import NodeClient
    from raftmon.driver.testing.steering.conditions import (
        ASKS,
        FOLLOWS,
        LEADS,
        accepted,
        delivered,
        pre_votes,
        rejected,
        replication,
        votes,
    )
    from raftmon.driver.testing.steering.fixture import TestRaft
    from raftmon.driver.testing.steering.pending import Pending, Proposal

__all__ = [
    "ASKS",
    "FOLLOWS",
    "LEADS",
    "Anomaly",
    "Application",
    "Definite",
    "Feature",
    "FeatureSet",
    "FollowedNode",
    "FrozenRaft",
    "Incident",
    "Indefinite",
    "InputError",
    "KnownBug",
    "Load",
    "LogFiles",
    "LogGrid",
    "MemberFeature",
    "Message",
    "MessageResult",
    "MonitorClient",
    "NoConnection",
    "NodeClient",
    "NodeLog",
    "NotSetUp",
    "Occurrence",
    "Pending",
    "Phase",
    "PhaseKind",
    "Precondition",
    "Proposal",
    "RaftmonWarning",
    "ReplayResult",
    "RuleBroken",
    "RuleOwner",
    "SystemFacts",
    "TestClients",
    "TestCluster",
    "TestHistory",
    "TestMembers",
    "TestMonitor",
    "TestRaft",
    "accepted",
    "delivered",
    "describe_system",
    "draw_power_cut",
    "eventually",
    "find_excuse",
    "follow_node",
    "needs",
    "needs_events",
    "not_applicable",
    "note",
    "pre_votes",
    "register_options",
    "rejected",
    "repeat_if_excused",
    "replay",
    "replication",
    "require_settled",
    "tear_write",
    "under_load",
    "unless_hindered",
    "until",
    "votes",
]
T = TypeVar("T")
_OF_DIRECTED_TESTS = {
    "steering.clients": ("NodeClient",),
    "steering.conditions": (
        "ASKS", "FOLLOWS", "LEADS", "accepted", "delivered", "pre_votes", "rejected", "replication", "votes",
    ),
    "steering.fixture": ("TestRaft",),
    "steering.pending": ("Pending", "Proposal"),
    "frozen.fixture": ("FrozenRaft",),
}  # fmt: skip

if not TYPE_CHECKING:  # a type checker would accept any name

    def __getattr__(name: str) -> object:
        """Load the code of the fixture ``raft`` only for a program that names it."""
        for module, names in _OF_DIRECTED_TESTS.items():
            if name in names:
                return getattr(import_module(f"raftmon.driver.testing.{module}"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def eventually(
    ask: Callable[[], T | Literal[False] | None], what: str, timeout_s: float = 30.0, poll_s: float = 0.05
) -> T:
    """Return the first true result of ``ask``. Raises AssertionError with ``what`` after ``timeout_s`` seconds.

    A client's error (``Definite``: nothing happened; ``Indefinite``: it is unknown) counts as *not yet*.
    """
    return cast(T, waiting.eventually(ask, what, timeout_s, poll_s, (Definite, Indefinite)))
