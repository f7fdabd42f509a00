"""No argument of any command overwrites a user's file, or leaves half a file. The arguments come from the parsers."""

import contextlib
import gzip
import importlib
import os
import re
import shlex
import shutil
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.driver.analysis.exports.archive import unpack
from raftmon.driver.analysis.exports.reckon import write_results
from raftmon.driver.analysis.plots.svg import draw_document
from raftmon.driver.cli import main
from raftmon.driver.cli.commands import COMMANDS, command_module
from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.trials.tables import csv_text, junit, write_parquet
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


def make_database():
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        connection.execute("CREATE TABLE messages (text)")
        return connection.serialize()


_PAGE = (
    b'<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
    b'<meta name="viewport" content="width=device-width, initial-scale=1">\n'
    b"<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n"
    b"<title>My notes on raftmon</title>\n<style>:root { color: red }</style>\n"
)
_JSON = b'{"traceEvents": [], "resourceSpans": [], "data": []}'
_SCENARIO = b"from raftmon.scenarios import Scenario\n"
_PACKETS = b"\n\r\r\n\x1c\0\0\0M<+\x1a"
SAME_FORMAT = {
    "atlas --output": _PAGE,
    "atlas --markdown": b"## Known bugs of ours\n| a | b |\n",
    "change-check --markdown": b"**raftmon: my notes**\n",
    "check --html": _PAGE,
    "compare --csv": b"experiment,system,seed,note\n",
    "compare --svg": b'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 9 9" role="img"><title>Logo</title></svg>',
    "compare --markdown": b"# My comparison\n| a | b |\n",
    "convert target": b"INFO  jepsen.util - 0\t:invoke\t:read\tnil\n",
    "decode --output": make_database(),
    "explain --html": _PAGE,
    "export --pcapng": _PACKETS,
    "export --perfetto": _JSON,
    "export --csv": b"process,f\n",
    "export --parquet": b"PAR1 mine PAR1",
    "export --otlp": _JSON,
    "export --jaeger": _JSON,
    "export --zip": b"PK\5\6" + bytes(18),
    "export --lua": b'local raft = Proto("raft", "Raft")\n',
    "monitor --record": _PACKETS,
    "reckon --result-location": b'[{"kind": "result", "t_submitted": 1.5}]',
    "reproduce --markdown": b"# Bugs that raftmon reproduces for us\n",
    "reproduce --report": b"# Lost write\n\n### Observed behavior\n\nIt is gone.\n\n### Steps to reproduce\n",
    "search --output": _SCENARIO,
    "shrink --output": _SCENARIO,
    "sweep --csv": b"number,system,workload,note\n",
    "sweep --parquet": b"PAR1 number system workload PAR1",
}
"""A user's file in the format of each output. A JUnit file is replaced, as by pytest, so there it is other XML."""


@pytest.mark.slow
@pytest.mark.parametrize("has_same_format", [False, True], ids=["notes", "same format"])
@pytest.mark.parametrize("output", OUTPUTS)
def test_a_users_file_survives(run, output, has_same_format):
    command, name = output.split()
    target = Path("mine" + (Path(OUTPUTS[output].metavar).suffix or ".txt"))
    content = b"# My notes\nmine\n"
    if has_same_format:
        content = b'<?xml version="1.0"?><project/>' if name == "--junit" else SAME_FORMAT[output]
    target.write_bytes(content)

    words = COMMAND_LINES.get(output, COMMAND_LINES.get(command, "{}"))
    argument = f"{name}={target}" if name.startswith("-") else target
    done = raftmon(command, *shlex.split(words.format(argument)))
    assert target.read_bytes() == content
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
    write_results(Recording(run), tmp_path / "results")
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


@pytest.mark.extended
def test_the_parquet_file_of_a_sweep_is_of_its_own_kind(tmp_path):
    write_parquet([], tmp_path / "out")
    OUTPUTS["sweep --parquet"].type.refuse_foreign(tmp_path / "out")


def test_a_stored_page_without_a_generator_is_raftmons(run):
    assert main(["check", str(run.history), "--html", "page.html"]) == 0
    page = Path("page.html").read_bytes()
    stored = page.replace(b'<meta name="generator" content="raftmon">\n', b"")
    assert stored != page
    for content in (stored, stored.replace(b">\n<", b"><")):
        Path("page.html").write_bytes(content)
        OUTPUTS["check --html"].type.refuse_foreign(Path("page.html"))


@pytest.mark.parametrize("name", ["out.jsonl", "out.edn.gz"])
def test_a_history_is_not_replaced_by_another(run, name):
    Path("other.csv").write_text("client,op,value,start,end\na,write,1,1,2\n")
    assert main(["convert", "other.csv", name]) == 0
    earlier = Path(name).read_bytes()
    assert main(["convert", str(run.history), name]) == 64
    assert Path(name).read_bytes() == earlier


@pytest.mark.parametrize("form", ["pcapng", "perfetto", "otlp", "zip", "lua"])
def test_an_export_can_go_to_a_device(run, form):
    assert main(["export", f"--{form}", os.devnull]) == 0
    assert Path(os.devnull).is_char_device()


@pytest.mark.slow
def test_standard_output_gets_only_the_file(run):
    assert main(["convert", str(run.history), "out.edn"]) == 0
    done = raftmon("convert", str(run.history), "/dev/stdout", "--to", "edn")
    assert done.stdout == Path("out.edn").read_text()


_ON_A_FULL_DISK = """
mount -t tmpfs -o size=4m tmpfs small && cd small && mkdir out || exit 99
if [ "$EARLIER" ]; then "$@" || exit 98; fi
cp -a out ../before
head -c 8192 /dev/zero >room; cat /dev/zero >filler 2>/dev/null; rm room
"$@"; status=$?
cp -a out ../after; exit $status
"""


@pytest.mark.sandbox
@pytest.mark.parametrize(
    ("line", "has_earlier"),
    [
        ("check ../store/history.jsonl --html out/page.html", True),
        ("explain --store ../store --html out/page.html", True),
        ("convert ../store/history.jsonl out/history.edn", True),
        ("convert ../store/history.jsonl out/history.edn", False),
        ("decode ../store/packets.pcapng -o out/messages.sqlite", True),
        ("export --store ../store --pcapng out/raft.pcapng", False),
        ("export --store ../store --perfetto out/trace.json", False),
        ("export --store ../store --csv out/", False),
        ("export --store ../store --zip out/run.zip", False),
    ],
)
def test_a_full_disk_leaves_what_was_there(run, line, has_earlier):
    Path("small").mkdir()
    command = ["unshare", "-rm", "sh", "-c", _ON_A_FULL_DISK, "sh", sys.executable, "-m", "raftmon.driver.cli"]
    environment = {**os.environ, "EARLIER": "1" if has_earlier else ""}
    done = subprocess.run([*command, *line.split()], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 70, done.stderr
    assert re.search(r"cannot write out/\w+\.\w+: No space left", done.stderr)

    before, after = ({path.name: path.read_bytes() for path in Path(name).iterdir()} for name in ("before", "after"))
    assert len(before) == has_earlier
    assert after == before


@pytest.mark.slow
@pytest.mark.parametrize("more", [[], ["--csv", "tables"]])
def test_an_export_chooses_its_run_once(run, capsys, more):
    shutil.copytree(run.path, run.path.with_name("20200101T000000.000000Z"))
    assert main(["export", run.path.parent.name[1:], "--pcapng", "raft.pcapng", *more]) == 0
    assert capsys.readouterr().err.count("taking the newest") == 1
