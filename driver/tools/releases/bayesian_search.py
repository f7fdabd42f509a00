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

from raftmon.driver.tools.trials.repeats import Repeats

MOST = 60
MAX_OF_RARE = 180
"""After this number of attempts without an answer there is none; the second is for a bug that was seen."""
RAREST = 0.2
"""A bug that shows in fewer attempts than this may be taken for none."""
_CONFIDENCE = 0.99
_MAX_P_NO_CHANGE = 0.05  # of there being no change: above it the ends of a row are asked again
_MIN_NEIGHBOUR_ATTEMPTS = 3  # attempts that each neighbour of a change has at least
_DOMINANT_SHARE = 0.8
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
        return Rates(_update_prior(self.has, has), _update_prior(self.free, free))


def _update_prior(before: tuple[float, float], tally: Repeats) -> tuple[float, float]:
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
    """Return a cautious estimate of the share of attempts that show the bug, between ``least`` and 0.9.

    ``seen`` counts the attempts on versions that have the bug. The estimate is the lower confidence bound of their rate
    (Clopper and Pearson).
    """
    if not seen.shown:
        return RAREST
    from scipy.stats import beta  # its import takes longer than the rest

    lower_bound = float(beta.ppf(1 - _CONFIDENCE, seen.shown, seen.quiet + 1))
    return min(0.9, max(least, lower_bound))


def rarest_seen(quiet: int) -> float:
    """Return the share of attempts in which a bug has to show so that ``quiet`` attempts miss it in 1 of 100 cases."""
    return 1 - (1 - _CONFIDENCE) ** (1 / quiet) if quiet else 1.0


def _is_surely_free(tally: Repeats, rarest: float) -> bool:
    """Whether a version that shows the bug in a share ``rarest`` of attempts would have shown it more often."""
    chances = (math.comb(tally.of, n) * rarest**n * (1 - rarest) ** (tally.of - n) for n in range(tally.shown + 1))
    return sum(chances) <= (1 - _CONFIDENCE) / 2  # half, as it is asked after each attempt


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
    answer, positions = _decide(row, rates or Rates(), rarest)
    if answer is not None and not positions:
        return answer

    bug_was_seen = any(tally.shown for tally in row)
    default_limit = MAX_OF_RARE if bug_was_seen else MOST
    if sum(tally.of for tally in row) < (most or default_limit):
        return RowStep(RowVerdict.ASK, _spread(positions, row, at_once))

    # At the limit, the only unconfirmed answer that counts is that no version has the bug.
    if answer is None or answer.verdict is RowVerdict.CHANGE or bug_was_seen:
        return RowStep(RowVerdict.OPEN)
    return answer


def _decide(row: Sequence[Repeats], rates: Rates, rarest: float) -> tuple[RowStep | None, Sequence[int]]:
    """Return the answer, or None if there is none yet, and the positions that need more attempts.

    ``row`` counts the attempts on each version. An answer that comes with positions is not confirmed yet.
    """
    ends = sorted({0, len(row) - 1})
    all_have_bug = _all_have(sum(row, Repeats()))
    ends_were_tried = all(row[index].of >= 2 for index in ends)
    if len(row) == 1:  # the only question is whether this version has the bug
        affected, free = (math.exp(_log_likelihood(row[0], prior)) for prior in (rates.has, rates.free))
        all_have_bug = affected > free
        p_no_change = max(affected, free) / (affected + free)
        p_change_after = [0.0]
    else:
        p_no_change, p_introduced, p_fixed = _compute_posterior(row, rates)
        p_change_after = [introduced + fixed for introduced, fixed in zip(p_introduced, p_fixed, strict=True)]

    if ends_were_tried and p_no_change >= _CONFIDENCE:
        # A rare bug may hide in a few attempts, so *free* needs more of them.
        unsure = []
        if all_have_bug is False:
            unsure = [index for index in ends if not _is_surely_free(row[index], rarest)]
        return RowStep(RowVerdict.SAME, has_after=all_have_bug, chance=p_no_change), unsure

    last = p_change_after.index(max(p_change_after))  # the version before the most probable change
    if p_change_after[last] >= _CONFIDENCE:
        has_after = p_introduced[last] > p_fixed[last]
        answer = RowStep(RowVerdict.CHANGE, last=last, has_after=has_after, chance=p_change_after[last])
        return answer, _to_confirm(row, last, has_after=has_after)

    # First establish that the ends differ, then narrow the change down.
    if not ends_were_tried or p_no_change > _MAX_P_NO_CHANGE or len(row) == 1:
        return None, ends
    return None, _choose_split(row, p_change_after)


