"""Membership and write-ahead log faults on real etcd, clients at work."""

from __future__ import annotations

import pytest

from raftmon.adapters.capabilities import Members
from raftmon.adapters.etcd.endpoint import Endpoint

pytestmark = [pytest.mark.net, pytest.mark.servers]

RATE = 200.0
"""Operations a second: always some in flight, and time left on a busy machine for nodes that start again."""


def test_members_change_while_clients_work_and_nothing_is_lost(cluster, clients, history):
    members = cluster.inner.capability(Members)
    with clients.working(at_least=50, rate=RATE):
        for name, left in (("member-remove", 2), ("member-replace", 3)):
            through = cluster.inner.topology.host(cluster.leader())
            before = members.members(through, 5.0)
            with cluster.fault(name) as effect:
                (node,) = effect.nodes
                assert len(members.members(through, 5.0)) == left
                assert before[node] not in members.members(through, 5.0).values()
            cluster.wait_healthy()
            after = members.members(through, 5.0)
            assert set(after) == set(before)
            assert after[node] != before[node]
    history.assert_valid()


def test_followers_join_anew_as_learners_and_vote_in_the_end(cluster, clients, history):
    node = cluster.inner.topology.host(cluster.leader())
    before = cluster.inner.capability(Members).members(node, 5.0)
    with clients.working(at_least=50, rate=RATE):
        followers = cluster.followers()  # the fault kills them in the background
        with cluster.fault("join-as-learners") as effect:
            assert set(effect.nodes) == set(followers)
    members = Endpoint.of_node(node).post("cluster/member/list", {}, 5.0)["members"]
    assert {one["name"] for one in members if one["ID"] != before[one["name"]]} == set(effect.nodes)
    assert not any(one.get("isLearner") for one in members)
    history.assert_valid()


CAME_UP, DIED = "it came up on that", "it died on that"
DAMAGES = [
    ("wal-truncate", {}, (CAME_UP, DIED)),  # etcd dies where the leader knows that it had more
    ("wal-flip", {}, (DIED, CAME_UP)),  # not every bit of a log is under its checksum: frames are filled up
    # etcd refuses the file or repairs it; a bit that is under no checksum and in no use changes nothing.
    ("bit-flip", {"node": "follower", "file": "*.wal"}, (CAME_UP, DIED)),
    ("bit-flip", {"node": "follower", "file": "snap/db"}, (CAME_UP, DIED)),
]


@pytest.mark.cluster(judge=False)  # the database has no checksums, so a flipped bit may make the stores differ
def test_a_damaged_file_of_one_node_loses_nothing_that_a_majority_has(cluster, clients, history):
    with clients.working(at_least=50, rate=RATE):
        for name, options, ends in DAMAGES:
            with cluster.fault(name, **options) as effect:
                (node,) = effect.nodes
                assert effect.sentence.startswith(f"killed {node} (follower), ")
                assert effect.sentence.endswith(ends)
                if effect.sentence.endswith(DIED):
                    assert node not in cluster.inner.alive()
            cluster.wait_healthy()
            assert set(cluster.inner.alive()) == set(cluster.nodes)
    history.assert_valid()


def test_a_node_that_one_fault_holds_dead_may_be_removed_by_another(cluster, clients, history):
    with clients.working(at_least=50, rate=RATE):
        with cluster.fault("kill-n2"):
            with cluster.fault("member-remove", node="n2"):
                assert "n2" not in cluster.inner.alive()
            assert "n2" not in cluster.inner.alive()
        cluster.wait_healthy()
    history.assert_valid()
