"""A shell reads a printed command as the words that it was made of."""

import os
import subprocess
from pathlib import Path

from raftmon.setup.util.shell_commands import format_command

WORDS = ["my run", "kill-n(n=1),halves", "x$(touch MARK)", "`id`", "a;id", "it's", "", "*", "~", "a\\", "漢"]
UNPRINTABLE = ["two\nlines", "\x1b[2J'\\1", "tab\t7", "\u202eabc", "latin\udce9"]


def test_bash_gets_each_word_unchanged_and_runs_none(tmp_path):
    command = format_command("printf", r"%s\0", *WORDS, *UNPRINTABLE)
    output = subprocess.check_output(["bash", "-c", command], cwd=tmp_path)
    assert os.fsdecode(output).split("\0")[:-1] == WORDS + UNPRINTABLE
    assert command.isprintable()
    assert not list(tmp_path.iterdir())


def test_plain_words_get_no_quotes():
    assert format_command("raftmon", "shrink", Path("store/a-1"), "--seed", 3) == "raftmon shrink store/a-1 --seed 3"
