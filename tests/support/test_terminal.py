"""The emulated terminal of the tests notices what they rely on."""

import pytest

from tests.support.terminal import CTRL_C, Terminal


def shell(script, **options):
    return Terminal(["sh", "-c", script], **options)


def test_rows_that_scroll_off_are_kept_and_long_ones_are_noticed():
    with shell("stty size; seq 5; echo 0123456789; echo 0123456789ab; exit 3", columns=10, rows=4) as terminal:
        assert terminal.wait() == 3
    assert terminal.lines == ["4 10", *"12345", "0123456789", "0123456789", "ab"]
    assert terminal.screen == terminal.lines[-3:]
    assert terminal.overflows == ["0123456789"]
    assert not terminal.has_shown_colour


@pytest.mark.parametrize("script", [r"printf '\033[?25l'", r"printf '\033[?1049h'", "stty -echo"])
def test_a_terminal_that_is_left_changed_is_not_restored(script):
    with shell(script) as terminal:
        terminal.wait()
        assert not terminal.is_restored


def test_the_alternate_screen_leaves_no_trace():
    with shell(r"echo one; printf '\033[?1049h\033[31mtwo\033]0;title\007'; read x; printf '\033[?1049l'") as terminal:
        terminal.wait_for("two")
        assert "one" not in terminal.text
        terminal.send("\n")
        terminal.wait()
        assert terminal.is_restored
    assert (terminal.lines, terminal.title, terminal.has_shown_colour) == (["one"], "title", True)


def test_ctrl_c_reaches_the_command_and_waiting_ends_with_it():
    with shell("echo ready; exec sleep 100") as terminal:
        terminal.wait_for("ready")
        terminal.send(CTRL_C)
        with pytest.raises(AssertionError, match="status -2 came before 'never'"):
            terminal.wait_for("never")
