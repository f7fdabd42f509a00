import contextlib
import os
import signal
import subprocess
import sys

import psutil
import pytest

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.node import NodeProcess, NodeStartError, stands_still
from raftmon.testing import eventually

SAYS_HELLO_AND_WAITS = "import signal; print('hello', flush=True); signal.pause()"
WITH_A_CHILD_THAT_LEFT_THE_GROUP = (
    "import subprocess, sys, signal\n"
    "child = subprocess.Popen([sys.executable, '-c', 'import signal; signal.pause()'], start_new_session=True)\n"
    "print(child.pid, flush=True); signal.pause()"
)
IGNORES_TERM = "import signal; signal.signal(15, signal.SIG_IGN); print('hello', flush=True); signal.pause()"


@pytest.fixture
def make(tmp_path):
    made = []

    def node(program, **options):
        process = NodeProcess("n1", [sys.executable, "-c", program], {}, tmp_path / "n1", **options)
        made.append(process)
        return process

    yield node
    for process in made:
        process.kill()


def said_hello(node):
    return lambda: "hello" in node.log.read_text().splitlines()


def test_a_killed_node_is_dead_when_kill_returns_and_the_signal_is_noted(make):
    node = make(SAYS_HELLO_AND_WAITS)
    node.start()
    pid = node.pid
    node.kill()
    assert not psutil.pid_exists(pid)
    assert (node.alive, node.pid, node.exit_codes) == (False, None, [-signal.SIGKILL])


@pytest.mark.slow
def test_kill_reaches_a_descendant_that_left_the_group(make):
    node = make(WITH_A_CHILD_THAT_LEFT_THE_GROUP)
    node.start()
    node.wait_ready(lambda: node.tail().splitlines()[-1].isdigit(), 10)
    child = psutil.Process(int(node.tail().splitlines()[-1]))
    node.kill()
    assert not child.is_running() or child.status() == psutil.STATUS_ZOMBIE


@pytest.mark.slow
def test_its_last_word_is_of_its_last_life_and_of_a_trace_the_reason(make, tmp_path):
    end = tmp_path / "end"
    node = make(f"print(open({str(end)!r}).read())")
    for said, word in (
        ("panic: no entry\n\ngoroutine 1:\n\tmain.go:5", "panic: no entry"),
        ("throw 1;\n\nTypeError: no entry\n    at main.js:5\n\nNode.js v20.20.2", "TypeError: no entry"),
        ("[1] ERROR Encountered fatal fault\n\tat Main.java:5\n[2] INFO replayed", "[1] ERROR Encountered fatal fault"),
        ("FATAL long ago\n" + "served\n" * 200, "served"),
        ("a\nb", "b"),
        ("", "nothing"),
    ):
        end.write_text(said)
        node.start()
        eventually(lambda: not node.alive, "that it has ended")
        assert node.last_word() == word


def test_each_start_is_marked_in_the_log_and_counted(make):
    node = make(SAYS_HELLO_AND_WAITS)
    node.start()
    node.start()  # it runs: no second life
    assert node.restarts == 0
    node.kill()
    node.start()
    assert node.restarts == 1
    marks = [line for line in node.log.read_text().splitlines() if line.startswith("--- start")]
    assert [mark.split()[2] for mark in marks] == ["1", "2"]


@pytest.mark.slow
def test_pause_stops_the_whole_tree_and_resume_lets_it_go_on(make):
    node = make(WITH_A_CHILD_THAT_LEFT_THE_GROUP)
    node.start()
    node.wait_ready(lambda: node.tail().splitlines()[-1].isdigit(), 10)
    tree = [psutil.Process(node.pid), psutil.Process(int(node.tail().splitlines()[-1]))]
    node.pause()
    assert node.paused
    assert node.alive
    wait_for_states(tree, {psutil.STATUS_STOPPED})
    node.resume()
    wait_for_states(tree, {psutil.STATUS_SLEEPING, psutil.STATUS_RUNNING})
    assert not node.paused


def wait_for_states(tree, states):
    """A signal is delivered asynchronously; the test runner's own timeout bounds this."""
    while not {process.status() for process in tree} <= states:
        pass


def test_stop_ends_even_a_paused_node_that_ignores_sigterm(make):
    node = make(IGNORES_TERM)
    node.start()
    node.wait_ready(said_hello(node), 10)
    node.pause()
    node.stop(grace_s=0.05)
    assert node.exit_codes == [-signal.SIGKILL]


@pytest.mark.slow
@pytest.mark.parametrize("start_new_session", [False, True])
def test_stop_kills_what_an_orphan_in_another_group_has_started_meanwhile(make, start_new_session):
    server = (
        "import signal, subprocess\n"
        f"def start(*_): print(subprocess.Popen(['sleep', '600'], start_new_session={start_new_session}).pid)\n"
        "signal.signal(15, start); print('hello')\n"
        "while True: signal.pause()"
    )
    node = make(f"import subprocess, sys; subprocess.run([sys.executable, '-uc', {server!r}], start_new_session=True)")
    node.start()
    node.wait_ready(said_hello(node), 60)

    node.stop(grace_s=2)

    started = [int(line) for line in node.output().split() if line.isdigit()]
    assert len(started) == 1
    with contextlib.suppress(psutil.NoSuchProcess):
        assert psutil.Process(started[0]).status() == psutil.STATUS_ZOMBIE


