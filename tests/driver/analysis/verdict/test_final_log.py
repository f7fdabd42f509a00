"""Which of the entries that were sent for an index is in the last leader's log."""

from __future__ import annotations

import contextlib

import pytest

from raftmon.driver.analysis.verdict.final_log import find_final_terms
from raftmon.monitor.raft.database.store import MessageStore, open_store
from tests.monitor.raft.wire import message

LOST_TAIL = [(5, 1), (6, 1), (5, 2)]


def find_terms(folder, sent, *later):
    """Return the final terms from index 5 on, after leaders of the terms 1 and 2 have appended after entry 4."""
    store = MessageStore(folder / "messages.sqlite", {}, live=False)
    for leader, term in (("n1", 1), ("n2", 2)):
        store.add(message("MsgApp", leader, "n3", term, index=4, log_term=1))
    for later_message in later:
        store.add(later_message)
    store.finish([], {}, [])

    with contextlib.closing(open_store(store.path)) as connection:
        return [term for _, term in sorted(find_final_terms(connection, "", sent).items())]


@pytest.mark.parametrize("sent", [[(5, 1), (5, 2)], LOST_TAIL, [*LOST_TAIL, (7, 1), (8, 1), (6, 2)]])
def test_the_lost_tail_of_a_deposed_leader_does_not_hide_the_entry_that_replaced_it(tmp_path, sent):
    assert find_terms(tmp_path, sent)[0] == 2


@pytest.mark.parametrize(("leader", "log_end", "term"), [("n1", (6, 1), 1), ("n2", (5, 2), 2)])
def test_a_last_leader_without_entries_has_the_log_with_which_it_was_elected(tmp_path, leader, log_end, term):
    index, log_term = log_end
    request = message("MsgVote", leader, "n3", 3, index=index, log_term=log_term)
    heartbeat = message("MsgHeartbeat", leader, "n3", 3)

    assert find_terms(tmp_path, LOST_TAIL, request, heartbeat)[0] == term
