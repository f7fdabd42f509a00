"""What rules on messages cost etcd if they match nothing: ``python -m tests.bench.message_rules [--only snapshot]``.

- ``throughput``: puts per second of 8 clients with a rule on every link, over those behind the C loop that accepts.
- ``snapshot``: the time in which a member receives a snapshot with such a rule, over the time without it.

Each ratio is taken within one round, and the median over the rounds is printed.
"""

from __future__ import annotations

import argparse
import contextlib
import re
import statistics
import tempfile
import time
import urllib.request
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from raftmon.adapters.etcd.adapter import CLIENT_PORT
from raftmon.adapters.etcd.api import EtcdApi
from raftmon.adapters.registry import system, with_server
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.options import ClusterOptions
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.network.namespaces import Network
from raftmon.setup.process import sandbox
from raftmon.setup.topology import Topology
from raftmon.testing import eventually
from tests.bench import cost, measure
from tests.bench.__main__ import build
from tests.bench.variants import PRESENTED, TRANSPARENT, Variant, between

RULES = (
    "MsgTimeoutNow delay 1ms",  # appends need not be read
    "term > 1000000 drop",  # the header of every message is read
    'MsgApp key has "absent" drop',  # the entries of every append are decoded
)
C_LOOP = Variant("c_loop", "C accept loop", "accept_loop", TRANSPARENT)
MEMORY = Path("/dev/shm")
CLIENTS = 8
WARM_UP_MS = 500
PATIENCE_S = 300
ENTRIES_UNTIL_SNAPSHOT = 6000  # a leader keeps 5,000 for slow followers
COMPACTION_PAUSE_S = 31  # a leader does not compact its log for 30 s after it has sent a snapshot
_RECEIVE_SECONDS = re.compile(r"^etcd_network_snapshot_receive_total_duration_seconds_sum\S* (\S+)", re.MULTILINE)


def summarize(ratios: Sequence[float]) -> str:
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def count_puts(variant: Variant, network: Network, folder: Path, milliseconds: int) -> int:
    """Return the number of puts to a fresh cluster, and print the CPU time of the queue's program per put."""
    with (
        between(variant, folder, folder) as program,
        measure.etcd_members(network, variant.topology, MEMORY) as members,
    ):
        leader = measure.find_leader(*members)
        put = [str(folder / "traffic"), "put", leader.address, str(CLIENT_PORT), str(CLIENTS)]
        measure.run(network, "c1", *put, str(WARM_UP_MS))

        pids = cost.processes(program["pid"])
        before_ns = {name: cost.spent_ns(pid) for name, pid in pids.items()}
        puts = len(measure.run(network, "c1", *put, str(milliseconds)).split())
        costs = [f"{name} {(cost.spent_ns(pid) - before_ns[name]) / 1e3 / puts:.0f}" for name, pid in pids.items()]

    print(f"  {variant.words}: {puts * 1000 // milliseconds} puts/s; CPU per put: {', '.join(costs)}", flush=True)
    return puts


def compare_throughput(rounds: int, milliseconds: int) -> None:
    ratios: defaultdict[str, list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="raftmon-bench-", dir=MEMORY) as name, Network(PRESENTED) as network:
        folder = Path(name)
        build(folder)
        for _ in range(rounds):
            baseline = count_puts(C_LOOP, network, folder, milliseconds)
            for rule in RULES:
                variant = Variant("rule", rule, "raftmon", PRESENTED, (rule,), decode="etcd")
                ratios[rule].append(count_puts(variant, network, folder, milliseconds) / baseline)

    for rule in RULES:
        print(f"throughput with `{rule}` over the C loop's: {summarize(ratios[rule])}")


def client_address(cluster: Cluster, node: str) -> str:
    return f"{cluster.topology.host(node).address}:{CLIENT_PORT}"


def time_snapshot(cluster: Cluster, leader: EtcdApi, behind: str, rules: Sequence[str]) -> float:
    """Have a member catch up by a snapshot. Return the seconds in which it received it, by its own metrics."""
    assert cluster.monitor is not None
    cluster.kill(behind)
    leader.put_many("filler", "x", ENTRIES_UNTIL_SNAPSHOT)
    names = cluster.monitor.add_all(rules)
    before = cluster.monitor.stats()
    cluster.start(behind)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def read_seconds() -> float | None:
        with contextlib.suppress(OSError), opener.open(f"http://{client_address(cluster, behind)}/metrics") as page:
            if metric := _RECEIVE_SECONDS.search(page.read().decode()):
                return float(metric[1])
        return None

    cluster.wait_ready(PATIENCE_S)
    seconds = eventually(read_seconds, "the snapshot", PATIENCE_S, poll_s=1)
    after = cluster.monitor.stats()
    queued, forwarded = (after[counter] - before[counter] for counter in ("judged", "passed"))
    for name in names:
        cluster.monitor.remove(name)
    print(
        f"  {', '.join(rules) or 'no rule'}: {seconds:.2f} s; {queued} packets queued, {forwarded} forwarded",
        flush=True,
    )
    return seconds


def compare_snapshots(rounds: int, megabytes: int) -> None:
    ratios: defaultdict[str, list[float]] = defaultdict(list)
    adapter = system("etcd", with_server("etcd", None, {"snapshot_count": 500, "election_ms": 5000}))
    with contextlib.ExitStack() as stack:
        folder = RunFolder.create(
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftmon-bench-"))), "run"
        )
        cluster = stack.enter_context(Cluster(Topology.star(3, 1), adapter, folder, ClusterOptions()))
        leader_name = eventually(cluster.leader, "a leader", PATIENCE_S)
        behind = next(node for node in cluster.topology.node_names() if node != leader_name)
        leader = stack.enter_context(contextlib.closing(EtcdApi(client_address(cluster, leader_name), PATIENCE_S)))
        leader.put_many("large", "x" * 1_000_000, megabytes, at_once=1)

        for number in range(rounds):
            if number:
                time.sleep(COMPACTION_PAUSE_S)
            baseline = time_snapshot(cluster, leader, behind, ())
            for rule in (RULES[0], RULES[-1]):
                time.sleep(COMPACTION_PAUSE_S)
                ratios[rule].append(time_snapshot(cluster, leader, behind, (rule,)) / baseline)

    for rule, of_rule in ratios.items():
        print(f"snapshot of {megabytes} MB with `{rule}` over none: {summarize(of_rule)}")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.message_rules", description=__doc__)
    parser.add_argument("--only", choices=("throughput", "snapshot"))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--etcd-ms", type=int, default=2000, help="how long puts are counted")
    parser.add_argument("--megabytes", type=int, default=300, help="of the snapshot")
    options = parser.parse_args()

    sandbox.enter()
    if options.only != "snapshot":
        compare_throughput(options.rounds, options.etcd_ms)
    if options.only != "throughput":
        compare_snapshots(options.rounds, options.megabytes)


if __name__ == "__main__":
    main()
