"""Finds the wrong statements and the omissions in what ``explain`` says about one capture. README.md has the rules."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple

from tests.bench.diagnosis.generated.claims import (
    Answer,
    Claim,
    Subject,
    find_lasting,
    find_subjects,
    read_claims,
    read_silences,
    read_span,
)
from tests.bench.diagnosis.generated.sight import (
    GONE,
    HARMFUL,
    KEEPALIVE_S,
    MIN_LENGTH_S,
    RECOVERY_S,
    SEVERED,
    Absence,
    Sight,
    find_spans,
    is_in,
    widen,
)
from tests.bench.diagnosis.generated.truth import NEVER_S, Kind, Span, Trouble, list_links

_TOLERANCE_S = 1.0
"""The driver polls the members' roles, and learns of its own acts late if the machine is busy."""
_UNSAMPLED_GROUP = "_meta_"  # of nats-server. The members' status is that of the stream's group
_LEADER_DATED_S = {False: 2.0, True: 5.0}
"""How recently the leader at the end must have led, without and with TLS (docs/reference/causes.md)."""

_STALLED = {Kind.PAUSED, Kind.STALLING}
_OF_MEMBERS = {
    "dead": {*GONE, Kind.IN_TRANSIT},
    "paused": _STALLED,
    "slow-process": {*_STALLED, Kind.MAINTAINED},
    "slow-disk": {Kind.SLOW_DISK, Kind.MAINTAINED},
    "slow-leader-disk": {Kind.SLOW_DISK, Kind.MAINTAINED},
    "removed-member": {Kind.REMOVED},
}
"""The troubles that make a cause true. The member itself must have them."""
_OF_LINKS = {
    "unreachable": {*SEVERED, Kind.LOSSY, Kind.OFF},
    "refused": SEVERED,
    "reset": {Kind.REJECTING},
    "one-way-loss": {Kind.CUT, Kind.LOSSY},
    "packet-loss": {Kind.CUT, Kind.LOSSY, Kind.NARROW},
    "slow-link": {Kind.SLOW, Kind.NARROW},
    "narrow-link": {Kind.NARROW},
    "rejected": {Kind.REMOVED},
    "clock": {Kind.WRONG_CLOCK},
}
"""As above, but the link or its other end may have them."""
_OBSERVATIONS = ("missing", "unexplained", "behind", "no-entries", "snapshot", "learner", "transfer")
"""These say what was seen and not why, so any trouble makes them true."""
_WITHOUT_LEADER = ("no-leader", "elections")


class Fault(StrEnum):
    """What is the matter with an answer."""

    HEALTHY = "names a healthy member or link"
    CAUSE = "lists causes without the true one"
    ENDED = "says that something lasts which had ended"
    PERIOD = "gives a period that the run contradicts"
    REMOVED = "calls a removed member a problem"
    LEADER = "names a wrong leader"
    QUORUM = "says that a working cluster had no leader"
    OVER = "says that something is over which lasts"
    ALL_CLEAR = "finds no problem although no client was served"
    FACT = "states something false of a member"
    OMISSION = "leaves out a member"


class Mistake(NamedTuple):
    """A wrong statement or an omission."""

    fault: Fault
    text: str


def judge(sight: Sight, answer: Answer | None) -> list[Mistake]:
    """Return the mistakes in an answer. None stands for a capture that ``explain`` refused."""
    claims = list(read_claims(sight.truth, answer)) if answer else []
    excused = select_excused(sight, answer)
    judged = (claim for claim in claims if claim not in excused)
    mistakes = [Mistake(fault, claim.text) for claim in judged for fault in _judge_claim(sight, claim)]
    if answer:
        sight = sight.add_stalls((member, claim.span) for claim in excused for member in claim.members)
        mistakes += [Mistake(fault, answer["headline"]) for fault in _judge_headline(sight, answer)]
        mistakes += [*_judge_incidents(sight, answer), *_judge_facts(sight, answer)]
    for absence in sight.list_absences():
        for span in _list_unnamed(absence, _select_naming(sight, claims, absence)):
            start_s, end_s = (time_s - sight.span.start_s for time_s in span)
            mistakes.append(Mistake(Fault.OMISSION, f"{absence.member}, from {start_s:.1f} s to {end_s:.1f} s"))
    return list(dict.fromkeys(mistakes))


