"""How the monitor's process is started, watched and stopped. A shell script takes its place."""

import contextlib
import itertools
import os
import queue
import signal
import subprocess
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftmon.driver.run.cluster import monitor_process
from raftmon.driver.run.cluster.monitor_process import MonitorProcess, RuleLines
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.control.client import MonitorGone, wait_until_ready
from raftmon.monitor.fidelity import DRIVER, MONITOR, Heartbeats
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import until
from tests.driver.run.cluster.leaks import LeakWatch
from tests.support.run_logs import MemoryLog

S = 1_000_000_000


class ScriptedMonitor:
    """``watched`` is the ``MonitorProcess``. Its ``child`` waits for ``proceed``, runs a script, and ends."""

    def __init__(self, folder, monkeypatch):
        self.folder = RunFolder(folder)
        self.log = MemoryLog()
        self.died = threading.Event()
        self.client = Mock(stop=self.proceed)
        self.connect = Mock(return_value=self.client)
        self.cleanup = contextlib.ExitStack()
        monkeypatch.setattr(monitor_process, "start_program", self._start_program)
        monkeypatch.setattr(monitor_process, "wait_until_ready", self.connect)

    def launch(self, script="true", **options):
        self._script = script
        self.watched = MonitorProcess(self.folder, ClusterSpec(Topology.star(3), **options), self.log, self.died.set)
        self.watched.launch(Topology.star(3), "etcd")
        self.cleanup.callback(self.watched.stop)
        return self.watched

    def proceed(self):
        self.child.stdin.close()

    def stop(self):
        self.cleanup.close()

    def _start_program(self, _program, arguments, **options):
        _config, heartbeats, pipe = arguments
        self.heartbeats = Heartbeats(os.dup(int(heartbeats)))
        self.cleanup.callback(self.heartbeats.close)

        script = f"RULE_LINES=/proc/self/fd/{pipe}; read line; {self._script}"
        self.child = subprocess.Popen(["sh", "-c", script], **options | {"stdin": subprocess.PIPE})
        self.cleanup.callback(self.proceed)
        return self.child


@pytest.fixture
def scripted(tmp_path, monkeypatch):
    scripted = ScriptedMonitor(tmp_path, monkeypatch)
    yield scripted
    scripted.stop()


@pytest.mark.parametrize(("record", "decode"), [(True, "etcd"), (False, None)])
def test_the_monitor_starts_with_its_rules_and_gets_those_with_triggers_once_it_is_ready(scripted, record, decode):
    waiting = "when leader changes: n1->n3 drop"

    watched = scripted.launch(rules=("n1->n2 drop", waiting), record=record, codecs=("mine.py",))

    config = scripted.folder.read("monitor-config.json")
    assert (config["rules"], config["codecs"], config["decode"]) == (["n1->n2 drop"], ["mine.py"], decode)
    assert (config["leave_to_kernel"], config["wanted_clients"]) == (True, True)
    assert watched.pid == scripted.child.pid
    watched.wait_until_ready().add_given.assert_called_once_with(waiting)


@pytest.mark.parametrize(
    ("script", "status", "how", "tail"),
    [("echo boom; exit 1", 1, "ended with status 1", "boom"), ("kill -9 $$", -9, "was killed by SIGKILL", "(empty)")],
)
def test_a_death_is_reported_at_once_with_its_reason(scripted, script, status, how, tail):
    watched = scripted.launch(script, scripts=("/x/mine.py",))
    watched.wait_until_ready()
    assert watched.why_died() is None

    scripted.proceed()

    assert scripted.died.wait(30)
    assert scripted.log.events == [("monitor died", {"status": status})]
    assert watched.why_died() == (
        f"the monitor {how} in the middle of the run; from then on the cluster was cut off. "
        f"Your rules run inside it: mine.py. The end of monitor.log: {tail}"
    )


def test_a_monitor_that_has_closed_its_connection_is_awaited_for_its_reason(scripted):
    watched = scripted.launch("sleep 0.05; exit 3")
    watched.wait_until_ready()
    scripted.proceed()

    assert watched.why_died(MonitorGone()).startswith("the monitor ended with status 3")


