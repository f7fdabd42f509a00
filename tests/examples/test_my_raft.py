"""The way of docs/your-server.md: from the TOML file to a broken property, its fix and a green test."""

import json
import re
import shutil
from pathlib import Path

import pytest

from raftmon.adapters.described.description import KEYS
from raftmon.driver.histories.readers.formats import read_history
from tests.driver.testing.projects import run_project
from tests.support.command_line import raftmon
from tests.support.open_ended_runs import run_operations

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples" / "my-raft"
BUG = 'is_up_to_date = request["lastLogIndex"] >= self.last_index'
FIX = 'is_up_to_date = (request["lastLogTerm"], request["lastLogIndex"]) >= (self.log[-1]["term"], self.last_index)'
REFUSAL = '        if self.role != "leader":\n'
LOCAL_READ = """\
        if "value" not in command:
            return (200 if command["key"] in self.store else 404), self.store.get(command["key"])
"""


@pytest.fixture
def folder(tmp_path):
    return shutil.copytree(EXAMPLE, tmp_path / "my-raft")


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def test_the_manual_has_the_file_the_fix_and_every_key():
    page = "".join((ROOT / "docs" / name).read_text() for name in ("your-server.md", "reference/servers.md"))
    parts = [(EXAMPLE / "my-raft.toml").read_text(), BUG, FIX, *(f"`{key}`" for key in KEYS)]
    assert [part for part in parts if part not in page] == []


@pytest.mark.servers
def test_the_rule_is_broken_until_the_bug_is_fixed(folder):
    command = ("test", "raft", "--system", "my-raft.toml", "-k", "no_vote_for_longer_older_log")
    broken = raftmon(*command, cwd=folder)
    assert broken.returncode == 1, broken.stdout + broken.stderr
    assert "MsgVoteResp" in broken.stdout

    edit(folder / "server.py", BUG, FIX)
    kept = raftmon(*command, cwd=folder)
    assert kept.returncode == 0, kept.stdout + kept.stderr
    assert "kept" in kept.stdout


@pytest.mark.servers
def test_a_star_acts_although_followers_never_talk_to_each_other(folder):
    edit(folder / "server.py", BUG, FIX)
    run = raftmon("test", "partition", "--system", "my-raft.toml", "-k", "gone and star", cwd=folder)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.servers
@pytest.mark.parametrize(("reads", "status"), [("linearizable", 1), ("local", 0)])
def test_stale_reads_are_allowed_only_if_the_file_says_so(folder, reads, status):
    edit(folder / "server.py", BUG, FIX)
    edit(folder / "server.py", REFUSAL, LOCAL_READ + REFUSAL)
    edit(folder / "my-raft.toml", "peer =", f'reads = "{reads}"\npeer =')

    run = run_operations(150, "--system", "my-raft.toml", "--keys", 1, "--rate", 50, cwd=folder)

    assert run.returncode == status, run.stdout + run.stderr
    history = read_history(folder / "store" / "latest")
    passed_on = [operation for operation in history if "served_by" in (operation.extra or {})]
    assert {operation.node == operation.extra["served_by"] for operation in passed_on} == {True}


@pytest.mark.servers
def test_a_node_that_does_not_start_shows_its_command_and_output(folder):
    (folder / "server.py").write_text("print('noise\\n' * 200)\nraise SystemExit('unknown flag')")
    run = raftmon("run", "--system", "my-raft.toml", cwd=folder)
    assert run.returncode != 0
    assert f"python3 {folder}/server.py " in run.stderr
    assert "unknown flag" in run.stderr


NOT_LEADER = 'return 503, {"error": "not leader", "leader": self.leader}'
LOST_WRITE = """\
        if self.role != "leader" and "value" in command:
            return 200, {"value": command["value"]}
"""
SHORT_RUN = ("run", "--system", "my-raft.toml", "--fault", "none", "--keys", 2, "--rate", 20, "--duration", 2)


@pytest.mark.servers
def test_a_refusal_with_a_success_status_is_unknown_until_its_line_is_pasted(folder):
    edit(folder / "server.py", NOT_LEADER, 'return 200, {"code": 2}')
    listing = raftmon("test", "adapter", "my-raft.toml", "--json", cwd=folder)
    assert listing.returncode == 2, listing.stdout + listing.stderr

    assert list(folder.glob("store/test-adapter/**/n1/stdout.log"))

    for line in re.findall("`(.*?)`", json.loads(listing.stdout)["error"]):
        edit(folder / "my-raft.toml", "peer =", f"{line}\npeer =")
    run = raftmon(*SHORT_RUN, cwd=folder)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.servers
def test_a_missing_pattern_breaks_no_promise_and_the_pasted_line_keeps_them_all(folder):
    edit(folder / "server.py", BUG, FIX)
    edit(folder / "server.py", 'return 404, {"error": "key not found"}', 'return 200, {"code": 7}')
    command = ("test", "adapter", "my-raft.toml", "--json")
    stopped = raftmon(*command, cwd=folder)
    assert (stopped.returncode, json.loads(stopped.stdout)["tests"]) == (2, []), stopped.stderr

    (line,) = re.findall("`(.*?)`", stopped.stderr.splitlines()[-1])
    edit(folder / "my-raft.toml", "peer =", f"{line}\npeer =")
    result = json.loads(raftmon(*command, cwd=folder).stdout)

    assert (result["exit_status"], result["warnings"]) == (0, []), result
    assert {(test["round"], test["outcome"]) for test in result["tests"]} == {(1, "ok"), (1, "not applicable")}
    assert "not_leader" in {response["meaning"] for response in result["responses"]}
    assert "RequestVote" in {each["kind"] for each in result["message_types"]}


