"""Sorts troubles by importance: a cause comes before its effect, even if the effect lasts longer."""

from __future__ import annotations

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.trouble import ByTime, Trouble
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, PROMPT_S

_STANDSTILL = -1  # raftmon stopped the whole cluster
_TIERS = {CauseRole.STATED: 0, CauseRole.OPERATION: 0, CauseRole.ROOT: 1, CauseRole.EFFECT: 2, CauseRole.UNKNOWN: 3}


def rank_troubles(troubles: list[Trouble]) -> list[Trouble]:
    """Return the troubles in order. What raftmon injected comes first, except for a mild rule, which comes last."""
    roots = ByTime(each for each in troubles if each.cause.traits.is_root and each.cause.traits.explains)

    def weigh(trouble: Trouble) -> tuple[bool, bool, int, float]:
        is_mild = trouble.cause is Cause.INJECTED and trouble.symptom.delay_s < PROMPT_S
        return is_mild, not trouble.injections, _find_tier(trouble, roots), -_measure_harm_s(trouble)

    return sorted(troubles, key=weigh)


def _measure_harm_s(trouble: Trouble) -> float:
    """Return the length of a trouble. Slowness counts half, as the member still takes part."""
    return trouble.period.length_s / (2 if trouble.cause.traits.is_slowness else 1)


def _find_tier(trouble: Trouble, roots: ByTime[Trouble]) -> int:
    period = trouble.period
    underlying = [
        root
        for root in roots.find(period)
        if (root.member == trouble.member or root.period.start_s <= period.start_s)
        and root.period.overlap_s(period) >= min(period.length_s / 2, KEEPALIVE_S)
    ]
    if trouble.cause is Cause.NO_LEADER and trouble.injections:
        return _STANDSTILL
    has_earlier_trouble = any(root.period.start_s < period.start_s - KEEPALIVE_S for root in underlying)
    if trouble.cause is Cause.SNAPSHOT and has_earlier_trouble:
        return _TIERS[CauseRole.EFFECT]  # it needs the snapshot because of its earlier trouble
    if trouble.cause is Cause.ELECTIONS and not underlying:
        at_start = roots.find(Interval(period.start_s, period.start_s))
        if all(root.member != trouble.member for root in at_start):
            return _TIERS[CauseRole.ROOT]
    return _TIERS[trouble.cause.traits.role]
