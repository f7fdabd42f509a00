"""A run lifts the user's rules before it judges the recovery, so that the server does not get the blame."""

from __future__ import annotations

import contextlib
import json
import shlex
import sqlite3
from pathlib import Path

import pytest

from raftmon.driver.storage.recording import Recording
from tests.support.command_line import raftmon
from tests.support.manual_pages import list_commands, read_section

pytestmark = [pytest.mark.servers, pytest.mark.sandbox]

EXAMPLE = Path(__file__).parents[3] / "examples" / "rules" / "kill_at_a_message.py"
DROPS_PRE_VOTES = """
from raftmon.rules import drop, kill

killed = False

def message(view):
    global killed
    if not killed and "k1" in view.keys and view.kind == "MsgApp":
        killed = True
        return kill(view.source)
    if killed and view.kind == "MsgPreVoteResp":
        return drop()
"""


def run(store, *options):
    """Return the results and the folder of a short run whose first leader is n1."""
    common = ("--fault", "none", "--leader", "n1", "--duration", 3, "--rate", 30, "--store", store, "--json")
    # With this seed, five writes precede the first write of k1. A run in which no write succeeds would be unknown.
    done = raftmon("run", *common, "--seed", 14, *options)
    return json.loads(done.stdout), (store / "latest").resolve()


def test_the_example_kills_the_leader_at_its_message_and_ends_with_a_verdict(tmp_path):
    results, folder = run(tmp_path, "--rules", EXAMPLE)
    assert results["valid"] == "valid"
    assert results["checkers"]["stores-agree"]["valid"] == "valid"

    # Only n1 had to be started again, and the servers themselves report that another one took over.
    starts = [(folder / "nodes" / node / "stdout.log").read_text().count("--- start ") for node in ("n1", "n2", "n3")]
    assert starts == [2, 1, 1]
    assert results["leader_after"]["term"] > results["leader_before"]["term"]

    # n1 sent the entry, and no follower acknowledged it in that term.
    with contextlib.closing(sqlite3.connect(folder / "messages.sqlite")) as record:
        first_sent = "SELECT log_index, term FROM entries WHERE key = 'k1' AND log_index > 0 ORDER BY message LIMIT 1"
        acknowledged = "SELECT 1 FROM messages WHERE kind = 'MsgAppResp' AND NOT reject AND log_index >= ? AND term = ?"
        assert not record.execute(acknowledged, record.execute(first_sent).fetchone()).fetchall()
    timeline = raftmon("timeline", folder).stdout
    assert "lifted rule kill_at_a_message" in timeline
    assert "first hit: rule kill_at_a_message.message: Python code (acted on 1 message)" in timeline
    assert "n1 killed by rule kill_at_a_message" in timeline

    # The kill ends n1's process at the time of the signal, not when the driver learns of it.
    (end,) = Recording.open(folder).log.downtimes
    assert (end.node, end.start_ns) == ("n1", end.cause.done_ns)


@pytest.mark.extended
@pytest.mark.parametrize(
    "rules",
    [
        ["MsgApp key = k1 kill n1", "when MsgApp key = k1: n1<->* drop"],
        ["n3->n1 drop @1s.."],
        ["n1->* MsgApp hold @1s..2s"],
        [],
    ],
    ids=["triggered", "one way", "hold", "python"],
)
def test_a_rule_that_lasts_to_the_end_leaves_the_run_valid(tmp_path, rules):
    script = tmp_path / "no_pre_votes.py"
    script.write_text(DROPS_PRE_VOTES)
    options = [word for rule in rules for word in ("--rule", rule)] or ["--rules", script]
    results, _ = run(tmp_path / "store", *options)
    assert results["valid"] == "valid", results["sentences"]
    assert len(results["checkers"]["stores-agree"]["details"]["stores"]) == 3


def start_under(store, *options):
    return raftmon("run", "--fault", "none", "--duration", 3, "--rate", 20, "--store", store, *options)


def read_results(store):
    return json.loads((store / "latest" / "results.json").read_text())


@pytest.mark.extended
def test_the_first_example_of_the_manual_ends_with_a_verdict(tmp_path):
    command = shlex.split(list_commands(read_section("rules.md", "Rules in one line"))[0])
    assert command[:2] == ["raftmon", "run"]
    done = start_under(tmp_path, *command[command.index("--rule") :])
    assert done.returncode in (0, 2), done.stdout + done.stderr  # the rule may keep a leader n1 from committing
    assert not read_results(tmp_path).get("error")


@pytest.mark.extended
def test_a_rule_that_blocks_the_clients_is_corrected_and_in_force_at_second_0(tmp_path):
    done = start_under(tmp_path, "--rule", "c1->* drop")
    assert "write 'c1->* drop @0s..'" in done.stdout + done.stderr
    results = read_results(tmp_path)
    assert (done.returncode, results.get("error")) == (2, None)
    assert not results["operations"].get("write", {}).get("ok")


@pytest.mark.extended
def test_a_rule_that_kills_a_node_at_the_start_is_named_first(tmp_path):
    done = start_under(tmp_path, "--rule", "MsgPreVote kill source", "--json")
    assert done.returncode == 2
    assert json.loads(done.stdout)["error"].startswith("write 'MsgPreVote kill source")
