"""Writes a finding: what happened and when, why, and what to check next."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.candidates import list_causes
from raftmon.driver.analysis.health.explanation.course import Course, find_course
from raftmon.driver.analysis.health.explanation.explanation import Explanation, Origin
from raftmon.driver.analysis.health.explanation.repeats import find_crash, find_extent
from raftmon.driver.analysis.health.observations.observation import Sign
from raftmon.driver.analysis.health.record import HealthFinding, PossibleCause
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S, PROMPT_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight
from raftmon.driver.analysis.health.words.fields import collect_fields, format_delay, format_period, format_time_of_day
from raftmon.driver.analysis.health.words.possible_causes import write_possible_causes
from raftmon.driver.histories.outages import qualify
from raftmon.driver.quantities import enumerate_nodes, enumerated
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.monitor.bottleneck import describe_bottleneck
from raftmon.setup.util.mechanisms import Mechanism

_MAX_QUOTED_CHARS = 240  # the rules of a directed test take more. The timeline has their texts
_COUNTER_BITS = 32  # above them, an index may hold an epoch, as in ZooKeeper
_JUST_BEFORE_S = 0.01  # a member that recovers catches up at once
_INSIDE_NODES = (Mechanism.DISK, Mechanism.PAUSE)
_LESS_LOAD = "Repeat the run with less load on this machine."
_EFFECTS = {
    Sign.NOSPACE_ALARM: "logged the alarm NOSPACE",
    Sign.CORRUPT_ALARM: "logged the alarm CORRUPT",
    Sign.ALARM_SIZED_ENTRIES: "kept logging what looks like an alarm",
    Sign.HELD_MESSAGES: "had {stated} {acted} on its link with {peer}",
    Sign.HELD_PACKETS: "had packets {acted} on its link with {peer}",
    Sign.LEADER_REMOVED: "left the cluster without a leader",
    Sign.NEVER_RESPONDS: "answered no new connection of {peer}",
    Sign.UNKNOWN_CALLER: "was not accepted as a member by {peer}",
    Sign.MUTUAL_CERTIFICATE_REJECTION: "failed the handshakes of TLS",
    Sign.FOLLOWER_STOPS: "did not answer its leader",
    Sign.COMMITS_STOP: "stalled as the leader",
    Sign.LATE_DELIVERIES: "waited for its link with {peer}",
    Sign.STALLS_WITHOUT_DISK: "kept responding late",
    Sign.STALLS_AT_WRITES: "kept responding late",
    Sign.STALLS: "responded late",
    Sign.NO_MESSAGES: "did not answer {peer}",
}
"""The words after the member's name, where those of the cause do not fit."""
_SAY_MORE = (Cause.DEAD, Cause.MOVED)
"""Their own effect says more than that heartbeats went unanswered."""
_NOT_EVIDENT = (Cause.NO_ENTRIES, Cause.ALARM, Cause.MTU, Cause.SNAPSHOT, Cause.TRANSFER)
"""An injection does not say how it led to these, so their findings keep the evidence."""
_KEEP_ADVICE = (Cause.NO_ENTRIES, Cause.ALARM, Cause.INJECTED)
"""Their advice holds even if raftmon provoked them."""


def write_finding(traffic: PeerTraffic, explanation: Explanation, *, repeats_fault: bool = False) -> HealthFinding:
    """Return a problem in words."""
    observation = explanation.observation
    fields = collect_fields(traffic, observation, explanation.member)
    ongoing = find_course(traffic, explanation) is Course.ONGOING
    period = find_extent(traffic, explanation)
    link = observation.link if observation.is_directed and explanation.cause is not Cause.SLOW_MONITOR else None
    packets = (observation.evidence.packet, observation.proof) if observation.evidence else ()
    start_ns, end_ns = traffic.to_ns(period)

    subject = enumerate_nodes(map(traffic.shorten, explanation.members))
    effect = _describe_effect(traffic, explanation, fields)
    possible = _list_possible_causes(explanation, fields)
    reason, next_step = _explain(traffic, explanation, fields)
    is_open = explanation.origin is Origin.CLUSTER and possible[0].reason and not find_crash(traffic, explanation)
    return HealthFinding(
        cause=explanation.cause,
        member=traffic.shorten(explanation.member),
        start_ns=start_ns,
        end_ns=end_ns,
        symptom=f"{subject} {effect} {_describe_extent(traffic, explanation, period, ongoing=ongoing)}.",
        reason=reason,
        advice=next_step,
        link=link and (traffic.shorten(link[0]), traffic.shorten(link[1])),
        alternatives=explanation.causes[1:],
        packets=tuple(filter(None, packets)),
        ongoing=ongoing,
        injected=quote_injections(explanation.injections) or None,
        members=tuple(map(traffic.shorten, explanation.members)),
        peers=tuple(map(traffic.shorten, explanation.peers)),
        time_of_day=format_time_of_day(traffic, period),
        repeats_fault=repeats_fault,
        observed=_describe_observation(traffic, explanation, fields),
        possible_causes=tuple(possible) if is_open else (),
    )


