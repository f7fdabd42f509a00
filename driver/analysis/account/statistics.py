"""Gives the statistics of ``raftmon messages`` the elections and roles of the account."""

from __future__ import annotations

from bisect import bisect_right
from typing import Any

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.account.record import DatedElection
from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.grouping import group_pairs


def add_account(statistics: dict[str, Any], recording: Recording) -> None:
    """Add ``elections``, and give each sample of ``nodes`` the term and the role that its node had then."""
    raft = recall_raft(recording)
    elections = sorted(raft.elections, key=lambda each: each.candidacy.latest_ns)
    statistics["elections"] = [_tabulate_election(each, recording.zero_ns) for each in elections]

    roles = group_pairs((f"{known.node} {known.group}".strip(), known) for known in raft.list_known_roles())
    for name, samples in statistics["nodes"].items():
        for sample in samples:
            time_ns = recording.zero_ns + sample["at_s"] * 1e9 + 1000  # ``at_s`` is rounded
            if position := bisect_right(roles.get(name, []), time_ns, key=lambda known: known.since_ns):
                known = roles[name][position - 1]
                sample.update(term=known.term, role=known.role.value)


def _tabulate_election(election: DatedElection, zero_ns: int) -> dict[str, Any]:
    change, victory = election.candidacy, election.victory
    unheard_since_ns = change.unheard_since_ns if change.is_dated else None
    return {
        "group": change.group,
        "term": change.term,
        "candidate": change.node,
        "at_s": round((change.latest_ns - zero_ns) / 1e9, 6),
        "earliest_s": None if change.is_dated else round((change.earliest_ns - zero_ns) / 1e9, 6),
        "cause": change.reason.value,
        "silent_ms": None if unheard_since_ns is None else (change.latest_ns - unheard_since_ns) / 1e6,
        "took_ms": None if victory is None else round((victory.latest_ns - change.latest_ns) / 1e6, 3),
        "winner": None if victory is None else victory.node,
        "votes": list(election.voters),
    }
