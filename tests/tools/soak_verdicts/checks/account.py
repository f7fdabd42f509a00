"""Check 7: etcd's own log confirms each role, reason and period of the account, and the account lacks no leader.

The account is this checkout's, also with ``--raftmon``.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.account.record import RaftAccount, Reason, Role, RoleChange, VoteRefusal
from raftmon.driver.analysis.account.words import describe_change, describe_refusals, describe_replacement
from raftmon.driver.storage.recording import Recording
from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.etcd_log import Ballot, LoggedRole
from tests.tools.soak_verdicts.evidence import Evidence, Period
from tests.tools.soak_verdicts.outputs import Outputs, contains
from tests.tools.soak_verdicts.plans import Effect

_SLACK_S = 0.3  # between a line of the log and the packet, with the sync in between
_LOGGED_CAUSES = {
    Reason.NEWER_TERM: "newer term",
    Reason.NO_QUORUM: "no quorum",
    Reason.RESIGNED: "no quorum",  # etcd resigns for no other reason
    Reason.TRANSFER: "transfer",
    Reason.SILENCE: "",
    Reason.START: "",
}


def is_comparable(evidence: Evidence) -> bool:
    """Whether the nodes log their roles in JSON, their messages are readable, and each is sent when it is logged."""
    plan = evidence.plan
    is_encrypted = any(option.startswith("tls=") for option in plan.options)
    is_slowed = any(fault.effect & (Effect.DISK | Effect.CPU) for fault in plan.faults)
    return "log_level=info" in plan.options and not (plan.server.startswith("etcd@3.4") or is_encrypted or is_slowed)


def check_account(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    if not is_comparable(evidence):
        return
    if not evidence.logs:
        yield Mistake("no node logged its roles")
        return

    raft = recall_raft(Recording.open(evidence.folder))
    timeline = outputs.commands["timeline"].text
    for change in raft.roles:
        words = describe_change(change, evidence.began_ns)
        is_notable = change.role is Role.LEADER or (change.ends is not None and change.role is not Role.DOWN)
        if is_notable and not contains(timeline, words):
            yield Mistake("the timeline lacks a change of the account", words)

    yield from compare_with_logs(evidence, raft)
    yield from _check_campaigns(evidence, outputs.findings)
    yield from _check_failovers(evidence, outputs.results["outages"])
    yield from _check_terms(evidence, outputs.results["faults"])


def compare_with_logs(evidence: Evidence, raft: RaftAccount) -> Iterator[Mistake]:
    """Yield what the nodes' logs contradict in an account, and what it lacks."""
    for change in raft.roles:
        for kind in _check_change(evidence, change):
            bounds = evidence.convert(change.earliest_ns, change.latest_ns)
            yield Mistake(kind, f"{bounds}: {describe_change(change, evidence.began_ns)}")
    yield from _find_missing_changes(evidence, raft)
    yield from _check_ballots(evidence, raft)
    yield from _check_replacements(evidence, raft)
    yield from _check_overlaps(evidence, raft)


def _is_within(time_s: float, period: Period) -> bool:
    return period.start_s - _SLACK_S <= time_s <= period.stop_s + _SLACK_S


def _list_leaders(evidence: Evidence) -> list[LoggedRole]:
    return [each for log in evidence.logs.values() for each in log.roles if each.role == "leader"]


def _check_change(evidence: Evidence, change: RoleChange) -> Iterator[str]:
    roles = evidence.logs[change.node].roles
    bounds = evidence.convert(change.earliest_ns, change.latest_ns)
    if change.role is Role.DOWN or change.reason is Reason.RESTARTED:
        return  # check 4 compares these with the processes
    if change.role is Role.SUPERSEDED:
        newer = (each for each in _list_leaders(evidence) if each.term >= change.term + bool(change.ends))
        if not any(each.start_s <= bounds.stop_s + _SLACK_S for each in newer):
            yield "a superseded node has no successor"
        return

    if change.ends is not None:
        led = ("leader", change.ends.term)
        alike = [after for before, after in itertools.pairwise(roles) if (before.role, before.term) == led]
    else:
        alike = [each for each in roles if each.term == change.term and change.role in (each.role, Role.UNKNOWN)]

    # A follower sends nothing when it becomes one, so its first message may come at any time in that role.
    if change.ends is None and change.role in (Role.FOLLOWER, Role.UNKNOWN):
        timely = [each for each in alike if bounds.overlaps(Period(each.start_s, each.stop_s), _SLACK_S)]
    else:
        timely = [each for each in alike if _is_within(each.start_s, bounds)]
    if not timely:
        yield f"the log has no such change at that time: {'step-down' if change.ends else change.role}"
        return
    if (change.last_sign_ns - evidence.began_ns) / 1e9 > alike[-1].stop_s + _SLACK_S:
        yield f"a role lasts longer than in the log: {change.role}"
    yield from _check_reason(evidence, change, timely[0])


def _check_reason(evidence: Evidence, change: RoleChange, logged: LoggedRole) -> Iterator[str]:
    if logged.cause != _LOGGED_CAUSES.get(change.reason, logged.cause):
        yield f"the log has another reason than {change.reason}"
    elif change.deposers and logged.deposer not in [(each.kind, each.term, each.source) for each in change.deposers]:
        yield "another message deposed the leader"

    # Neither timer runs out before an election timeout. A starved or restarted node may make up for some ticks.
    if change.reason in (Reason.SILENCE, Reason.NO_QUORUM):
        silent_s = logged.start_s - (change.unheard_since_ns - evidence.began_ns) / 1e9
        if silent_s < evidence.plan.election_s / 2:
            yield f"the silence is too short for the reason {change.reason}"


