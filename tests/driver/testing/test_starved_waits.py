"""A wait that times out blames the server, unless the monitor was starved meanwhile."""

import sqlite3
from contextlib import closing
from xml.etree import ElementTree

import pytest

from raftmon.driver.run.cluster.failed_start import describe_elections
from raftmon.monitor.raft.database.store import MessageStore
from tests.driver.testing.test_plugin import run_pytest

TESTS = """
import os
import signal
import time

import pytest

from raftmon.testing import RuleBroken, eventually

pytestmark = pytest.mark.cluster(nodes=1, attempts=2)

def starve(cluster):
    os.kill(cluster.inner.monitor_pid, signal.SIGSTOP)
    time.sleep(0.5)
    os.kill(cluster.inner.monitor_pid, signal.SIGCONT)

def test_starved(cluster):
    eventually(lambda: starve(cluster), "a miracle", timeout_s=0.4)

def test_starved_earlier(cluster):
    starve(cluster)
    eventually(lambda: None, "a miracle", timeout_s=4)

def test_wrong_answer(cluster):
    def read():
        starve(cluster)
        raise RuleBroken("n1 returned 2")

    eventually(read, "a miracle", timeout_s=0.4)
"""


@pytest.mark.servers
def test_only_a_timeout_under_a_starved_monitor_is_not_set_up(tmp_path):
    run_pytest(tmp_path, TESTS, "--junit-xml=results.xml")

    cases = {case.get("name"): case for case in ElementTree.parse(tmp_path / "results.xml").iter("testcase")}
    texts = {name: case.find("failure").text for name, case in cases.items()}
    assert texts["test_starved"].startswith("not set up: timed out after 0.4 s waiting for: a miracle; the monitor was")
    assert cases["test_starved"].find(".//property[@name='repeated attempt']") is not None
    assert "not set up" not in texts["test_starved_earlier"] + texts["test_wrong_answer"]


def refuse(term):
    return [("MsgVote", "n1", "n2", term, 0), ("MsgVote", "n1", "n3", term, 0), ("MsgVoteResp", "n2", "n1", term, 1)]


@pytest.mark.parametrize(
    ("messages", "words", "advises_waiting"),
    [
        ([], "", False),
        (refuse(1), "n1 asked for votes in 1 round (term 1), and was refused in 1 of 1 response", True),
        ([row for term in range(1, 9) for row in refuse(term)], "in 8 rounds (terms 1 to 8)", False),
        ([("MsgPreVote", "n3", "n1", 2, 0)] * 6, "n3 asked for pre-votes in 6 rounds (term 2), and got no", False),
        ([*refuse(1), ("MsgApp", "n2", "n1", 2, 0)], "n2 became the leader of term 2", True),
        ([("MsgApp", "n2", "n1", term, 0) for term in range(1, 7)], "6 terms had a leader, and none lasted", False),
    ],
)
def test_a_failed_start_is_told_by_its_elections(tmp_path, messages, words, advises_waiting):
    MessageStore(tmp_path / "messages.sqlite", live=False).finish((), {}, ())
    zeros = "log_term, log_index, commit_index, entries, reject_hint, channel, first_packet, last_packet, size, time_ns"
    insert = f"INSERT INTO messages (kind, source, target, term, reject, grp, {zeros}) VALUES (?,?,?,?,?,''{',0' * 10})"
    with closing(sqlite3.connect(tmp_path / "messages.sqlite")) as database, database:
        database.executemany(insert, messages)

    description = describe_elections(tmp_path, 0)

    assert words in description
    assert bool(description) == bool(messages)
    assert ("--start-timeout" in description) == advises_waiting
