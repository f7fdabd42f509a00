"""A busy leader's disk is slow, so the server responds to a request while its Raft layer still waits for a sync."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Leader
from raftmon.driver.analysis.anomalies.known_bugs import Precondition
from raftmon.driver.run.cluster.members import read_roles
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.scripts.features.crossing import Crossing, mark_event
from raftmon.driver.testing.server_features.features import REQUEST_S, await_result
from raftmon.setup.disks import disk
from raftmon.testing import NotSetUp, note

SYNC_MS = 150
WRITE_EVERY_S = 0.04
MAX_WRITERS = 32
CHANGES = 6
CHANGE_S = 5.0
OVERTAKING_WRITES = 10
"""A change without a response was dropped, and not delayed, if this many later writes were acknowledged meanwhile."""


def find_obstacle(adapter):
    return None if isinstance(adapter, Leader) else "a node does not report its term (capability Leader)"


pytestmark = mark_event("slow disk", find_obstacle, features=["members"], disks=True)


def add_learner(adapter, leader, spare, timeout_s):
    """Add a learner. etcd makes its ID of its address and the current second, and refuses an ID that was removed."""
    try:
        adapter.add_learner(leader, spare, timeout_s)
    except Definite:
        time.sleep(1.0)
        adapter.add_learner(leader, spare, timeout_s)


def change_in_succession(adapter, leader, spare):
    """Add and remove a learner, each time directly after the last response. Return how many changes got a response."""
    requests = itertools.cycle((partial(add_learner, adapter), adapter.remove_member))
    for number, request in enumerate(itertools.islice(requests, CHANGES)):
        try:
            request(leader, spare, CHANGE_S)
        except Indefinite:
            return number
        except Definite as error:
            raise NotSetUp(f"the members could not be changed: {error}") from error
    return CHANGES


def call_while_busy(crossing, leader, call):
    """Make a call while the leader has new entries to store whenever a slow sync ends.

    Return its result, and how many writes began and were acknowledged within its last ``CHANGE_S``.
    """
    device = crossing.cluster.inner.disk(leader.name)
    start_times_s = []

    def write():
        began_s = time.monotonic()
        crossing.declared.pad(crossing.cluster, leader, 1)
        start_times_s.append(began_s)

    with ThreadPoolExecutor(MAX_WRITERS) as pool:
        device.behave(disk.DiskBehaviour(fsync_ms=SYNC_MS))
        calling = pool.submit(call)
        while wait([calling], WRITE_EVERY_S).not_done:
            pool.submit(write)
        recent_writes = sum(began_s > time.monotonic() - CHANGE_S for began_s in start_times_s)
        device.behave(disk.DiskBehaviour())
    return calling.result(), recent_writes


def test_acknowledged_change_allows_the_next(cluster, feature):
    crossing = Crossing(cluster, feature)
    cluster.spent = True
    adapter = crossing.adapter
    leader = crossing.host(crossing.find_leader())
    spare = cluster.inner.topology.spares[0]
    leadership = await_result(cluster, lambda: adapter.leadership(leader, REQUEST_S), f"{leader.name} has no term")

    acknowledged, overtaking = call_while_busy(crossing, leader, lambda: change_in_succession(adapter, leader, spare))
    if acknowledged == CHANGES:
        note(f"{leader.name} made {CHANGES} changes in direct succession, with syncs of {SYNC_MS} ms")
        return

    crossing.declared.pad(cluster, leader, 1)  # a delayed change is applied before this write
    roles = await_result(cluster, lambda: read_roles(adapter, leader), f"{leader.name} did not list the members")
    was_removal = acknowledged % 2 == 1
    if not acknowledged or overtaking < OVERTAKING_WRITES or (spare.name in roles) != was_removal:
        raise NotSetUp(f"a membership change took more than {CHANGE_S:.0f} s")
    if not leadership.leads or adapter.leadership(leader, REQUEST_S) != leadership:
        raise NotSetUp(f"{leader.name} lost its leadership too early")

    text = f"the leader {leader.name} acknowledged a membership change, and dropped the next without a response"
    crossing.judge.occasion = f"with syncs of {SYNC_MS} ms"
    crossing.judge.happened.add(Precondition.SLOW_DISK)
    with crossing.judge.judging():
        raise Anomaly("change dropped", text)