@pytest.mark.servers
def test_followers_that_lose_writes_with_the_leaders_response_are_invalid(folder):
    edit(folder / "server.py", REFUSAL, LOST_WRITE + REFUSAL)
    edit(
        folder / "server.py",
        "COMMIT_S = 15.0",
        "COMMIT_S = 15.0\nELECTION_S = (0.5, 1.0) if '.1.2:' in sys.argv[1] else (9, 10)",
    )
    run = raftmon(*SHORT_RUN, cwd=folder)
    assert run.returncode == 1, run.stdout + run.stderr


@pytest.mark.servers
def test_unread_pre_votes_are_named_and_never_taken_for_absent(folder):
    canvass = 'spawn(call, peer, "/canvass", {"term": self.term})\n            spawn(self.ask_for_vote'
    edit(folder / "server.py", "spawn(self.ask_for_vote", canvass)
    edit(
        folder / "server.py",
        'elif self.path == "/append-',
        'elif self.path == "/canvass":\n                reply = {}\n            elif self.path == "/append-',
    )
    run = raftmon(
        "test", "raft", "--system", "my-raft.toml", "-k", "no_pre_vote_for_shorter", "--attempts", 1, cwd=folder
    )

    assert run.returncode == 2, run.stdout + run.stderr
    assert "were not read: canvass" in run.stdout
    assert "messages.canvass" in run.stdout


@pytest.mark.servers
def test_a_leader_that_only_compares_the_origin_of_an_entry_acknowledges_what_it_has_overwritten(folder):
    edit(folder / "server.py", BUG, FIX)
    edit(folder / "server.py", '"command": command}', '"command": command, "by": self.address}')
    edit(folder / "server.py", 'self.log[index]["term"] != term', 'self.log[index]["by"] != self.address')
    edit(
        folder / "server.py",
        'if command["key"] not in',
        'if "value" in command:\n            return 200, {}\n        if command["key"] not in',
    )
    edit(folder / "server.py", "COMMIT_S = 15.0", "COMMIT_S = 60.0")
    run = raftmon("test", "raft", "--system", "my-raft.toml", "-k", "self_overwritten", "--attempts", 6, cwd=folder)

    assert run.returncode == 1, run.stdout + run.stderr
    assert "whose entry was replaced" in run.stdout


FAILED_WRITE = """\
        if "value" in command and not command["key"].startswith("raftmon") and random.random() < 0.5:
            return 200, {"code": 3}
"""


@pytest.mark.servers
@pytest.mark.parametrize(("line", "status"), [("", 0), ("failed = ''", 1)])
def test_a_status_that_the_file_does_not_name_is_no_lost_write(folder, line, status):
    edit(folder / "server.py", NOT_LEADER, 'return 200, {"code": 2}\n' + FAILED_WRITE)
    edit(folder / "server.py", 'return 200, {"value"', 'return 200, {"code": 1, "value"')
    edit(folder / "my-raft.toml", "peer =", f"not_leader = ': 2'\n{line}\npeer =")
    run = run_operations(60, "--system", "my-raft.toml", "--keys", 2, "--rate", 20, cwd=folder)
    assert run.returncode == status, run.stdout + run.stderr


@pytest.mark.servers
def test_a_server_on_localhost_runs_through_the_monitor(folder):
    edit(folder / "my-raft.toml", ":8000", ":800{i}")
    edit(folder / "my-raft.toml", "server.py {host}", "server.py localhost")
    edit(folder / "my-raft.toml", 'peer = "{host}', 'peer = "localhost')
    run = raftmon(*SHORT_RUN, "--rule", "MsgApp delay 5ms", cwd=folder)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.servers
def test_a_shared_folder_is_named_and_nothing_is_judged(folder):
    edit(folder / "server.py", 'Path("journal.jsonl")', 'Path(__file__).with_name(f"{sys.argv[1]}.jsonl")')
    run = raftmon(*SHORT_RUN, "--json", cwd=folder)
    assert run.returncode == 2, run.stdout + run.stderr
    assert f"share the folder {folder}" in run.stdout


@pytest.mark.servers
def test_faults_hit_any_node_if_no_message_can_be_read(folder):
    server = folder / "server.py"
    edit(server, BUG, FIX)
    edit(server, "path, json.dumps(request),", "path, json.dumps(request).encode().hex(),")
    edit(server, "json.loads(self.rfile.read(int(", "decode(self.path, self.rfile.read(int(")
    decode = "def decode(path, body):\n    return json.loads(bytes.fromhex(body.decode()) if '-' in path else body)\n"
    edit(server, "class Handler(", f"{decode}class Handler(")

    run = raftmon("run", "--system", "my-raft.toml", "--rate", 20, "--duration", 4, "--json", cwd=folder)
    assert run.returncode == 0, run.stdout + run.stderr
    receipts = {fault["name"]: fault["receipt"]["verdict"] for fault in json.loads(run.stdout)["faults"]}
    assert list(receipts) == ["full-partition-one", "kill-one"]
    assert receipts["kill-one"] == "confirmed"

    tests = "def test_plain(cluster): cluster.kill('leader')"
    session = run_project(folder, tests, "--system", "my-raft.toml", "-rs")
    assert "neither the adapter nor a codec reports a leader" in session.stdout
    assert "1 skipped" in session.stdout