def select_excused(sight: Sight, answer: Answer | None) -> list[Claim]:
    """Return the findings of a slow process that no fault explains, but the measured waits for a CPU do."""
    return [
        claim
        for claim in (read_claims(sight.truth, answer) if answer else ())
        if not {"slow-process", "paused"}.isdisjoint(claim.causes)
        and all(sight.was_starved(member, claim.span, claim.stall_s) for member in claim.members)
        and any(_judge_claim(sight, claim))
    ]


def count_causes(sight: Sight, answer: Answer | None) -> Iterator[tuple[int, bool]]:
    """Yield for each finding how many causes it lists, and whether one is true. An election is no cause."""
    excused = select_excused(sight, answer)
    for claim in read_claims(sight.truth, answer) if answer else ():
        causes = [cause for cause in claim.causes if cause not in _OBSERVATIONS]
        if not set(claim.causes) <= set(_WITHOUT_LEADER):
            is_wrong = claim not in excused and {Fault.CAUSE, Fault.HEALTHY} & set(_judge_claim(sight, claim))
            yield len(causes), bool(causes) and not is_wrong


def count_explained(sight: Sight, answer: Answer | None) -> int:
    """Count the absences that get a true cause. An answer that only lists observations has no mistake either."""
    claims = read_claims(sight.truth, answer) if answer else ()
    causes = {*_OF_MEMBERS, *_OF_LINKS}
    right = [claim for claim in claims if claim.causes[0] in causes and not any(_judge_claim(sight, claim))]
    return sum(bool(_select_naming(sight, right, absence)) for absence in sight.list_absences())


def _list_unnamed(absence: Absence, naming: Sequence[Claim]) -> list[Span]:
    """Return an absence that no finding names, or else its long parts that none covers."""
    if not naming:
        return [absence.span]
    parts = find_spans(absence.span, lambda time_s: not is_in(time_s, (claim.span for claim in naming)))
    return [part for part in parts if part.end_s - part.start_s >= MIN_LENGTH_S + KEEPALIVE_S]


def _select_naming(sight: Sight, claims: Iterable[Claim], absence: Absence) -> list[Claim]:
    """Return the findings that name an absent member. If the capturing member is the one cut off, it will do."""
    links = list(list_links(absence.member, [sight.here]))

    def is_own_cut(time_s: float) -> bool:
        is_gone = sight.is_in_trouble([(absence.member,)], GONE, time_s)
        return not is_gone and sight.is_isolated(time_s) and sight.is_in_trouble(links, SEVERED, time_s)

    own_cuts = list(find_spans(absence.span, is_own_cut))

    def is_naming(claim: Claim) -> bool:
        if absence.member in claim.members:
            return claim.span.overlap_s(absence.span) >= _TOLERANCE_S
        spans = [absence.span] if absence.member in claim.peers else own_cuts
        return sight.here in claim.members and any(claim.span.overlap_s(span) >= _TOLERANCE_S for span in spans)

    return [claim for claim in claims if claim.causes != ("clock",) and is_naming(claim)]


def _select_near(troubles: Iterable[Trouble], span: Span) -> list[Trouble]:
    return [trouble for trouble in troubles if widen(trouble).overlap_s(span) >= 0]


def _select_grounds(sight: Sight, member: str, peer: str | None, cause: str) -> list[Trouble]:
    """Return the troubles that would make a cause true of a member, or of its link with a peer."""
    if cause in _OF_MEMBERS:
        return sight.truth.select([(member,)], _OF_MEMBERS[cause])
    if cause not in _OF_LINKS and cause not in _OBSERVATIONS:
        return []  # nothing that the generator does leads to a wrong certificate, for example
    peers = [peer] if peer else sight.truth.list_peers(member)
    ends = [(member,), *list_links(member, peers), *([(peer,)] if peer else [])]
    return sight.truth.select(ends, _OF_LINKS.get(cause, HARMFUL))


def _judge_claim(sight: Sight, claim: Claim) -> Iterator[Fault]:
    if set(claim.causes) <= set(_WITHOUT_LEADER):
        if all(_had_leader(sight, member, claim.span) for member in claim.members):
            yield Fault.QUORUM
        return
    if _mistakes_direction(sight, claim):
        yield Fault.CAUSE
    for member in claim.members:
        for peer in claim.peers or [None]:
            yield from _judge_grounds(sight, claim, member, peer)
    for member in claim.members if claim.members != (sight.here,) else claim.peers:
        if claim.is_ongoing and sight.shows_removal(member):
            yield Fault.REMOVED
    if claim.causes == ("removed-member",) and any(_left_quietly(sight, member) for member in claim.members):
        yield Fault.REMOVED


