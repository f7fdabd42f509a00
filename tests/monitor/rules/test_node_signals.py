"""Rules that kill and pause nodes: what is signalled, and who is told."""

from __future__ import annotations

import errno
import os
import select
import signal
import subprocess
import threading
from collections.abc import Iterator

import psutil
import pytest

from raftmon.monitor.rules import node_signals
from raftmon.monitor.rules.actions.kinds import Freeze, Kill, Pause
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import parse_rule, ruleset_from_items, write_rule
from raftmon.monitor.rules.node_signals import NodeAct, NodeSignals, start_ticks
from raftmon.monitor.rules.rule import RuleSet
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from raftmon.setup.util import syscalls
from raftmon.testing import eventually
from tests.monitor.message_rules.bench import Bench
from tests.monitor.raft.wire import chunk, frame, raftpb
from tests.monitor.rules.chains import craft

NAMES = ("n1", "n2", "n3")
PID = 1 << 23  # no real process has so high a pid


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    process = subprocess.Popen(["sleep", "100"], start_new_session=True)
    yield process
    process.kill()
    process.wait()


class Told:
    def __init__(self) -> None:
        self.acts: list[NodeAct] = []
        self.one = threading.Semaphore(0)

    def __call__(self, act: NodeAct) -> None:
        self.acts.append(act)
        self.one.release()


def signals_of(process: subprocess.Popen[bytes], told: Told) -> NodeSignals:
    nodes = NodeSignals(possible=True, on_act=told)
    nodes.know("n1", process.pid, start_ticks(process.pid))
    return nodes


@pytest.mark.parametrize(
    ("default", "chosen", "expected"),
    [
        ("resets", None, ["silent while alive", "reset when dead"]),
        ("silence", None, ["silent while alive"]),
        ("resets", "silence", ["silent while alive"]),
        ("silence", "resets", []),
    ],
)
def test_a_kill_drops_the_nodes_packets_until_its_process_has_ended(sleeper, default, chosen, expected):
    steps = []

    def note(step):
        return lambda node: steps.append(f"{step} {'when dead' if nodes.ended(node) else 'while alive'}")

    told = Told()
    nodes = NodeSignals(possible=True, on_act=told, peers=default, silence=note("silent"), end_silence=note("reset"))
    nodes.know("n1", sleeper.pid, start_ticks(sleeper.pid))
    nodes.kill("n1", "r1", chosen)
    nodes.kill("n1", "r1", chosen)
    nodes.close()

    assert steps == expected
    assert sleeper.wait(10) == -signal.SIGKILL
    assert told.acts[0].peers == (chosen or default)


def test_a_node_is_killed_and_that_is_told(sleeper: subprocess.Popen[bytes]) -> None:
    told = Told()
    nodes = signals_of(sleeper, told)
    assert nodes.act(Kill("n1"), "n1", "r1", 5)
    assert sleeper.wait(5) == -signal.SIGKILL
    assert told.one.acquire(timeout=5)
    assert (told.acts[0].node, told.acts[0].what, told.acts[0].rule, told.acts[0].packet_ns) == (
        "n1",
        "killed",
        "r1",
        5,
    )
    assert not nodes.act(Kill("n1"), "n1", "r1", 6)
    assert not nodes.act(Kill("n2"), "n2", "r1", 6)
    nodes.close()


class Awake:
    """Whoever lets nodes go on, while ``open``."""

    def __init__(self) -> None:
        self.open, self.stops = True, list[tuple[str, int]]()

    def report_stop(self, rule: str, packet_ns: int, done_ns: int) -> None:
        assert done_ns > packet_ns
        self.stops.append((rule, packet_ns))


def test_all_nodes_are_stopped_for_somebody_who_lets_them_go_on(sleeper: subprocess.Popen[bytes]) -> None:
    told, keeper = Told(), Awake()
    nodes = signals_of(sleeper, told)
    rule = parse_rule("MsgVote freeze", NAMES)
    assert write_rule(rule) == "MsgVote freeze count 1"
    with pytest.raises(InputError, match="only raftmon step can resume them"):
        nodes.check(RuleSet((rule,)))
    assert not nodes.act(Freeze(), "all nodes", "r1", 5)
    nodes.keeper = keeper
    nodes.check(RuleSet((rule,)))
    assert nodes.act(Freeze(), "all nodes", "r1", 5)
    assert keeper.stops == [("r1", 5)]
    assert eventually(lambda: psutil.Process(sleeper.pid).status() == psutil.STATUS_STOPPED, "a stopped process")
    keeper.open = False
    assert not nodes.act(Freeze(), "all nodes", "r1", 6)
    nodes.close()


