"""Reports an overloaded monitor once, instead of blaming each healthy member that it makes look slow."""

from __future__ import annotations

import functools

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.sizes import find_least_delay_s
from raftmon.driver.analysis.health.explanation.trouble import Trouble, TroubleOrigin
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.visibility.timing import STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic


def blame_slow_monitor(traffic: PeerTraffic, troubles: list[Trouble]) -> list[Trouble]:
    """Return the troubles without those that the wait in the monitor's queue explains, and one for that wait."""
    overload = traffic.run.counters.bottleneck
    if overload is None:
        return troubles
    period = traffic.to_period(overload.first_ns, overload.last_ns).widen(STALL_S)
    explained = [trouble for trouble in troubles if _is_explained(traffic, trouble, period, overload.wait_ms.max / 1e3)]
    if not explained:
        return troubles

    of_monitor = Trouble(
        causes=(Cause.SLOW_MONITOR,),
        members=tuple(dict.fromkeys(member for trouble in explained for member in (*trouble.members, *trouble.peers))),
        period=functools.reduce(Interval.join, (trouble.period for trouble in explained)).clip(period),
        symptom=max(explained, key=lambda trouble: trouble.period.overlap_s(period)).symptom,
        origin=TroubleOrigin.MONITOR,
    )
    return [of_monitor, *(trouble for trouble in troubles if trouble not in explained)]


def _is_explained(traffic: PeerTraffic, trouble: Trouble, overloaded: Interval, longest_wait_s: float) -> bool:
    if trouble.injections or trouble.is_logged:
        return False
    if trouble.symptom.sign is Sign.LARGE_GAPS and traffic.run.is_own_cluster:
        # When a link's last rule is removed, the kernel forwards new packets past the backlog.
        return overloaded.start_s <= trouble.period.start_s <= overloaded.end_s
    if overloaded.overlap_s(trouble.period) < trouble.period.length_s / 2:
        return False
    if trouble.origin is TroubleOrigin.MONITOR and traffic.run.is_own_cluster:
        return True  # its links have no delay or loss of their own
    is_lateness = trouble.origin is TroubleOrigin.MONITOR or trouble.cause.traits.is_slowness
    return is_lateness and longest_wait_s >= find_least_delay_s(trouble.symptom)
