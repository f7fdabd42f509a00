"""The scenario of docs/scenarios.md gives the result that the page states."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.driver.cli.test_bad_input import refused
from tests.support.command_line import command_line
from tests.support.manual_pages import list_blocks
from tests.support.retries import attempts

PAGE = Path(__file__).parents[3] / "docs" / "scenarios.md"
EXAMPLE = list_blocks(PAGE.read_text(), "python")[0]


@pytest.mark.servers
def test_the_example_finds_no_lost_write_in_etcd(tmp_path: Path) -> None:
    (tmp_path / "lost_write.py").write_text(EXAMPLE)

    command = command_line("reproduce", "./lost_write.py", "--repeat", 1, "--json")
    process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)

    attempts = json.loads(process.stdout)["affected"]
    assert (attempts["shown"], attempts["of"], attempts["could_not_be_set_up"]) == (0, 1, 0), process.stderr


@pytest.mark.servers
def test_a_scenario_whose_rule_matched_nothing_is_not_set_up(tmp_path: Path) -> None:
    idle_play = "\ndef play(stage):\n    stage.monitor.add('MsgApp key = colour drop')\n"
    (tmp_path / "lost_write.py").write_text(EXAMPLE + idle_play)

    command = command_line("reproduce", "./lost_write.py", "--repeat", 1)
    process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)

    assert "rule r1 matched nothing" in " ".join((process.stdout + process.stderr).split())
    assert process.returncode == 2


def test_two_copies_of_the_example_need_different_names(tmp_path: Path, capsys) -> None:
    files = [tmp_path / "first.py", tmp_path / "second.py"]
    for file in files:
        file.write_text(EXAMPLE)
    assert "also called lost-write" in refused(capsys, "reproduce", *map(str, files))


@pytest.mark.servers
@pytest.mark.parametrize(("name", "forged"), [("etcd-17506", ["MsgTimeoutNow from n1 to n2"]), ("etcd-18089", [])])
def test_an_attempt_says_which_messages_it_forged(tmp_path: Path, name: str, forged: list[str]) -> None:
    command = command_line("reproduce", name, "--only", "affected", "--repeat", 1)
    for _ in attempts(3, "the server's race was missed"):
        process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)
        output = process.stdout + process.stderr
        if ": shown" in output:
            break
    assert ": shown" in output
    assert re.findall("forged: (.*)", output) == forged
