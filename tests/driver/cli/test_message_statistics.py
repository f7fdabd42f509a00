"""``raftmon messages --stats`` begins with what a user looks for, and does not contradict itself."""

import json
import re
import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest

from raftmon.driver.cli import main
from raftmon.monitor.raft.checks import MessageChecks
from raftmon.monitor.raft.message import VariableEntry
from tests.driver.analysis.messages.recordings import acknowledge, announce, append, record
from tests.monitor.raft.wire import message
from tests.stored.samples import unpacked


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    (folder,) = unpacked("fff93d7", tmp_path_factory.mktemp("store")).glob("etcd-kill/2*")
    return folder


@pytest.fixture
def show(capsys):
    def show_statistics(source, *options):
        assert main(["messages", str(source), "--stats", *options]) == 0
        return capsys.readouterr().out

    return show_statistics


def test_the_summary_has_round_trips_lag_and_losses_and_verbose_adds_to_it(run, show):
    summary = show(run)
    assert re.findall(r"^(round trips|follower lag|losses|elections|Raft)", summary, re.MULTILINE) == [
        "round trips",
        "follower lag",
        "losses",
        "elections",
        "Raft",
    ]
    assert "election_safety" not in summary

    link, times = next(iter(json.loads(show(run, "--format", "json"))["append_round_trip_ms"].items()))
    assert re.search(rf"{link} +{times['p50']:,.2f} +{times['p99']:,.2f} +{times['max']:,.2f} ", summary)

    verbose = show(run, "-v")
    assert verbose.startswith(summary.rpartition("\n-v adds")[0])
    assert "election_safety" in verbose
    assert not re.search("nats|Kafka|None|held 0 times", verbose)


def test_a_large_cluster_shows_its_worst_links_and_followers(tmp_path, show):
    followers = [f"n{number}" for number in range(2, 16)]
    appends = [append("n1", follower, 2, 5) for follower in followers]
    responses = [acknowledge(follower, "n1", 2, 5) for follower in reversed(followers)]
    record(tmp_path, *appends, announce("n1", "n2", 2, 4), announce("n1", "n2", 2, 5), *responses)

    summary = show(tmp_path / "messages.sqlite")
    assert re.findall(r"n1->(n\d+)", summary) == followers[:6]
    assert "the slowest 6 of 14 links" in summary
    assert "the worst 6 of 14" in summary
    assert "n1->n15 " in show(tmp_path / "messages.sqlite", "-v").partition("follower lag")[0]


def test_losses_are_counted(tmp_path, show):
    record(tmp_path, *(append("n1", "n2", 2, index) for index in (5, 6, 7)), dropped=(1, 3))
    assert "\nlosses     2 lost\n" in show(tmp_path / "messages.sqlite")
    losses = json.loads(show(tmp_path / "messages.sqlite", "--format", "json"))["losses"]
    assert losses == {"lost": 2, "late": 0, "unknown": 0, "longest_late_ms": 0, "copies": 0, "forged": 0}


def test_each_rule_has_one_result_and_the_summary_counts_the_unexercised(tmp_path, show):
    record(tmp_path, announce("n1", "n2", 2, 4))
    counts = {  # checked, at stake, broken
        "ack_kept": (0, 3, 0),
        "election_safety": (724, 0, 0),
        "one_vote": (5, 5, 2),
        "first_entry": (0, None, 0),
    }
    rules = {
        name: {"checked": checked, "at_stake": at_stake, "broken": broken, "not_visible": ""}
        for name, (checked, at_stake, broken) in counts.items()
    }
    path = tmp_path / "messages.sqlite"
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute("INSERT OR REPLACE INTO meta VALUES ('invariants', ?)", (json.dumps(rules),))

    assert "1 of 3 properties were not exercised" in show(path)
    verbose = show(path, "-v")
    assert dict(re.findall(rf"^  ({'|'.join(rules)}) +(.*?)  ", verbose, re.MULTILINE)) == {
        "ack_kept": "held 3 times",
        "election_safety": "not exercised",
        "one_vote": "VIOLATED 2 times",
    }
    assert verbose.endswith("occasion to violate them: election_safety\n")


def test_an_unidentified_node_is_a_question_mark(tmp_path, show):
    heartbeats = [announce(None, "n2", 2, 4), announce(None, "n2", 2, 4), message("MsgHeartbeatResp", "n2", None)]
    record(tmp_path, append(None, "n2", 2, 5), acknowledge("n2", None, 2, 5), *heartbeats)
    verbose = show(tmp_path / "messages.sqlite", "-v")
    assert "?->n2" in verbose.partition("follower lag")[0]
    assert "None" not in verbose


def test_no_violation_says_what_was_left_out(tmp_path, show):
    entry = VariableEntry(2, 5, b"batch", left_out="for compressed batches")
    sent = replace(append("n1", "n2", 2, 5), entries=(entry,))
    checks = MessageChecks()
    checks.feed(sent, None, True)
    record(tmp_path, sent, **checks.summary()).close()

    summary = " ".join(show(tmp_path / "messages.sqlite").split())
    assert re.search(r"no violation;.* log_matching was not checked for compressed batches", summary)
    assert re.search(r"log_matching +not fully checked", show(tmp_path / "messages.sqlite", "-v"))
