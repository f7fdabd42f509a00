"""What a run, and the commands that watch it, show on a terminal."""

import re

import pytest

from tests.support.command_line import command_line
from tests.support.terminal import CTRL_C, Terminal, on_terminal

STEERING = "\x1b]0;stolen\x07\x1b[?1049h"
SHOWN_STEERING = "\\u001b]0;stolen\\u0007\\u001b[?1049h"
PRINTING_FAULT = f"""
import sys

class Chatty:
    def __init__(self, name):
        self.name = name

    def available(self, target):
        return None

    def start(self, target, random):
        print("out", {STEERING!r})
        print("err", {STEERING!r}, file=sys.stderr)
        return "said " + {STEERING!r} + " and went on" * 5

    def stop(self, target):
        pass
"""
RULE = f"def packet(view):\n    print({STEERING!r})\n"
DYING_SYSTEM = """
node = "sh node.sh {host}:8000 {others}"
peer = "{host}:8000"
put = "POST http://{host}:8000/{key} {value}"
get = "GET http://{host}:8000/{key}"
"""


def find_bar(terminal):
    return next((row for row in terminal.screen if re.search(r"working [━╸╺ ]{10,}.* answered", row)), None)


def assert_clean(terminal):
    """Assert that no escape sequence of the display became text, and that none of a user or server was obeyed."""
    assert b"\\u001b" not in terminal.received.replace(SHOWN_STEERING.encode(), b"")  # not even for a moment
    assert STEERING.encode() not in terminal.received
    assert (terminal.title, terminal.overflows) == ("", [])
    assert "Traceback" not in terminal.text


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("live")


@pytest.fixture(scope="module")
def running(folder):
    """The terminal of a run of etcd that goes on until the last test of this class interrupts it."""
    (folder / "chatty.py").write_text(PRINTING_FAULT)
    (folder / "printing.py").write_text(RULE)
    options = ("--duration", 600, "--rate", 20, "--fault", "./chatty.py@1s..2s", "--rules", "printing.py")
    with Terminal(command_line("run", *options), cwd=folder) as terminal:
        terminal.wait_for("chatty.py healed")
        yield terminal


@pytest.mark.servers
class TestOneRun:
    def test_the_bar_moves_and_prints_of_user_code_stay_above_it(self, running):
        running.wait_for(find_bar)
        first = find_bar(running)
        running.wait_for(lambda _: find_bar(running) not in (None, first))

        assert {f"out {SHOWN_STEERING}", f"err {SHOWN_STEERING}"} <= set(running.lines)
        assert [row for row in running.lines if "━" in row] == running.screen[-1:]
        said = next(number for number, row in enumerate(running.lines) if "said" in row)
        assert re.match(r" {10}\w", running.lines[said + 1])
        assert running.has_shown_colour
        assert_clean(running)

    @pytest.mark.parametrize(
        ("columns", "rows", "env"),
        [(80, 24, {}), (120, 16, {"NO_COLOR": "1"}), (80, 24, {"TERM": "dumb"})],
        ids=["colour", "no-colour", "dumb"],
    )
    def test_top_shows_whole_frames_until_ctrl_c(self, running, folder, columns, rows, env):
        with Terminal(command_line("top", "--interval", 0.2), columns=columns, rows=rows, env=env, cwd=folder) as top:
            top.wait_for("a second")
            assert_clean(top)
            top.wait_for(lambda _: "★ leader" in top.text and "Msg" in top.text and top.screen[-1].startswith("╰"))
            assert "printing" in top.text
            assert top.is_on_alternate_screen == ("TERM" not in env)
            assert top.has_shown_colour == (not env)
            assert_clean(top)
            top.send(CTRL_C)
            assert top.wait() == 0
            assert top.is_restored
        assert "Traceback" not in top.text

    def test_ctl_fits_and_refuses_a_rule_name_with_escapes(self, running, folder):
        assert_clean(on_terminal("ctl", "stats", cwd=folder))
        refused = on_terminal("ctl", "add", f"{STEERING}: drop", cwd=folder, status=64)
        assert SHOWN_STEERING in refused.text
        assert_clean(refused)

    def test_following_messages_is_not_paged_and_ends_with_ctrl_c(self, running, folder):
        command = command_line("messages", "--follow", "--since", 1)
        with Terminal(command, cwd=folder, env={"PAGER": "cat >/dev/null"}) as terminal:
            terminal.wait_for(lambda _: terminal.text.count(" Msg") > 30)
            assert_clean(terminal)
            terminal.send(CTRL_C)
            assert terminal.wait() == 130
        assert "Traceback" not in terminal.text

    def test_ctrl_c_ends_the_run_and_restores_the_terminal(self, running):
        assert not running.is_restored  # the bar has hidden the cursor
        running.send(CTRL_C)
        assert running.wait() in (2, 130)  # a very busy machine has no time for a verdict
        assert running.is_restored
        assert STEERING.encode() not in running.received
        assert "Traceback" not in running.text
        assert find_bar(running) is None


