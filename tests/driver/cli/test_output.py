"""What comes from outside cannot steer the terminal on which it is printed."""

import io
import json
import os

import pytest
from rich.console import Console
from rich.table import Table
from rich.text import Text

from raftmon.driver.cli import main
from raftmon.driver.cli.console import NeutralConsole
from raftmon.driver.cli.output import NeutralStream, neutral
from tests.support.command_line import raftmon

EVIL = "a\x1b[2J\x1b]0;title\x07\x9b31m\x7f\rb\u202ec\ud800"


def test_everything_a_terminal_obeys_is_shown():
    assert neutral(EVIL) == "a\\u001b[2J\\u001b]0;title\\u0007\\u009b31m\\u007f\\u000db\\u202ec\\ud800"
    assert neutral("tab\tline\r\nnext é 漢 → ±\n") == "tab\tline\r\nnext é 漢 → ±\n"


def test_json_that_is_neutralised_is_the_same_json():
    assert json.loads(neutral(json.dumps(EVIL, ensure_ascii=False))) == EVIL


def test_a_rich_console_colours_and_its_text_is_neutral():
    raw = io.StringIO()
    table = Table("head")
    table.add_row(EVIL)
    console = NeutralConsole(file=NeutralStream(raw), force_terminal=True, width=100)
    console.print("x", style="red", end="")
    console.print("[red]y", table, "plain \x1b[2J", highlight=False)  # brackets are text
    text = raw.getvalue()
    assert "\x1b[31mx" in text
    assert "[red]y" in text
    assert "\x1b[2J" not in text
    assert "\x1b]0" not in text
    assert isinstance(console, Console)


@pytest.mark.parametrize("name", ["evil\x1b[2J.jsonl", "evil\udcff.jsonl"])
def test_a_file_name_with_escapes_is_shown_and_not_obeyed(name, tmp_path, capfd):
    path = tmp_path / name
    path.write_text('{"type":"ok","process":0,"f":"\\u001b[2Jodd","value":"\\u001b[31m"}\n')
    assert main(["check", str(path)]) == 2
    assert main(["check", str(path), "--json"]) == 2
    assert main(["check", str(path) + "x"]) == 64
    out, err = capfd.readouterr()
    assert "\x1b" not in out + err
    assert "evil" in out
    assert "evil" in err


@pytest.mark.slow
def test_a_terminal_that_is_not_utf_8_shows_what_it_can(tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_text('{"type":"ok","process":0,"f":"Boë 👍","value":1}\n')
    plain = {**os.environ, "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0", "PYTHONIOENCODING": ""}
    done = raftmon("check", path, env=plain, text=False)
    assert done.returncode == 2, done.stderr
    assert b"Bo\\u00eb \\ud83d\\udc4d" in done.stdout
    done = raftmon("check", path, "--json", env=plain, text=False)
    assert "Boë 👍" in json.dumps(json.loads(done.stdout), ensure_ascii=False)


def test_escapes_do_not_push_words_out_of_a_table():
    table = Table.grid()
    table.add_row(Text("\x01\x01 one two \x01\x01 three four"))
    stream = io.StringIO()
    NeutralConsole(file=stream, width=20).print(table)
    assert stream.getvalue().split() == ["\\u0001\\u0001", "one", "two", "\\u0001\\u0001", "three", "four"]
