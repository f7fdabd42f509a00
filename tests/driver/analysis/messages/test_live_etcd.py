"""The answers of ``raftmon messages`` and ``timeline``, compared with what was done to a real etcd."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from tests.support.command_line import command_line

pytestmark = pytest.mark.servers

SCENARIO = """
from raftmon.scenario import Scenario

SCENARIO = Scenario(
    system="etcd",
    affected=("etcd@3.5.30",),
    leader="n1",
    spares=1,
    options={
        "election_ms": 4000,  # n1 stays the leader on a busy machine
        "log_level": "info",
        "snapshot_count": 20,
        "server_flags": ["--experimental-snapshot-catchup-entries=20"],
    },
)


def play(stage):
    ctl = stage.native("n1")
    stage.write("n2", "colour", "blue")
    lease = f"{ctl('lease', 'grant', '600')['ID']:x}"
    ctl("put", "lock", "me", "--lease", lease)
    ctl("txn", input='value("lock") = "me"\\nversion("job") < "1"\\n\\nput job 7\\n\\nget job\\n\\n')
    ctl("lease", "revoke", lease)
    stage.etcd("n1", 30.0).compact(3)

    with stage.monitor.rule("*->n3 MsgApp drop"):
        for number in range(100):
            stage.write("n1", f"missed{number}", "x" * 1000)
    stage.read("n3", "missed99")

    stage.add("n4", learner=True)
    stage.promote("n4")
    stage.remove("n4")
    for number in range(5):
        stage.write("n1", "last", number)
    return f"lease {lease}"
"""


@pytest.fixture(scope="module")
def played(tmp_path_factory: pytest.TempPathFactory) -> dict:
    folder = tmp_path_factory.mktemp("reading")
    (folder / "steps.py").write_text(SCENARIO)
    command = command_line("reproduce", folder / "steps.py", "--repeat", 1, "--json", "--store", folder)
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stdout + process.stderr
    return json.loads(process.stdout)["affected"]


@pytest.fixture
def ask(played: dict, capsys: pytest.CaptureFixture[str]):
    def run_command(command: str, *options: str) -> str:
        assert main([command, played["runs"][-1], *options]) == 0
        return capsys.readouterr().out

    return run_command


def test_the_lease_that_ended_has_the_id_that_etcd_returned(played, ask):
    (lease,) = played["sentences"]
    assert f"lease_revoke {lease}" in ask("messages", "--where", "op = lease_revoke")
    assert f"revoke {lease}, requested ttl 600 s, used for lock" in ask("timeline")


def test_a_transaction_shows_its_comparisons_and_both_branches(ask):
    expected = "txn if value(lock) = me and version(job) < 1; then txn_put job = 7; else txn_range job"
    assert expected in ask("messages", "--where", "op = txn", "-v")


def test_the_timeline_has_compactions_and_changes_of_members(ask):
    entries = re.findall(r"appends entry \d+: (?!revoke)(.*?)  \[", ask("timeline"))
    assert list(dict.fromkeys(entries)) == [
        "compact up to revision 3",
        "add n4 as a learner",
        "make n4 a voter",
        "remove n4",
    ]


def test_a_snapshot_has_the_size_that_its_receiver_logged(played, ask):
    messages = json.loads(ask("messages", "--kind", "MsgSnap", "--to", "n4", "--format", "json"))
    log = "".join(path.read_text() for path in Path(played["runs"][-1], "nodes", "n4").glob("*log"))
    (saved, *_) = re.findall(r'"incoming-snapshot-size-bytes":(\d+)', log)

    assert int(saved) in [message["snapshot"]["bytes"] for message in messages]
    assert re.search(rf"sends n4 snapshot \d+, {int(saved):,} B in [\d,.]+ ms", ask("timeline"))


def test_the_lag_of_a_follower_without_appends_is_the_writes_that_it_missed(ask):
    lag = {follower["node"]: follower for follower in json.loads(ask("messages", "--stats", "--format", "json"))["lag"]}
    assert lag["n3"]["entries"]["max"] >= 99
    assert lag["n2"]["entries"]["max"] < 50
    assert lag["n4"]["at_end"] is None


def test_a_write_is_followed_to_the_node_that_missed_it(ask):
    steps = json.loads(ask("messages", "--trace", "missed1", "--format", "json"))
    delivered = [step for step in steps if step["to"] == "n3" and "sends" in step["step"] and not step["arrival"]]
    assert delivered[0]["kind"] == "MsgSnap"
    assert {"n2", "n3"} <= {step["from"] for step in steps if step["step"].startswith("acknowledges")}


def test_an_operation_of_the_history_is_the_write_of_its_key_and_value(played, ask):
    events = map(json.loads, Path(played["runs"][-1], "history.jsonl").read_text().splitlines())
    index = next(event["index"] for event in events if event.get("key") == "last" and event["value"] == 3)
    of_operation = json.loads(ask("messages", "--trace", f"op:{index}", "--format", "json"))
    of_write = json.loads(ask("messages", "--trace", "last=3", "--format", "json"))
    assert {step["id"] for step in of_operation if "operation" not in step} == {step["id"] for step in of_write}
    assert "forwards the proposal" in ask("messages", "--trace", "colour=blue")
