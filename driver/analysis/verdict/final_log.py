"""Decides which of the entries that were sent for one index is in the log of the last leader.

That need not be the entry of the latest term: an older one can replace it (figure 8 of the Raft paper).
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable

from raftmon.setup.util.grouping import group_pairs

_PREVIOUS_ENTRIES = """
    SELECT DISTINCT term, log_index, log_term FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND grp = ?
"""
_ELECTED_WITH = """
    SELECT log_index, log_term FROM messages WHERE kind = 'MsgVote' AND grp = :group AND term = :term AND source IN (
        SELECT source FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND grp = :group AND term = :term
    ) ORDER BY id DESC LIMIT 1
"""


def find_final_terms(connection: sqlite3.Connection, group: str, sent: Iterable[tuple[int, int]]) -> dict[int, int]:
    """Return the term of the final entry at each index. ``sent`` has the index and term of a group's entries.

    The log is followed backwards from its end. The entry before one of term T is also of T, or the leader of T has
    named it as the previous entry of an append (Log Matching). Deposed leaders may have sent entries beyond that end.
    """
    terms_by_index = group_pairs(sent)

    # The term that each leader stated for an index of its log, as the previous entry of an append.
    named_terms = {}
    last_leader_term = 0
    for leader_term, index, term in connection.execute(_PREVIOUS_ENTRIES, (group,)):
        last_leader_term = max(last_leader_term, leader_term)
        if term:
            named_terms[leader_term, index] = term

    # The last leader's log ends with the last entry that it created or named, in its request for votes at least.
    elected_with = connection.execute(_ELECTED_WITH, {"group": group, "term": last_leader_term}).fetchone()
    if elected_with is not None and elected_with[1]:
        named_terms.setdefault((last_leader_term, elected_with[0]), elected_with[1])
    _, newest_index = max(((max(terms), index) for index, terms in terms_by_index.items()), default=(0, 0))
    last_index = max([newest_index, *(index for term, index in named_terms if term == last_leader_term)])

    final_terms = {}
    next_term = last_leader_term
    for index, terms in sorted(terms_by_index.items(), reverse=True):
        if index == last_index:
            next_term = last_leader_term  # the entries beyond are not in this log, and say nothing about it
        # Trust the last leader, else the leader of the next entry. If neither named this one, terms never decrease.
        upper_bound = named_terms.get((last_leader_term, index)) or named_terms.get((next_term, index), next_term)
        # No term fits if a server is faulty, or if the record has a gap.
        next_term = max((term for term in terms if term <= upper_bound), default=max(terms))
        final_terms[index] = next_term
    return final_terms
