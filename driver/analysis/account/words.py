"""States an account. Times are seconds after ``zero_ns``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.account.record import (
    MOMENT_NS,
    Account,
    Election,
    Reason,
    Refusal,
    Replacement,
    Role,
    RoleChange,
)
from raftmon.driver.checkers.availability.plain_summary import describe_failover, describe_node_outage, select_own
from raftmon.driver.histories.outages import CUT_OFF, qualify
from raftmon.driver.quantities import enumerated
from raftmon.driver.storage.stored_results import OutageRow

_MAX_OUTAGES = 20
_NEAR_NS = 1_000_000_000  # distance from an outage within which its cause and its end are searched
_HEALED_NS = 10_000_000_000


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
    if len(change.deposers) > 2:
        senders = enumerated(sorted({each.source for each in change.deposers}))
        return f"it received messages of a newer term from {senders}"
    if change.reason is Reason.NEWER_TERM:
        return "it received " + ", or ".join(
            f"{each.kind} of term {each.term} from {each.source}" for each in change.deposers
        )

    why = _describe_last_heartbeat(leader, zero_ns) if change.reason is Reason.UNKNOWN else "it gave up by itself"
    if change.unheard_since_ns is None:
        return why
    return f"{why}, and had heard no majority since {_at(change.unheard_since_ns, zero_ns)}"


def describe_candidacy(election: Election, zero_ns: int) -> str:
    """Return when and why a node ran for leader, and who voted for it."""
    change = election.candidacy
    why = change.reason.value
    if change.unheard_since_ns is not None and change.is_dated:
        why += f" for {(change.latest_ns - change.unheard_since_ns) / 1e6:.0f} ms"
    ran = "is a candidate" if change.is_dated else f"became a candidate {_between(change, zero_ns)}"
    votes = f"votes from {', '.join(election.voters)}" if election.voters else "no recorded votes"
    return f"{change.node} {ran} ({why}), {votes}"


def describe_election(election: Election, zero_ns: int) -> str:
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


def describe_refusals(refusals: Sequence[Refusal]) -> str:
    """Describe the refusals of one request, each with the grounds that messages show."""
    first = refusals[0]
    voters_by_grounds: dict[str, list[str]] = {}
    for refusal in refusals:
        voters_by_grounds.setdefault(_describe_grounds(refusal), []).append(refusal.voter)
    voters = ", and by ".join(", ".join(sorted(names)) + grounds for grounds, names in voters_by_grounds.items())
    vote = "pre-vote" if first.is_pre_vote else "vote"
    return f"{first.candidate} is refused a {vote} for term {first.term} by {voters}"


def _describe_grounds(refusal: Refusal) -> str:
    if refusal.leader is not None:
        return f" (too late: {refusal.leader} has been elected)"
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


def outage_sentences(account: Account) -> list[str]:
    """Return a text for each of the longest outages of the cluster and of single nodes, in order of time.

    If there were more, the last sentence has their number.
    """
    of_nodes = select_own(account.node_outages, account.outages)
    chosen = sorted([*_choose_longest(account.outages), *_choose_longest(of_nodes)], key=lambda row: row["start_s"])
    sentences = [" ".join(_describe_outage(outage, account)) for outage in chosen]
    rest = len(account.outages) + len(of_nodes) - len(chosen)
    return [*sentences, f"{rest:,} others were shorter."] if rest else sentences


def _choose_longest(outages: Sequence[OutageRow]) -> list[OutageRow]:
    return sorted(outages, key=lambda outage: (not outage.get("at_least"), -outage["ms"]))[:_MAX_OUTAGES]


def _describe_outage(outage: OutageRow, account: Account) -> Iterator[str]:
    when = f"From {outage['start_s']:.1f} s"
    if "node" in outage:
        yield f"{when}, {describe_node_outage(outage)}."
        return

    start_ns, stop_ns = account.locate(outage)
    # An outage starts with the last success, which is often just before the fault that caused it.
    if during := [each.name for each in account.faults if each.overlaps(start_ns, stop_ns)]:
        when += f", during {', '.join(dict.fromkeys(during))},"
    length = qualify(f"{outage['ms'] / 1000:.1f} s", at_least=outage.get("at_least"))
    ending = f"; {CUT_OFF}" if outage.get("at_least") else ""
    yield f"{when} no operation succeeded for {length}{ending}{describe_failover(outage)}."
    yield from _describe_leaders(account, start_ns, stop_ns)


def _describe_leaders(account: Account, start_ns: int, stop_ns: int) -> Iterator[str]:
    """Yield what became of the leader at the start of an outage, and which node led next."""
    raft = account.raft
    earlier = [each for each in raft.leaders if each.latest_ns <= start_ns]
    if not earlier:
        return

    leader = earlier[-1]
    successor = next((each for each in raft.leaders if start_ns < each.latest_ns <= stop_ns + _NEAR_NS), None)
    if fate := _describe_fate(account, leader, start_ns, stop_ns):
        yield f"{leader.node}, which led term {leader.term}, {fate}."
    elif successor is not None:
        yield f"{leader.node} still acted as the leader of term {leader.term}."
    elif any(each.group != raft.group for each in raft.roles):
        yield f"{leader.node} remained the leader of the busiest Raft group, but clients may need another group."
        return
    else:
        yield f"{leader.node} remained the leader of term {leader.term}, according to the recorded messages."
        return

    if successor is None:
        yield "No new leader was seen by then."
    else:
        yield f"{successor.node} led term {successor.term} from {_at(successor.latest_ns, account.zero_ns)}."


def _describe_fate(account: Account, leader: RoleChange, start_ns: int, stop_ns: int) -> str:
    """Return how a leader failed by the end of an outage, or an empty text."""
    zero_ns = account.zero_ns
    end = account.raft.find_end(leader)
    until_ns = stop_ns if end is None else min(stop_ns, end.latest_ns)
    for halt in (*account.log.downtimes, *account.log.pauses):
        is_felt = (halt.stop_ns or stop_ns) > start_ns - _NEAR_NS
        if halt.node == leader.node and leader.latest_ns <= halt.start_ns <= until_ns and is_felt:
            return f"{halt.predicate} at {_at(halt.start_ns, zero_ns)}"
    if end is None or end.earliest_ns > stop_ns:
        return ""
    if end.role is not Role.FOLLOWER:
        return f"sent its last heartbeat at {_at(leader.last_sign_ns, zero_ns)}"

    when = f"at {_at(end.latest_ns, zero_ns)}" if end.is_dated else _between(end, zero_ns)
    heals = [(each.stop_ns, each.name) for each in account.faults if each.stop_ns and each.stop_ns <= end.earliest_ns]
    if end.reason is Reason.NEWER_TERM and heals:
        heal_ns, fault = max(heals)
        if end.earliest_ns - heal_ns <= _HEALED_NS:
            when += f", {(end.earliest_ns - heal_ns) / 1e9:.1f} s after {fault} had healed"
    _, ended = _name_end(end)
    return f"{ended} {when}: {_explain_step_down(end, leader, zero_ns)}"
