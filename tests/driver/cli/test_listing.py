"""``raftmon list`` and ``raftmon check --list`` print the rows."""

from __future__ import annotations

import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from raftmon.adapters.registry import SYSTEMS, system
from raftmon.driver.checkers.registry import CHECKERS
from raftmon.driver.cli import main
from raftmon.driver.cli.listing import LISTS
from raftmon.driver.run.faults.builtin import node_kinds
from raftmon.driver.run.faults.registry import catalogue
from raftmon.driver.workloads.registry import WORKLOADS
from raftmon.monitor.message_rules.triggers import TRIGGERS
from raftmon.monitor.rules.language.action_words import PACKET_ACTIONS
from raftmon.monitor.rules.language.condition_words import PACKET_CONDITIONS
from raftmon.monitor.rules.language.message_words import MESSAGE_ACTIONS, MESSAGE_CONDITIONS
from raftmon.setup.errors import InputError

ROWS = {"systems": SYSTEMS, "faults": catalogue(), "checkers": CHECKERS, "workloads": WORKLOADS}


@pytest.mark.parametrize("what", ROWS)
def test_every_row_is_listed_with_its_summary(what: str, capsys: pytest.CaptureFixture[str]):
    assert main(["list", what]) == 0
    lines = capsys.readouterr().out.splitlines()
    for name, kind in ROWS[what].items():
        if what == "faults" and name in node_kinds(()):
            name, kind = f"{name.partition('-')[0]}-NODES", replace(kind, summary=kind.summary.rpartition(":")[0])
        assert [line for line in lines if line.split()[:1] == [name] and line.endswith(kind.summary)], name


@pytest.mark.parametrize(
    ("what", "rows"),
    [
        ("actions", (*PACKET_ACTIONS, *MESSAGE_ACTIONS)),
        ("conditions", (*PACKET_CONDITIONS, *MESSAGE_CONDITIONS)),
        ("triggers", TRIGGERS),
    ],
)
def test_every_word_of_rules_is_listed_with_its_parameters_and_help(what, rows, capsys: pytest.CaptureFixture[str]):
    assert main(["list", what]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == len(rows)
    for line, row in zip(lines, rows, strict=True):
        assert line.removeprefix("when ").startswith(row.form)
        assert line.endswith(row.help)


def test_options_of_a_fault_are_listed_with_default_and_meaning(capsys: pytest.CaptureFixture[str]):
    main(["list", "faults"])
    text = capsys.readouterr().out
    for kind in catalogue().values():
        for option, known in kind.options.items():
            assert f"{option}={known.default}" in text
            assert known.help in text


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, kind in SYSTEMS.items() if not kind.fixed])
def test_a_system_is_listed_with_each_option_that_it_accepts(name: str, capsys: pytest.CaptureFixture[str]):
    with pytest.raises(InputError, match="has no option 'absent'; it has ") as refusal:
        system(name, {"absent": 1})
    accepted = set(str(refusal.value).partition("; it has ")[2].split(", ")) - {"no options at all"}

    assert main(["list", "systems"]) == 0
    entry = re.search(rf"^{name}  .*\n( .*\n)*", capsys.readouterr().out, re.MULTILINE).group()
    assert accepted - set(re.findall(r"\w+", entry)) == set()


def test_a_missing_example_is_found_after_the_command_that_the_error_names(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["run", "--rules", "examples/rules/not_ours.py"]) == 64
    assert "cp -r" not in capsys.readouterr().err

    assert main(["run", "--rules", "examples/rules/drop_k1.py@1s.."]) == 64
    copy = re.search(r"`(cp -r .*)`", capsys.readouterr().err)[1]
    assert main(["list", "examples"]) == 0
    assert copy in capsys.readouterr().out

    subprocess.run(copy, shell=True, check=True)
    assert Path("examples/rules/drop_k1.py").is_file()


def test_without_a_word_the_names_of_all_lists_fit_on_a_screen(capsys: pytest.CaptureFixture[str]):
    assert main(["list"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert [line[:-1] for line in lines if line.endswith(":") and line[0] != " "] == list(LISTS)
    assert len(lines) <= 60
    names = " ".join(lines).replace(",", " ").split()
    assert {*SYSTEMS, *CHECKERS, *WORKLOADS, "kill-NODES", "halves", "drop"} <= set(names)
    assert not {"kill-leader", "kill-all-but-one"} & set(names)


def test_check_lists_what_each_checker_understands(capsys: pytest.CaptureFixture[str]):
    assert main(["check", "--list"]) == 0
    text = capsys.readouterr().out
    for kind in CHECKERS.values():
        assert f"understands {', '.join(sorted([*(kind.functions or ()), *kind.aliases]))}" in text


def test_a_list_that_there_is_not_is_bad_input(capsys: pytest.CaptureFixture[str]):
    assert main(["list", "fautls"]) == 64
    assert "unknown list 'fautls': did you mean faults? (`raftmon list` has all of them)" in capsys.readouterr().err
