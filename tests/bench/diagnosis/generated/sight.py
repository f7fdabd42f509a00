"""What was true in a run at each moment, and which of it one member's capture can show."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

import msgspec

from tests.bench.diagnosis.generated.truth import Kind, Span, Trouble, Truth, list_links

MIN_LENGTH_S = 3.0
"""A member that is dead or cut off for this long must be named."""
KEEPALIVE_S = 1.7
"""Followers send each other only keepalives, at this interval. So a trouble shows that much earlier or later."""
RECOVERY_S = 4.0
"""For this long after a trouble, TCP may still back off, and a member may still start, dial or catch up."""
_STEP_S = 0.1

GONE = {Kind.DOWN, Kind.OFF}
SEVERED = {Kind.CUT, Kind.REJECTING}
HALTED = {*GONE, Kind.PAUSED}
HARMFUL = set(Kind) - {Kind.WRONG_CLOCK, Kind.DUPLICATING}


class Absence(NamedTuple):
    """A time in which a capture shows that a member is dead or cut off."""

    member: str
    span: Span


def widen(trouble: Trouble) -> Span:
    """Return the time in which packets may show a trouble. It seems to begin with the last sign of life."""
    return Span(trouble.span.start_s - KEEPALIVE_S, trouble.span.end_s + RECOVERY_S)


def find_spans(within: Span, holds: Callable[[float], bool]) -> Iterator[Span]:
    """Yield the periods in which a condition holds without a break."""
    times_s = (within.start_s + step * _STEP_S for step in range(int((within.end_s - within.start_s) / _STEP_S) + 1))
    for is_true, group in itertools.groupby(times_s, holds):
        if is_true:
            run_s = list(group)
            yield Span(run_s[0], run_s[-1])


def is_in(time_s: float, spans: Iterable[Span]) -> bool:
    """Whether one of the periods contains a time."""
    return any(span.start_s <= time_s <= span.end_s for span in spans)


class Sight:
    """A run as the capture on the member ``here`` covers it."""

    def __init__(self, truth: Truth, here: str) -> None:
        self.truth = truth
        self.here = here
        self.span = truth.captures[here]

    def add_stalls(self, stalls: Iterable[tuple[str, Span]]) -> Sight:
        """Return the same, but these members also stalled in these periods."""
        troubles = [*self.truth.troubles, *(Trouble(Kind.STALLING, (member,), span) for member, span in stalls)]
        return Sight(msgspec.structs.replace(self.truth, troubles=troubles), self.here)

    def is_in_trouble(self, ends: Iterable[tuple[str, ...]], kinds: Iterable[Kind], time_s: float) -> bool:
        """Whether one of these members or links has such a trouble at that time."""
        return is_in(time_s, (trouble.span for trouble in self.truth.select(ends, kinds)))

    def is_leading(self, member: str, time_s: float) -> bool:
        """Whether a running member takes itself for the leader."""
        status = self.truth.find_status(member, time_s)
        return status is not None and status.role == "leader" and not self.is_in_trouble([(member,)], HALTED, time_s)

    def is_stalled(self, member: str, time_s: float) -> bool:
        """Whether a running member answers no request for its status, but leads before and afterwards."""
        if self.is_in_trouble([(member,)], HALTED, time_s):
            return False
        answers = [each for each in self.truth.statuses if each.member == member and each.role != "silent"]
        before = [each.role for each in answers if each.span.end_s <= time_s]
        after = [each.role for each in answers if each.span.end_s > time_s]
        is_silent = (status := self.truth.find_status(member, time_s)) is not None and status.role == "silent"
        has_rival = any(self.is_leading(each, time_s) for each in {status.member for status in self.truth.statuses})
        return is_silent and not has_rival and before[-1:] == after[:1] == ["leader"]

    def was_starved(self, member: str, span: Span, stall_s: float) -> bool:
        """Whether a member waited so long for a CPU that stalls of this length need no other cause."""
        waits = (wait for wait in self.truth.cpu_waits if wait.member == member and wait.span.overlap_s(span) > 0)
        return any(wait.waited_s >= stall_s for wait in waits)

    def is_undisturbed(self, member: str, peer: str, time_s: float) -> bool:
        """Whether neither two members nor their link have a trouble, or have recently had one."""
        troubles = self.truth.select([(member,), (peer,), *list_links(member, [peer])], HARMFUL)
        return not is_in(time_s, map(widen, troubles))

    def list_followed(self, time_s: float) -> list[set[str]]:
        """Return each leader that certainly has followers at that time, in a set with them."""
        statuses = [status for name in self.truth.addresses if (status := self.truth.find_status(name, time_s))]
        groups = (
            {
                other.member
                for other in statuses
                if other.term == leader.term and self.is_undisturbed(leader.member, other.member, time_s)
            }
            for leader in statuses
            if leader.role == "leader"
        )
        return [group for group in groups if len(group) > 1]

    def has_quorum(self, time_s: float) -> bool:
        """Whether a majority certainly follows a leader."""
        size = sum(not self.is_in_trouble([(name,)], [Kind.REMOVED], time_s) for name in self.truth.addresses)
        return any(2 * len(group) > size for group in self.list_followed(time_s))

    def list_absences(self) -> Iterator[Absence]:
        """Yield what an answer must name. A member that was removed on purpose is not missed."""
        for member in self.truth.addresses:
            for span in find_spans(self.span, lambda time_s, member=member: self._is_absent(member, time_s)):
                if span.end_s - span.start_s >= MIN_LENGTH_S + self._measure_blindness_s(member, span.start_s):
                    yield Absence(member, self._limit_to_contact(member, span))

    def _limit_to_contact(self, member: str, span: Span) -> Span:
        """Return the part of an absence that must be named. Outside etcd, a follower stops missing a former leader."""
        if self.truth.system == "etcd" or member == self.here or self.is_leading(self.here, span.end_s):
            return span
        return Span(span.start_s, span.start_s + MIN_LENGTH_S)

    def _is_absent(self, member: str, time_s: float) -> bool:
        if self.is_in_trouble([(member,), (self.here,)], [Kind.REMOVED], time_s):
            return False
        if member == self.here:
            return self.is_in_trouble([(member,)], GONE, time_s)
        if self.is_in_trouble([(self.here,)], HALTED, time_s):  # it asks nobody, so it misses nobody
            return False
        links = list_links(member, [self.here])
        return self.is_in_trouble([(member,)], GONE, time_s) or self.is_in_trouble(links, SEVERED, time_s)

    def _measure_blindness_s(self, member: str, start_s: float) -> float:
        """Return for how long an absence may go unnoticed, because the link was idle."""
        is_busy = any(self.is_leading(end, start_s - 0.2) for end in (member, self.here))
        if self.truth.system != "etcd":  # its followers need not talk, and its heartbeats may be rare
            return KEEPALIVE_S if is_busy else math.inf
        closes = self.is_in_trouble([(member,)], [Kind.DOWN], start_s)
        return 0.0 if is_busy or closes else KEEPALIVE_S

    def is_isolated(self, time_s: float) -> bool:
        """Whether the capturing member is cut off from most of its peers, so that it is the one to name."""
        peers = self.truth.list_peers(self.here)
        return 2 * sum(self.is_in_trouble(list_links(self.here, [peer]), SEVERED, time_s) for peer in peers) > len(
            peers
        )

    def lacks_majority(self, time_s: float) -> bool:
        """Whether the capturing member may have been in contact with at most half of the members."""
        members = [name for name in self.truth.addresses if not self.is_in_trouble([(name,)], [Kind.REMOVED], time_s)]
        return 2 * sum(self.is_undisturbed(self.here, name, time_s) for name in members) <= len(members)

    def shows_removal(self, member: str) -> bool:
        """Whether a peer was removed for good, and the entry that removes it is readable in the capture."""
        removals = (trouble.span for trouble in self.truth.select([(member,)], [Kind.REMOVED]))
        time_s = next((span.start_s for span in removals if span.end_s >= self.span.end_s), None)
        if time_s is None or time_s < self.span.start_s + 1 or self.truth.has_tls or member == self.here:
            return False
        leaders = [name for name in self.truth.addresses if self.is_leading(name, time_s - 0.2)]
        return not self.is_in_trouble([(self.here,), *list_links(self.here, leaders)], HALTED | SEVERED, time_s)