@pytest.mark.parametrize(
    ("behaviour", "exit_code"),
    [("obeys", 0), ("never ready", -signal.SIGTERM), ("refuses", -signal.SIGTERM), ("ignores", -signal.SIGKILL)],
)
def test_a_stop_uses_the_mildest_means_and_is_no_death(scripted, monkeypatch, behaviour, exit_code):
    watched = scripted.launch()
    if behaviour != "never ready":
        watched.wait_until_ready()
    if behaviour == "refuses":
        scripted.client.stop = Mock(side_effect=MonitorGone())
    if behaviour == "ignores":
        scripted.client.stop = Mock()
        monkeypatch.setattr(monitor_process, "STOP_TIMEOUT_S", 0.0)
        monkeypatch.setattr(monitor_process, "finish_bound_s", lambda _folder: 0.0)

    scripted.stop()

    assert scripted.child.returncode == exit_code
    assert watched.why_died() is None
    assert not scripted.died.is_set()


@pytest.mark.parametrize("is_ready", [False, True])
def test_a_stop_leaves_no_descriptor_and_no_thread(scripted, is_ready):
    leaks = LeakWatch()
    watched = scripted.launch()
    if is_ready:
        watched.wait_until_ready()
    assert not leaks.would_block_exit()

    scripted.stop()

    assert leaks.list_leaks() == []
    assert scripted.client.close.called == is_ready


def test_one_that_never_started_can_be_stopped(tmp_path):
    watched = MonitorProcess(RunFolder(tmp_path), ClusterSpec(Topology.star(3)), MemoryLog())

    watched.show_new_lines()
    watched.stop()

    assert watched.pid is None
    assert watched.why_died() is None


@pytest.mark.parametrize(
    ("script", "kind", "message"),
    [
        ("echo raftmon monitor: no n9; exit 64", InputError, "no n9"),
        ("echo raftmon monitor: no n9; exit 70", RaftmonError, "the monitor ended while it was starting: no n9"),
        ("exit 64", RaftmonError, "the monitor ended while it was starting; its log says why"),
    ],
)
def test_a_monitor_that_does_not_start_is_quoted(scripted, script, kind, message):
    scripted.connect.side_effect = wait_until_ready
    watched = scripted.launch(script)
    scripted.proceed()

    with pytest.raises(kind, match=f"^{message}$"):
        watched.wait_until_ready()

    assert watched.why_died() is None


@pytest.mark.parametrize("is_ready", [False, True])
def test_the_output_of_rules_is_shown_on_request_and_by_itself_once_the_monitor_is_ready(scripted, is_ready):
    lines = queue.SimpleQueue()
    watched = scripted.launch("echo hello > $RULE_LINES")
    watched.show = lines.put
    scripted.proceed()
    scripted.child.wait()

    if is_ready:
        watched.wait_until_ready()
    else:
        watched.show_new_lines()

    assert lines.get(block=is_ready, timeout=10) == "hello"


@pytest.mark.parametrize(
    ("checks_s", "still_s"),
    [([*range(1, 20)], 10.9), ([1, 2, 3, 31, 32, 33, 34], 31.9)],
    ids=["the driver runs", "the driver was stopped too"],
)
def test_a_monitor_without_heartbeats_is_killed(scripted, monkeypatch, checks_s, still_s):
    watched = scripted.launch()
    seconds = itertools.chain(checks_s, itertools.repeat(checks_s[-1]))
    monkeypatch.setattr(monitor_process, "time", SimpleNamespace(monotonic_ns=lambda: next(seconds) * S))
    monkeypatch.setattr(monitor_process, "PERIOD_NS", 1_000_000)
    scripted.heartbeats.cells[MONITOR] = 1 * S

    watched.wait_until_ready()

    assert scripted.died.wait(10)
    assert until(lambda: scripted.heartbeats.cells[DRIVER] == checks_s[-1] * S, 10, 0.001)
    assert scripted.log.events == [("monitor hung", {"still_s": still_s}), ("monitor died", {"status": -9})]
    assert watched.why_died().startswith(f"the monitor had not moved for {still_s:.0f} s")


def test_the_last_output_of_rules_is_shown_before_the_stop_returns(scripted, monkeypatch, request):
    follow = RuleLines.follow
    monkeypatch.setattr(RuleLines, "follow", lambda self: request.addfinalizer(lambda: follow(self)))  # a late thread
    lines = []
    watched = scripted.launch("echo goodbye > $RULE_LINES")
    watched.show = lines.append
    watched.wait_until_ready()

    scripted.stop()

    assert lines == ["goodbye"]