def test_a_paused_node_is_resumed_after_its_time(sleeper: subprocess.Popen[bytes]) -> None:
    told = Told()
    nodes = signals_of(sleeper, told)
    assert nodes.act(Pause("n1", 20), "n1", "r1", 5)
    assert all(told.one.acquire(timeout=5) for _ in range(2))
    assert [act.what for act in told.acts] == ["paused", "resumed"]
    assert psutil.Process(sleeper.pid).status() != psutil.STATUS_STOPPED
    nodes.close()


def test_a_pid_of_another_process_is_refused(sleeper: subprocess.Popen[bytes]) -> None:
    nodes = NodeSignals(possible=True, on_act=Told())
    with pytest.raises(InputError, match="another process"):
        nodes.know("n1", sleeper.pid, start_ticks(sleeper.pid) - 1)


def test_where_nobody_tells_the_pids_such_rules_are_refused() -> None:
    engine = RuleEngine([Link("n1", "n2")], "seed", 0, nodes=NodeSignals(possible=False, on_act=Told()))
    with pytest.raises(InputError, match="did not start the nodes"):
        engine.load(ruleset_from_items(["kill n1"], NAMES), 0)


class Noted(NodeSignals):
    """Notes what it is asked to do."""

    def __init__(self) -> None:
        super().__init__(possible=True, on_act=Told())
        self.asked: list[tuple[str, str, str]] = []

    def act(self, action: Kill | Pause, node: str, rule: str, packet_ns: int) -> bool:
        self.asked.append((type(action).__name__, node, rule))
        return True


@pytest.mark.parametrize(
    ("line", "asked"),
    [
        ("a: n1->n2 kill target", [("Kill", "n2", "a")]),
        ("a: n1->n2 kill source count 2", [("Kill", "n1", "a")] * 2),
        ("a: pause n3 2s", [("Pause", "n3", "a")]),
        ("n2->n1 kill n1", []),
    ],
)
def test_a_rule_on_packets_acts_once_unless_it_says_how_often(line: str, asked: list[tuple[str, str, str]]) -> None:
    nodes = Noted()
    engine = RuleEngine([Link("n1", "n2")], "seed", 0, nodes=nodes)
    engine.load(ruleset_from_items([line], NAMES), 0)
    for _ in range(3):
        if (chain := engine.chain(0)) is not None:
            chain(craft(Link("n1", "n2")), 1)
    assert nodes.asked == asked


def test_a_rule_on_messages_acts_and_the_message_passes() -> None:
    bench = Bench("MsgVote and term > 3 kill source").stream()
    bench.stage.nodes = nodes = Noted()
    for term in (3, 4, 5):
        assert bench.kind(bench.send(chunk(frame(raftpb(5, term=term))))) == "as it came"
    assert nodes.asked == [("Kill", "n1", "r1")]


@pytest.mark.parametrize("line", ["kill n3", "n1->n2 MsgApp kill source", "pause leader 2s", "pause n1 20%"])
def test_such_rules_are_written_in_one_line_and_read_back(line: str) -> None:
    rule = parse_rule(line, NAMES)
    assert parse_rule(write_rule(rule), NAMES) == rule


@pytest.mark.parametrize("line", ["kill *", "kill n1,n2", "kill n9", "pause n1 0ms"])
def test_a_rule_on_no_single_node_is_refused(line: str) -> None:
    with pytest.raises(InputError):
        parse_rule(line, NAMES)


class FakeKernel:
    """Records signals instead of sending them. A pidfd is a pipe, whose other end is in ``pipes``."""

    def __init__(self):
        self.pipes = []
        self.signals = []
        self.has_group_signals = True
        self.is_process_alive = True

    def pidfd_open(self, _pid):
        pidfd, pipe = os.pipe()
        self.pipes.append(pipe)
        return pidfd

    def pidfd_send_signal(self, _pidfd, number, flags=0):
        if flags and not self.has_group_signals:
            raise OSError(errno.EINVAL, "unknown flag")
        if not self.is_process_alive:
            raise ProcessLookupError
        if number:
            self.signals.append(number)

    def count_open_pidfds(self):
        poll = select.poll()
        for pipe in self.pipes:
            poll.register(pipe, select.POLLERR)
        return len(self.pipes) - len(poll.poll(0))


@pytest.fixture
def kernel(monkeypatch):
    kernel = FakeKernel()
    monkeypatch.setattr(syscalls, "pidfd_open", kernel.pidfd_open)
    monkeypatch.setattr(syscalls, "pidfd_send_signal", kernel.pidfd_send_signal)
    monkeypatch.setattr(os, "killpg", lambda _pid, number: kernel.signals.append(number))
    monkeypatch.setattr(node_signals, "start_ticks", lambda _pid: 0)
    yield kernel
    for pipe in kernel.pipes:
        os.close(pipe)