def write_remarks(traffic: PeerTraffic, repeats: Sequence[Explanation]) -> tuple[str, ...]:
    """Return what some problems add to their incident: how the faults led to them, and the unacknowledged entries."""
    remarks = []
    lags: dict[str, int] = {}
    for explanation in repeats:
        if not (_is_evident(explanation) or explanation.is_logged):
            remarks.append(
                _describe_cause(
                    traffic, explanation, collect_fields(traffic, explanation.observation, explanation.member)
                )
            )
        if lag := _count_unacknowledged(traffic, explanation, find_extent(traffic, explanation).end_s):
            lags[explanation.member] = max(lag, lags.get(explanation.member, 0))
    remarks += [f"{traffic.shorten(member)} {_describe_unacknowledged(lag)}." for member, lag in lags.items()]
    return tuple(dict.fromkeys(remarks))


def _is_general_slowness(explanation: Explanation) -> bool:
    return explanation.cause.traits.is_slowness and len(explanation.members) > 1


def quote_injections(injections: Sequence[FaultRecord], most_chars: float = math.inf) -> str:
    """Return each injection with what it did. If that takes too many characters, return only the names."""
    text = "; ".join(dict.fromkeys(each.quote for each in injections))
    return text if len(text) <= most_chars else enumerated(list(dict.fromkeys(fault.label for fault in injections)))


def _describe_effect(traffic: PeerTraffic, explanation: Explanation, fields: Mapping[str, object]) -> str:
    if explanation.episodes > 1:
        return "kept restarting"
    if explanation.cause is Cause.SLOW_MONITOR or _is_general_slowness(explanation):
        return explanation.cause.traits.symptom
    if explanation.cause is Cause.DEAD and len(explanation.causes) > 1 and not explanation.injections:
        return "sent nothing"
    if effect := _EFFECTS.get(explanation.observation.sign):
        return effect.format_map(fields)
    says_more = explanation.cause in _SAY_MORE or explanation.cause.traits.role in (
        CauseRole.OPERATION,
        CauseRole.EFFECT,
    )
    if explanation.ignored_leader and traffic.replications and len(explanation.members) == 1 and not says_more:
        return f"answered no heartbeat of {traffic.shorten(explanation.ignored_leader)}"
    if explanation.cause in (Cause.UNREACHABLE, Cause.REFUSED) and explanation.peers:
        return explanation.cause.traits.symptom.format(peer=enumerated(list(map(traffic.shorten, explanation.peers))))
    return explanation.cause.traits.symptom.format_map(fields)


def _describe_extent(traffic: PeerTraffic, explanation: Explanation, period: Interval, *, ongoing: bool) -> str:
    if period.length_s < MOMENT_S or explanation.cause is Cause.TRANSFER:
        when = f"at {period.start_s:z.1f} s"
    else:
        length_s = round(period.end_s, 1) - round(period.start_s, 1)  # agrees with the printed ends
        when = f"{format_period(traffic, period)} ({qualify(f'{length_s:.1f} s', at_least=ongoing)})"

    if count := _count_unacknowledged(traffic, explanation, period.end_s):
        return f"{when}, and {_describe_unacknowledged(count)}"
    return when


