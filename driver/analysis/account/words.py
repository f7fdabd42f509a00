"""States an account. Times are seconds after ``zero_ns``."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.analysis.account.record import (
    MOMENT_NS,
    DatedElection,
    Deposer,
    Reason,
    Replacement,
    Role,
    RoleChange,
    VoteRefusal,
)
from raftmon.driver.quantities import enumerate_nodes
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.numeric_order import sort_numerically


def _at(time_ns: int, zero_ns: int) -> str:
    return f"{(time_ns - zero_ns) / 1e9:z.2f} s"


def _between(change: RoleChange | Replacement, zero_ns: int) -> str:
    return f"between {_at(change.earliest_ns, zero_ns)} and {_at(change.latest_ns, zero_ns)}"


def describe_change(change: RoleChange, zero_ns: int) -> str:
    """Describe a change in a line that has its latest time. One that the evidence cannot date gets its bounds."""
    node = change.node
    if change.role is Role.SUPERSEDED:
        last = f"; {_describe_last_heartbeat(change.ends, zero_ns)}" if change.ends else ""
        return f"{node} is superseded: another node leads a newer term{last}"
    if change.role is Role.DOWN:
        return f"{node} is down"
    if change.ends is not None:
        present, past = _name_end(change)
        step = present if change.is_dated else f"{past} {_between(change, zero_ns)}"
        return f"{node} {step}: {_explain_step_down(change, change.ends, zero_ns)}"
    if change.reason is Reason.RESTARTED:
        return f"{node} is a follower, because it was restarted"

    if not change.is_dated:
        became = "entered" if change.role is Role.UNKNOWN else f"became a {change.role} in"
        why = "" if change.role is Role.FOLLOWER else "; its messages waited behind a stalled connection"
        return f"{node} {became} term {change.term} {_between(change, zero_ns)}{why}"
    if change.role is Role.LEADER:
        return f"{node} LEADS term {change.term}"
    if change.role is Role.PRE_CANDIDATE:
        return f"{node} is a pre-candidate: it asks for pre-votes, and stays in its term"
    if change.role is Role.UNKNOWN:
        return f"{node} is in term {change.term}"
    return f"{node} is a {change.role} in term {change.term}"


def _name_end(change: RoleChange) -> tuple[str, str]:
    """Return the verb for the end of a leadership in two tenses. Without a reason, the process may have ended."""
    return ("stops leading", "stopped leading") if change.reason is Reason.UNKNOWN else ("steps down", "stepped down")


def _describe_last_heartbeat(leader: RoleChange, zero_ns: int) -> str:
    return f"it sent its last heartbeat at {_at(leader.last_sign_ns, zero_ns)}"


def _explain_step_down(change: RoleChange, leader: RoleChange, zero_ns: int) -> str:
    if len(change.deposers) > 2 and not any(each.how for each in change.deposers):
        senders = enumerate_nodes({each.source for each in change.deposers})
        return f"it received messages of a newer term from {senders}"
    if change.reason is Reason.NEWER_TERM:
        return "it received " + ", or ".join(map(_describe_deposer, change.deposers))

    why = _describe_last_heartbeat(leader, zero_ns) if change.reason is Reason.UNKNOWN else "it gave up by itself"
    if change.unheard_since_ns is None:
        return why
    return f"{why}, and had heard no majority since {_at(change.unheard_since_ns, zero_ns)}"


def _describe_deposer(deposer: Deposer) -> str:
    message = f"{deposer.kind} of term {deposer.term} from {deposer.source}"
    return f"{message} ({deposer.alteration})" if deposer.how else message


def describe_candidacy(election: DatedElection, zero_ns: int) -> str:
    """Return when and why a node ran for leader, and who voted for it."""
    change = election.candidacy
    why = change.reason.value
    if change.unheard_since_ns is not None and change.is_dated:
        why += f" for {(change.latest_ns - change.unheard_since_ns) / 1e6:.0f} ms"
    ran = "is a candidate" if change.is_dated else f"became a candidate {_between(change, zero_ns)}"
    votes = [f"votes from {', '.join(election.voters)}"] if election.voters else []
    votes += [f"the vote of {voter} was lost or late" for voter in election.lost_voters]
    return f"{change.node} {ran} ({why}), {', '.join(votes) or 'no recorded votes'}"


def describe_election(election: DatedElection, zero_ns: int) -> str:
    """Return a candidacy with its result."""
    change, winner = election.candidacy, election.winner
    if winner is None:
        result = "no winner was seen"
    elif not change.is_dated:
        result = f"{winner.node} won that term"
    elif winner.latest_ns < change.latest_ns:
        result = f"{winner.node} led that term already"
    else:
        result = f"{winner.node} led {(winner.latest_ns - change.latest_ns) / 1e6:.1f} ms later"
    return f"election of term {change.term}: {describe_candidacy(election, zero_ns)}; {result}"


def describe_refusals(refusals: Sequence[VoteRefusal]) -> str:
    """Describe the refusals of one request, each with the grounds that messages show."""
    first = refusals[0]
    voters_by_grounds = group_pairs((_describe_grounds(refusal), refusal.voter) for refusal in refusals)
    voters = ", and by ".join(
        ", ".join(sort_numerically(names)) + grounds for grounds, names in voters_by_grounds.items()
    )
    vote = "pre-vote" if first.is_pre_vote else "vote"
    return f"{first.candidate} is refused a {vote} for term {first.term} by {voters}"


def _describe_grounds(refusal: VoteRefusal) -> str:
    if refusal.leader is not None:
        return f" (too late: {refusal.leader} has been elected)"
    if refusal.voter_term > refusal.term:
        return f" (already in term {refusal.voter_term})"
    if 0 < refusal.voter_term < refusal.term and not refusal.is_pre_vote:
        return f" (it stays in term {refusal.voter_term})"
    if refusal.longer_log is not None:
        log = refusal.candidate_log
        return f" (the log of {refusal.candidate} is behind: it ends at entry {log.entry} of term {log.term})"
    if refusal.voted_for is not None:
        return f" (voted for {'itself' if refusal.voted_for == refusal.voter else refusal.voted_for})"
    return ""


def describe_replacement(replaced: Replacement, zero_ns: int) -> str:
    """Return which entries a node gave up."""
    first, last = replaced.first_entry, replaced.last_entry
    entries = f"entry {first}" if first == last else f"entries {first} to {last}"
    what = f"its {entries} of term {replaced.term} with the log of {replaced.leader}"
    if replaced.latest_ns - replaced.earliest_ns <= MOMENT_NS:
        return f"{replaced.node} replaces {what}"
    return f"{replaced.node} replaced {what} {_between(replaced, zero_ns)}"