@pytest.fixture
def nodes(kernel):
    nodes = NodeSignals(possible=True, on_act=Told())
    nodes.know("n1", PID, 0)
    yield nodes
    nodes.close()


def list_standing(nodes):
    return [(pid, act.what) for pid, act in nodes.take_acts().standing]


@pytest.mark.parametrize("has_group_signals", [True, False])
def test_old_and_new_kernels_signal_only_a_living_process(kernel, nodes, has_group_signals):
    kernel.has_group_signals = has_group_signals
    assert nodes.act(Pause("n1"), "n1", "r1", 5)

    kernel.is_process_alive = False
    assert not nodes.act(Kill("n1"), "n1", "r1", 6)

    assert kernel.signals == [signal.SIGSTOP]
    assert [act.what for act in nodes.acts] == ["paused"]


def test_many_pauses_displace_neither_a_kill_nor_their_own_beginning(nodes):
    nodes.act(Kill("n1"), "n1", "once", 0)
    for packet_ns in range(1, 1201):
        nodes.act(Pause("n1"), "n1", "early", packet_ns)
    for packet_ns in range(1201, 1301):
        nodes.act(Pause("n1"), "n1", "late", packet_ns)

    assert [act.packet_ns for act in nodes.summarize_acts()] == [0, 1, 1200, 1201, *range(1251, 1301)]


def test_a_series_that_goes_on_outlasts_those_of_many_other_rules(nodes):
    for number in range(300):
        nodes.act(Pause("n1"), "n1", "lasting", number)
        nodes.act(Pause("n1"), "n1", f"r{number}", number)

    first, *others = nodes.summarize_acts()
    assert (first.rule, first.packet_ns) == ("lasting", 0)
    assert [act.packet_ns for act in others if act.rule != "lasting"] == list(range(101, 300))


def test_a_kill_stands_until_the_node_has_another_process(nodes):
    nodes.act(Pause("n1"), "n1", "r1", 5)
    assert list_standing(nodes) == [(PID, "paused")]

    nodes.kill("n1", "mine")
    nodes.act(Pause("n1"), "n1", "r1", 6)
    nodes.know("n1", PID, 0)
    assert list_standing(nodes) == [(PID, "killed")]

    nodes.know("n1", PID + 1, 0)
    assert list_standing(nodes) == []


def test_each_signal_is_taken_once_in_batches_of_a_thousand(nodes):
    for packet_ns in range(1001):
        nodes.act(Pause("n1"), "n1", "r1", packet_ns)

    first, second = nodes.take_acts(), nodes.take_acts()

    assert ([act.packet_ns for act in first.acts], first.has_more) == (list(range(1000)), True)
    assert ([act.packet_ns for act in second.acts], second.has_more) == ([1000], False)


def test_a_freeze_is_reported_for_all_nodes_together(nodes):
    nodes.keeper = Awake()
    nodes.act(Freeze(), "all nodes", "r1", 5)

    batch = nodes.take_acts()

    assert ([(act.node, act.what) for act in batch.acts], batch.standing) == ([("all nodes", "frozen")], [])


@pytest.mark.parametrize(("pid", "signals"), [(PID, [signal.SIGSTOP, signal.SIGCONT]), (PID + 1, [signal.SIGSTOP])])
def test_the_end_of_a_pause_resumes_only_the_process_that_was_paused(kernel, nodes, monkeypatch, pid, signals):
    timers = []
    monkeypatch.setattr(threading.Timer, "start", lambda timer: timers.append(timer))
    nodes.act(Pause("n1", 2000), "n1", "r1", 5)
    nodes.know("n1", pid, 0)

    (timer,) = timers
    timer.function(*timer.args)

    assert (timer.interval, timer.daemon) == (2, True)
    assert kernel.signals == signals


def test_no_pidfd_is_leaked(kernel, nodes):
    nodes.know("n1", PID + 1, 0)
    with pytest.raises(InputError, match="another process"):
        nodes.know("n1", PID, 1)
    assert kernel.count_open_pidfds() == 1

    nodes.close()

    assert kernel.count_open_pidfds() == 0
    with pytest.raises(InputError, match="available: none"):
        nodes.kill("n1", "mine")


def test_a_node_has_ended_when_its_process_has(sleeper):
    nodes = signals_of(sleeper, Told())
    assert not nodes.ended("n1")

    sleeper.kill()
    sleeper.wait()

    assert (nodes.ended("n1"), nodes.ended("n2")) == (True, False)
    nodes.close()
