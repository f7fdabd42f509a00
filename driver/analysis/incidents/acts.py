"""Finds what faults, rules, crashes and changes of members did to nodes and links while they were in force."""

from __future__ import annotations

from collections.abc import Iterator

from raftmon.driver.analysis.account.record import MOMENT_NS, Account, Packets, RaftAccount, Reason
from raftmon.driver.analysis.incidents.obstacles import NO_END, Obstacle, PeriodIndex, Strength, TimedFact
from raftmon.driver.analysis.incidents.recovery import find_first_sign
from raftmon.driver.analysis.messages.links import HARMLESS_NS, SEVERE_NS, LinkHold
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.quantities import enumerate_nodes
from raftmon.driver.storage.fault_record import FaultRecord, InForce
from raftmon.driver.storage.incidents import PhaseKind
from raftmon.monitor.raft.treatment import REMOVALS, RuleEffect
from raftmon.setup.util.events import NodeDied
from raftmon.setup.util.mechanisms import Mechanism

_ON_PACKETS: dict[RuleEffect, tuple[Mechanism, ...]] = {
    RuleEffect.DROP_PACKET: (Mechanism.LOSS, Mechanism.REJECT),
    RuleEffect.DELAY_PACKET: (Mechanism.DELAY,),
}
_ON_MESSAGES = (Mechanism.MESSAGES,)
_ON_LINKS = {Mechanism.LOSS, Mechanism.REJECT, Mechanism.DELAY, Mechanism.RATE, Mechanism.MESSAGES}
_INSIDE_NODES = {Mechanism.DISK, Mechanism.PAUSE}
_LASTING = {Mechanism.MAINTENANCE, Mechanism.TRANSFER, *_INSIDE_NODES, *_ON_LINKS}  # the others act when they begin
_HARMLESS_WAIT_NS = 10_000_000  # an ordinary disk can take as long
_VERBS = {
    RuleEffect.DROP_PACKET: "dropped", RuleEffect.DROP: "dropped", RuleEffect.DELAY_PACKET: "delayed",
    RuleEffect.DELAY: "delayed", RuleEffect.HOLD: "held", RuleEffect.FORGE: "forged", RuleEffect.REPLAY: "replayed",
}  # fmt: skip


def list_acts(account: Account, packets: Packets) -> Iterator[Obstacle]:
    """Yield an obstacle for each cut, halt, absent member and hold of data, and for each unmeasured fault."""
    cuts = list(_list_cuts(account))
    yield from cuts
    yield from _list_absent_members(account, packets)

    cut_index, holds = PeriodIndex(cuts), PeriodIndex(packets.holds or ())
    usual_delay_ns = account.latency_ns + HARMLESS_NS
    for fault in account.faults:
        if _is_harmless(fault) or (_has_long_cuts(fault) and Mechanism.MEMBERS not in fault.mechanisms):
            continue
        is_on_links = fault.is_in_monitor or not fault.mechanisms.isdisjoint(_ON_LINKS)
        if packets.holds is None or not is_on_links:
            yield from _list_unmeasured(account, fault)
            continue
        for period in fault.periods:
            for hold in holds.select(period.start_ns, period.stop_ns or NEVER):
                is_usual = hold.effect is RuleEffect.DELAY_PACKET and hold.longest_ns <= usual_delay_ns
                if not is_usual and _may_have_made(fault, hold):
                    for obstacle in _describe_hold(fault, period, hold):
                        yield from _trim_by_cuts(cut_index, obstacle, hold)


def _is_harmless(fault: FaultRecord) -> bool:
    """Whether a fault had no effect, or is too slight for an outage."""
    if fault.delay_s is not None and (fault.is_setup or fault.delay_s * 1e9 <= HARMLESS_NS):
        return True
    if fault.verdict == "inconclusive" and not fault.cuts and not fault.mechanisms.isdisjoint(_INSIDE_NODES):
        return True
    return not fault.has_acted or 0 < fault.wait_ns <= _HARMLESS_WAIT_NS or fault.mechanisms == {Mechanism.DUPLICATE}


def _has_long_cuts(fault: FaultRecord) -> bool:
    """Whether a fault halts nodes or cuts links. A series of short pauses, as in a CPU limit, only slows a node."""
    if fault.mechanisms == {Mechanism.PAUSE} and len(fault.cuts) > len(fault.affected_nodes):
        return any((cut.stop_ns or NEVER) - cut.start_ns >= SEVERE_NS for cut in fault.cuts)
    return bool(fault.cuts)


