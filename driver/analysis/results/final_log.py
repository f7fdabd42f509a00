"""Decides which of the entries that were sent for one index is in the log of the last leader.

That need not be the entry of the latest term: an older one can replace it (figure 8 of the Raft paper).
"""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterable

_PREVIOUS_ENTRIES = """
    SELECT DISTINCT term, log_index, log_term FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND grp = ?
"""


def find_final_terms(connection: sqlite3.Connection, group: str, sent: Iterable[tuple[int, int]]) -> dict[int, int]:
    """Return the term of the final entry at each index. ``sent`` has the index and term of a group's entries.

    The log is followed backwards. The entry before one of term T is also of T, or the leader of T has named it as the
    previous entry of an append (Log Matching).
    """
    terms_by_index = defaultdict(list)
    for index, term in sent:
        terms_by_index[index].append(term)

    rows = connection.execute(_PREVIOUS_ENTRIES, (group,)).fetchall()
    # The term that each leader stated for an index of its log, as the previous entry of an append.
    named_terms = {(leader_term, index): term for leader_term, index, term in rows if term}
    last_leader_term = max((leader_term for leader_term, _, _ in rows), default=0)

    final_terms = {}
    next_term = last_leader_term
    for index, terms in sorted(terms_by_index.items(), reverse=True):
        # Trust the last leader, else the leader of the next entry. If neither named this one, terms never decrease.
        upper_bound = named_terms.get((last_leader_term, index)) or named_terms.get((next_term, index), next_term)
        # No term fits if a server is faulty, or if the record has a gap.
        next_term = max((term for term in terms if term <= upper_bound), default=max(terms))
        final_terms[index] = next_term
    return final_terms
