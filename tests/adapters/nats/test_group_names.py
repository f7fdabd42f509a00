"""An empty log under an old name is a new log only if the group was scaled down."""

from __future__ import annotations

import dataclasses

import pytest

from raftmon.adapters.nats.group_names import GroupNames
from raftmon.monitor.raft.message import RaftMessage
from tests.monitor.raft.cuts.cuts import find_violations, load
from tests.monitor.raft.wire import message

SCALED = "operations/nats-scaled-to-one-and-back"


def assign(index: int, peers: str, group: str = "_meta_") -> RaftMessage:
    data = b'{"group":{"name":"S","peers":[%s],"store":"file"}}' % peers.encode()
    return dataclasses.replace(message("MsgApp", "n1", "n2", 1, entries=[(1, index, data)]), group=group)


def name_after_election(names: GroupNames, *appends: RaftMessage) -> str:
    for append in appends:
        names.learn(append)
    return names.name_log("S", is_empty=True)


def test_each_scaling_to_one_replica_begins_one_log() -> None:
    names = GroupNames()
    assert name_after_election(names, assign(1, '"a","b","c"')) == "S"
    assert name_after_election(names, assign(2, '"a"', group="another stream")) == "S"
    assert name_after_election(names, assign(2, '"a"'), assign(3, '"a","b","c"')) == "S/2"
    assert name_after_election(names, assign(2, '"a"')) == "S/2", "a follower catches up"
    assert name_after_election(names, assign(4, '"a"')) == "S/3"


def test_a_gap_in_the_recording_may_hide_a_scaling_but_meta_is_never_scaled() -> None:
    names = GroupNames()
    assert [names.name_log(group, is_empty=True) for group in ("S", "_meta_")] == ["S", "_meta_"]
    names.note_gap()
    assert names.name_log("S", is_empty=False) == "S"
    assert [names.name_log(group, is_empty=True) for group in ("S", "_meta_")] == ["S/2", "_meta_"]


@pytest.mark.slow
def test_a_log_that_begins_again_without_a_scaling_breaks_raft() -> None:
    packets = load(SCALED)
    violations, summary = find_violations(packets, is_named=True)
    assert (violations, summary["conformance"]["left_out"]) == ([], {})

    unscaled = [dataclasses.replace(packet, data=packet.data.replace(b'"peers"', b'"other"')) for packet in packets]
    violations, _ = find_violations(unscaled, is_named=True)
    assert any(violation.startswith("log_matching") for violation in violations)
