"""Wherever a user's code fails, and however, its own rule is named, and the other rules keep acting."""

import bdb
import queue
import re
import threading

import orjson
import pytest

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.queue.delivery import TaskPool
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.guard import BREAKPOINT_ADVICE, Guard, UserCodeError, describe_error
from raftmon.monitor.rules.language import parse_rule, ruleset_from_items
from raftmon.monitor.rules.node_signals import NodeSignals
from raftmon.monitor.rules.rule import RuleCounters
from raftmon.monitor.rules.scripts import Scripts
from raftmon.monitor.rules.watchdog import Watchdog
from raftmon.setup.errors import InputError
from raftmon.testing import replay
from tests.monitor.message_rules.bench import LINKS, LOST, NAMES, PASSES, Bench
from tests.monitor.raft.wire import chunk, frame, raftpb

VOTE = raftpb(5)
HEARTBEAT = raftpb(8)
HEAD = """
import sys, time
from raftmon.rules import *

def configure(context):
    global run
    run = context

def packet(view): pass
"""
PLACES = {
    "packet": "def packet(view): return fail(kill)",
    "message": "def message(view): return fail(kill)",
    "task": "task = Task('job', lambda: fail(run.kill))\n"
    "def packet(view): return None if task.started else work(task, hold=True)",
    "configure": "def configure(context): fail(context.kill)",
    "started": "def started(): fail(run.kill)",
    "done": "def done(): fail(run.kill)",
}
FAILURES = {
    "raises": ("1 / 0", "ZeroDivisionError"),
    "exits": ("sys.exit(3)", "SystemExit"),
    "raises a lone surrogate": ("raise ValueError('a\\ud800')", "ValueError: a\\ud800"),
    "hangs": ("time.sleep(30)", "within 0.05 s"),
    "names a role": ("return act('leader')", "'leader'"),
    "names an unknown node": ("return act('n9')", "'n9'"),
}


class GuardedBench(Bench):
    """A monitor's engine, scripts and tasks around one guard. ``reports`` has all that the user is told."""

    def __init__(self, folder, text, *, limit_s=60.0, strict=False):
        super().__init__()
        self.reports = []
        self.guard = Guard(
            strict=strict,
            on_error=lambda rule, text: self.reports.append(f"{rule}: {text}"),
            on_warning=self.reports.append,
            watchdog=Watchdog(limit_s),
        )
        self.engine = RuleEngine(LINKS, "seed", 0, message_stage=self.stage, guard=self.guard)
        self._path = folder / "mine.py"
        self._path.write_text(text)
        self._ended_tasks = queue.SimpleQueue()
        self._tasks = TaskPool(self._ended_tasks.put, limit_s)
        self._tasks.on_failure = self.engine.count_task_failure

    def load_file(self):
        nodes = NodeSignals(possible=True, on_act=print)
        scripts = Scripts([self._path], names=NAMES, kill=nodes.kill, guard=self.guard)
        self.engine.load(scripts.apply(ruleset_from_items(["other: MsgHeartbeat drop"], NAMES)), 0)
        return scripts

    def run_task(self, task, *, hangs):
        self._tasks.start(task, 0)
        self._tasks.close()
        if hangs:
            self._tasks.give_up(task.deadline_ns)
        else:
            self._tasks.finish(self._ended_tasks.get())


def play_failure(folder, place, failure, *, strict=False):
    """Take a rules file through its life, and return the bench. Only code that is meant to hang has a short limit."""
    hangs = failure == "hangs"
    text = f"{HEAD}\ndef fail(act): {FAILURES[failure][0]}\n{PLACES[place]}\n"
    if place == "message":
        text += "del packet\n"
    bench = GuardedBench(folder, text, limit_s=0.05 if hangs else 60.0, strict=strict)
    if hangs and place in ("packet", "message"):
        bench.guard.watchdog.start()

    try:
        if place == "configure":
            bench.guard.hook_limit_s = bench.guard.watchdog.limit_s
        scripts = bench.load_file()
        bench.guard.hook_limit_s = bench.guard.watchdog.limit_s
        scripts.started()
        if task := bench.stream().send(chunk(frame(VOTE))).task:
            bench.run_task(task, hangs=hangs)
        scripts.done()
    finally:
        bench.guard.watchdog.stop()
    return bench


@pytest.mark.parametrize("failure", FAILURES)
@pytest.mark.parametrize("place", [place for place in PLACES if place != "configure"])
def test_a_failure_names_its_rule_and_another_rule_keeps_acting(tmp_path, place, failure):
    bench = play_failure(tmp_path, place, failure)

    assert [bench.play(HEARTBEAT), bench.play(VOTE)] == [LOST, PASSES]
    (report,) = bench.reports
    assert "mine" in report.splitlines()[0]
    assert FAILURES[failure][1] in report

    counts, failed_hooks = orjson.loads(orjson.dumps([bench.engine.stats(), bench.guard.failed_hooks]))
    assert counts["mine"]["errors"] or failed_hooks["mine"].startswith(f"{place}(): ")
    assert not counts["other"]["errors"]


@pytest.mark.parametrize("place", ["packet", "message", "task"])
@pytest.mark.parametrize("failure", ["raises", "names a role"])
def test_a_failure_points_to_no_file_but_the_users(tmp_path, place, failure):
    first_error = play_failure(tmp_path, place, failure).engine.stats()["mine"]["first_error"]

    is_in_traceback = failure == "raises" or place == "task"  # a returned action is checked after the call
    assert re.findall(r"\((\w+\.py):\d+\)", first_error) == (["mine.py"] if is_in_traceback else [])


