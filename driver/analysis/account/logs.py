"""Works out what each new leader did to the logs: which entries it replaced, and when it first committed."""

from __future__ import annotations

from collections.abc import Iterator

from raftmon.driver.analysis.account.bursts import Burst, GroupTraffic
from raftmon.driver.analysis.account.elections import find_inherited_logs, read_log_end
from raftmon.driver.analysis.account.record import LogEnd, Replacement
from raftmon.monitor.raft.message import LEADER_KINDS

_OFFERS = """
    SELECT id FROM messages WHERE id BETWEEN ?1 AND ?2 AND +target = ?3 AND +grp = ?4 AND term = ?5
        AND (snapshot_index > ?6 OR (+kind = 'MsgApp' AND log_index <= ?6 AND last_index > ?6))
"""
_FIRST_COMMIT = """
    SELECT MIN(time_ns) FROM messages WHERE id BETWEEN ? AND ? AND +source = ? AND +grp = ? AND commit_index > ?
"""


def list_replacements(traffic: GroupTraffic) -> Iterator[Replacement]:
    """Yield the entries that a node had, and that the log of a leader lacked whose entries it then accepted."""
    inherited = find_inherited_logs(traffic)
    for node, sent in traffic.sent.items():
        last_entries: dict[int, int] = {}  # by term
        for log in filter(None, (read_log_end(burst, inherited) for burst in sent)):
            last_entries[log.term] = max(log.entry, last_entries.get(log.term, 0))

        for burst in sent:
            if burst.kind != "MsgAppResp" or burst.reject or burst.term not in inherited:
                continue
            for term in [each for each in last_entries if each < burst.term]:
                kept = _find_last_kept(inherited, term, burst.term)
                if kept is not None and burst.entry <= kept:
                    continue
                last = last_entries.pop(term)
                if kept is not None and last > kept:
                    bounds_ns = _find_first_offer_ns(traffic, burst, kept), burst.seen_ns
                    yield Replacement(traffic.name, *bounds_ns, burst.packet, node, term, kept + 1, last, burst.target)


def _find_first_offer_ns(traffic: GroupTraffic, response: Burst, kept: int) -> int:
    """Return when a node first received the entry after ``kept`` from the leader that it responds to."""
    first_id = traffic.leaders[response.term].first_id
    values = (first_id, response.first_id, response.source, traffic.name, response.term, kept)
    offers = traffic.connection.execute(_OFFERS, values).fetchall()
    times_ns = filter(None, (traffic.find_received_ns(ident) for (ident,) in offers))
    return min([response.seen_ns if offers else response.written_ns, *times_ns])


def _find_last_kept(inherited: dict[int, LogEnd], term: int, leader_term: int) -> int | None:
    """Return the entry after which a leader's log has none of an earlier term. None if an election is not recorded."""
    log = inherited[leader_term]
    while log.term > term:
        if log.term not in inherited or inherited[log.term].term >= log.term:
            return None
        log = inherited[log.term]
    if log.term == term:
        return log.entry
    return inherited[term].entry if term in inherited else None


def find_first_commits_ns(traffic: GroupTraffic) -> dict[int, int]:
    """Return for each term when its leader first announced the commit of an entry of its own."""
    commits_ns = {}
    for term, log in find_inherited_logs(traffic).items():
        for burst in traffic.by_term[term]:
            if burst.kind in LEADER_KINDS and burst.commit > log.entry:
                values = (burst.first_id, burst.last_id, burst.source, traffic.name, log.entry)
                commits_ns[term] = traffic.connection.execute(_FIRST_COMMIT, values).fetchone()[0]
                break
    return commits_ns
