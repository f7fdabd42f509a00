"""Checks of each action on appends by what their receivers do, for any system.

A write is acknowledged only after a follower has received it. A follower responds to each append that it gets, and
takes over a later term.
"""

from __future__ import annotations

import contextlib
import random
import sqlite3
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from raftmon.adapters.registry import system, with_server
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.control.client import MonitorClient, wait_until_ready
from raftmon.monitor.raft.database.store import open_store
from raftmon.testing import Definite, Indefinite, eventually
from tests.support.command_line import command_line

PATIENCE_S = 60
WRITE_TIMEOUT_S = 15
BLOCKED_S = 3  # how long a write must remain without an acknowledgement
LONG_POLL_S = 3
DELAY_MS = 400
COPIES = 8
LATER_TERM = 1000
VALUE_BYTES = {"small": 10, "large": 300_000}
RULE = "tested"


@dataclass(frozen=True)
class Case:
    """``mode`` is run or attach, ``added`` is start or later, ``size`` is small or large."""

    system: str
    action: str
    mode: str
    added: str
    size: str

    def __str__(self) -> str:
        return f"{self.system}-{self.action}-{self.mode}-{self.added}-{self.size}"


@dataclass
class Experiment:
    """A cluster with the rules of a case in force."""

    cluster: Cluster
    monitor: MonitorClient
    recording: Path
    value_bytes: int

    def write(self, timeout_s: float = WRITE_TIMEOUT_S) -> float | None:
        """Write a value. Only the first is large, so that retries on a busy machine build no backlog."""
        value_bytes = self.value_bytes
        self.value_bytes = VALUE_BYTES["small"]
        return write(self.cluster, value_bytes, timeout_s)

    def query(self, sql: str) -> int:
        """Return the single number that a query of the recording yields, or 0."""
        with contextlib.suppress(sqlite3.OperationalError), contextlib.closing(open_store(self.recording)) as store:
            return store.execute(sql).fetchone()[0] or 0
        return 0


def write(cluster: Cluster, value_bytes: int, timeout_s: float = WRITE_TIMEOUT_S) -> float | None:
    """Write a value that no codec can compress much. Return the seconds until its acknowledgement, or None."""
    value = random.randbytes(value_bytes // 2).hex()
    node = cluster.topology.host(cluster.leader() or "n1")
    try:
        with contextlib.closing(cluster.adapter.connect(node, timeout_s)) as client:
            began = time.monotonic()
            client.write("x", value)
            return time.monotonic() - began
    except (Definite, Indefinite):
        return None


def check_passes(experiment: Experiment) -> None:
    eventually(experiment.write, "an acknowledged write", PATIENCE_S)


def check_drop(experiment: Experiment) -> None:
    assert experiment.write(BLOCKED_S) is None
    experiment.monitor.remove(RULE)
    check_passes(experiment)


def check_delay(experiment: Experiment) -> None:
    assert eventually(experiment.write, "a delayed write", PATIENCE_S) >= DELAY_MS / 1000


def check_hold(experiment: Experiment) -> None:
    assert experiment.write(BLOCKED_S) is None

    # The rule stays, so only released appends reach a follower.
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(check_passes, experiment)

        def release_all() -> bool:
            if held := experiment.monitor.held():
                experiment.monitor.release(RULE, len(held))
            return writing.done()

        eventually(release_all, "the end of the write", 2 * PATIENCE_S)
        writing.result()


def check_more_responses(experiment: Experiment) -> None:
    """Wait until followers have responded to more appends than the leader has sent."""
    surplus = (
        "SELECT SUM(kind IN ('MsgAppResp', 'MsgHeartbeatResp')) - SUM(kind IN ('MsgApp', 'MsgHeartbeat')) "
        f"FROM messages WHERE time_ns > {time.monotonic_ns()}"
    )

    def has_surplus() -> bool:
        experiment.write()
        return experiment.query(surplus) >= COPIES

    eventually(has_surplus, "responses to the copies", PATIENCE_S)


def check_later_term(experiment: Experiment) -> None:
    """Wait until a node uses the term. The recording has messages as their senders wrote them."""

    def is_adopted() -> bool:
        experiment.write(BLOCKED_S)
        return experiment.query("SELECT MAX(term) FROM messages") >= LATER_TERM

    eventually(is_adopted, "a message of the later term", PATIENCE_S)


ACTIONS: dict[str, tuple[tuple[str, ...], Callable[[Experiment], None]]] = {
    "accept": (("MsgApp accept", "MsgApp hold"), check_passes),
    "drop": (("MsgApp drop",), check_drop),
    "delay": ((f"MsgApp delay {DELAY_MS}ms",), check_delay),
    "hold": (("MsgApp hold",), check_hold),
    "duplicate": ((f"MsgApp entries > 0 duplicate {COPIES}",), check_more_responses),
    "replay": (("MsgApp entries > 0 replay when MsgAppResp",), check_more_responses),
    "rewrite": ((f"MsgApp entries > 0 rewrite term {LATER_TERM} count 2",), check_later_term),
    "forge": ((f"forge MsgHeartbeat term {LATER_TERM}",), check_later_term),
}
"""For each action, its rules and the check of their effect."""


@contextlib.contextmanager
def attach(cluster: Cluster, system_name: str, folder: Path, rules: list[str]) -> Iterator[None]:
    """Run ``raftmon monitor`` on the cluster's router."""
    options = [f"--node={node.name}={node.address}" for node in cluster.topology.nodes]
    options += [f"--rule={rule}" for rule in rules]
    command = command_line("monitor", "--queue", 7, "--system", system_name, "--install", "--record", folder, *options)
    with subprocess.Popen(command) as monitor:
        try:
            yield
        finally:
            monitor.terminate()


def check_case(case: Case, folder: Path) -> None:
    """Start a fresh cluster, so that a later rule finds streams that no rule has followed, and check the action."""
    (first, *others), check = ACTIONS[case.action]
    rules = [f"{RULE}: {first}", *others]
    initial = rules if case.added == "start" else []
    in_run = case.mode == "run"

    # A cluster cannot start without appends, so a run's rules wait for its clock.
    timed_rules = tuple(f"{rule} @0s.." for rule in initial if in_run)
    adapter = system(case.system, with_server(case.system, None, {}))
    spec = ClusterSpec.star(3, adapter=adapter, monitored=in_run, rules=timed_rules, system=case.system)

    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(spec, RunFolder.create(folder, "run"), adapter=adapter))
        eventually(lambda: write(cluster, VALUE_BYTES[case.size]), "a write without a rule", PATIENCE_S)
        cluster.begin_clock(time.monotonic_ns())

        output = cluster.folder.path if in_run else folder / "attached"
        if not in_run:
            stack.enter_context(attach(cluster, case.system, output, initial))
        monitor = stack.enter_context(wait_until_ready(output / "monitor.sock", "test", PATIENCE_S))
        if not initial:
            monitor.add_all(rules)
        if case.system == "kafka":
            time.sleep(LONG_POLL_S)  # the response to a fetch from before the rule cannot be read

        check(Experiment(cluster, monitor, output / "messages.sqlite", VALUE_BYTES[case.size]))

        stats = monitor.stats()
        assert stats["rules"][RULE]["hits"], "the effect has another cause, such as a slow client"
        assert "unable" not in stats["rules"][RULE], "the action took effect, but is reported as failed"
        assert not stats["messages"]["codec_failure"]
