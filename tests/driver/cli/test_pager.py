"""Long output goes to the pager, and only on a terminal."""

import os
import signal
import sys

import psutil
import pytest

from tests.stored.samples import unpacked
from tests.support.command_line import command_line, raftmon
from tests.support.terminal import CTRL_C, Terminal, on_terminal

pytestmark = pytest.mark.slow

MARKING_PAGER = {"PAGER": "sed 's/^/>/'"}
MESSAGES = 450


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return unpacked("fff93d7", tmp_path_factory.mktemp("pager") / "store").parent


def is_at_prompt(terminal):
    """Whether less waits for a key, and raftmon has handled its signals and waits for less."""
    command = psutil.Process(terminal.process.pid)
    states = {process.status() for process in (command, *command.children())}
    return terminal.screen[-1:] == [":"] and states == {psutil.STATUS_SLEEPING}


@pytest.mark.parametrize(
    ("command", "status"),
    [
        ("--help-all", 0),
        ("run --help", 0),
        ("messages etcd-kill --limit 50", 0),
        ("messages etcd-kill --stats", 0),
        ("timeline etcd-kill", 0),
        ("runs --format json", 0),
        ("list faults", 0),
        ("reproduce --list", 0),
        ("explain memory-lies", 1),
        ("check memory-lies", 1),
    ],
)
def test_long_output_and_its_notes_pass_the_pager_and_the_status_stays(folder, command, status):
    terminal = on_terminal(*command.split(), status=status, cwd=folder, rows=6, env=MARKING_PAGER)
    assert len(terminal.lines) >= 6
    assert terminal.received.count(b"\n>") + 1 == terminal.received.count(b"\n")
    assert terminal.lines[0].startswith(">")


@pytest.mark.parametrize(
    ("options", "env"),
    [
        ("--limit 5", MARKING_PAGER),
        ("--limit 50 --follow", MARKING_PAGER),
        ("--limit 50", {"PAGER": ""}),
        ("--limit 50", {"RAFTMON_PAGER": "cat", **MARKING_PAGER}),
    ],
)
def test_short_or_live_output_and_a_disabled_pager_go_to_the_terminal(folder, options, env):
    terminal = on_terminal("messages", "etcd-kill", *options.split(), cwd=folder, env=env)
    assert terminal.text.count(" Msg") == int(options.split()[1])
    assert not any(row.startswith(">") for row in terminal.lines)


def test_a_pipe_is_not_paged(folder):
    lines = raftmon("messages", "etcd-kill", cwd=folder, env=os.environ | MARKING_PAGER).stdout.splitlines()
    assert (len(lines), lines[0].split()[0]) == (MESSAGES + 1, "seconds")


@pytest.mark.parametrize("env", [{"PATH": "/nonexistent"}, {"TERM": "dumb"}, {"PAGER": "no-such-pager -x"}], ids=str)
def test_without_a_usable_pager_nothing_is_lost(folder, env):
    with Terminal(command_line("messages", "etcd-kill", "--limit", 50), cwd=folder, env=env) as terminal:
        assert terminal.wait() == 0
    assert terminal.text.count(" Msg") == 50
    assert ("cannot start the pager 'no-such-pager'" in terminal.words) == ("PAGER" in env)


def test_less_gets_the_options_of_git_unless_the_user_has_some(folder):
    pager = {"PAGER": 'cat >/dev/null; echo "options: $LESS"'}
    assert on_terminal("--help-all", env=pager).lines == ["options: FRX"]
    assert on_terminal("--help-all", env={**pager, "LESS": "-S"}).lines == ["options: -S"]


@pytest.mark.programs("less")
def test_less_shows_the_first_screen_keeps_ctrl_c_for_itself_and_ends_the_command(folder):
    with Terminal(command_line("messages", "etcd-kill"), cwd=folder) as terminal:
        terminal.wait_for(is_at_prompt)
        assert "seconds count from" in terminal.screen[0]
        assert terminal.screen[1].split()[:2] == ["seconds", "kind"]
        for _ in range(2):  # elsewhere, a second Ctrl-C kills the command's children
            received = len(terminal.received)
            terminal.send(CTRL_C)
            terminal.wait_for(lambda _, received=received: len(terminal.received) > received and is_at_prompt(terminal))
        terminal.send("q")
        assert terminal.wait() == 0
        assert terminal.is_restored
    assert terminal.text.count(" Msg") < 100
    assert "Traceback" not in terminal.text


@pytest.mark.programs("less")
def test_sigterm_ends_less_too_and_the_terminal_is_restored(folder):
    with Terminal(command_line("messages", "etcd-kill"), cwd=folder) as terminal:
        terminal.wait_for(is_at_prompt)
        terminal.process.send_signal(signal.SIGTERM)
        assert terminal.wait() == 130
        assert terminal.is_restored


def test_ctrl_c_that_ends_the_pager_interrupts_the_command(folder):
    pager = {"PAGER": "sed -u 1q; exec sleep 100"}
    with Terminal(command_line("messages", "etcd-kill"), cwd=folder, env=pager) as terminal:
        terminal.wait_for("seconds count from")
        command = psutil.Process(terminal.process.pid)
        terminal.wait_for(lambda _: [child.name() for child in command.children()] == ["sleep"])
        terminal.send(CTRL_C)
        assert terminal.wait() == 130
    assert terminal.lines[-1].endswith("raftmon messages: interrupted")


_PRINT_ENDLESSLY = """
import itertools
from raftmon.driver.cli.output import neutral_output
from raftmon.driver.cli.pager import paged
with neutral_output():
    with paged():
        print("line\\n" * 100_000)
    try:
        with paged(stop_on_quit=True):
            for number in itertools.count():
                print(number)
    except BrokenPipeError:
        print("stopped")
"""


def test_output_streams_and_after_the_user_quits_it_is_discarded_or_stopped():
    with Terminal([sys.executable, "-c", _PRINT_ENDLESSLY], env={"PAGER": "head -n 2"}) as terminal:
        assert terminal.wait() == 0
    assert terminal.lines == ["line", "line", "0", "1", "stopped"]


_INTERRUPT_A_LINE = """
from raftmon.driver.cli.output import neutral_output
from raftmon.driver.cli.pager import paged
with neutral_output():
    try:
        with paged():
            print("line\\n" * 100)
            print("half a line", end="")
            raise KeyboardInterrupt
    except KeyboardInterrupt:
        print("interrupted")
"""


def test_an_interrupted_line_for_the_pager_does_not_reach_the_terminal():
    with Terminal([sys.executable, "-c", _INTERRUPT_A_LINE], env={"PAGER": "sleep 100"}) as terminal:
        assert terminal.wait() == 0
    assert terminal.lines == ["interrupted"]