def _to_confirm(row: Sequence[Repeats], last: int, *, has_after: bool) -> list[int]:
    """Return the neighbours of a change that need more attempts: the bug must show on one, and not on the other.

    The change lies between the positions ``last`` and ``last + 1``. ``has_after`` is whether the newer side has the
    bug.
    """
    affected, free = (last + 1, last) if has_after else (last, last + 1)
    affected_tally = sum(row[last + 1 :] if has_after else row[: last + 1], Repeats())

    to_repeat = [index for index in (last, last + 1) if row[index].of < _MIN_NEIGHBOUR_ATTEMPTS]
    if not row[affected].shown:
        to_repeat.append(affected)
    # The rarer the bug is on the affected side, the more attempts without it the other neighbour needs.
    if not _is_surely_free(row[free], rarest_of(affected_tally, RAREST / 2)):
        to_repeat.append(free)
    return list(dict.fromkeys(to_repeat))


def _all_have(tally: Repeats) -> bool | None:
    """Return True if the bug showed in at least half of the attempts, False if in under a quarter, else None."""
    if tally.shown * 2 >= tally.of:
        return True
    return None if tally.shown * 4 >= tally.of else False


def _spread(positions: Sequence[int], row: Sequence[Repeats], count: int) -> tuple[int, ...]:
    """Return ``count`` attempts on these positions, first on those with the fewest."""
    attempts = {position: row[position].of for position in positions}
    chosen = []
    for _ in range(count):
        position = min(attempts, key=lambda candidate: (attempts[candidate], candidate))
        attempts[position] += 1
        chosen.append(position)
    return tuple(chosen)


def _choose_split(row: Sequence[Repeats], p_change_after: Sequence[float]) -> Sequence[int]:
    """Return the positions that divide the likely changes most evenly, or the neighbours of a likely one.

    ``p_change_after[i]`` is the probability that the change lies between the versions i and i + 1.
    """
    if max(p_change_after) / sum(p_change_after) >= _DOMINANT_SHARE:
        last = p_change_after.index(max(p_change_after))
        return last, last + 1

    # An attempt tells most where the change is as probable before the version as after it.
    total = sum(p_change_after)
    p_before = 0.0
    imbalances = []
    for index in range(len(row)):
        imbalances.append(round(abs(p_before - total / 2), 3))
        p_before += p_change_after[index] if index < len(p_change_after) else 0.0
    return [index for index, value in enumerate(imbalances) if value == min(imbalances)]


def _compute_posterior(row: Sequence[Repeats], rates: Rates) -> tuple[float, list[float], list[float]]:
    """Return the probability of no change, and for each pair of neighbours that the bug begins or ends between them.

    By Bayes' rule. Before the attempts, no change and a change are equally likely, and so is each position.
    """
    total = sum(row, Repeats())
    before = Repeats()
    unsteady = (1.0, 1.0)  # versions may also be alike in showing it now and then
    log_same = [_log_likelihood(total, prior) for prior in (rates.free, rates.has, unsteady)]

    # For each position of the change: how well each direction explains the attempts before and after it.
    log_introduced = []
    log_fixed = []
    for tally in row[:-1]:
        before += tally
        after = Repeats(total.shown - before.shown, total.quiet - before.quiet)
        log_introduced.append(_log_likelihood(before, rates.free) + _log_likelihood(after, rates.has))
        log_fixed.append(_log_likelihood(before, rates.has) + _log_likelihood(after, rates.free))

    # Subtracting the largest logarithm keeps the exponentials from underflowing.
    largest = max(*log_same, *log_introduced, *log_fixed)
    no_change = sum(math.exp(weight - largest) for weight in log_same) / len(log_same)
    prior = 1 / (2 * len(log_introduced))  # of one position and direction
    introduced = [prior * math.exp(weight - largest) for weight in log_introduced]
    fixed = [prior * math.exp(weight - largest) for weight in log_fixed]
    normalizer = no_change + sum(introduced) + sum(fixed)
    return (
        no_change / normalizer,
        [weight / normalizer for weight in introduced],
        [weight / normalizer for weight in fixed],
    )


def _log_likelihood(tally: Repeats, prior: tuple[float, float]) -> float:
    """Return the logarithm of the probability of these attempts, if the rate is distributed like ``prior``."""
    return _log_beta(tally.shown + prior[0], tally.quiet + prior[1]) - _log_beta(*prior)


def _log_beta(a: float, b: float) -> float:
    return math.lgamma(a) + math.lgamma(b) - math.lgamma(a + b)
