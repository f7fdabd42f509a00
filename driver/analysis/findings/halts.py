"""Corrects the detectors' guesses with what a run knows for certain: when each member was down or paused."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.series import Period
from raftmon.driver.analysis.findings.stalls import CPU_ADVICE
from raftmon.driver.analysis.findings.traffic import DEAD_ADVICE, STALL_S, Suspicion, Traffic
from raftmon.setup.util.events import NodeDied, RunStarted
from raftmon.setup.util.run_log import Halt, RunLog

_LIKE_A_DEAD_HOST = (Cause.UNREACHABLE, Cause.ONE_WAY_LOSS)
_NO_PROCESS = "{} had no process."


def correct_by_halts(traffic: Traffic, suspicions: Sequence[Suspicion], log: RunLog) -> list[Suspicion]:
    """Return the suspicions, with another cause where the log contradicts them. A capture has an empty log."""
    has_own_nodes = bool(log.select(RunStarted))  # an attached monitor watches no process
    corrected = []
    for suspicion in suspicions:
        if suspicion.cause is Cause.DEAD and has_own_nodes:
            corrected.append(_correct_death(traffic, suspicion, log))
        elif suspicion.cause.traits.is_slowness and not suspicion.others:
            corrected.append(_correct_slowness(traffic, suspicion, log))
        else:
            corrected.append(suspicion)
    return [*corrected, *_find_missed_deaths(traffic, corrected, log)]


def date_deaths(traffic: Traffic, troubles: Iterable[Suspicion], log: RunLog) -> Iterator[Suspicion]:
    """Yield the ranked troubles, with one for each downtime of a dead member, and with the times of the log.

    Its peers may stop trying early, notice a restart seconds late, or miss that it ran between two downtimes.
    """
    dated: set[tuple[str, Period]] = set()
    for trouble in troubles:
        member = trouble.member
        own = _list_periods(traffic, log.downtimes, member) if trouble.cause is Cause.DEAD else []
        own = [each for each in own if each.overlap_s(trouble.period) > 0]
        if not own:
            yield trouble
            continue

        has_crashed = any(death.node == member for death in log.select(NodeDied))  # which is noticed late
        words = trouble if len(own) == 1 else replace(trouble, reason=_NO_PROCESS.format(member), packets=())
        for downtime in own:
            if (member, downtime) not in dated:
                dated.add((member, downtime))
                is_earlier = has_crashed and len(own) == 1 and trouble.period.start_s < downtime.start_s
                start_s = max(trouble.period.start_s if is_earlier else downtime.start_s, traffic.period.start_s)
                yield replace(words, period=Period(start_s, min(downtime.end_s, traffic.period.end_s)), is_logged=True)


def _list_periods(traffic: Traffic, halts: Iterable[Halt], member: str) -> list[Period]:
    """Return a member's halts. One that never ended lasts until the recording ends."""
    return [
        Period(
            traffic.to_seconds(halt.start_ns),
            traffic.period.end_s if halt.stop_ns is None else traffic.to_seconds(halt.stop_ns),
        )
        for halt in halts
        if halt.node == member
    ]


def _correct_death(traffic: Traffic, suspicion: Suspicion, log: RunLog) -> Suspicion:
    """Blame the links of a member that kept its process. It may close all its connections when they time out."""
    around = suspicion.period.widen(STALL_S)
    if any(each.overlap_s(around) >= 0 for each in _list_periods(traffic, log.downtimes, suspicion.member)):
        return suspicion
    fact = f"{suspicion.member} keeps running, but has lost its connections (packet {suspicion.packets[0]})"
    return replace(
        suspicion,
        cause=Cause.UNREACHABLE,
        alternatives=(Cause.REFUSED,),
        reason=f"{fact}.",
        advice=f"Read the log of {suspicion.member}.",
        evidence=fact,
    )


def _correct_slowness(traffic: Traffic, suspicion: Suspicion, log: RunLog) -> Suspicion:
    """Replace slowness by the pause that covers most of it. Afterwards the member responds to its backlog, all late."""
    member = suspicion.member
    for pause in _list_periods(traffic, log.pauses, member):
        if pause.length_s >= STALL_S and pause.overlap_s(suspicion.period) > suspicion.period.length_s / 2:
            period = Period(pause.start_s, min(pause.end_s, traffic.period.end_s))
            reason = f"the process of {member} is paused, and responds only afterwards."
            return Suspicion(Cause.PAUSED, period, reason, CPU_ADVICE.format(member), suspicion.packets, member)
    return suspicion


def _find_missed_deaths(traffic: Traffic, suspicions: Sequence[Suspicion], log: RunLog) -> Iterator[Suspicion]:
    """Yield the downtimes that were too short to notice, or that look like lost packets.

    A node that never comes back, and that no peer misses, has left the cluster.
    """
    for member in traffic.members:
        deaths = [each.period for each in suspicions if each.cause is Cause.DEAD and each.member == member]
        silences = [each for each in suspicions if each.cause in _LIKE_A_DEAD_HOST and member in (each.link or ())]
        for downtime in _list_periods(traffic, log.downtimes, member):
            if downtime.overlap_s(traffic.period) <= 0 or any(each.overlap_s(downtime) > 0 for each in deaths):
                continue
            packets = next((each.packets for each in silences if each.period.overlap_s(downtime) > 0), ())
            if packets or downtime.end_s != traffic.period.end_s:
                period = Period(max(downtime.start_s, traffic.period.start_s), downtime.end_s)
                reason = _NO_PROCESS.format(member)
                yield Suspicion(Cause.DEAD, period, reason, DEAD_ADVICE.format(member), packets, member)
