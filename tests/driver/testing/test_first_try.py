"""A request may fail only for a reason that the recording shows."""

import sqlite3
from unittest.mock import Mock

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.testing.fixtures import first_try
from raftmon.driver.testing.fixtures.first_try import find_disturbance
from raftmon.driver.testing.outcomes import RuleBroken
from raftmon.driver.testing.server_features.features import await_response
from raftmon.setup.util.waiting import attempt, eventually

SECOND_NS = 10**9
NODES = ("n1", "n2", "n3")


def find_in(*further, silent=range(0)):
    """Judge a request from 20 s to 27 s. Each node sends ten messages per second, n3 except in the silent seconds."""
    recording = sqlite3.connect(":memory:")
    recording.execute("CREATE TABLE messages (time_ns, kind, source, delivered, action)")
    steady = [(tenth / 10, "MsgApp", node, 1, None) for tenth in range(300) for node in NODES]
    rows = [*(row for row in steady if row[2] != "n3" or int(row[0]) not in silent), *further]
    recording.executemany("INSERT INTO messages VALUES (? * 1e9, ?, ?, ?, ?)", rows)
    return find_disturbance(recording, NODES, 20 * SECOND_NS, 27 * SECOND_NS, SECOND_NS)


@pytest.mark.parametrize(
    ("message", "excuse"),
    [
        ((21, "MsgVote", "n2", 1, None), "there was an election"),
        ((19.5, "MsgPreVote", "n2", 1, None), "there was an election"),
        ((15, "MsgVote", "n2", 1, None), ""),
        ((28, "MsgVote", "n2", 1, None), ""),
        ((21, "MsgSnap", "n1", 1, None), "a node needed a snapshot"),
        ((21, "MsgProp", "n2", 0, "drop"), "a rule acted on messages"),
        ((21, "MsgProp", "n2", 1, None), ""),
    ],
)
def test_only_a_disturbance_around_the_request_is_an_excuse(message, excuse):
    assert find_in(message) == excuse


@pytest.mark.parametrize(
    ("silent", "excuse"),
    [(range(22, 24), "n3 was silent for 2.1 s"), (range(25, 30), "n3 was silent for 2.1 s"), (range(3, 9), "")],
)
def test_a_recent_silence_is_an_excuse(silent, excuse):
    assert find_in(silent=silent) == excuse


def test_a_request_is_repeated_only_while_the_cluster_is_disturbed(cluster):
    def ask_with_one_failure():
        errors = [Indefinite("request timed out")]

        def send():
            if errors:
                raise errors.pop()
            return "response"

        return await_response(cluster, send, "n1 did not answer")

    # The first election, or a busy machine, is an excuse for a while.
    error = eventually(lambda: attempt(ask_with_one_failure, (), (RuleBroken,))[1], "a healthy cluster", 120)
    assert str(error) == "n1 did not answer, although the cluster was healthy: request timed out"
    with cluster.kill("follower"):
        assert ask_with_one_failure() == "response"


@pytest.mark.parametrize(
    ("excuse", "patience_s", "error"), [("no promise", 600, None), ("no promise", 0, Definite), ("", 600, RuleBroken)]
)
def test_a_refusal_is_repeated_only_with_an_excuse_and_not_for_ever(monkeypatch, excuse, patience_s, error):
    monkeypatch.setattr(first_try, "find_excuse", lambda *_: excuse)
    monkeypatch.setattr(first_try, "PATIENCE_S", patience_s)
    monkeypatch.setattr(first_try, "mark_if_suspicious", Mock())
    request = Mock(side_effect=[Definite("no responders"), 7])
    if error is None:
        assert first_try.repeat_if_excused(None, "a read failed", request) == 7
    else:
        with pytest.raises(error, match="no responders"):
            first_try.repeat_if_excused(None, "a read failed", request)