def _find_missing_changes(evidence: Evidence, raft: RaftAccount) -> Iterator[Mistake]:
    stated = {(each.node, each.term): each for each in raft.leaders}
    for node, log in evidence.logs.items():
        for logged in log.roles:
            if logged.role != "leader" or logged.start_s > evidence.ended_s:
                continue
            detail = f"{node} in term {logged.term}, {Period(logged.start_s, logged.stop_s)}"
            if (node, logged.term) not in stated:
                yield Mistake("a leader is missing", detail)
            elif logged.stop_s < evidence.ended_s and raft.find_end(stated[node, logged.term]) is None:
                yield Mistake("the end of a leadership is missing", detail)


def _check_ballots(evidence: Evidence, raft: RaftAccount) -> Iterator[Mistake]:
    for candidacy, _, voters, *_ in raft.elections:
        for voter in voters:
            granted = (each for each in evidence.logs[voter].ballots if each.is_granted and each.kind == "MsgVote")
            if not any((each.candidate, each.term) == (candidacy.node, candidacy.term) for each in granted):
                yield Mistake("the log lacks a vote", f"of {voter} for {candidacy.node} in term {candidacy.term}")

    for refusal in raft.refusals:
        moment = evidence.convert(refusal.time_ns, refusal.time_ns)
        timely = (each for each in evidence.logs[refusal.voter].ballots if _is_within(each.time_s, moment))
        if not any(_confirms(each, refusal) for each in timely):
            yield Mistake("the log has no such refusal", f"{moment.start_s:.2f} s: {describe_refusals([refusal])}")


def _confirms(ballot: Ballot, refusal: VoteRefusal) -> bool:
    kind = "MsgPreVote" if refusal.is_pre_vote else "MsgVote"
    if ballot.is_granted or (ballot.kind, ballot.candidate) != (kind, refusal.candidate):
        return False
    if refusal.longer_log is not None and not ballot.own_log > ballot.candidate_log == refusal.candidate_log:
        return False
    return refusal.voted_for in (None, ballot.voted_for) and (refusal.leader is None or ballot.term >= refusal.term)


def _check_replacements(evidence: Evidence, raft: RaftAccount) -> Iterator[Mistake]:
    """A node logs only its first conflict, and none if a snapshot replaces its log."""
    for replaced in raft.replacements:
        log = evidence.logs[replaced.node]
        moment = evidence.convert(replaced.earliest_ns, replaced.latest_ns)
        first = min((each.first_entry, each.term) for each in raft.replacements if each.packet == replaced.packet)
        times_s = [*log.snapshots_s, *(each.time_s for each in log.conflicts if (each.entry, each.term) == first)]
        if not any(_is_within(time_s, moment) for time_s in times_s):
            yield Mistake("the log has no such conflict", describe_replacement(replaced, evidence.began_ns))


def _check_overlaps(evidence: Evidence, raft: RaftAccount) -> Iterator[Mistake]:
    for overlap in raft.overlaps:
        period = evidence.convert(overlap.start_ns, overlap.stop_ns)
        for node in overlap.nodes:
            led = (Period(each.start_s, each.stop_s) for each in evidence.logs[node].roles if each.role == "leader")
            if not any(_is_within(period.start_s, each) and _is_within(period.stop_s, each) for each in led):
                yield Mistake("one of two leaders did not lead then", f"{node}: {overlap.sentence(evidence.began_ns)}")


def _check_campaigns(evidence: Evidence, findings: list[dict[str, Any]]) -> Iterator[Mistake]:
    for finding in findings:
        if "kept starting elections" in finding["symptom"]:
            roles = (each for member in finding["members"] for each in evidence.logs[member].roles)
            starts_s = [each.start_s for each in roles if each.role.endswith("candidate")]
            period = evidence.convert(finding["start_ns"], finding["end_ns"])
            for end_s in period[:1] if finding["ongoing"] else period:
                if not any(abs(start_s - end_s) <= _SLACK_S for start_s in starts_s):
                    yield Mistake("the log has no election at an end of a series", finding["symptom"])


def _check_terms(evidence: Evidence, faults: list[dict[str, Any]]) -> Iterator[Mistake]:
    """Check the newest terms at the start and at the heal of each fault."""
    roles = [each for log in evidence.logs.values() for each in log.roles]

    def find_newest_term(time_s: float) -> int:
        return max((each.term for each in roles if each.start_s <= time_s), default=0)

    for fault in faults:
        if not fault["terms"] or not fault["stop_ns"]:
            continue
        period = evidence.convert(fault["in_force_ns"] or fault["start_ns"], fault["stop_ns"])
        for term, time_s in zip(fault["terms"], period, strict=True):
            is_too_low = term < find_newest_term(time_s - _SLACK_S) and not fault.get("terms_at_least")
            if is_too_low or term > find_newest_term(time_s + _SLACK_S):
                detail = f"{fault['name']} at {time_s:.2f} s: {term}, not {find_newest_term(time_s)}"
                yield Mistake("the log has another newest term", detail)


def _check_failovers(evidence: Evidence, outages: list[dict[str, Any]]) -> Iterator[Mistake]:
    """Check that a failover ends with a new leader. Its first commit takes a few round trips."""
    for outage in outages:
        period = Period(outage["start_s"], outage["start_s"] + outage["ms"] / 1000)
        elected = [each for each in _list_leaders(evidence) if period.start_s < each.start_s < period.stop_s]
        if "failover_ms" in outage:
            end_s = period.start_s + outage["failover_ms"] / 1000
            if not any(_is_within(end_s, Period(each.start_s, each.stop_s)) for each in elected):
                yield Mistake("no new leader led at the end of a failover", str(outage))
        elif elected and not outage["at_least"]:
            yield Mistake("a failover is missing", str(outage))
