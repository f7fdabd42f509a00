"""What rules on messages cost a snapshot if they match nothing: ``python -m tests.bench.message_rules``.

It divides the time in which a member receives a snapshot with such a rule by the time without it.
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

from raftmon.adapters.etcd.api import EtcdApi
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.settings import CLIENT_PORT
from raftmon.adapters.registry import system, with_server
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.process import sandbox
from raftmon.setup.topology import Topology
from raftmon.testing import eventually

RULES = (
    "MsgTimeoutNow delay 1ms",  # appends need not be read
    'MsgApp key has "absent" drop',  # the entries of every append are decoded
)
PATIENCE_S = 300
ENTRIES_UNTIL_SNAPSHOT = 6000  # a leader keeps 5,000 for slow followers
COMPACTION_PAUSE_S = 31  # a leader does not compact its log for 30 s after it has sent a snapshot
_RECEIVE_SECONDS = re.compile(r"^etcd_network_snapshot_receive_total_duration_seconds_sum\S* (\S+)", re.MULTILINE)


def summarize(ratios: Sequence[float]) -> str:
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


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
        cluster = stack.enter_context(Cluster(ClusterSpec(Topology.star(3, 1)), folder, adapter=adapter))
        leader_name = eventually(cluster.leader, "a leader", PATIENCE_S)
        behind = next(node for node in cluster.topology.node_names() if node != leader_name)
        leader = stack.enter_context(
            contextlib.closing(EtcdApi(Endpoint(client_address(cluster, leader_name)), PATIENCE_S))
        )
        leader.put_many("large", "x" * 1_000_000, megabytes, at_once=1)

        for number in range(rounds):
            if number:
                time.sleep(COMPACTION_PAUSE_S)
            baseline = time_snapshot(cluster, leader, behind, ())
            for rule in RULES:
                time.sleep(COMPACTION_PAUSE_S)
                ratios[rule].append(time_snapshot(cluster, leader, behind, (rule,)) / baseline)

    for rule, of_rule in ratios.items():
        print(f"snapshot of {megabytes} MB with `{rule}` over none: {summarize(of_rule)}")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.message_rules", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--megabytes", type=int, default=300, help="of the snapshot")
    options = parser.parse_args()

    sandbox.enter()
    compare_snapshots(options.rounds, options.megabytes)


if __name__ == "__main__":
    main()
