"""Where in a row of versions does a scenario begin, or cease, to show its bug? Pure: tallies in, the next question out.

Attempts are noisy: a bug may show in 4 of 5, and a right version may seem to show it in 1 of 12. So no attempt decides
alone. Every place where the change may lie is weighed by all attempts so far (Bayes' rule), against there being no
change at all; the next attempt is made where it divides these places best (M. Ben-Or and A. Hassidim, "The Bayesian
Learner is Optimal for Noisy Binary Search", FOCS 2008). How often the bug shows on either side is not known before:
it is integrated over, with a beta distribution for each.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Sequence
from dataclasses import dataclass

from raftmon.driver.trials.repeats import Repeats

MOST, MOST_OF_RARE = 60, 180
"""After this number of attempts without an answer there is none; the second is for a bug that was seen."""
RAREST = 0.2
"""A bug that shows in fewer attempts than this may be taken for none."""
_SURE = 0.99
_DOUBT = 0.05  # of there being no change: above it the ends of a row are asked again
_CLOSE = 3  # attempts that each neighbour of a change has at least
_LIKELY = 0.8
_WEIGHT = 10.0  # of what other rows have taught, in attempts


@dataclass(frozen=True, slots=True)
class Rates:
    """The assumed frequency of the bug in attempts, as beta distributions: (shown, quiet) attempts.

    Initially it is 3 of 4 on a version that has it, and 1 of 11 on one that has not.
    """

    has: tuple[float, float] = (3.0, 1.0)
    free: tuple[float, float] = (0.5, 5.0)

    def taught(self, has: Repeats, free: Repeats) -> Rates:
        """Return the rates after another row, whose versions with and without the bug had these attempts."""
        return Rates(_taught(self.has, has), _taught(self.free, free))


def _taught(before: tuple[float, float], tally: Repeats) -> tuple[float, float]:
    share = min(1.0, _WEIGHT / tally.of) if tally.of else 0.0
    return before[0] + share * tally.shown, before[1] + share * tally.quiet


class RowVerdict(enum.Enum):
    """The result for a row of versions so far."""

    ASK = "more attempts are needed"
    CHANGE = "there is one change"
    SAME = "all versions are alike"
    OPEN = "no answer within the attempts allowed"


@dataclass(frozen=True, slots=True)
class RowStep:
    """The next attempts, or the answer. ``ask`` has the positions in the row to be tried next, one attempt each.

    With CHANGE, ``last`` is the last version before the change, and ``has_after`` says on which side the bug is. With
    SAME, ``has_after`` says whether all have it; None if it shows only now and then. ``chance`` is the probability of
    the answer.
    """

    verdict: RowVerdict
    ask: tuple[int, ...] = ()
    last: int = 0
    has_after: bool | None = None
    chance: float = 0.0


def rarest_of(seen: Repeats, least: float = RAREST) -> float:
    """Return the least share of attempts in which the bug shows, given the attempts on versions that have it."""
    if not seen.shown:
        return RAREST
    from scipy.stats import beta  # its import takes longer than the rest

    return min(0.9, max(least, float(beta.ppf(1 - _SURE, seen.shown, seen.quiet + 1))))


def rarest_seen(quiet: int) -> float:
    """Return the share of attempts in which a bug has to show so that ``quiet`` attempts miss it in 1 of 100 cases."""
    return 1 - (1 - _SURE) ** (1 / quiet) if quiet else 1.0


def _free(tally: Repeats, rarest: float) -> bool:
    """Whether a version that shows the bug in a share ``rarest`` of attempts would have shown it more often."""
    chances = (math.comb(tally.of, n) * rarest**n * (1 - rarest) ** (tally.of - n) for n in range(tally.shown + 1))
    return sum(chances) <= (1 - _SURE) / 2  # half, as it is asked after each attempt


def next_step(
    row: Sequence[Repeats],
    at_once: int = 1,
    rates: Rates | None = None,
    most: int | None = None,
    rarest: float = RAREST,
) -> RowStep:
    """Return which versions are to be tried next, or the answer. ``row`` has at least one version, the oldest first.

    ``at_once`` attempts are made at a time. All versions count as free only if a bug that shows in a share ``rarest``
    of attempts would have been seen at both ends.
    """
    answer, places = _decided(row, rates or Rates(), rarest)
    if answer is not None and not places:
        return answer
    shown = any(tally.shown for tally in row)
    if sum(tally.of for tally in row) < (most or (MOST_OF_RARE if shown else MOST)):
        return RowStep(RowVerdict.ASK, _spread(places, row, at_once))
    return RowStep(RowVerdict.OPEN) if answer is None or answer.verdict is RowVerdict.CHANGE or shown else answer


def _decided(row: Sequence[Repeats], rates: Rates, rarest: float) -> tuple[RowStep | None, Sequence[int]]:
    """Return the answer, or None if there is none yet, and the positions that need more attempts."""
    ends, has = sorted({0, len(row) - 1}), _all_have(sum(row, Repeats()))
    enough = all(row[place].of >= 2 for place in ends)
    if len(row) == 1:
        with_it, free = (math.exp(_evidence(row[0], prior)) for prior in (rates.has, rates.free))
        has, same, between = with_it > free, max(with_it, free) / (with_it + free), [0.0]
    else:
        same, births, cures = _weighed(row, rates)
        between = [birth + cure for birth, cure in zip(births, cures, strict=True)]
    if enough and same >= _SURE:
        # A rare bug may hide in a few attempts, so *free* needs more of them.
        unsure = [place for place in ends if has is False and not _free(row[place], rarest)]
        return RowStep(RowVerdict.SAME, has_after=has, chance=same), unsure
    last = max(range(len(between)), key=between.__getitem__)
    if between[last] >= _SURE:
        has_after = births[last] > cures[last]
        answer = RowStep(RowVerdict.CHANGE, (), last, has_after, between[last])
        return answer, _to_confirm(row, last, has_after=has_after)
    return None, ends if not enough or same > _DOUBT or len(row) == 1 else _dividing(row, between)


def _to_confirm(row: Sequence[Repeats], last: int, *, has_after: bool) -> list[int]:
    """Return the neighbours of a change that need more attempts: the bug must show on one, and not on the other."""
    has, free = (last + 1, last) if has_after else (last, last + 1)
    seen = sum(row[last + 1 :] if has_after else row[: last + 1], Repeats())
    again = [place for place in (last, last + 1) if row[place].of < _CLOSE]
    if not row[has].shown:
        again.append(has)
    if not _free(row[free], rarest_of(seen, RAREST / 2)):
        again.append(free)
    return list(dict.fromkeys(again))


def _all_have(tally: Repeats) -> bool | None:
    """Return whether all have the bug: it shows in half of the attempts, or in fewer than a quarter. Else None."""
    if tally.shown * 2 >= tally.of:
        return True
    return None if tally.shown * 4 >= tally.of else False


def _spread(places: Sequence[int], row: Sequence[Repeats], count: int) -> tuple[int, ...]:
    """Return ``count`` attempts on these positions, first on those with the fewest."""
    tried = {place: row[place].of for place in places}
    made = []
    for _ in range(count):
        place = min(tried, key=lambda one: (tried[one], one))
        tried[place] += 1
        made.append(place)
    return tuple(made)


def _dividing(row: Sequence[Repeats], between: Sequence[float]) -> Sequence[int]:
    """Return the positions that divide the likely changes most evenly, or the neighbours of a likely one."""
    if max(between) / sum(between) >= _LIKELY:
        last = between.index(max(between))
        return last, last + 1
    total, before, uneven = sum(between), 0.0, []
    for place in range(len(row)):
        uneven.append(round(abs(before - total / 2), 3))
        before += between[place] if place < len(between) else 0.0
    return [place for place, value in enumerate(uneven) if value == min(uneven)]


def _weighed(row: Sequence[Repeats], rates: Rates) -> tuple[float, list[float], list[float]]:
    """Return the probability of no change, and for each pair of neighbours that the bug begins or ends between them.

    By Bayes' rule. Before the attempts, no change and a change are equally likely, and so is each position.
    """
    total, before = sum(row, Repeats()), Repeats()
    unsteady = (1.0, 1.0)  # versions may also be alike in showing it now and then
    same = [_evidence(total, prior) for prior in (rates.free, rates.has, unsteady)]
    births, cures = [], []
    for tally in row[:-1]:
        before += tally
        after = Repeats(total.shown - before.shown, total.quiet - before.quiet)
        births.append(_evidence(before, rates.free) + _evidence(after, rates.has))
        cures.append(_evidence(before, rates.has) + _evidence(after, rates.free))
    most = max(*same, *births, *cures)
    no_change = sum(math.exp(one - most) for one in same) / len(same)
    scale = 1 / (2 * len(births))
    born, cured = ([scale * math.exp(one - most) for one in kind] for kind in (births, cures))
    whole = no_change + sum(born) + sum(cured)
    return no_change / whole, [one / whole for one in born], [one / whole for one in cured]


def _evidence(tally: Repeats, prior: tuple[float, float]) -> float:
    """Return the logarithm of the probability of these attempts, if the rate is distributed like ``prior``."""
    return _log_beta(tally.shown + prior[0], tally.quiet + prior[1]) - _log_beta(*prior)


def _log_beta(a: float, b: float) -> float:
    return math.lgamma(a) + math.lgamma(b) - math.lgamma(a + b)
