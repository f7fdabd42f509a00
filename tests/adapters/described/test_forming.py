"""Clusters that ``init`` and ``join`` form, clusters that never form, and directed tests with ``local_get``."""

import json
import shutil
from pathlib import Path

import pytest

from tests.mutants.edits import Edit
from tests.mutants.variants import ServerVariant, build_variant
from tests.support.command_line import raftmon

pytestmark = pytest.mark.servers

KEYS = {
    "node": "python3 joining_server.py {flags} {host}",
    "peer": '"{host}:8000"',
    "put": 'POST http://{host}:8000/put {"key": "{key}", "value": "{value}"}',
    "get": 'POST http://{host}:8000/get {"key": "{key}"}',
    "election_timeout_ms": [1000, 2000],
}
INIT_ALL = "POST http://{host}:9000/init [{all}]"
LOCAL_GET = 'POST http://{host}:9000/local "{key}"'
APPLIES_EARLY = Edit(
    'self.commit(min(request["leaderCommit"], previous + len(entries)))', "self.commit(self.last_index)"
)
FOLLOWER_KEEPS_FIRST_VALUE = Edit(
    'if command and "value" in command', '@ and (self.role == "leader" or command["key"] not in self.store)'
)


def describe(folder, *edits, **keys):
    path = build_variant(ServerVariant("", (), edits), folder)
    shutil.copy(Path(__file__).with_name("joining_server.py"), folder)
    path.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in {**KEYS, **keys}.items()))
    return path


@pytest.mark.parametrize("join", ["--join {leader}:9000", 'POST http://{leader}:9000/join "{host}:8000"'])
def test_nodes_join_in_turn_and_restart_without_their_flags(tmp_path, join):
    path = describe(tmp_path, init="--found", join=join)

    run = raftmon("run", "--system", path, "--fault", "kill-leader@2s..3s", "--rate", 20, "--duration", 4, cwd=tmp_path)

    assert run.returncode == 0, run.stdout + run.stderr


def test_a_cluster_whose_joins_were_refused_is_unknown(tmp_path):
    path = describe(tmp_path, init="--found", join="--join {leader}:9000 --join-path /absent")

    run = raftmon("run", "--system", path, "--start-timeout", "12s", "--json", cwd=tmp_path)

    assert run.returncode == 2, run.stdout + run.stderr
    results = json.loads(run.stdout)
    assert results["valid"] == "unknown"
    assert "n2 did not join n1" in results["error"]


@pytest.mark.parametrize(
    ("test", "edits", "row"),
    [
        ("uncommitted_not_applied", [], "kept"),
        ("uncommitted_not_applied", [APPLIES_EARLY], "which 2 of 4 nodes have"),
        ("applied_in_order", [], "kept"),
        ("applied_in_order", [FOLLOWER_KEEPS_FIRST_VALUE], " is 1 on "),
    ],
)
def test_local_get_shows_what_a_node_has_applied(tmp_path, test, edits, row):
    path = describe(tmp_path, *edits, init=INIT_ALL, local_get=LOCAL_GET)

    run = raftmon("test", "raft", "--system", path, "-k", test, cwd=tmp_path)

    assert run.returncode == (1 if edits else 0), run.stdout + run.stderr
    assert row in run.stdout
