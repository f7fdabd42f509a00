"""No argument of any command overwrites a user's file. The arguments come from the parsers."""

import gzip
import importlib
import os
import re
import shlex
from pathlib import Path

import pytest

from raftmon.driver.analysis.exports.archive import unpack
from raftmon.driver.analysis.exports.reckon import write_results
from raftmon.driver.cli import main
from raftmon.driver.cli.commands import COMMANDS, command_module
from raftmon.driver.scenarios.experiments.svg import draw_document
from raftmon.driver.trials.sweep import csv_text, junit
from raftmon.examples import recording
from tests.support.command_line import raftmon

_NAMES_A_PATH = re.compile(r"FILE|DIR|FOLDER|PATH|\bOUT\b|\.[a-z]+")
_SAYS_THAT_IT_WRITES = re.compile(r"\b(write|save|export)s? (the|a|an|it|to)\b")

NO_OUTPUTS = {
    *("--binary", "--git", "--join", "--matrix", "--rules", "--socket", "--system", "--tls-keys", "--trace"),
    *("bisect scenario", "check what", "convert source", "decode file", "explain more", "explain source"),
    *("export source", "messages source", "replay run", "reproduce names", "shrink run", "step file"),
    *("test capture", "timeline source"),
    "--store",  # a run makes a new folder in it
    "search --report",  # it takes the first free one of FILE, FILE-2, …, and only after a finding
}
"""What only looks like an output: an option of any command, or a command's argument. All others must refuse."""

_SHORT_RUN = "--duration 1 --rate 20"
COMMAND_LINES = {
    "atlas": f"--systems memory --faults none --runs 1 {{}} -- {_SHORT_RUN}",
    "change-check": f"--from etcd@3.4.23 --to etcd --faults none --runs 1 --most-runs 1 {{}} -- {_SHORT_RUN}",
    "check": "store/history.jsonl {}",
    "compare": "--systems etcd {} -- --fault kill-follower@1s..2s --duration 3 --rate 20",
    "compare --markdown": "--scenarios all --systems etcd@3.5.30 --repeat 0 {}",
    "convert": "store/history.jsonl {}",
    "decode": "store/packets.pcapng {}",
    "monitor": "--queue 7 --node n1=127.0.0.1 --node n2=127.0.0.2 {}",
    "reckon": "etcd simple none --duration 1 --link-latency 0 {}",
    "reproduce": "nats-raised-limit --only affected {}",
    "shrink": "found.py {}",
    "sweep": f"--systems memory {{}} -- {_SHORT_RUN}",
    "test": "sanity -k write-and-read {}",
}
"""What a command needs to get as far as writing. ``{}`` is the argument under test."""


def find_outputs():
    """Yield (command, option or name, action) for each argument that may name a file to write."""
    for command in COMMANDS:
        for action in importlib.import_module(command_module(command)).parser()._actions:
            name = action.option_strings[-1] if action.option_strings else action.dest
            if action.nargs == 0 or action.choices or not NO_OUTPUTS.isdisjoint((name, f"{command} {name}")):
                continue
            has_path_type = action.type is Path or hasattr(action.type, "refuse_foreign")
            if has_path_type or _NAMES_A_PATH.search(action.metavar or "") or _SAYS_THAT_IT_WRITES.search(action.help):
                yield command, name, action


OUTPUTS = {f"{command} {name}": action for command, name, action in find_outputs()}


@pytest.fixture
def run(tmp_path, monkeypatch):
    """A recorded run in ./store."""
    monkeypatch.chdir(tmp_path)
    run = unpack(Path(*recording.__path__, "failover.zip"), tmp_path / "store")
    for path in (run.history, run.packets):
        (tmp_path / "store" / path.name).symlink_to(path)
    return run


@pytest.mark.slow
@pytest.mark.parametrize("output", OUTPUTS)
def test_a_file_of_another_kind_survives(run, output):
    command, name = output.split()
    target = Path("mine" + (Path(OUTPUTS[output].metavar).suffix or ".txt"))
    target.write_text("# My notes\nmine\n")

    words = COMMAND_LINES.get(output, COMMAND_LINES.get(command, "{}"))
    argument = f"{name}={target}" if name.startswith("-") else target
    done = raftmon(command, *shlex.split(words.format(argument)))
    assert target.read_bytes() == b"# My notes\nmine\n"
    assert done.returncode == 64, done.stderr
    assert re.search(f"{target}|the page has no lines", done.stderr), "it must be refused for this file"


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "check store/history.jsonl --html out",
        "convert store/history.jsonl out.jsonl",
        "convert store/history.jsonl out.edn.gz",
        "convert store/history.jsonl out.log",
        "reproduce nats-raised-limit --recorded --markdown out",
    ],
)
def test_an_empty_file_and_an_earlier_output_are_replaced(run, line):
    target = Path(line.split()[-1])
    target.touch()
    for _ in range(2):
        os.utime(target, (0, 0))
        assert main(line.split()) != 64
        assert target.stat().st_mtime > 0


def test_the_other_outputs_are_of_their_own_kind(run, tmp_path):
    write_results(run, tmp_path / "results")
    for output, content in {
        "reckon --result-location": (tmp_path / "results").read_bytes(),
        "sweep --csv": csv_text([]).encode(),
        "sweep --junit": junit([], "sweep"),
        "test --junit": b'<?xml version="1.0" encoding="utf-8"?><testsuites name="pytest tests">',
        "compare --svg": draw_document("title", [], 1, 1).encode(),
    }.items():
        (tmp_path / "out").write_bytes(content)
        OUTPUTS[output].type.refuse_foreign(tmp_path / "out")


@pytest.mark.parametrize(
    "content",
    [b'{"name": "mine"}', gzip.compress(b"mine"), b"\x1f\x8b damaged", b"\0"],
    ids=["json", "gzip", "damaged gzip", "binary"],
)
def test_a_file_is_not_taken_for_a_history_by_its_name(run, content):
    Path("mine.jsonl.gz").write_bytes(content)
    assert main(["convert", str(run.history), "mine.jsonl.gz"]) == 64
    assert Path("mine.jsonl.gz").read_bytes() == content


def test_packets_can_go_to_a_device(run):
    assert main(["export", "--pcapng", os.devnull]) == 0
