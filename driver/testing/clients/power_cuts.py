"""Power cuts whose losses the test's seed draws, as far as the adapter's traits promise to survive them."""

from __future__ import annotations

import contextlib
from concurrent.futures import ThreadPoolExecutor

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.hosts import resolve_host
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.server_features.features import await_result
from raftmon.setup.disks.pages import Disk, Loss

_SYNC_WAIT = "300ms"
_KEEP_PERCENT = (20, 95)
_TORN_PERCENT = (0, 50)
_LONG_WRITE_S = 5.0


def draw_power_cut(cluster: TestCluster, node: str, *, lose: str | None = None, in_sync: bool = True) -> str:
    """Return a fault ``power-cut`` of a node or a role, with losses that the test's seed draws, except ``lose``.

    Only a system with the trait ``repairs_torn_writes`` keeps some of its unsynced pages. Its cut waits for a sync if
    ``in_sync``, which needs clients that write. The ``disk`` is any up to the trait ``weakest_disk``. Such a cut may
    hide a missing sync, so let the node write afterwards, and follow it with a plain ``power-cut``.
    """
    traits = traits_of(cluster.inner.adapter)
    random = cluster.make_random()
    options = [f"node={node}"]
    if traits.repairs_torn_writes:
        loss = lose or random.choice(list(Loss))
        if loss == Loss.SCATTERED:
            options += [f"keep={random.randint(*_KEEP_PERCENT)}%", f"torn={random.randint(*_TORN_PERCENT)}%"]
        else:
            options.append(f"lose={loss}")
        if in_sync:
            options.append(f"wait={_SYNC_WAIT}")

    disks = list(Disk)
    if (disk := random.choice(disks[: disks.index(Disk(traits.weakest_disk)) + 1])) is not Disk.EXT4:
        options.append(f"disk={disk}")
    return f"power-cut({','.join(options)})"


def tear_write(cluster: TestCluster, node: str, size: int, lose: str | None = None) -> None:
    """Cut a node's power while it syncs a value of ``size`` bytes, as ``draw_power_cut`` says, and start it again.

    No other client may write meanwhile. Raises NotSetUp unless the node has written the value, and the cut has acted.
    """
    node = resolve_host(cluster, "tear_write", node)
    disk = cluster.inner.disk(node)
    client = cluster.connect(node, _LONG_WRITE_S)

    def write() -> None:
        with contextlib.suppress(Definite, Indefinite):
            client.write("torn", "x" * size)

    with contextlib.closing(client), ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stall:
        stall.enter_context(cluster.fault("slow-disk", node=node, calls="fsync", delay="forever"))
        written = pool.submit(write)
        await_result(cluster, lambda: disk.usage()["unsynced_bytes"] >= size, f"{node} did not write the long value")
        with cluster.fault(draw_power_cut(cluster, node, lose=lose, in_sync=False)):
            receipt = cluster.receipt()
            stall.close()
        written.result()
    if receipt.verdict != "confirmed":
        raise NotSetUp(f"the power cut had no effect: {receipt.sentence}")
