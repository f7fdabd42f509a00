"""Decides whether a leader may have had a majority: of votes, of copies of an entry, or of responses to heartbeats.

Each function returns True if the recording cannot tell.
"""

from __future__ import annotations

from dataclasses import replace

from raftmon.monitor.raft.group import Group
from raftmon.monitor.raft.variant import Variant
from raftmon.setup.util.numeric_order import sort_numerically

HALF_BY_DESIGN = "if half of the nodes commit by design, as in Flexible Paxos, set traits.commits_with_half = true"


def may_be_majority(group: Group, variant: Variant, term: int, supporters: set[str], index: int | None) -> bool:
    """Whether the leader of ``term`` and ``supporters`` may be a majority. True if the recording cannot tell.

    ``index`` is the entry to be committed, 0 for any time in the term, or None for the election.
    """
    if not group.voters.can_count(term):
        return True

    leader = group.voters.elected[term].node
    voters, learners, unknown_changes = group.voters.electorate(term, index)
    # A node whose messages to the leader were not captured may have supported it.
    silent = group.nodes.difference(supporters, (leader,))
    unrecorded = {node for node in silent if not group.voters.is_recorded(node, leader)}
    in_favour = ((supporters | unrecorded) - learners) | {leader}
    against = voters - in_favour

    half_of_max_voters = variant.most_voters // 2
    if unknown_changes:
        # Each change may have removed a voter, and so may one more that the leader has not sent yet.
        return len(in_favour) > 1 or len(against) <= unknown_changes + 1
    if len(in_favour) == len(against) and variant.commits_with_half and index is not None:
        return True  # every majority that elects a leader has a node of this half
    if len(in_favour) == len(against) and variant.change_types and index is not None:
        # A removal takes effect before it is sent. It makes the majority smaller if the number of voters was even.
        may_have_been_even = bool(group.voters.changes) or len(group.nodes) % 2 == 0
        return may_have_been_even or len(in_favour) > half_of_max_voters
    return len(in_favour) > min(len(against), half_of_max_voters)


def acknowledgers(group: Group, term: int, index: int, *, with_dropped: bool) -> set[str]:
    """Return the nodes that acknowledged ``index`` in a term. ``with_dropped``: also if a rule dropped the message."""
    tables = (group.match_indexes, group.dropped_match_indexes) if with_dropped else (group.match_indexes,)
    return {node for table in tables for node, highest in table.get(term, {}).items() if highest >= index}


def may_be_elected(group: Group, variant: Variant, term: int) -> bool:
    """Whether a majority may have voted for the leader of ``term``, whose candidacy was recorded."""
    granted = group.voters.elected[term].granted
    if not variant.asks_voters and (granted or not group.voters.has_responses):
        return True  # this system does not show who the voters are, so any one vote may be enough
    return may_be_majority(group, variant, term, granted, None)


def may_be_replicated(group: Group, variant: Variant, term: int, index: int) -> bool:
    """Whether a majority may have the entry that the leader of ``term`` created at ``index``."""
    copies = acknowledgers(group, term, index, with_dropped=True)
    if copies and not variant.asks_voters:
        return True  # this system does not show who the voters are, so any one copy may be enough
    return may_be_majority(group, variant, term, copies, index)


def may_be_committed(group: Group, variant: Variant, index: int, first_term: int, last_term: int) -> bool:
    """Whether a leader of these terms may have known that a majority had everything up to ``index``.

    ``first_term`` is the term of the entry, or 0 if that is unknown.
    """
    terms = {first_term, *(term for term in group.leaders if first_term < term <= last_term)}
    for term in terms:
        copies = acknowledgers(group, term, index, with_dropped=False)
        if may_be_majority(group, variant, term, copies, index):
            return True
    return False


def suggest_half(group: Group, variant: Variant, term: int, index: int) -> str:
    """Return a clause that names the trait if it would allow the commit of ``index``, or else an empty text."""
    would_allow = may_be_replicated(group, replace(variant, commits_with_half=True), term, index)
    _, learners, _ = group.voters.electorate(term, index)
    has_other_cause = learners & acknowledgers(group, term, index, with_dropped=True)
    return f"; {HALF_BY_DESIGN}" if would_allow and not has_other_cause else ""


def describe_support(group: Group, term: int, supporters: set[str], index: int | None) -> str:
    """Return who supported a leader and who did not, such as ``only n1 and the learner n4, not the voters n2, n3``."""
    leader = group.voters.elected[term].node
    voters, learners, _ = group.voters.electorate(term, index)
    names = [f"the learner {node}" if node in learners else node for node in sort_numerically(supporters - {leader})]
    missing = sort_numerically(voters - supporters)
    noun = "voter" if len(missing) == 1 else "voters"
    return f"only {' and '.join([leader, *names])}, not the {noun} {', '.join(missing)}"