@pytest.mark.sandbox
def test_the_last_words_of_a_node_are_shown_as_text(tmp_path):
    (tmp_path / "node.sh").write_text(f"echo '{STEERING}'; exit 1")
    (tmp_path / "dying.toml").write_text(DYING_SYSTEM)
    with Terminal(command_line("run", "--system", "dying.toml", "--fault", "none"), cwd=tmp_path) as terminal:
        assert terminal.wait() != 0
        assert terminal.is_restored
    assert SHOWN_STEERING in terminal.text
    assert STEERING.encode() not in terminal.received


@pytest.mark.slow
@pytest.mark.parametrize(("columns", "env"), [(80, {}), (120, {"NO_COLOR": "1"}), (80, {"TERM": "dumb"})], ids=str)
def test_a_run_shows_its_progress_and_then_its_verdict(tmp_path, columns, env):
    options = ("--system", "memory", "--fault", "none", "--duration", 1.5, "--rate", 50)
    terminal = on_terminal("run", *options, columns=columns, env=env, cwd=tmp_path)
    assert_clean(terminal)
    assert any(row.startswith("╭─ VALID") for row in terminal.screen)  # its top has not scrolled away
    assert find_bar(terminal) is None
    assert terminal.has_shown_colour == (not env)
    if "TERM" in env:
        assert b"\x1b" not in terminal.received
        assert re.search(r"of 1\.5 s  \d+ answered", terminal.text)
    else:
        assert "━".encode() in terminal.received
        assert b"judging" in terminal.received
        assert terminal.screen[0].rstrip() == "memory, 1.5 s; no faults"
        assert not any(row.strip() in ("judging", "working") for row in terminal.screen)


@pytest.mark.servers
@pytest.mark.extended
def test_the_prompt_of_step_fits_and_survives_ctrl_c(tmp_path):
    def is_at_prompt(terminal):
        return terminal.screen[-1:] == ["(cluster)"]

    with Terminal(command_line("step"), cwd=tmp_path) as terminal:
        terminal.wait_for(is_at_prompt)
        terminal.send("help\n")
        terminal.wait_for(lambda _: "lists the commands" in terminal.words and is_at_prompt(terminal))
        terminal.send("st")
        terminal.wait_for("(cluster) st")
        terminal.send(CTRL_C)
        terminal.wait_for(lambda _: "(quit ends the session)" in terminal.words and is_at_prompt(terminal))
        terminal.send("quit\n")
        assert terminal.wait() == 0
        assert terminal.is_restored
    assert_clean(terminal)


@pytest.mark.servers
@pytest.mark.extended
def test_the_python_prompt_of_a_run_shows_values_as_text(tmp_path):
    with Terminal(command_line("run", "--shell"), cwd=tmp_path) as terminal:
        terminal.wait_for(lambda _: terminal.screen[-1:] == [">>>"])
        terminal.send(f"print({STEERING!r}, end='!')\n")
        terminal.wait_for(f"{SHOWN_STEERING}!")
        terminal.send("exit()\n")
        terminal.wait()
        assert terminal.is_restored
    assert_clean(terminal)
