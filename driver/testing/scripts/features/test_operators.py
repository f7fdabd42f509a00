"""An operator's request stops the writes only briefly, even if it cannot succeed."""

import contextlib

import pytest

from raftmon.adapters.capabilities import Compact, Defragment, Members, MoveLeader, Snapshot
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.clients.refusals import bound_refusals
from raftmon.driver.testing.fixtures.first_try import REQUEST_ERRORS
from raftmon.testing import note, under_load

REQUESTS = {
    "a compaction": (Compact, "compact"),
    "a defragmentation": (Defragment, "defragment(node=leader)"),
    "a backup": (Snapshot, "snapshot(node=leader)"),
    "a transfer": (MoveLeader, "move-leader"),
    "a new member": (Members, "member-add"),
}
VAIN_REQUEST_BOUNDS = 1.5
"""The operator waits for longer than the leader may refuse writes."""


def lacks_bound(adapter):
    if traits_of(adapter).refusal_timeouts is None:
        return "the adapter declares no bound on refused writes (trait refusal_timeouts)"
    return None


def transfer_in_vain(cluster, load):
    """Ask the leader to hand over to a follower that is cut off."""
    inner = cluster.inner
    traits = traits_of(inner.adapter)
    timeout_s = VAIN_REQUEST_BOUNDS * traits.refusal_timeouts * traits.election_timeout_s[1]
    leader = load.await_leader().node
    target = cluster.others(leader)[0]
    with (
        cluster.isolate(target, "reject"),
        bound_refusals(cluster, load.writers, "a transfer in vain"),
        contextlib.suppress(*REQUEST_ERRORS),
    ):
        inner.adapter.move_leader(inner.topology.host(leader), inner.topology.host(target), timeout_s)


@pytest.mark.raftmon_title("writes and operators' requests")
@pytest.mark.cluster(nodes=3, spares=1, needs_registers=True, unless=lacks_bound)
def test_a_request_stops_writes_only_briefly(cluster, clients):
    adapter = cluster.inner.adapter
    requests = {request: fault for request, (needed, fault) in REQUESTS.items() if isinstance(adapter, needed)}
    with under_load(cluster, clients) as load:
        if isinstance(adapter, MoveLeader):
            transfer_in_vain(cluster, load)
            load.await_recovery()
        for request, fault in requests.items():
            with bound_refusals(cluster, load.writers, request), load.fault(fault):
                pass
        note(f"{len(requests) + isinstance(adapter, MoveLeader)} requests")
