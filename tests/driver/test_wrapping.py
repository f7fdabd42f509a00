"""Lines break between words, with a hanging indent, and only for a terminal."""

import re
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.cells import cell_len

from raftmon.driver.cli.commands import COMMANDS
from raftmon.driver.wrapping import print_wrapped, wrap_line, wrap_text
from raftmon.setup.util.shell_commands import format_command


@pytest.mark.parametrize(
    ("line", "rows"),
    [
        ("exactly thirty characters long", ["exactly thirty characters long"]),
        ("a sentence that is too long for one row", ["a sentence that is too long", "  for one row"]),
        ("  an indented sentence that is too long", ["  an indented sentence that is", "    too long"]),
        ("ok  name  what was seen in this test", ["ok  name  what was seen in", "          this test"]),
        ("a sentence with a late gap  and more", ["a sentence with a late gap", "  and more"]),
        ("the leader was silent for 1079 ms", ["the leader was silent for", "  1079 ms"]),
        ("n2 leads the term 3 [packet 3994]", ["n2 leads the term 3", "  [packet 3994]"]),
        ("see the cause: raftmon explain store/latest", ["see the cause:", "  raftmon explain store/latest"]),
        ("the fault was a big partial-partition", ["the fault was a big", "  partial-partition"]),
        ("report    /a/path/of/26/characters/x", ["report", "  /a/path/of/26/characters/x"]),
        (
            "see /a/path/that/is/wider/than/the/terminal now",
            ["see", "/a/path/that/is/wider/than/the/terminal", "  now"],
        ),
        ("漢字漢字漢字 漢字漢字漢字 漢字漢字", ["漢字漢字漢字 漢字漢字漢字", "  漢字漢字"]),
    ],
)
def test_where_a_line_breaks(line, rows):
    assert wrap_line(line, 30) == rows
    assert wrap_line(line, None) == [line]


def test_the_indent_can_be_chosen():
    assert wrap_line("kept one two three four", 16, indent=5) == ["kept one two", "     three four"]


@given(st.text("ab1 s:`[]漢\t", max_size=200), st.integers(5, 100))
def test_no_word_is_lost_or_split_and_only_single_words_are_too_wide(line, columns):
    rows = wrap_line(line, columns)
    assert " ".join(rows).split() == line.split()
    assert all(cell_len(row.expandtabs()) <= columns or len(row.split()) == 1 for row in rows)


@pytest.mark.parametrize("position", [0, 20, 100, 198, 200])
def test_a_caret_stays_below_its_character(position):
    line = f"{'x' * position}?{'y' * (200 - position)}"
    sentence, shown, caret = wrap_text(f"wrong\n{line}\n{' ' * position}^^", 40).split("\n")
    assert (sentence, shown[caret.index("^")]) == ("wrong", "?")
    assert max(len(shown), len(caret)) <= 40


def test_a_pipe_gets_whole_lines_with_escaped_control_characters(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "20")
    print_wrapped("word " * 30 + "\x1b[2J")
    assert capsys.readouterr().out == "word " * 30 + "\\u001b[2J\n"


ARGUMENTS = ["my  run/1", "kill-n(n=1),halves", "x$(id); `id`", "it's", "a\nb", "/long" * 20, " or ".join(["a-b"] * 20)]


@pytest.mark.parametrize("columns", [30, 47, 80])
@pytest.mark.parametrize("sentence", ["{}", "  next      {}", "it's kept; to see why: {}", "Run `{}`, and wait."])
def test_a_wrapped_command_can_be_pasted(sentence, columns):
    rows = wrap_line(sentence.format(format_command("raftmon", "explain", *ARGUMENTS, "END")), columns)
    assert all(len(row) <= columns for row in rows if "/long" not in row)

    pasted = re.search("raftmon.*END", "\n".join(rows), re.DOTALL)[0]
    output = subprocess.check_output(["bash", "-c", rf"printf '%s\0' {pasted}"], text=True)
    assert output.split("\0") == ["raftmon", "explain", *ARGUMENTS, "END", ""]


def test_every_command_gets_backslashes_and_no_sentence_or_rule_does():
    assert all(wrap_line(f"raftmon {name} --store some/long/folder", 20)[0].endswith("\\") for name in COMMANDS)
    for line in ("raftmon run: this is no command", "why: raftmon itself was slow", "add `n1 -> n2 MsgApp delay 5ms`"):
        assert "\\" not in wrap_text(line, 20)