def _cite_period(fault: FaultRecord, start_ns: int, stop_ns: int | None) -> tuple[TimedFact, TimedFact]:
    end = TimedFact(stop_ns, f"{fault.label} ended") if stop_ns else NO_END
    return TimedFact(start_ns, f"{fault.label} began"), end


def _list_cuts(account: Account) -> Iterator[Obstacle]:
    signals = {}
    for halt in account.log.halts:
        ends = frozenset([halt.node])
        end = TimedFact(halt.stop_ns, f"{halt.node} ran again") if halt.stop_ns else NO_END
        signals[ends, halt.stop_ns] = TimedFact(halt.signalled_ns, f"{halt.node} {halt.predicate}"), end
        if isinstance(halt.cause, NodeDied):
            cause = f"a crash of {halt.node}"
            yield Obstacle(PhaseKind.FAULT, *signals[ends, halt.stop_ns], cause, (cause,), ends)

    for fault in (fault for fault in account.faults if fault.has_acted and _has_long_cuts(fault)):
        for cut in fault.cuts:
            began, ended = _cite_period(fault, cut.start_ns, cut.stop_ns)
            signal, end = signals.get((cut.ends, cut.stop_ns), (began, ended))
            begin = signal if signal.time_ns - cut.start_ns < MOMENT_NS else began
            obstacle = Obstacle(PhaseKind.FAULT, begin, end, fault.title, (fault.name,), cut.ends, grounds=(signal,))
            yield _add_handover(account.raft, obstacle)


def _add_handover(raft: RaftAccount, halt: Obstacle) -> Obstacle:
    tenure = raft.find_last_tenure(halt.start_ns)
    if tenure is None or halt.ends != {tenure.node}:
        return halt
    for each in raft.select_elections(halt.start_ns, halt.stop_ns):
        if each.victory and each.candidacy.reason is Reason.TRANSFER:
            text = f"{halt.text}; it handed over to {each.victory.node} in term {each.victory.term}"
            led = TimedFact(each.victory.latest_ns, f"{each.victory.node} led", each.victory.packet or 0)
            return halt._replace(text=text, grounds=(*halt.grounds, led))
    return halt


def _list_absent_members(account: Account, packets: Packets) -> Iterator[Obstacle]:
    """Yield the time from the addition of a voter until it first answered. It counts towards the quorum meanwhile."""
    for change in (each for each in account.member_changes if each.role == "voter"):
        node, time_ns = change.node, change.time_ns
        ends_ns = (each.start_ns for each in account.log.downtimes if each.node == node and each.start_ns < time_ns)
        sign = find_first_sign(account, packets, node, max(ends_ns, default=0), needs_answer=True)
        if sign.time_ns > time_ns:
            faults = account.list_in_force(Mechanism.MEMBERS, time_ns, time_ns + MOMENT_NS)
            causes = tuple(each.name for each in faults) or (f"the addition of {node}",)
            text = f"{node} was added, and had not joined yet"
            yield Obstacle(
                PhaseKind.FAULT, TimedFact(time_ns, change.describe()), sign, text, causes, frozenset([node])
            )


def _list_unmeasured(account: Account, fault: FaultRecord) -> Iterator[Obstacle]:
    """Yield an obstacle per node or link of a fault whose single delays are not recorded, such as a slow disk."""
    is_lasting = not fault.mechanisms or not fault.mechanisms.isdisjoint(_LASTING)
    wait_ns = None if fault.mechanisms.isdisjoint(_INSIDE_NODES) else fault.wait_ns
    text = f"during {fault.label}"
    namesakes = [
        other for other in account.faults if other.name == fault.name and other.affected_nodes != fault.affected_nodes
    ]
    if any(other.overlaps(fault.start_ns, fault.stop_ns or NEVER) for other in namesakes):
        text += f" on {enumerate_nodes(fault.affected_nodes)}"

    for period in fault.periods:
        begin, end = _cite_period(fault, *period)
        length_ns = end.time_ns - begin.time_ns
        if Mechanism.MAINTENANCE in fault.mechanisms and length_ns <= HARMLESS_NS:
            continue
        strength = Strength.UNMEASURED
        if 0 < fault.wait_ns <= HARMLESS_NS or not fault.affected_nodes:
            strength = Strength.UNLIKELY
        elif fault.wait_ns >= SEVERE_NS or (Mechanism.TRANSFER in fault.mechanisms and length_ns >= SEVERE_NS):
            strength = Strength.HOLDS_UP  # a leader takes no writes while it hands over

        end = end if is_lasting else begin
        nodes = sorted(fault.affected_nodes) or account.list_voters(end.time_ns)
        for place in [link.split("->") for link in sorted(fault.affected_links)] or [[node] for node in nodes]:
            yield Obstacle(PhaseKind.FAULT, begin, end, text, (fault.name,), frozenset(place), strength, (), wait_ns)


