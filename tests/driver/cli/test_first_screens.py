"""The help, the first line of a run, and the hints after a wrong guess."""

import contextlib
import re

import pytest

from raftmon.driver.cli import main
from raftmon.driver.cli.commands import COMMANDS
from raftmon.driver.cli.run_heading import describe_plan
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan


def test_the_help_fits_a_screen_and_names_every_command(capsys):
    assert main(["--help"]) == 0
    text = capsys.readouterr().out
    assert len(text.splitlines()) < 24
    assert max(map(len, text.splitlines())) <= 80
    assert set(re.findall(r"[\w-]+", text)) >= {*COMMANDS, "--help-all"}

    assert main(["--help-all"]) == 0
    text = capsys.readouterr().out
    assert all(summary in text for summary in COMMANDS.values())


@pytest.mark.parametrize(
    ("settings", "line"),
    [
        ({}, "etcd 3.5.30, 3 nodes, 20 s; faults: partial-partition, kill-leader"),
        (
            {"servers": {"n1": "/cache/etcd@3.4.23/etcd"}, "faults": "none", "rules": ("n1->n2 drop",)},
            "etcd 3.5.30 (n1: etcd 3.4.23), 3 nodes, 20 s, 1 rule; no faults",
        ),
        (
            {"options": {"serializable": True}, "server_flags": ("--max-wals=7",), "faults": "none"},
            "etcd 3.5.30 (serializable=true, --max-wals=7), 3 nodes, 20 s; no faults",
        ),
        ({"system": "memory", "server": None, "workload": "uniform"}, "memory, 20 s, workload uniform; no faults"),
    ],
)
def test_a_run_begins_with_what_it_will_do(settings, line):
    assert describe_plan(make_plan(RunConfig(**{"server": "/cache/etcd@3.5.30/etcd", **settings}))) == line


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("tset", "test"),
        ("mesages", "messages"),
        ("run --latency 4", "--link-latency"),
        ("run --duraton 4", "--duration"),
        ("run --fault kill-laeder --system memory", "kill-leader"),
        ("status", None),
        ("inspect", None),
        ("run --pre-vote", None),
        ("timeline --roles", None),
        ("messages --reverse", None),
    ],
)
def test_only_a_near_miss_gets_a_hint_by_spelling(words, meant, capsys):
    with contextlib.suppress(SystemExit):
        main(words.split())
    error = capsys.readouterr().err
    assert re.search("unknown|unrecognized", error)
    assert re.findall(r"did you mean (.*?)\?", error) == ([meant] if meant else [])


@pytest.mark.parametrize(("printed", "name"), [("etcd Version: 3.6.1", "etcd 3.6.1"), ("no idea", "etcd")])
def test_the_heading_has_the_version_of_the_user_s_own_binary(tmp_path, printed, name):
    binary = tmp_path / "etcd"
    binary.write_text(f"#!/bin/sh\necho {printed}\n")
    binary.chmod(0o755)
    assert describe_plan(make_plan(RunConfig(server=str(binary)))).startswith(f"{name} at {binary}, 3 nodes")
