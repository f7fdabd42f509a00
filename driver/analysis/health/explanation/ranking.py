"""Sorts problems by importance: a cause comes before its effect, even if the effect lasts longer."""

from __future__ import annotations

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.explanation import ByTime, Explanation
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, PROMPT_S

_STANDSTILL = -1  # raftmon stopped the whole cluster
_TIERS = {CauseRole.STATED: 0, CauseRole.OPERATION: 0, CauseRole.ROOT: 1, CauseRole.EFFECT: 2, CauseRole.UNKNOWN: 3}


def rank_explanations(explanations: list[Explanation]) -> list[Explanation]:
    """Return the problems in order. What raftmon injected comes first, except for a mild rule, which comes last."""
    roots = ByTime(each for each in explanations if each.cause.traits.is_root and each.cause.traits.explains)

    def weigh(explanation: Explanation) -> tuple[bool, bool, int, float]:
        is_mild = explanation.cause is Cause.INJECTED and explanation.observation.delay_s < PROMPT_S
        return is_mild, not explanation.injections, _find_tier(explanation, roots), -explanation.period.length_s

    return sorted(explanations, key=weigh)


def _find_tier(explanation: Explanation, roots: ByTime[Explanation]) -> int:
    period = explanation.period
    underlying = [
        root
        for root in roots.find(period)
        if (root.member == explanation.member or root.period.start_s <= period.start_s)
        and root.period.overlap_s(period) >= min(period.length_s / 2, KEEPALIVE_S)
    ]
    if explanation.cause is Cause.NO_LEADER and explanation.injections:
        return _STANDSTILL
    has_earlier_explanation = any(root.period.start_s < period.start_s - KEEPALIVE_S for root in underlying)
    if explanation.cause is Cause.SNAPSHOT and has_earlier_explanation:
        return _TIERS[CauseRole.EFFECT]  # it needs the snapshot because of its earlier problem
    if explanation.cause is Cause.ELECTIONS and not underlying:
        at_start = roots.find(Interval(period.start_s, period.start_s))
        if all(root.member != explanation.member for root in at_start):
            return _TIERS[CauseRole.ROOT]
    return _TIERS[explanation.cause.traits.role]
