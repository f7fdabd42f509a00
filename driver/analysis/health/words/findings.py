"""Writes a finding: what happened and when, why, and what to check next."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.course import TroubleCourse, find_course
from raftmon.driver.analysis.health.explanation.repeats import find_crash, find_extent
from raftmon.driver.analysis.health.explanation.trouble import Trouble, TroubleOrigin
from raftmon.driver.analysis.health.record import HealthFinding
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S, PROMPT_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight
from raftmon.driver.analysis.health.words import advice
from raftmon.driver.analysis.health.words.fields import collect_fields, format_delay, format_period, format_time_of_day
from raftmon.driver.analysis.health.words.wordings import WORDINGS
from raftmon.driver.histories.outages import qualify
from raftmon.driver.quantities import enumerate_nodes, enumerated
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.monitor.bottleneck import describe_bottleneck
from raftmon.setup.util.mechanisms import Mechanism

_MOST_QUOTED_CHARS = 240  # the rules of a directed test take more. The timeline has their texts
_COUNTER_BITS = 32  # above them, an index may hold an epoch, as in ZooKeeper
_JUST_BEFORE_S = 0.01  # a member that recovers catches up at once
_INSIDE_NODES = (Mechanism.DISK, Mechanism.PAUSE)
_SAY_MORE = (Cause.DEAD, Cause.MOVED)
"""Their own effect says more than that heartbeats went unanswered."""
_NOT_EVIDENT = (Cause.NO_ENTRIES, Cause.ALARM, Cause.MTU, Cause.SNAPSHOT, Cause.TRANSFER)
"""An injection does not say how it led to these, so their findings keep the evidence."""
_KEEP_ADVICE = (Cause.NO_ENTRIES, Cause.ALARM, Cause.INJECTED)
"""Their advice holds even if raftmon provoked them."""


def write_finding(traffic: PeerTraffic, trouble: Trouble, *, repeats_fault: bool = False) -> HealthFinding:
    """Return a trouble in words."""
    symptom = trouble.symptom
    fields = collect_fields(traffic, symptom, trouble.member)
    ongoing = find_course(traffic, trouble) is TroubleCourse.ONGOING
    period = find_extent(traffic, trouble)
    link = symptom.link if symptom.is_directed and trouble.cause is not Cause.SLOW_MONITOR else None
    packets = (symptom.evidence.packet, symptom.proof) if symptom.evidence else ()
    start_ns, end_ns = traffic.to_ns(period)

    subject = enumerate_nodes(map(traffic.shorten, trouble.members))
    effect = _describe_effect(traffic, trouble, fields)
    reason, next_step = _explain(traffic, trouble, fields)
    return HealthFinding(
        cause=trouble.cause,
        member=traffic.shorten(trouble.member),
        start_ns=start_ns,
        end_ns=end_ns,
        symptom=f"{subject} {effect} {_describe_extent(traffic, trouble, period, ongoing=ongoing)}.",
        reason=reason,
        advice=next_step,
        link=link and (traffic.shorten(link[0]), traffic.shorten(link[1])),
        alternatives=trouble.causes[1:],
        packets=tuple(filter(None, packets)),
        ongoing=ongoing,
        injected=quote_injections(trouble.injections) or None,
        members=tuple(map(traffic.shorten, trouble.members)),
        peers=tuple(map(traffic.shorten, trouble.peers)),
        time_of_day=format_time_of_day(traffic, period),
        repeats_fault=repeats_fault,
    )


def write_remarks(traffic: PeerTraffic, repeats: Sequence[Trouble]) -> tuple[str, ...]:
    """Return what some troubles add to their incident: how the faults led to them, and the unacknowledged entries."""
    remarks = []
    lags: dict[str, int] = {}
    for trouble in repeats:
        if not (_is_evident(trouble) or trouble.is_logged):
            remarks.append(_describe_cause(traffic, trouble, collect_fields(traffic, trouble.symptom, trouble.member)))
        if lag := _count_unacknowledged(traffic, trouble, find_extent(traffic, trouble).end_s):
            lags[trouble.member] = max(lag, lags.get(trouble.member, 0))
    remarks += [f"{traffic.shorten(member)} {_describe_unacknowledged(lag)}." for member, lag in lags.items()]
    return tuple(dict.fromkeys(remarks))


def describe_symptom(symptom: Symptom, fields: Mapping[str, object]) -> str:
    """Return what was observed, and what the packets alone suggest."""
    wording = WORDINGS[symptom.sign]
    claim = f"{wording.claim}: " if wording.claim else ""
    return f"{claim}{wording.fact}. {wording.remark}".strip().format_map(fields)


def _is_general_slowness(trouble: Trouble) -> bool:
    return trouble.cause.traits.is_slowness and len(trouble.members) > 1


def quote_injections(injections: Sequence[FaultRecord], most_chars: float = math.inf) -> str:
    """Return each injection with what it did. If that takes too many characters, return only the names."""
    text = "; ".join(dict.fromkeys(each.quote for each in injections))
    return text if len(text) <= most_chars else enumerated(list(dict.fromkeys(fault.label for fault in injections)))


def _describe_effect(traffic: PeerTraffic, trouble: Trouble, fields: Mapping[str, object]) -> str:
    if trouble.episodes > 1:
        return "kept restarting"
    if trouble.cause is Cause.SLOW_MONITOR or _is_general_slowness(trouble):
        return trouble.cause.traits.symptom
    if effect := WORDINGS[trouble.symptom.sign].effect:
        return effect.format_map(fields)
    says_more = trouble.cause in _SAY_MORE or trouble.cause.traits.role in (CauseRole.OPERATION, CauseRole.EFFECT)
    if trouble.ignored_leader and traffic.replications and len(trouble.members) == 1 and not says_more:
        return f"answered no heartbeat of {traffic.shorten(trouble.ignored_leader)}"
    if trouble.cause in (Cause.UNREACHABLE, Cause.REFUSED) and trouble.peers:
        return trouble.cause.traits.symptom.format(peer=enumerated(list(map(traffic.shorten, trouble.peers))))
    return trouble.cause.traits.symptom.format_map(fields)


def _describe_extent(traffic: PeerTraffic, trouble: Trouble, period: Interval, *, ongoing: bool) -> str:
    if period.length_s < MOMENT_S or trouble.cause is Cause.TRANSFER:
        when = f"at {period.start_s:z.1f} s"
    else:
        length_s = round(period.end_s, 1) - round(period.start_s, 1)  # agrees with the printed ends
        when = f"{format_period(traffic, period)} ({qualify(f'{length_s:.1f} s', at_least=ongoing)})"

    if count := _count_unacknowledged(traffic, trouble, period.end_s):
        return f"{when}, and {_describe_unacknowledged(count)}"
    return when


def _count_unacknowledged(traffic: PeerTraffic, trouble: Trouble, time_s: float) -> int:
    """Count the committed entries that a member had not acknowledged, though it may have them. 0 if not visible."""
    member = trouble.member
    leaders = traffic.find_leaders(Interval(time_s - STALL_S, time_s))
    if (
        len(trouble.members) > 1
        or member not in traffic.matches
        or traffic.capture_point not in (None, member, *leaders)
    ):
        return 0
    match = traffic.matches[member].at(time_s - _JUST_BEFORE_S)
    if Sight.RESPONSE_TERMS not in traffic.sight or not match or match >= traffic.commits.at(time_s - PROMPT_S):
        return 0
    commit = traffic.commits.at(time_s)
    return commit - match if commit >> _COUNTER_BITS == match >> _COUNTER_BITS else 0


def _describe_unacknowledged(count: int) -> str:
    return f"left {count:,} {'entry' if count == 1 else 'entries'} unacknowledged"


def _is_evident(trouble: Trouble) -> bool:
    """Whether the description of an injection says how it led to its trouble."""
    return trouble.cause not in _NOT_EVIDENT and bool(trouble.injections[0].mechanisms)


def _describe_cause(traffic: PeerTraffic, trouble: Trouble, fields: Mapping[str, object]) -> str:
    symptom = trouble.symptom
    fact = WORDINGS[symptom.sign].fact.format_map(fields)
    if _is_general_slowness(trouble):
        parts = "disks" if trouble.cause is Cause.SLOW_DISK else "processes"
        whose = "all" if len(trouble.members) == len(traffic.members) else "these"
        doubt = ", or else their CPUs" if len(trouble.causes) > 1 else ""
        return f"the {parts} of {whose} members are slow{doubt}. For example, {fact}."

    is_guess = len(symptom.sign.causes) > 1 or trouble.cause.traits.role is CauseRole.UNKNOWN
    is_overruled = trouble.cause not in replace(symptom, known_causes=()).causes
    if is_overruled or (is_guess and (trouble.injections or trouble.is_logged)):
        return f"{fact}."

    text = describe_symptom(symptom, fields)
    if trouble.episodes > 1:
        return f"{fields['member']} starts and ends again and again ({trouble.episodes} times). {text}"
    if further := [traffic.shorten(each) for each in trouble.peers if each not in symptom.ends]:
        return f"{text} The same holds between {fields['member']} and {enumerated(further)}."
    return text


def _explain(traffic: PeerTraffic, trouble: Trouble, fields: Mapping[str, object]) -> tuple[str, str]:
    """Return the cause, and what to check next. An injected fault leaves nothing to check."""
    run = traffic.run
    wording = WORDINGS[trouble.symptom.sign]
    cause = _describe_cause(traffic, trouble, fields)
    check = f"{wording.check.format_map(fields)} {wording.repair}".strip()
    injected = quote_injections(trouble.injections, _MOST_QUOTED_CHARS)

    if crash := find_crash(traffic, trouble):
        when = f", during or after {injected}" if injected else ""
        error = f' Its last error is "{crash.last_word}".' if crash.last_word else ""
        cause = f"{crash.node} crashed with exit code {crash.exit_code}{when}.{error}"
        return cause, f"Read nodes/{crash.log or crash.node} in the run's folder."
    if injected:
        result = "" if _is_evident(trouble) else f" As a result, {cause}"
        return f"raftmon injected {injected}.{result}", check if trouble.cause in _KEEP_ADVICE else ""
    if trouble.origin is TroubleOrigin.MACHINE:
        cause += f" The nodes share this machine, so {trouble.member} may only have waited for a CPU."
        meanwhile = [fault for fault in run.injections if fault.overlaps(*traffic.to_ns(trouble.period))]
        if inside := [fault for fault in meanwhile if fault.may_act(trouble.members, _INSIDE_NODES)]:
            return cause, f"Repeat the run without what was in force there: {quote_injections(inside, 0)}."
        return cause, f"No fault of this run explains it. {advice.LESS_LOAD}"
    if trouble.cause is Cause.SLOW_MONITOR and run.counters.bottleneck:
        words = describe_bottleneck(run.counters.bottleneck, run.counters.rule_owners)
        return f"{words.sentence}. As a result, {cause}", f"To avoid that, {words.advice}."
    if trouble.origin is TroubleOrigin.MONITOR and run.is_own_cluster:
        why = "; ".join(run.disturbances) or "no rule on this link explains it"
        if run.monitor_delay_s and not run.disturbances:
            why += f", and the monitor was delayed by up to {format_delay(run.monitor_delay_s)} in this run"
        return f"probably raftmon itself: {why}. As a result, {cause}", advice.LESS_LOAD
    if trouble.origin is TroubleOrigin.MONITOR:
        return cause, f"raftmon itself may be the cause: {'; '.join(run.disturbances)}. {advice.LESS_LOAD}"
    if _is_general_slowness(trouble):
        check += " Look for storage or a host that the members share."
    return cause, check
