"""Awkward states: steer into one, lose a node for good, let all other messages arrive, and require progress.

Each row of a table is a test. Its columns are the dimensions in which the states differ. The modules of ``awkward``
set the states up, and say why correct Raft recovers from them.

A and B are two nodes that survive. *Ahead* means by at least two terms, and the *subject* is the node that is added,
promoted or removed. The rows cover each value of a column, but not each combination.
"""

from __future__ import annotations

import pytest

from raftmon.adapters.raft_traits import (
    lacks_learners,
    lacks_members,
    lacks_snapshots,
    lacks_transfer,
    with_early_snapshots,
)
from raftmon.driver.testing.outcomes import RuleBroken
from raftmon.driver.testing.scripts.raft.awkward.broken_transfers import (
    BrokenHandover,
    BrokenSnapshot,
    HandoverBreak,
    SnapshotBreak,
)
from raftmon.driver.testing.scripts.raft.awkward.changes import Change, HalfChange, Member
from raftmon.driver.testing.scripts.raft.awkward.elections import Disagreement, Log, Roles, Who
from raftmon.driver.testing.scripts.raft.awkward.reached import Reached
from raftmon.driver.testing.steering.conditions import delivered
from raftmon.driver.testing.steering.fixture import TestRaft

pytestmark = [pytest.mark.cluster(nodes=3, thorough=True), pytest.mark.raftmon_title("{state.name}")]

DISAGREEMENTS = (
    Disagreement("split_vote", Log.EQUAL, roles=Roles.CANDIDATES),
    Disagreement("voter_of_lost_node_restarts", Log.EQUAL, ahead=Who.A, restarted=Who.A),
    Disagreement("longer_log_in_later_term", Log.UNCOMMITTED, ahead=Who.A),
    Disagreement("shorter_log_in_later_term", Log.COMMITTED, ahead=Who.B),
    Disagreement("older_log_in_later_term", Log.CONFLICT, ahead=Who.B, restarted=Who.BOTH),
    Disagreement("stale_leader_survives", Log.CONFLICT, roles=Roles.STALE_LEADER),
)

HALF_CHANGES = (
    HalfChange("new_member_has_no_log", Change.ADDITION, missed_by=Member.SUBJECT),
    HalfChange("voter_missed_addition", Change.ADDITION, missed_by=Member.B, longest_log=Member.SUBJECT),
    HalfChange("new_learner_needs_snapshot", Change.LEARNER_ADDITION, missed_by=Member.SUBJECT, compacted=True),
    HalfChange("learner_missed_promotion", Change.PROMOTION, missed_by=Member.SUBJECT),
    HalfChange("promotion_in_snapshot", Change.PROMOTION, missed_by=Member.SUBJECT, compacted=True),
    HalfChange(
        "voter_missed_promotion",
        Change.PROMOTION,
        missed_by=Member.B,
        longest_log=Member.SUBJECT,
        restarted=Member.SUBJECT,
    ),
    HalfChange("voter_missed_removal", Change.REMOVAL, missed_by=Member.B, restarted=Member.A),
    HalfChange("open_removal_of_leader", Change.OWN_REMOVAL, missed_by=Member.B, committed=False, restarted=Member.A),
)

BROKEN_SNAPSHOTS = (
    BrokenSnapshot("snapshot_connection_reset", SnapshotBreak.RESET, leader_stays=True),
    BrokenSnapshot("snapshot_receiver_crashes", SnapshotBreak.RECEIVER_CRASHES, leader_stays=True),
    BrokenSnapshot("snapshot_response_lost", SnapshotBreak.ACK_LOST, leader_stays=True),
    BrokenSnapshot("snapshot_and_leader_lost", SnapshotBreak.LOST, leader_stays=False),
    BrokenSnapshot("snapshot_installed_leader_lost", SnapshotBreak.ACK_LOST, leader_stays=False),
)

BROKEN_HANDOVERS = (
    BrokenHandover("handover_target_lost", HandoverBreak.TARGET_LOST, leader_stays=True),
    BrokenHandover("handover_votes_lost", HandoverBreak.REQUESTS_LOST, leader_stays=True),
    BrokenHandover("handover_and_leader_lost", HandoverBreak.REQUESTS_LOST, leader_stays=False),
)


def _cluster_for(state: HalfChange) -> pytest.MarkDecorator:
    """Return the marker of the cluster that a membership change needs."""
    has_learner = state.change in (Change.LEARNER_ADDITION, Change.PROMOTION)

    def lacks_feature(adapter: object) -> str | None:
        reason = lacks_learners(adapter) if has_learner else lacks_members(adapter)
        return reason or (lacks_snapshots(adapter) if state.compacted else None)

    return pytest.mark.cluster(
        nodes=4 if state.change is Change.REMOVAL else 3,
        spares=1 if has_learner or state.change is Change.ADDITION else 0,
        unless=lacks_feature,
        configure=with_early_snapshots if state.compacted or state.restarted is not Member.NONE else None,
    )


def _name(state: Disagreement | HalfChange | BrokenSnapshot | BrokenHandover) -> str:
    return state.name


@pytest.mark.parametrize("state", DISAGREEMENTS, ids=_name)
def test_recovers_from_disagreement(raft: TestRaft, state: Disagreement) -> None:
    """A bare majority elects a leader and makes its logs equal, whatever its terms, logs and roles are (3.4, 3.6)."""
    _require_recovery(raft, state.reach(raft))


@pytest.mark.parametrize("state", [pytest.param(row, marks=_cluster_for(row)) for row in HALF_CHANGES], ids=_name)
def test_recovers_from_half_change(raft: TestRaft, state: HalfChange) -> None:
    """A majority elects a leader even if one of its nodes has missed the latest membership change (4.1, 4.2.1)."""
    _require_recovery(raft, state.reach(raft))


@pytest.mark.cluster(unless=lacks_snapshots, configure=with_early_snapshots)
@pytest.mark.parametrize("state", BROKEN_SNAPSHOTS, ids=_name)
def test_recovers_from_broken_snapshot(raft: TestRaft, state: BrokenSnapshot) -> None:
    """After a failed snapshot transfer, the same leader or the next one sends the snapshot again (5.1)."""
    _require_recovery(raft, state.reach(raft))


@pytest.mark.cluster(unless=lacks_transfer)
@pytest.mark.parametrize("state", BROKEN_HANDOVERS, ids=_name)
def test_recovers_from_broken_handover(raft: TestRaft, state: BrokenHandover) -> None:
    """After a leadership transfer that did not complete, some leader accepts writes again (3.10)."""
    _require_recovery(raft, state.reach(raft))


def _require_recovery(raft: TestRaft, reached: Reached) -> None:
    state = reached.description
    if reached.gone:
        state += f"; {' and '.join(reached.gone)} stayed down"

    try:
        outcome = raft.require_progress(gone=reached.gone)
    except RuleBroken as error:
        raise RuleBroken("\n".join([str(error), f"state: {state}", *map(str, reached.evidence)])) from None

    snapshot = None
    if reached.needs_snapshot:
        snapshot = raft.sent(f"target {reached.needs_snapshot} MsgSnap", delivered, after=0)
        raft.need(snapshot, f"{reached.needs_snapshot} caught up without a snapshot, so the log was not compacted")
    raft.kept(f"{outcome}\nstate: {state}", *reached.evidence, snapshot)
