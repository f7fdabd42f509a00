"""etcd issue 20616: the renewal of a revoked lease succeeds, and reports 600 s left.

If etcd keeps checkpoints of leases (a flag), the renewal of a lease that has one goes through Raft. An affected version
does not check afterwards whether the lease still exists. etcd makes a checkpoint every 5 minutes. Here, a forged
proposal makes one earlier.
"""

import contextlib
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

from raftmon.adapters.etcd.editing.agent import ETCD_PEER_PORT, PostAgent, encode_message
from raftmon.monitor.raft.codecs.protobuf import write_fields
from raftmon.monitor.raft.message import KINDS, Entry
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="a keep-alive succeeds after the lease's revocation was acknowledged",
    needs="a lease with a checkpoint (forged here: etcd makes one every 5 minutes) is revoked during its renewal",
    affected=("etcd@3.5.16", "etcd@3.4.23", "etcd@3.5.1"),
    control=("etcd@3.5.30",),
    leader="n1",
    options={"server_flags": ["--experimental-enable-lease-checkpoint=true"]},
    newest_tried="3.7.4",
    sources=("https://github.com/etcd-io/etcd/pull/20616",),
    promise="A revoked lease is over, and its keys are deleted. The response to a later renewal is not specified.",
    promise_source="https://etcd.io/docs/v3.5/learning/api/#lease-api",
)
TTL_S = 600
_REQUEST = 1 << 40  # the request's ID: etcd's own begin with a member ID, and are much larger
_SENT = """SELECT count(DISTINCT e.log_index) FROM entries e JOIN messages m ON m.id = e.message
    WHERE m.kind = 'MsgApp' AND m.source = ?1 AND e.operation = ?2"""


def play(stage: Stage) -> str | None:
    """Hold append responses, revoke the lease, renew it, deliver the revocation's responses, then the others."""
    leader = stage.etcd("n1")
    lease = leader.grant(TTL_S)
    # The renewal of a lease that has a checkpoint goes through the log, as another checkpoint.
    propose_checkpoint(stage, "n1", lease, TTL_S // 2)
    renewals = sent(stage, "n1", "lease_checkpoint")
    revocations = sent(stage, "n1", "lease_revoke")

    # Nothing is committed, so the renewal still finds the lease, and enters the log after the revocation.
    hold_responses = stage.monitor.add("*->n1 MsgAppResp hold")
    with ThreadPoolExecutor() as pool:
        revocation = pool.submit(leader.revoke, lease)
        stage.until(lambda: sent(stage, "n1", "lease_revoke") > revocations, "the revocation in the log", 5.0)
        renewal = pool.submit(stage.etcd("n1").keep_alive, lease)
        stage.until(lambda: sent(stage, "n1", "lease_checkpoint") > renewals, "the renewal in the log", 5.0)

        # Complete the revocation first. The renewal should then report that the lease is gone.
        stage.monitor.release(hold_responses)
        revocation.result()
        if renewal.done():
            raise CouldNotSetUp("the renewal was answered before the revocation")
        stage.monitor.remove(hold_responses)
        left_s = renewal.result()

    if left_s <= 0:
        return None
    return (
        f"after the revocation of a lease was acknowledged, n1 answered to a keep-alive that it has {left_s} s left; "
        f"its time to live is then {leader.time_to_live(lease)}"
    )


def propose_checkpoint(stage: Stage, leader: str, lease: int, remaining_s: int) -> None:
    """Forge a follower's proposal that checkpoints a lease's remaining time, and wait until it is applied.

    Raises CouldNotSetUp if the leader sends no such entry.
    """
    data = checkpoint(lease, remaining_s)
    peer = stage.cluster.others(leader)[0]

    def make(ids: Mapping[str, int]) -> bytes:
        return encode_message(KINDS.index("MsgProp"), ids[peer], ids[leader], entries=[Entry(0, 0, data)])

    before = sent(stage, leader, "lease_checkpoint")
    with contextlib.closing(PostAgent({leader: (stage.inner.topology.host(leader).address, ETCD_PEER_PORT)})) as agent:
        agent.post(leader, make)
        stage.until(lambda: sent(stage, leader, "lease_checkpoint") > before, "the lease's checkpoint in the log", 5.0)
    stage.etcd(leader).delete("missing")  # acknowledged when everything before it is applied


def checkpoint(lease: int, remaining_s: int) -> bytes:
    """Return the data of an entry (etcd's InternalRaftRequest) that sets a lease's remaining time."""
    # LeaseCheckpoint: 1 ID, 2 remaining_TTL. InternalRaftRequest: 100 header, 11 lease_checkpoint.
    checkpoints = write_fields([(1, write_fields([(1, lease), (2, remaining_s)]))])
    return write_fields([(100, write_fields([(1, _REQUEST)])), (11, checkpoints)])


def sent(stage: Stage, leader: str, operation: str) -> int:
    """Return how many entries with this operation the leader has sent to its followers."""
    return int(stage.ask_wire(_SENT, leader, operation))
