"""Only the undisturbed first election of a new cluster is left out of a diagnosis."""

import sqlite3
from contextlib import closing

import pytest

from raftmon.driver.analysis.health.visibility.reading import find_formation_ns

APPEND = (9, "MsgApp", 1, 3, "delay")


@pytest.mark.parametrize(
    ("messages", "formed_ns"),
    [
        ([(5, "MsgVote", 1, 3, None), APPEND], 9),
        ([(5, "MsgVote", 0, 0, None), APPEND], 9),
        ([(5, "MsgVote", 1, 70, None), APPEND], None),
        ([(5, "MsgVote", 2, 3, None), APPEND], None),
        ([(5, "MsgVote", 1, 3, None), (6, "MsgVoteResp", 0, 0, "drop"), APPEND], None),
        ([(5, "MsgVote", 1, 3, None)], None),
        ([APPEND], None),
    ],
)
def test_a_cluster_is_new_if_its_candidates_have_only_the_initial_entries(messages, formed_ns):
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE messages (time_ns, kind, log_term, log_index, action)")
        database.executemany("INSERT INTO messages VALUES (?, ?, ?, ?, ?)", messages)
        assert find_formation_ns(database, members=3) == formed_ns
