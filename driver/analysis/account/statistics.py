"""Gives the statistics of ``raftmon messages`` the elections and roles of the account."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from typing import Any

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.account.record import DatedElection
from raftmon.driver.analysis.messages.extent import EVERYTHING, Extent
from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.grouping import group_pairs

_ROUNDING_NS = 1000  # of ``at_s``


def add_account(statistics: dict[str, Any], recording: Recording, extent: Extent = EVERYTHING) -> None:
    """Add ``elections``, and give each sample of ``nodes`` the term and the role that its node had then.

    Both are limited to the ``extent`` of the selected messages.
    """
    raft = recall_raft(recording)
    elections = sorted(raft.elections, key=lambda each: each.candidacy.latest_ns)
    statistics["elections"] = [
        _tabulate_election(election, recording.zero_ns) for election in elections if _is_within(election, extent)
    ]

    roles = group_pairs((f"{known.node} {known.group}".strip(), known) for known in raft.list_known_roles())
    members = None if extent.members is None else {f"{node} {group}".strip() for group, node in extent.members}
    nodes = defaultdict(list)
    for name, samples in statistics["nodes"].items():
        for sample in samples if members is None or name in members else ():
            time_ns = recording.zero_ns + round(sample["at_s"] * 1e9)
            if position := bisect_right(roles.get(name, []), time_ns + _ROUNDING_NS, key=lambda known: known.since_ns):
                known = roles[name][position - 1]
                sample.update(term=known.term, role=known.role.value)
            if extent.overlaps(time_ns - _ROUNDING_NS, time_ns + _ROUNDING_NS):
                nodes[name].append(sample)
    statistics["nodes"] = dict(nodes)


def _is_within(election: DatedElection, extent: Extent) -> bool:
    candidacy = election.candidacy
    end_ns = (election.victory or candidacy).latest_ns
    return extent.has_member(candidacy.group, candidacy.node) and extent.overlaps(election.start_ns, end_ns)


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
