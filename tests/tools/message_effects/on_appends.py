"""Every action on every system whose messages can be edited, judged at the receiver.

    make message-effects ARGS="-k 'nats and hold'"

Each action runs in four settings, in which each pair of mode, time and size occurs. Not part of ``make test``.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.monitor.control.possible_rules import check_rules
from raftmon.monitor.raft.codecs.table import codec_of
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology
from tests.monitor.message_rules.effects import ACTIONS, Case, check_case

pytestmark = [pytest.mark.net, pytest.mark.servers]

SYSTEMS = ("etcd", "hashicorp-raft", "consul", "nats", "pysyncobj", "ovsdb", "dqlite", "zookeeper", "kafka")
SETTINGS = (
    ("run", "start", "small"),
    ("run", "later", "large"),
    ("attach", "start", "large"),
    ("attach", "later", "small"),
)


def is_offered(system: str, action: str) -> bool:
    """Whether raftmon accepts the action's rules. Whatever it accepts has to take effect."""
    rules, _ = ACTIONS[action]
    try:
        check_rules(rules, Topology.star(3), codec_of(system))
    except InputError:
        return False
    return True


CASES = [
    Case(system, action, *setting)
    for system in SYSTEMS
    for action in ACTIONS
    if is_offered(system, action)
    for setting in SETTINGS
]


@pytest.mark.parametrize("case", CASES, ids=str)
def test_the_receiver_shows_the_action(case: Case, tmp_path: Path) -> None:
    check_case(case, tmp_path)