def _left_quietly(sight: Sight, member: str) -> bool:
    """Whether a member was removed only as a follower, and ended soon afterwards. That disturbs nobody."""
    times_s = [trouble.span.start_s for trouble in sight.truth.select([(member,)], [Kind.REMOVED])]
    ends_s = [trouble.span.start_s for trouble in sight.truth.select([(member,)], GONE)]
    return bool(times_s) and all(
        any(abs(end_s - time_s) < MIN_LENGTH_S for end_s in ends_s)
        and not any(sight.is_leading(member, time_s - ago_s) for ago_s in range(5))
        for time_s in times_s
        if time_s > -NEVER_S
    )


def _judge_grounds(sight: Sight, claim: Claim, member: str, peer: str | None) -> Iterator[Fault]:
    causes = [cause for cause in claim.causes if cause not in _OBSERVATIONS] or claim.causes
    candidates = (trouble for cause in causes for trouble in _select_grounds(sight, member, peer, cause))
    grounds = _select_near(candidates, claim.span)
    if not grounds:
        is_healthy = not _select_near(_select_grounds(sight, member, peer, _OBSERVATIONS[0]), claim.span)
        yield Fault.HEALTHY if is_healthy else Fault.CAUSE
    elif (sight.span if claim.is_ongoing else claim.span).end_s > max(widen(trouble).end_s for trouble in grounds):
        yield Fault.ENDED
    elif claim.span.start_s < min(widen(trouble).start_s for trouble in grounds) - _TOLERANCE_S:
        yield Fault.PERIOD
    elif _hides_a_death(sight, claim, member):
        yield Fault.CAUSE


def _hides_a_death(sight: Sight, claim: Claim, member: str) -> bool:
    """Whether a member is called paused or slow, which is true before and after a long time without a process."""
    is_of_process = set(claim.causes) <= _OF_MEMBERS.keys() - {"dead", "removed-member"}
    deaths = sight.truth.select([(member,)], GONE)
    return is_of_process and any(death.span.overlap_s(claim.span) > RECOVERY_S for death in deaths)


def _mistakes_direction(sight: Sight, claim: Claim) -> bool:
    """Whether a loss is said to be one-way, although that direction worked, or the other did not."""
    if claim.causes != ("one-way-loss",) or not claim.direction:
        return False
    forth = _select_near(sight.truth.select([claim.direction], _OF_LINKS["one-way-loss"]), claim.span)
    back = {trouble.span for trouble in sight.truth.select([claim.direction[::-1]], [Kind.CUT])}
    return all(trouble.span in back for trouble in forth)


def _had_leader(sight: Sight, member: str | None, span: Span) -> bool:
    """Whether a member, or else a majority, certainly followed a leader during much of a period."""

    def is_led(time_s: float) -> bool:
        if member is None:
            return sight.has_quorum(time_s)
        return any(member in group for group in sight.list_followed(time_s))

    return any(each.end_s - each.start_s > KEEPALIVE_S + _TOLERANCE_S for each in find_spans(span, is_led))


def _select_blamable(sight: Sight, subject: Subject, member: str, span: Span) -> list[Trouble]:
    """Return the troubles for which a line may blame a member. One bad link is not the capturing member's fault."""
    truth = sight.truth
    if subject.is_link:
        hub, *spokes = subject.members
        others = (spokes or truth.list_peers(member)) if member == hub else [hub]
        return _select_near(truth.select([(member,), *zip(others), *list_links(member, others)]), span)
    own = _select_near(truth.select([(member,)]), span)
    links = _select_near(truth.select(list_links(member, truth.list_peers(member))), span)
    peers = {end for trouble in links for end in trouble.ends} - {member}
    return own + links if member != sight.here or len(peers) > 1 else own


def _is_blameless(sight: Sight, subjects: Iterable[Subject], span: Span) -> bool:
    """Whether one of the subjects was healthy. A member without a leader need have no trouble of its own."""
    return any(
        not _select_blamable(sight, subject, member, span)
        for subject in subjects
        if not re.search("no leader|elections", subject.label)
        for member in subject.members
    )