def test_stop_lets_a_node_end_by_itself(make):
    node = make(SAYS_HELLO_AND_WAITS)
    node.start()
    node.wait_ready(said_hello(node), 10)
    node.stop()
    assert node.exit_codes == [-signal.SIGTERM]


def test_a_node_that_dies_before_it_is_ready_is_told_with_its_last_words(make):
    node = make("print('no such cluster'); raise SystemExit(3)")
    node.start()
    with pytest.raises(NodeStartError, match=r"n1 ended with exit code 3 before it was ready(.|\n)*no such cluster"):
        node.wait_ready(lambda: False, 10)


@pytest.mark.parametrize(
    ("reason", "heading"),
    [("flag provided but not defined: -x", "Usage:"), ("panic: no space left", "goroutine 1 [running]:")],
)
def test_a_failed_start_quotes_its_reason_from_above_a_long_text(make, reason, heading):
    node = make(f"print({reason!r}, {heading!r}, *range(40), sep=chr(10)); raise SystemExit(2)")
    node.start()
    with pytest.raises(NodeStartError, match=f'before it was ready; its log says "{reason}"'):
        node.wait_ready(lambda: False, 60)


def test_a_node_that_is_never_ready_is_told_after_the_timeout(make):
    node = make(SAYS_HELLO_AND_WAITS, clock=iter(range(0, 1000, 10)).__next__)
    node.start()
    with pytest.raises(NodeStartError, match=r"n1 was not ready after 25 s; see .*docs/troubleshooting\.md"):
        node.wait_ready(lambda: False, 25, poll_s=0)


def test_a_command_that_does_not_exist_is_named(tmp_path):
    node = NodeProcess("n1", ["/nonexistent/etcd"], {}, tmp_path / "n1", subprocess.Popen)
    with pytest.raises(RaftmonError, match="cannot start n1 \\(/nonexistent/etcd\\)"):
        node.start()
    assert not node.alive


def test_the_environment_of_the_command_is_added_to_ours(tmp_path):
    program = "import os; print(os.environ['RAFT'], 'PATH' in os.environ)"
    node = NodeProcess("n1", [sys.executable, "-c", program], {"RAFT": "yes"}, tmp_path)
    node.start()
    while node.alive:
        pass
    assert "yes True" in node.tail()


def test_the_programs_of_a_node_live_stop_and_die_together_and_each_has_its_log(make):
    node = make(SAYS_HELLO_AND_WAITS, beside={"guard": [sys.executable, "-c", SAYS_HELLO_AND_WAITS]})
    node.start()
    node.wait_ready(lambda: "hello" in node.tail() and "hello" in node.tail("guard"), 10)
    first = [psutil.Process(pid) for pid in node.pids]
    assert len(first) == 2
    assert {os.getpgid(one.pid) for one in first} == {node.pid}, "a rule kills a node by its group"
    node.pause()
    wait_for_states(first, {psutil.STATUS_STOPPED})
    node.resume()
    node.kill()
    assert not any(one.is_running() for one in first)
    node.start()
    node.wait_ready(lambda: len(node.pids) == 2, 10)
    assert node.log.with_name("guard.log").read_text().count("--- start") == 2


@pytest.mark.slow
def test_a_program_that_outlived_the_first_one_is_ended_before_the_next_start(make):
    behind = f'{sys.executable} -c "{SAYS_HELLO_AND_WAITS}" & echo $!'
    node = make(SAYS_HELLO_AND_WAITS)
    node.replace(["sh", "-c", f"{behind}; exit 1"], {})
    node.start()
    while node.alive:
        pass
    left = psutil.Process(int(next(line for line in node.tail().splitlines() if line.isdigit())))
    assert left.is_running()
    node.start()
    assert not left.is_running() or left.status() == psutil.STATUS_ZOMBIE


def test_a_program_beside_that_fails_is_told_with_its_last_words(make):
    node = make(SAYS_HELLO_AND_WAITS, beside={"guard": ["sh", "-c", "echo no port; exit 7"], "once": ["true"]})
    node.start()
    with pytest.raises(NodeStartError, match=r"guard of n1 ended with exit code 7 before(.|\n)*no port"):
        node.wait_ready(lambda: False, 10)


def test_a_frozen_node_stands_still_and_can_be_killed(make):
    node = make(SAYS_HELLO_AND_WAITS)
    node.start()
    node.freeze()
    eventually(lambda: stands_still(node.pid), "every thread stopped")
    node.kill()
    assert not node.alive


def test_a_server_that_goes_into_the_background_is_told_to_stay(tmp_path):
    node = NodeProcess("n1", ["sh", "-c", "sleep 0 &"], {}, tmp_path)
    node.start()
    with pytest.raises(NodeStartError, match="exit code 0 before it was ready: if it went into the background"):
        node.wait_ready(lambda: False, 10)


@pytest.mark.slow
def test_each_process_gets_a_signal_once(make, monkeypatch):
    """The calls are counted, because the kernel merges two signals that are pending together."""
    node = make(WITH_A_CHILD_THAT_LEFT_THE_GROUP)
    node.start()
    node.wait_ready(lambda: node.tail().splitlines()[-1].isdigit(), 60)
    pids = node.pids
    sent = []
    kill = os.kill

    def record(pid, number):
        sent.append((abs(pid), number))
        kill(pid, number)

    monkeypatch.setattr(os, "kill", record)
    monkeypatch.setattr(os, "killpg", lambda group, number: record(-group, number))
    node.stop()
    assert [pid for pid, number in sent if number == signal.SIGTERM] == pids
