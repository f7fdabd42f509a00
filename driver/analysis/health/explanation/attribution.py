"""Chooses an observation's cause with what a run knows. An injection explains only its own kind and size."""

from __future__ import annotations

from collections.abc import Collection, Sequence, Set

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.candidates import list_causes
from raftmon.driver.analysis.health.explanation.explanation import Origin
from raftmon.driver.analysis.health.explanation.sizes import find_held_packets, find_least_delay_s
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.timing import STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.monitor.raft.treatment import RuleEffect
from raftmon.setup.util.events import RunStarted
from raftmon.setup.util.mechanisms import Mechanism

_AFTERMATH_NS = 2_000_000_000
_ONSET_NS = 250_000_000  # a problem is dated from the last sign of health, which precedes its cause
_ON_PACKETS = frozenset({Mechanism.LOSS, Mechanism.DELAY, Mechanism.RATE})
_OF_A_SLOW_MONITOR = (Cause.SLOW_LINK, Cause.NARROW_LINK, Cause.PACKET_LOSS, Cause.ONE_WAY_LOSS)
_NOT_IMITATED = (Cause.DEAD, Cause.NO_ENTRIES)  # held packets cannot look like these


def choose_causes(traffic: PeerTraffic, observation: Observation) -> tuple[Observation, tuple[Cause, ...]]:
    """Return an observation with the causes of its sign, unless the run's records show what produced it."""
    causes = list_causes(observation)
    if causes[0] is Cause.DEAD and _has_kept_running(traffic, observation):
        causes = (Cause.UNREACHABLE, Cause.REFUSED)  # it closes all its connections when they time out

    limits = [fault for fault in traffic.run.injections if Mechanism.PAUSE in fault.mechanisms]
    if causes[0].traits.is_slowness and select_injections(
        limits, {observation.member}, *traffic.to_ns(observation.period)
    ):
        causes = tuple(dict.fromkeys((Cause.SLOW_PROCESS, *causes)))  # a CPU limit delays the writes too

    is_guess = causes[0].traits.role is CauseRole.ROOT and causes[0] not in _NOT_IMITATED and not observation.is_logged
    if (
        not is_guess
        or not traffic.run.injections
        or find_injections(traffic, observation, causes, observation.ends, observation.period)
    ):
        return observation, causes
    held = find_held_packets(traffic, observation)
    return (held, list_causes(held)) if held else (observation, causes)


def _has_kept_running(traffic: PeerTraffic, observation: Observation) -> bool:
    if not traffic.run.log.select(RunStarted):  # only a run notes when its nodes are down
        return False
    own = (halt for halt in traffic.run.log.downtimes if halt.node == observation.member)
    return all(traffic.to_period(halt.start_ns, halt.stop_ns).overlap_s(observation.period) < -STALL_S for halt in own)


def find_injections(
    traffic: PeerTraffic, observation: Observation, causes: Sequence[Cause], members: Set[str], period: Interval
) -> list[FaultRecord]:
    """Return what raftmon did to these members in a period, if it has the kind and the size of an observation."""
    mechanisms = {each for cause in causes for each in cause.traits.mechanisms}
    if observation.sign is Sign.HELD_PACKETS:
        mechanisms.discard(Mechanism.DELAY if observation.action == RuleEffect.DROP else Mechanism.LOSS)

    least_s = find_least_delay_s(observation)
    fitting = [each for each in traffic.run.injections if each.delay_s is None or each.delay_s >= least_s]
    if mechanisms and observation.link:
        fitting = [each for each in fitting if each.kills or not each.spares(observation.link)]
        is_measured = traffic.is_from_monitor and least_s and observation.sign is not Sign.LOGGED_CUT
        if fitting and is_measured and mechanisms & _ON_PACKETS and not find_held_packets(traffic, observation):
            fitting = [each for each in fitting if not each.mechanisms or not each.mechanisms <= _ON_PACKETS]

    matching = select_injections(fitting, members, *traffic.to_ns(period), mechanisms)
    if not matching and causes[0] is Cause.NO_LEADER:  # TCP may deliver a higher term long after the heal
        since_s = traffic.find_oldest_campaign_s(Interval(period.start_s - STALL_S / 2, period.start_s + STALL_S / 2))
        if since_s is not None:
            stall = Interval(since_s, period.start_s)
            return select_injections(fitting, traffic.members, *traffic.to_ns(stall), (Mechanism.LOSS,))
    if not matching and causes[0] is Cause.ELECTIONS:  # a member campaigns in vain if the others are silent
        onset = Interval(period.start_s, period.start_s)
        silencing = (Mechanism.KILL, Mechanism.PAUSE, Mechanism.LOSS)
        return select_injections(fitting, traffic.members, *traffic.to_ns(onset), silencing)
    return matching


def find_origin(traffic: PeerTraffic, observation: Observation, cause: Cause) -> Origin:
    """Return who may be behind an observation that nothing injected."""
    run = traffic.run
    if run.is_own_cluster and (cause.traits.is_slowness or cause is Cause.PAUSED):
        return Origin.MACHINE
    if cause not in _OF_A_SLOW_MONITOR:
        return Origin.CLUSTER

    if observation.loss == 1 and 0 < run.monitor_delay_s < observation.period.length_s / 2:
        return Origin.CLUSTER  # a disturbed monitor is late or loses some packets, but it does not lose all
    was_prompt = 0 < run.monitor_delay_s < find_least_delay_s(observation)
    is_suspect = run.disturbances or (run.is_own_cluster and not was_prompt)
    return Origin.MONITOR if is_suspect else Origin.CLUSTER


def select_injections(
    injections: Sequence[FaultRecord],
    members: Collection[str],
    start_ns: int,
    end_ns: int,
    mechanisms: Collection[str] = (),
) -> list[FaultRecord]:
    """Return what raftmon did to any of these members during a period, what began with the period first.

    With ``mechanisms``, return only what can have acted in one of these ways.
    """
    matching = [each for each in injections if _coincides(each, start_ns, end_ns) and each.may_act(members, mechanisms)]
    if list(mechanisms) == [Mechanism.KILL] and any(each.kills for each in matching):
        matching = [each for each in matching if each.kills]
    matching = [each for each in matching if each.mechanisms != {Mechanism.DUPLICATE}] or matching  # TCP ignores copies
    if any(each.start_ns <= start_ns <= (each.stop_ns or start_ns) for each in matching):
        matching = [each for each in matching if (each.stop_ns or start_ns) >= start_ns]  # not what was over by then
    return sorted(matching, key=lambda each: (each.start_ns > start_ns + _ONSET_NS, abs(each.start_ns - start_ns)))


def _coincides(injection: FaultRecord, start_ns: int, end_ns: int) -> bool:
    """Whether an injection acted during a period, or just before it. TCP backs off for as long as a fault lasted."""
    periods = ((each.start_ns, each.stop_ns or end_ns) for each in injection.periods)
    return any(on_ns < end_ns and start_ns <= off_ns + min(off_ns - on_ns, _AFTERMATH_NS) for on_ns, off_ns in periods)