def _judge_headline(sight: Sight, answer: Answer) -> Iterator[Fault]:
    headline = answer["headline"]
    subjects = list(find_subjects(headline))
    if _is_blameless(sight, subjects, sight.span):
        yield Fault.HEALTHY

    end = Span(sight.span.end_s, sight.span.end_s)
    if (lasting := find_lasting(headline)) is not None:
        named = [Subject((member,), is_link=True) for member in lasting] or subjects
        if _is_blameless(sight, named, end):
            yield Fault.ENDED
    if "It is over" in headline and any(each.span.end_s > end.end_s - 0.2 for each in sight.list_absences()):
        yield Fault.OVER

    leader = answer.get("probable_leader", answer["leader"])
    if (leader and not _has_led_lately(sight, leader, sight.span.end_s)) or (answer["leader"] and sight.truth.has_tls):
        yield Fault.LEADER
    watched = Span(sight.span.start_s, max(sight.span.end_s, sight.truth.captured_s))
    if answer["condition"] == "healthy" and any(each.overlap_s(watched) > RECOVERY_S for each in sight.truth.outages):
        yield Fault.ALL_CLEAR
    if "reached no majority" in headline and not any(find_spans(sight.span, sight.lacks_majority)):
        yield Fault.QUORUM
    if answer["condition"] == "no-quorum" and not _may_have_lost_quorum(sight):
        yield Fault.QUORUM


def _has_led_lately(sight: Sight, member: str, time_s: float) -> bool:
    span = Span(time_s - _LEADER_DATED_S[sight.truth.has_tls], time_s + _TOLERANCE_S)
    return any(find_spans(span, lambda each_s: sight.is_leading(member, each_s) or sight.is_stalled(member, each_s)))


def _may_have_lost_quorum(sight: Sight) -> bool:
    """Whether at some time no member was in undisturbed contact with a majority, or none led for long."""
    names = list(sight.truth.addresses)

    def is_split(time_s: float) -> bool:
        members = [name for name in names if not sight.is_in_trouble([(name,)], [Kind.REMOVED], time_s)]
        reach = (sum(sight.is_undisturbed(one, other, time_s) for other in members) for one in members)
        return 2 * max(reach) <= len(members)

    vacancies = find_spans(sight.span, lambda time_s: not any(sight.is_leading(name, time_s) for name in names))
    return any(find_spans(sight.span, is_split)) or any(each.end_s - each.start_s > RECOVERY_S for each in vacancies)


def _judge_incidents(sight: Sight, answer: Answer) -> Iterator[Mistake]:
    for incident in answer["incidents"]:
        span = read_span(sight.truth, answer, incident)
        if incident.get("group") != _UNSAMPLED_GROUP and _had_leader(sight, incident["node"], span):
            yield Mistake(Fault.QUORUM, incident["text"])
        subjects = [subject for cause in incident["causes"] for subject in find_subjects(cause)]
        if _is_blameless(sight, subjects, span):
            yield Mistake(Fault.HEALTHY, incident["text"])


def _judge_facts(sight: Sight, answer: Answer) -> Iterator[Mistake]:
    offset_s = (answer["zero_ns"] - sight.truth.zero_ns) / 1e9
    for fact in answer.get("facts", ()):
        own = [(fact["member"],)]
        for silence in read_silences(sight.truth, answer, fact, sight.here):
            faults = _judge_grounds(sight, silence, fact["member"], next(iter(silence.peers), None))
            yield from (Mistake(Fault.FACT if each is Fault.CAUSE else each, fact["text"]) for each in faults)
        if _has_wrong_role(sight, fact["member"], fact["text"]):
            yield Mistake(Fault.LEADER, fact["text"])
        if fact["removed_s"] is not None:
            removals = sight.truth.select(own, [Kind.REMOVED])
            if not is_in(fact["removed_s"] + offset_s, map(widen, removals)):
                yield Mistake(Fault.FACT, fact["text"])
        if fact["last_heard_s"] is not None:
            silences = (trouble.span for trouble in sight.truth.select(own, GONE))
            if is_in(fact["last_heard_s"] + offset_s, _shrink(list(silences))):
                yield Mistake(Fault.PERIOD, fact["text"])


def _has_wrong_role(sight: Sight, member: str, text: str) -> bool:
    """Whether a member that is heard to the end has another role than is stated."""
    text = text.replace("probably ", "")
    if text.startswith(f"{member}: leader, heard to the end"):
        return not _has_led_lately(sight, member, sight.span.end_s)
    ending = Span(sight.span.end_s - _LEADER_DATED_S[sight.truth.has_tls] - _TOLERANCE_S, sight.span.end_s)
    has_led_throughout = not any(find_spans(ending, lambda time_s: not sight.is_leading(member, time_s)))
    return has_led_throughout and text.startswith(f"{member}: follower, heard to the end")


def _shrink(spans: Sequence[Span]) -> Iterator[Span]:
    """A member that is being stopped may still speak, and so may the queue of a slow link."""
    return (Span(span.start_s + RECOVERY_S, span.end_s - _TOLERANCE_S) for span in spans)
