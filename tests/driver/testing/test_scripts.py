"""``raftmon test``: the scripts find what they name, and the command reports it."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from raftmon.adapters.registry import with_server
from raftmon.driver.cli import main
from raftmon.driver.storage.run_folder import list_runs
from tests.support.command_line import command_line

pytestmark = [pytest.mark.servers, pytest.mark.sandbox]

ADAPTER = """
from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.systems import Indefinite

class Client:
    def __init__(self, client):
        self.read = client.read
        self.close = client.close

    def write(self, key, value):
        raise Indefinite("timed out")

class Modest:
    name = "modest"
    survives = ("crash",)

    def __init__(self, options):
        self.etcd = EtcdAdapter(options)

    def command(self, node, topology, folder):
        return self.etcd.command(node, topology, folder)

    def ready(self, node, topology, timeout_s):
        return self.etcd.ready(node, topology, timeout_s)

    def connect(self, node, timeout_s):
        return Client(self.etcd.connect(node, timeout_s))
"""


def raftmon(folder: Path, arguments: str, status: int) -> str:
    command = command_line(*shlex.split(arguments))
    process = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=900, check=False)
    output = process.stdout + process.stderr
    assert process.returncode == status, output
    assert "Traceback" not in output
    return output


def test_partition_fails_on_redis_for_lost_writes(tmp_path: Path):
    output = raftmon(tmp_path, "test partition --system redis -k isolate-leader", 1)
    assert re.search(r"isolate leader +failed +cut ", output)
    assert re.search(r"\d+ of [\d,]+ acknowledged writes are lost", output)
    assert "cause: " in output

    (next_command,) = re.findall(r"next: raftmon (.*)", output)
    assert "root cause" in raftmon(tmp_path, next_command, 1)

    assert "not applicable" in raftmon(tmp_path, "test restart --system redis -k kill-all", 2)
    assert list(list_runs(tmp_path / "store")), "the run of a failed test outlives the next invocation"


def test_a_partition_of_etcd_lasts_until_a_later_term_and_its_run_can_be_read(tmp_path: Path):
    options = "--server-flag=--pre-vote=false --rule 'slow: n1<->n2 delay 1ms' --jobs 2"
    output = raftmon(tmp_path, f"test all -k 'isolate-leader or never_written' {options}", 0)
    assert "2 passed" in output
    ((before, after, writes),) = re.findall(r"isolate leader +ok +cut .* s, term (\d+) -> (\d+), (\d+) writes", output)
    assert int(before) < int(after)
    assert int(writes) >= 10

    kinds = raftmon(tmp_path, "messages --stats", 0)
    assert "MsgVote" in kinds
    assert "MsgPreVote" not in kinds, "the flag reached the servers"
    assert f"term {after}" in raftmon(tmp_path, "timeline", 0)

    run = (tmp_path / "store" / "latest").resolve()
    results = json.loads((run / "results.json").read_text())
    assert results["valid"] == "valid"
    assert {"invariants", "wire", "stores-agree"} <= results["checkers"].keys()
    assert results["monitor"]["rules"]["slow"]["hits"]
    assert {path.suffix for path in run.glob("nodes/*/*")} == {".log"}

    raftmon(tmp_path, "test sanity --nodes 1 -k never_written", 0)
    assert not run.exists()


def test_what_a_system_lacks_is_not_applicable_and_what_stays_open_has_status_2(tmp_path: Path):
    (tmp_path / "modest.py").write_text(ADAPTER)
    server = shlex.quote(str(with_server("etcd", None, {})["server"]))
    system = f"--system ./modest.py --server {server} --nodes 1"
    selected = "cas_changes or write-and-read or kill-all or replace-a-member"
    output = raftmon(tmp_path, f"test all {system} --attempts 2 -k '{selected}'", 2)

    assert re.search(r"cas +not applicable +the system's clients have no cas", output)
    assert re.search(r"kill all +not applicable +the system does not promise to survive a crash of most nodes", output)
    assert re.search(r"write and read +unknown +an operation got no response: timed out", output)
    assert "attempt 1 was repeated" in output
    assert re.search(r"^repeated 1 test: write and read \(2 attempts\)\n1 unknown", output, re.MULTILINE)
    assert "1 unknown, 3 not applicable" in output


def test_each_listed_name_selects_its_test(tmp_path: Path):
    listing = raftmon(tmp_path, "test all --list", 0)
    names = re.findall(r"^  (.*)", listing, re.MULTILINE)

    assert {"one_vote", "isolate-leader", "leaders-side-has-2-of-4"} <= set(names)
    assert raftmon(tmp_path, f"test all --list -k '{' or '.join(names)}'", 0) == listing
    assert raftmon(tmp_path, "test all --list -k rolling-restart", 0) == "restart\n  rolling-restart\n"
    assert not list(tmp_path.iterdir())


def test_a_server_that_does_not_start_ends_the_tests_early(tmp_path: Path):
    output = raftmon(tmp_path, "test restart --server-flag=--no-such-flag --jobs 1", 70)
    assert re.search(r"3 error, \d+ not run", output)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("all --jobs 0", "--jobs is 0: give 1 or more"),
        ("all --rule 'n1->n9 drop'", "n9"),
        ("all --codec missing.py", "missing.py"),
        ("all --system-option colour=red", "colour"),
        ("adapter etcd --jobs 2", "--jobs is an option of the scripts"),
    ],
)
def test_a_wrong_option_is_refused_before_a_cluster_starts(tmp_path: Path, capsys, arguments: str, message: str):
    assert main(["test", *shlex.split(arguments), "--store", str(tmp_path)]) == 64
    assert message in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
