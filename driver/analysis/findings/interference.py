"""Replaces the detectors' guesses where raftmon's own interference produces the same packets.

Lost or delayed packets can look like a slow disk, a pause or a broken handshake. In a run that needs no guess, because
the monitor notes each packet that it drops or delays.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.findings.causes import Cause, Role
from raftmon.driver.analysis.findings.injected import Injection, select_injections
from raftmon.driver.analysis.findings.links import Link
from raftmon.driver.analysis.findings.series import Delays, Period
from raftmon.driver.analysis.findings.stalls import DISK_ADVICE
from raftmon.driver.analysis.findings.traffic import STALL_S, Suspicion, Traffic, format_evidence
from raftmon.setup.util.mechanisms import Mechanism

_NO_GUESSES = (Cause.DEAD, Cause.NO_ENTRIES)  # the run's log or the messages show these
_MIN_HOLD_S = 0.005
_MIN_SILENCING_HOLD_S = 0.1  # a shorter delay cannot look like a pause
_ECHO_S = 0.25  # a packet that was held at all distorts what is measured for this long
_ADVICE = "List the messages with `raftmon messages --where 'action ~ packet'`."


def correct_by_interference(
    traffic: Traffic, suspicions: Iterable[Suspicion], injections: Sequence[Injection]
) -> Iterator[Suspicion]:
    """Yield the suspicions. A guess that nothing injected gives way to an interference that explains it."""
    for suspicion in suspicions:
        is_guess = suspicion.cause.traits.role is Role.ROOT and suspicion.cause not in _NO_GUESSES
        if injections and is_guess and not _was_injected(traffic, suspicion, injections):
            yield _blame_disk(traffic, suspicion, injections) or _blame_monitor(traffic, suspicion) or suspicion
        else:
            yield suspicion


def _was_injected(traffic: Traffic, suspicion: Suspicion, injections: Sequence[Injection]) -> bool:
    mechanisms = {each for cause in (suspicion.cause, *suspicion.alternatives) for each in cause.traits.mechanisms}
    members = {*suspicion.members, *(suspicion.link or ())}
    possible = [each for each in injections if not (suspicion.link and each.spares(suspicion.link))]
    return bool(mechanisms and select_injections(possible, members, *traffic.to_ns(suspicion.period), mechanisms))


def _blame_disk(traffic: Traffic, suspicion: Suspicion, injections: Sequence[Injection]) -> Suspicion | None:
    """Return a slow disk in place of a slow or paused process. TLS hides whether a member has anything to write."""
    member = suspicion.member
    if suspicion.cause not in (Cause.SLOW_PROCESS, Cause.PAUSED):
        return None
    for each in select_injections(injections, [member], *traffic.to_ns(suspicion.period), [Mechanism.DISK]):
        end_s = traffic.period.end_s if each.stop_ns is None else traffic.to_seconds(each.stop_ns)
        if Period(traffic.to_seconds(each.start_ns), end_s).overlap_s(suspicion.period) > suspicion.period.length_s / 2:
            reason = f"the disk of {member} is slow{': ' if suspicion.evidence else ''}{suspicion.evidence}."
            advice = DISK_ADVICE.format(member)
            return replace(suspicion, cause=Cause.SLOW_DISK, alternatives=(), reason=reason, advice=advice)
    return None


def _blame_monitor(traffic: Traffic, suspicion: Suspicion) -> Suspicion | None:
    """Return what the monitor did on the suspected link, or on a member's links, if that explains the signs."""
    period = Period(suspicion.period.start_s - STALL_S / 2, suspicion.period.end_s)
    ends = {suspicion.member} if suspicion.link is None else set(suspicion.link)
    least_s = _MIN_SILENCING_HOLD_S if suspicion.cause is Cause.PAUSED else _MIN_HOLD_S
    holds = {link: _find_holds(traffic, link, period, least_s) for link in traffic.links if ends <= set(link)}
    holds = {link: held for link, held in holds.items() if held}
    if not holds or not _explains(Delays.merge(list(holds.values())), suspicion):
        return None

    link = max(holds, key=lambda each: _measure_cover_s(holds[each], period))
    held = holds[link]
    sent = traffic.links[link]
    is_dropped = np.isinf(sent.held_s[np.isin(sent.packet, held.packet)])
    verb = "dropped" if is_dropped.all() else "dropped or delayed" if is_dropped.any() else "delayed"
    return Suspicion(
        Cause.INJECTED_PACKETS,
        Period(held.period.start_s, float((held.time_s + held.delay_s).max())),
        f"the monitor {verb} packets from {link[0]} to {link[1]} ({format_evidence(held)}).",
        _ADVICE,
        (held.first_packet,),
        suspicion.member,
        link,
        symptom=f"had packets {verb} on its link with {{peer}}",
    )


def _explains(holds: Delays, suspicion: Suspicion) -> bool:
    """Whether packets were held during most of a trouble, or when it began. Raft may need an election to recover."""
    period = suspicion.period
    if suspicion.link and suspicion.cause.traits.mechanisms:  # TCP backs off for long after a single packet
        return True
    onset = Period(period.start_s - STALL_S / 2, period.start_s + STALL_S / 2)
    return any(_measure_cover_s(holds, each) > each.length_s / 2 for each in (period, onset))


def _find_holds(traffic: Traffic, link: Link, period: Period, least_s: float) -> Delays:
    """Return the packets that the monitor kept from their receiver during a period, and for how long."""
    sent = traffic.links[link].during(Period(-np.inf, period.end_s))
    sent = sent[sent.held_s >= least_s]

    # A copy may arrive first, and a queue may be released early. A dropped acknowledgement is soon replaced.
    has_data = sent.is_new | sent.is_repeat
    limit_s = np.where(has_data, np.minimum(sent.acked_s, sent.closed_s) - sent.time_s, 0)
    lengths_s = np.maximum(np.minimum(sent.held_s, limit_s), _ECHO_S)
    holds = Delays(sent.time_s, sent.packet, np.minimum(lengths_s, period.end_s - sent.time_s))
    return holds[holds.time_s + holds.delay_s > period.start_s]


def _measure_cover_s(holds: Delays, period: Period) -> float:
    """Return for how long during a period at least one of the packets was held."""
    ends_s = np.clip(np.maximum.accumulate(holds.time_s + holds.delay_s), *period)
    starts_s = np.maximum(holds.time_s, np.append(period.start_s, ends_s[:-1]))
    return float(np.maximum(ends_s - starts_s, 0).sum())
