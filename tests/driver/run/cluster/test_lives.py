"""The reported crashes equal the real ones, whoever else kills, pauses and starts nodes, and whoever asks meanwhile.

The processes, the signals, the cluster and the monitor's ``NodeSignals`` are real. Only the network is left out.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from dataclasses import asdict
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import psutil
import pytest

from raftmon.adapters.base import NodeCommand
from raftmon.driver.run.cluster.holds import Holder
from raftmon.driver.run.faults.holding_target import HoldingTarget
from raftmon.driver.run.faults.nodes import KillFault, PauseFault
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.monitor.rules import node_signals
from raftmon.monitor.rules.actions.kinds import Kill, Pause
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import until
from tests.driver.run.cluster.simulation import leave_hosts_alone

SERVER = ["sleep", "600"]
CRASH = signal.SIGUSR1  # it leaves no core file
QUERIES = ("acts", "alive", "crashes", "list_exits", "restarted")


@pytest.fixture(autouse=True)
def no_namespaces(monkeypatch):
    leave_hosts_alone(monkeypatch)


class Game:
    """A cluster, the moves on its nodes, and what has really happened."""

    def __init__(self, folder, beside=None):
        self.crashed = []
        self.signals_of_rules = 0
        self.killed_by_rules = set()
        self.signals = node_signals.NodeSignals(possible=True, on_act=lambda _act: None)
        self._pids = {}

        adapter = SimpleNamespace(name="sleep", command=lambda *_: NodeCommand(SERVER, "data", beside=beside or {}))
        self.cluster = ObservedCluster(ClusterSpec(Topology.star(3)), RunFolder(folder), adapter=adapter)
        self.cluster.network = SimpleNamespace(popen=lambda _host, argv, **how: subprocess.Popen(argv, **how))
        self.cluster.monitor = SimpleNamespace(
            node=self._know,
            keep_paused=lambda node, on: self.signals.keep_paused(node, on=on),
            take_acts=lambda: asdict(self.signals.take_acts()),
            add_all=lambda *_: [],
        )
        self.cluster._make_nodes()
        for node in self.cluster.node_processes:
            self.cluster.start(node)

    def _know(self, node, pid, started):
        self._pids[node] = pid
        self.killed_by_rules.discard(node)
        self.signals.know(node, pid, started)

    def close(self):
        self.cluster._stop_nodes()
        self.signals.close()

    def runs(self, node):
        """Ask the kernel, so that the cluster learns nothing."""
        return not self.signals.ended(node)

    def _await_end(self, node):
        assert until(lambda: not self.runs(node), 30, 0.001)

    def crash(self, node):
        if self.runs(node):
            os.kill(self._pids[node], CRASH)
            os.kill(self._pids[node], signal.SIGCONT)
            self._await_end(node)
            self.crashed.append(node)

    def kill_by_rule(self, node):
        if self.runs(node):
            self.killed_by_rules.add(node)
        self.signals_of_rules += self.signals.act(Kill(node), node, "r1", 0)
        self._await_end(node)

    def pause_by_rule(self, node):
        for _ in range(150):
            self.signals_of_rules += self.signals.act(Pause(node), node, "r2", 0)

    def inject_kill(self, node):
        self._inject(KillFault("kill", node))

    def inject_pause(self, node):
        if self.runs(node):
            self._inject(PauseFault("pause", node))

    def _inject(self, fault):
        target = HoldingTarget(self.cluster, Holder("f1"))
        fault.start(target, Random(0))
        fault.stop(target)

    def stop(self, node):
        self.cluster.stop(node, grace_s=0.01)

    def wipe(self, node):
        self.cluster.start_fresh(node, list(self._pids))

    def revive(self, _node):
        expected = self.killed_by_rules | set(filter(self.runs, self._pids))
        self.cluster.revive()
        assert set(filter(self.runs, self._pids)) == expected


@pytest.fixture
def game(tmp_path):
    with contextlib.closing(Game(tmp_path)) as game:
        yield game


@pytest.mark.parametrize(("seed", "query_share"), [(1, 0.0), (1, 1.0), (2, 0.2)])
def test_the_reported_crashes_are_the_real_ones_whatever_is_asked(game, seed, query_share):
    cluster = game.cluster
    moves = [game.kill_by_rule, game.inject_kill, game.inject_pause, game.stop, game.wipe, game.revive]
    moves += [cluster.kill, cluster.pause, cluster.resume, *[game.crash, game.pause_by_rule, cluster.start] * 2]
    random = Random(seed)
    curiosity = Random(seed)
    described = []

    for _ in range(150):
        random.choice(moves)(random.choice(["n1", "n2", "n3"]))
        answers = {query: getattr(cluster, query)() for query in QUERIES if curiosity.random() < query_share}
        described += answers.get("acts", [])

    assert len(described + cluster.acts()) == game.signals_of_rules > 1000
    assert len(game.crashed) > 3
    assert sorted(crash.node for crash in cluster.crashes()) == sorted(game.crashed)
    assert sorted(node for node, _ in cluster.take_deaths()) == sorted(game.crashed)
    assert cluster.deaths() == []


def test_a_node_that_a_rule_killed_is_started_once_for_each_request(game):
    game.kill_by_rule("n1")
    game.kill_by_rule("n2")
    assert game.cluster.start_requested() == []
    with pytest.raises(InputError, match="available: n1, n2"):
        game.signals.request_start("n3")

    game.signals.request_start("n1")
    assert game.cluster.start_requested() == ["n1"]
    game.kill_by_rule("n1")
    assert game.cluster.start_requested() == []

    game.signals.request_start()
    assert game.cluster.start_requested() == ["n1", "n2"]
    assert sorted(game.cluster.alive()) == ["n1", "n2", "n3"]


def test_the_kill_of_an_earlier_process_excuses_no_crash(game):
    game.kill_by_rule("n1")
    game.cluster.start("n1")
    assert "n1 killed by rule r1" in game.cluster.acts()[0]
    game.crash("n1")
    assert [(row.node, row.exit_code) for row in game.cluster.list_exits()] == [("n1", -CRASH)]

    game.cluster.start("n1")
    assert [row.stayed_down for row in game.cluster.list_exits()] == [False]
    assert len(game.cluster.crashes()) == 1


def test_a_kill_that_comes_too_late_excuses_no_crash(game):
    game.crash("n1")
    game.kill_by_rule("n1")
    game.cluster.revive()
    game.cluster.kill("n1")
    assert [row.node for row in game.cluster.list_exits()] == ["n1"]


def test_a_kill_is_known_after_more_signals_than_the_monitor_keeps(tmp_path, monkeypatch):
    monkeypatch.setattr(node_signals, "MAX_UNTAKEN_ACTS", 10)
    with contextlib.closing(Game(tmp_path)) as game:
        game.kill_by_rule("n1")
        game.pause_by_rule("n1")
        game.pause_by_rule("n2")
        assert game.cluster.deaths() == []


def test_reviving_ends_the_pauses_of_rules_only(game):
    game.pause_by_rule("n1")
    game.pause_by_rule("n2")
    game.cluster.resume("n2")
    game.cluster.pause("n2")
    game.cluster.revive()
    assert (game.cluster.stopped("n1"), game.cluster.stopped("n2")) == (False, True)


@pytest.fixture
def begin_timed_pause(game, monkeypatch):
    """Return a function that lets a rule pause n1 for a time, and returns the function that ends this time."""

    def pause():
        with monkeypatch.context() as patch:
            patch.setattr(node_signals.threading, "Timer", timer := Mock())
            game.signals.act(Pause("n1", 100), "n1", "r2", 0)
        _, resume, arguments = timer.call_args.args
        return lambda: resume(*arguments)

    return pause


@pytest.mark.parametrize("is_rule_first", [True, False])
def test_the_end_of_a_rules_pause_leaves_a_node_to_the_fault_that_holds_it(game, begin_timed_pause, is_rule_first):
    fault = HoldingTarget(game.cluster, Holder("f1"))
    end_rule = begin_timed_pause() if is_rule_first else None
    fault.pause("n1")
    (end_rule or begin_timed_pause())()
    assert [act.what for act in game.signals.acts] == ["paused"]
    assert game.cluster.stopped("n1")

    fault.resume("n1")
    assert not game.cluster.stopped("n1")


@pytest.mark.parametrize("requested", [None, "n1"], ids=["ctl heal", "ctl start"])
def test_a_users_request_leaves_a_paused_node_to_the_fault_that_holds_it(game, requested):
    fault = HoldingTarget(game.cluster, Holder("f1"))
    fault.pause("n1")
    game.pause_by_rule("n1")
    game.signals.request_start(requested)
    assert game.cluster.stopped("n1")
    fault.resume("n1")
    assert not game.cluster.stopped("n1")

    game.pause_by_rule("n1")
    game.signals.request_start(requested)
    assert not game.cluster.stopped("n1")


def test_a_rules_pause_that_outlasts_a_fault_still_ends(game, begin_timed_pause):
    fault = HoldingTarget(game.cluster, Holder("f1"))
    fault.pause("n1")
    end_rule = begin_timed_pause()
    fault.resume("n1")
    assert game.cluster.stopped("n1")

    end_rule()
    assert not game.cluster.stopped("n1")


def test_a_crash_has_its_own_time_and_not_that_of_the_question(game):
    (life,) = game.cluster.lives._lives["n1"]
    game.crash("n1")
    assert until(lambda: life.ended_ns is not None, 30)
    asked_ns = time.monotonic_ns()
    assert game.cluster.crashes()[0].at_ns < asked_ns


def test_a_program_beside_the_server_crashes_unless_a_rule_kills_its_node(tmp_path):
    with contextlib.closing(Game(tmp_path, beside={"sentinel": SERVER})) as game:
        sentinels = [psutil.Process(game.cluster.processes(node)[1]) for node in ("n1", "n2")]
        sentinels[0].send_signal(CRASH)
        game.kill_by_rule("n2")
        assert until(lambda: all(sentinel.status() == psutil.STATUS_ZOMBIE for sentinel in sentinels), 30)
        assert [crash.program for crash in game.cluster.crashes()] == ["sentinel of n1"]
        assert len(game.cluster.deaths()) == 1


def test_a_dead_monitor_ends_whoever_waits(game, monkeypatch):
    game.cluster.check_alive()
    monkeypatch.setattr(game.cluster._monitor_process, "why_died", lambda _error: "the monitor was killed")
    with pytest.raises(RaftmonError, match="the monitor was killed"):
        game.cluster.wait_ready(1.0)