def _may_have_made(fault: FaultRecord, hold: LinkHold) -> bool:
    """Whether a fault can have caused a hold: their times, links, mechanisms, rules and kinds of message match."""
    if fault.kinds and hold.effect in REMOVALS and hold.kind not in fault.kinds:
        return False
    is_meanwhile = fault.overlaps(hold.start_ns - MOMENT_NS, hold.last_ns + MOMENT_NS)
    is_named = any(fault.id == f"rule {name}" for name in hold.rules)
    if hold.effect is RuleEffect.OTHER:  # an action with words of its own may have any mechanism
        return is_meanwhile and is_named
    if fault.is_rule and hold.rules and not is_named:
        return False
    is_on_link = not fault.affected_links or hold.link in fault.affected_links
    mechanisms = (Mechanism.RATE,) if hold.is_of_rate else _ON_PACKETS.get(hold.effect, _ON_MESSAGES)
    return is_meanwhile and is_on_link and fault.may_act(hold.link.split("->"), mechanisms)


def _trim_by_cuts(cuts: PeriodIndex[Obstacle], obstacle: Obstacle, hold: LinkHold) -> Iterator[Obstacle]:
    """Trim the obstacle of dropped packets where a cut covers its start or its end, and yield what remains."""
    for cut in cuts.select(hold.start_ns, hold.last_ns + MOMENT_NS):
        if hold.effect is not RuleEffect.DROP_PACKET or not cut.ends <= obstacle.ends:
            continue
        if cut.start_ns - MOMENT_NS <= obstacle.start_ns:
            obstacle = obstacle._replace(begin=max(obstacle.begin, cut.end))
        elif cut.stop_ns >= hold.last_ns:
            obstacle = obstacle._replace(end=min(obstacle.end, cut.begin))
    if obstacle.start_ns <= min(hold.last_ns, obstacle.stop_ns):
        yield obstacle


def _describe_hold(fault: FaultRecord, period: InForce, hold: LinkHold) -> Iterator[Obstacle]:
    """Yield the part of a hold in which its fault was in force."""
    verb = _VERBS.get(hold.effect, "changed")
    what = f"{fault.label} {verb} {hold.kind or 'a packet'} on {hold.link}"
    begin = TimedFact(hold.start_ns, what, hold.packet)
    end = TimedFact(hold.last_ns, f"{what} for the last time")
    if hold.longest_ns and hold.stop_ns > hold.last_ns:
        end = TimedFact(hold.stop_ns, f"the data that waited on {hold.link} arrived")
    elif hold.effect is RuleEffect.DELAY and fault.delay_s:
        end = TimedFact(
            hold.last_ns + round(fault.delay_s * 1e9), f"the last delayed {hold.kind} on {hold.link} was due"
        )
    # A hold may begin with the acts of another rule, before this one's first hit.
    began, ended = _cite_period(fault, max(period.start_ns, fault.start_ns), period.stop_ns)
    if ended.time_ns <= max(hold.stop_ns, end.time_ns):
        end = ended

    wait_ns = (fault.delay_s or 0) * 1e9 or hold.longest_ns or SEVERE_NS  # a lost message never arrives
    strength = Strength.SLOWS
    if hold.is_total:
        strength = Strength.BLOCKS
    elif wait_ns >= SEVERE_NS and hold.effect in _VERBS and not hold.is_stray_loss:
        strength = Strength.HOLDS_UP
    text = f"{fault.label} {verb} {hold.kind or 'packets'}"
    ends = frozenset(hold.link.split("->"))
    yield Obstacle(PhaseKind.FAULT, max(begin, began), end, text, (fault.name,), ends, strength)
    if hold.effect is RuleEffect.HOLD:  # the protocol may wait for the held messages, or may have sent new ones
        yield Obstacle(PhaseKind.FAULT, end, ended, text, (fault.name,), ends, Strength.UNMEASURED)