@pytest.mark.parametrize("failure", FAILURES)
def test_a_file_whose_configure_fails_is_refused(tmp_path, failure):
    with pytest.raises(InputError, match=r"mine\.py") as refusal:
        play_failure(tmp_path, "configure", failure)
    assert FAILURES[failure][1] in str(refusal.value)


@pytest.mark.parametrize("failure", ["raises", "hangs"])
@pytest.mark.parametrize("place", ["packet", "message", "task", "started"])
def test_a_failure_ends_a_strict_run(tmp_path, place, failure):
    with pytest.raises(UserCodeError, match=r"^(rule|started\(\) of) mine"):
        play_failure(tmp_path, place, failure, strict=True)


def test_a_rule_that_hung_is_not_called_on_another_link(tmp_path):
    bench = play_failure(tmp_path, "packet", "hangs")
    bench.engine.chain(1)(bench.wire.packet("client", b""), bench.now_ns)

    assert bench.guard.hung == ["mine"]
    assert bench.engine.stats()["mine"]["errors"] == 1
    assert bench.engine.stats()["mine"]["packets"] == 1


def test_a_replay_whose_trigger_names_an_unknown_node_is_an_error_of_its_rule(tmp_path):
    bench = GuardedBench(tmp_path, f"{HEAD}\ndef message(view): return replay('MsgSnap -> n9')")
    bench.load_file()
    bench.stream().play(VOTE)
    assert "n9" in bench.engine.stats()["mine.message"]["first_error"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "warns"),
    [
        ("ip.ttl = 3", True),
        ("ip.payload.window = 3; return accept()", True),
        ("ip.ttl = 3; return view.scapy()", True),
        ("ip.ttl = 3; return ip", False),
        ("ip.ttl = 3; return drop()", False),
        ("ip.summary()", False),
    ],
)
def test_a_scapy_packet_that_is_changed_but_not_returned_gives_one_warning(tmp_path, code, warns):
    bench = GuardedBench(tmp_path, f"{HEAD}\ndef packet(view): ip = view.scapy(); {code}")
    bench.load_file()
    bench.stream()
    assert ["rule mine changed a packet" in report for report in bench.reports] == [True] * warns


@pytest.mark.parametrize(("hook", "sample"), [("packet", "bytes 9"), ("message", "MsgApp")])
@pytest.mark.parametrize(("line", "dropped"), [("pass", [True, False]), ("match = 'n2->n3'", [False, True])])
@pytest.mark.parametrize("ending", ["", "addons = [A()]"])
def test_a_class_has_the_match_of_its_file_unless_it_has_its_own(tmp_path, hook, sample, line, dropped, ending):
    path = tmp_path / "mine.py"
    path.write_text(
        "from raftmon.rules import drop\nmatch = 'n1->n2'\n"
        f"class A:\n    {line}\n    def {hook}(self, view): return drop()\n{ending}"
    )
    assert [outcome.dropped for outcome in replay(path, [f"n1->n2 {sample}", f"n2->n3 {sample}"])] == dropped


@pytest.mark.parametrize(("hook", "match"), [("packet", "MsgApp"), ("message", "port 2380")])
def test_a_match_of_a_file_that_cannot_apply_to_a_class_gives_a_warning(tmp_path, hook, match):
    bench = GuardedBench(tmp_path, f"match = {match!r}\nclass A:\n    def {hook}(self, view): pass")
    bench.load_file()
    assert "rule mine.A ignores its file's match" in bench.guard.warnings[0]


def test_ctrl_c_is_no_failure_of_a_rule():
    def interrupt(*_arguments):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        Guard().call(RuleCounters(parse_rule("drop"), 0), interrupt, None)
    with pytest.raises(KeyboardInterrupt):
        Guard().call_hook("mine", "done", interrupt)


def test_twenty_warnings_are_kept_and_each_is_shown_once():
    shown = []
    guard = Guard(on_warning=shown.append)
    sentences = [f"warning {number}" for number in range(30)]

    for sentence in sentences:
        guard.warn(sentence)
        guard.warn(sentence)

    assert guard.warnings == shown == sentences[:20]


class UnprintableError(Exception):
    def __str__(self):
        raise ValueError


def test_any_exception_has_a_short_description():
    assert describe_error(UnprintableError()) == "UnprintableError"
    assert describe_error(bdb.BdbQuit()) == BREAKPOINT_ADVICE
    assert len(describe_error(ValueError("x" * 1000))) == 300


@pytest.mark.parametrize(("limit_s", "stays"), [(None, True), (60.0, False)])
def test_only_a_hook_with_a_limit_leaves_the_thread_of_its_caller(limit_s, stays):
    guard = Guard()
    guard.hook_limit_s = limit_s
    threads = []
    caller = threading.Thread(
        target=guard.limit_hook, args=("done", lambda: threads.append(threading.current_thread()))
    )
    caller.start()
    caller.join()

    assert [thread is caller for thread in threads] == [stays]


@pytest.mark.parametrize(("code", "loads"), [("view.scapy()", True), ("view.size", False)])
def test_scapy_is_loaded_with_a_file_that_uses_it_so_that_no_packet_waits(tmp_path, monkeypatch, code, loads):
    views = []
    monkeypatch.setattr(PacketView, "scapy", lambda view: views.append(view))
    GuardedBench(tmp_path, f"def packet(view): {code}").load_file()

    assert bool(views) == loads
