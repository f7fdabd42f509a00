"""A server with several Raft groups, as docs/your-server.md describes it."""

import json
from pathlib import Path

import pytest

from tests.support.command_line import raftmon
from tests.support.retries import attempts

pytestmark = pytest.mark.servers
SYSTEM = Path(__file__).parent / "shards" / "shards.toml"
SECOND_GROUP = {"field": "2", "path": "2", "port": "9002"}


def run(folder, flags, *options):
    """Return the results of a short run, and what it printed."""
    server_flags = [f"--server-flag={flag}" for flag in flags]
    ended = raftmon("run", "--system", SYSTEM, "--rate", 20, "--duration", 4, *server_flags, *options, cwd=folder)
    results = json.loads((folder / "store" / "latest" / "results.json").read_text())
    return ended, results, " ".join(ended.stdout.replace("│", "").split())


def test_faults_rules_and_traces_follow_the_named_group(tmp_path):
    options = ("--fault", "kill-leader(group=2)@2s..3s", "--rule", "leader->* group = 3 delay 1ms @0s..2s")
    ended, results, shown = run(tmp_path, ["--layout=path"], *options)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    (fault,) = results["faults"]
    (node,) = fault["nodes"]
    assert f"killed {node} (leader of group 2: {node})" in shown
    assert results["monitor"]["rules"]["r1"]["hits"] > 0

    for group in ("1", "3"):
        trace = ("--trace", "index:1", "--where", f"group = {group}", "--format", "json")
        messages = json.loads(raftmon("messages", *trace, cwd=tmp_path).stdout)
        assert {message["group"] for message in messages} == {group}


@pytest.mark.parametrize("layout", SECOND_GROUP)
def test_a_bug_in_one_group_is_named_with_that_group(tmp_path, layout):
    group = SECOND_GROUP[layout]
    flags = [f"--layout={layout}", "--bug=commit-alone"]
    for _ in attempts(4, "no operation of that group reached its cut-off leader"):
        ended, _, shown = run(tmp_path, flags, "--fault", f"full-partition(group={group})@1s..3s")
        if ended.returncode != 0:
            break
    assert ended.returncode == 1, ended.stdout + ended.stderr
    assert f"(group {group})" in shown


def test_a_directed_test_does_not_apply_to_keys_in_several_groups(tmp_path):
    ended = raftmon("test", "raft", "--system", SYSTEM, "-k", "no_vote_for_longer_older_log", cwd=tmp_path)
    assert "not applicable" in ended.stdout, ended.stdout + ended.stderr
    assert ended.returncode == 2, "nothing was tested"
    assert "the keys are spread over 3 Raft groups" in " ".join(ended.stdout.split())


def test_a_broken_rule_names_the_group_of_the_keys(tmp_path):
    flags = ("--server-flag=--key-group=2", "--server-flag=--bug=vote-any-log")
    ended = raftmon("test", "raft", "--system", SYSTEM, *flags, "-k", "no_vote_for_longer_older_log", cwd=tmp_path)
    assert ended.returncode == 1, ended.stdout + ended.stderr
    assert "broken group 2: " in " ".join(ended.stdout.split())