def _count_unacknowledged(traffic: PeerTraffic, explanation: Explanation, time_s: float) -> int:
    """Count the committed entries that a member had not acknowledged, though it may have them. 0 if not visible."""
    member = explanation.member
    leaders = traffic.find_leaders(Interval(time_s - STALL_S, time_s))
    if (
        len(explanation.members) > 1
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


def _is_evident(explanation: Explanation) -> bool:
    """Whether the description of an injection says how it led to its problem."""
    return explanation.cause not in _NOT_EVIDENT and bool(explanation.injections[0].mechanisms)


def _describe_observation(traffic: PeerTraffic, explanation: Explanation, fields: Mapping[str, object]) -> str:
    sentences = [f"{explanation.observation.sign.value.format_map(fields)}."]
    if explanation.episodes > 1:
        sentences.append(f"It starts and ends {explanation.episodes} times.")
    if further := [traffic.shorten(each) for each in explanation.peers if each not in explanation.observation.ends]:
        sentences.append(f"The same holds between {fields['member']} and {enumerated(further)}.")
    return " ".join(sentences)


def _list_possible_causes(explanation: Explanation, fields: Mapping[str, object]) -> list[PossibleCause]:
    if _is_general_slowness(explanation):
        fields = {**fields, "member": "each of these members"}
    return list(write_possible_causes(explanation.causes, explanation.observation.sign, fields))


def _describe_cause(traffic: PeerTraffic, explanation: Explanation, fields: Mapping[str, object]) -> str:
    """Return the possible causes and the observation in one text. What a run knows needs no guess."""
    observed = _describe_observation(traffic, explanation, fields)
    claims = [each.reason for each in _list_possible_causes(explanation, fields) if each.reason]
    is_guess = len(claims) > 1 or explanation.cause.traits.role is CauseRole.UNKNOWN
    is_overruled = explanation.cause not in list_causes(explanation.observation)
    is_known = (explanation.injections or explanation.is_logged) and (is_guess or is_overruled)
    if not claims or is_known or explanation.cause is Cause.SLOW_MONITOR:
        return observed
    return f"{'; or '.join(claims)}{'. Seen' if len(claims) > 1 else ''}: {observed}"


def _explain(traffic: PeerTraffic, explanation: Explanation, fields: Mapping[str, object]) -> tuple[str, str]:
    """Return the cause, and what to check next. An injected fault leaves nothing to check."""
    run = traffic.run
    cause = _describe_cause(traffic, explanation, fields)
    check = " ".join(dict.fromkeys(each.advice for each in _list_possible_causes(explanation, fields)))
    injected = quote_injections(explanation.injections, _MAX_QUOTED_CHARS)

    if crash := find_crash(traffic, explanation):
        when = f", during or after {injected}" if injected else ""
        error = f' Its last error is "{crash.last_word}".' if crash.last_word else ""
        cause = f"{crash.node} crashed with exit code {crash.exit_code}{when}.{error}"
        return cause, f"Read nodes/{crash.log or crash.node} in the run's folder."
    if injected:
        result = "" if _is_evident(explanation) else f" As a result, {cause}"
        return f"raftmon injected {injected}.{result}", check if explanation.cause in _KEEP_ADVICE else ""
    if explanation.origin is Origin.MACHINE:
        cause += f" The nodes share this machine, so {explanation.member} may only have waited for a CPU."
        meanwhile = [fault for fault in run.injections if fault.overlaps(*traffic.to_ns(explanation.period))]
        if inside := [fault for fault in meanwhile if fault.may_act(explanation.members, _INSIDE_NODES)]:
            return cause, f"Repeat the run without what was in force there: {quote_injections(inside, 0)}."
        return cause, f"No fault of this run explains it. {_LESS_LOAD}"
    if explanation.cause is Cause.SLOW_MONITOR and run.counters.bottleneck:
        words = describe_bottleneck(run.counters.bottleneck, run.counters.rule_owners)
        return f"{words.sentence}. As a result, {cause}", f"To avoid that, {words.advice}."
    if explanation.origin is Origin.MONITOR and run.is_own_cluster:
        why = "; ".join(run.disturbances) or "no rule on this link explains it"
        if run.monitor_delay_s and not run.disturbances:
            why += f", and the monitor was delayed by up to {format_delay(run.monitor_delay_s)} in this run"
        return f"probably raftmon itself: {why}. As a result, {cause}", _LESS_LOAD
    if explanation.origin is Origin.MONITOR:
        return cause, f"raftmon itself may be the cause: {'; '.join(run.disturbances)}. {_LESS_LOAD}"
    return cause, check
