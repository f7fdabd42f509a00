"""Makes the one list of what acted on a cluster, from the faults' records and from their acts.

An *act* is one signal to a node, or one rule for as long as it stayed in force. A fault's own record says what the
fault meant to do, but only its acts say when a node was down or a link was cut. The obvious way to pair them is by
time: a kill at the start of a fault is that fault's kill. This fails as soon as two faults overlap, or a busy machine
delays a signal.

So each act carries the id of the fault that caused it, and this module only groups by that id. The signals of a user's
rule carry the rule's name in the same way. An act whose fault has no record, such as ``cluster.kill`` in a test, is a
fault by itself. An act has the same fields as a fault, so it is a ``FaultRecord`` too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TypeVar

from msgspec.structs import replace

from raftmon.adapters.hooks import CRASH, POWER_CUT
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.storage.fault_record import CutPeriod, FaultOwner, FaultRecord, InForce, ReceiptRow
from raftmon.driver.storage.rule_faults import list_rule_faults, read_window
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.util import events
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import Halt, RunLog

_VERBS: dict[type, str] = {events.NodeKilled: "kill", events.NodeStopped: "stop", events.NodePaused: "pause"}
_SIGNALS = frozenset({Mechanism.KILL, Mechanism.PAUSE})
_Period = TypeVar("_Period", CutPeriod, InForce)


def group_acts(
    records: Iterable[FaultRecord], acts: Iterable[FaultRecord], log: RunLog, counters: Counters
) -> list[FaultRecord]:
    """Return the faults that began, each completed with its ``acts``, and the rules, in the order of time."""
    acts_by_id = group_pairs((act.id, act) for act in acts)
    faults = [_complete(record, acts_by_id.pop(record.id, []), log) for record in records if record.has_begun]
    for rule in list_rule_faults(counters, log):
        # A rule that did nothing but send signals is the fault that its signals make.
        if not (rule.id in acts_by_id and rule.mechanisms and rule.mechanisms <= _SIGNALS):
            faults.append(_add_cuts(rule, log))
    for unclaimed in acts_by_id.values():
        faults += [act for act in unclaimed if act.cuts]

    clicked_ids = set(_list_clicked_ids(log))
    faults = [replace(fault, owner=FaultOwner.CLICK) if fault.id in clicked_ids else fault for fault in faults]
    pauses = list(_list_pauses(log))
    faults = [_leave_out(pauses, fault) if fault.is_in_monitor else fault for fault in faults]
    return sorted(faults, key=lambda fault: fault.start_ns)


def list_logged_faults(log: RunLog) -> Iterator[FaultRecord]:
    """Yield the faults as far as the events describe them. A live run has no other record of them."""
    for logged in log.faults:
        started, healed = logged.started, logged.healed
        yield FaultRecord(
            started.fault,
            logged.start_ns,
            logged.stop_ns,
            started.sentence,
            id=started.fault_id,
            owner=FaultOwner(started.owner),
            hard=started.hard,
            nodes=tuple(started.nodes),
            links=tuple(started.links),
            mechanisms=frozenset(started.mechanisms),
            wait_ns=started.wait_ns,
            receipt=ReceiptRow(healed.receipt, healed.shown_by or "") if healed and healed.receipt else None,
        )


def list_acts(log: RunLog, counters: Counters) -> Iterator[FaultRecord]:
    """Yield the signals that halted a node, the cuts at the senders, and the rules of faults in the monitor."""
    yield from _list_rule_signals(log, counters)
    for halt in log.halts:
        if isinstance(halt.cause, events.NodeHalted):
            name = f"{_VERBS[type(halt.cause)]}-{halt.node}"
            yield _read_halts([halt], name, f"{halt.node} {halt.predicate}", halt.cause.fault_id, FaultOwner.STEP)

    for cut in log.sender_cuts:
        yield FaultRecord(
            "cut",
            cut.start_ns,
            cut.stop_ns,
            f"cut {', '.join(cut.links)} at the sender",
            id=cut.fault_id,
            owner=FaultOwner.STEP,
            links=tuple(cut.links),
            mechanisms=frozenset([Mechanism.LOSS]),
            at_sender=True,
            cuts=_list_cuts([InForce(cut.start_ns, cut.stop_ns)], cut.links),
        )

    for window in counters.rule_windows:
        if window.fault_id:
            name = "cut" if window.links else window.name
            act = read_window(window, counters)
            act = replace(act, name=name, did=window.rule, id=window.fault_id, owner=FaultOwner.STEP)
            yield _add_cuts(act, log)


def _read_halts(halts: Sequence[Halt], name: str, did: str, fault_id: str, owner: FaultOwner) -> FaultRecord:
    """Return the kills, or the pauses, of one node as one fault."""
    cause = halts[0].cause
    is_pause = isinstance(cause, events.NodePaused) or getattr(cause, "what", "") == "paused"
    return FaultRecord(
        name,
        halts[0].signalled_ns,
        halts[-1].stop_ns,
        did,
        id=fault_id,
        owner=owner,
        hard="" if is_pause else CRASH,
        nodes=(cause.node,),
        mechanisms=frozenset([Mechanism.PAUSE if is_pause else Mechanism.KILL]),
        peers=getattr(cause, "peers", None),
        cuts=tuple(CutPeriod(halt.signalled_ns, halt.stop_ns, frozenset([halt.node])) for halt in halts),
    )


def _list_rule_signals(log: RunLog, counters: Counters) -> Iterator[FaultRecord]:
    """Yield one act for all kills, or all pauses, that one rule has sent to one node."""
    series: dict[tuple[str, str, str], list[Halt]] = {}
    for halt in log.halts:
        if isinstance(halt.cause, events.RuleSignalled):
            series.setdefault((halt.cause.rule, halt.cause.what, halt.node), []).append(halt)

    fault_ids = {window.name: window.fault_id for window in counters.rule_windows}
    fault_ids |= {span.name: span.fault_id for span in counters.rule_hits}
    for (rule, what, node), halts in series.items():
        name = f"rule {rule}"
        yield _read_halts(halts, name, f"{name} {what} {node}", fault_ids.get(rule) or name, FaultOwner.RULE)


def _list_clicked_ids(log: RunLog) -> Iterator[str]:
    for event in log.events:
        if isinstance(event, events.RuleAdded | events.KillRequested) and event.author == events.LIVE_PAGE:
            yield f"rule {event.name}"


def _add_cuts(rule: FaultRecord, log: RunLog) -> FaultRecord:
    """Give a rule the cuts of its links. A rule behind an ``accept`` has none, because packets could pass it."""
    if rule.is_leaky and not any(rule.overlaps(*pause) for pause in _list_pauses(log)):
        return rule
    return replace(rule, cuts=_list_cuts(rule.periods, rule.links))


def _list_cuts(periods: Iterable[InForce], links: Iterable[str]) -> tuple[CutPeriod, ...]:
    pairs = dict.fromkeys(frozenset(link.split("->")) for link in sorted(links))
    return tuple(CutPeriod(*period, pair) for period in periods for pair in pairs)


def _complete(record: FaultRecord, acts: Sequence[FaultRecord], log: RunLog) -> FaultRecord:
    """Return a fault with the times and the sizes of the acts that carried it out."""
    periods = tuple(_end_with_rules(period, acts) for period in record.in_force)
    delays_s = [act.delay_s or 0 for act in acts]
    fault = replace(
        record,
        in_force_ns=min(each.start_ns for each in (record, *acts)),
        mechanisms=record.mechanisms or frozenset([Mechanism.KILL] if record.hard in (CRASH, POWER_CUT) else []),
        kinds=record.kinds.union(*(act.kinds for act in acts)),
        delay_s=max(delays_s) if delays_s and all(delays_s) else None,
        peers=next((act.peers for act in acts if act.peers), None),
        is_in_monitor=bool(acts) and all(act.is_in_monitor for act in acts),
        in_force=periods,
        cuts=_list_cuts(periods, record.links) or tuple(cut for act in acts for cut in act.cuts),
    )
    return _confine_to_calls(fault, log)


def _end_with_rules(period: InForce, acts: Sequence[FaultRecord]) -> InForce:
    """Return one cut of an intermittent fault. It ends early if the user has removed its rules."""
    removals_ns = (act.stop_ns for act in acts if act.stop_ns and act.stop_ns > period.start_ns)
    return InForce(period.start_ns, min(filter(None, (period.stop_ns, *removals_ns)), default=None))


def _confine_to_calls(fault: FaultRecord, log: RunLog) -> FaultRecord:
    """Confine an operation of the API to its calls, and to the nodes that they reached."""
    calls = [call for call in log.select(events.OperationCalled) if call.fault_id == fault.id]
    if not calls:
        return fault
    periods = tuple(InForce(call.time_ns - call.took_ns, call.time_ns) for call in calls)
    nodes = tuple(dict.fromkeys(node for call in calls for node in call.nodes))
    return replace(fault, stop_ns=calls[-1].time_ns, nodes=nodes, in_force=periods)


def _list_pauses(log: RunLog) -> Iterator[tuple[int, int]]:
    """Yield the times in which the monitor let all packets pass its rules."""
    paused_ns = None
    for event in log.events:
        if isinstance(event, events.RulesPaused) and paused_ns is None:
            paused_ns = event.time_ns
        elif isinstance(event, events.RulesResumed) and paused_ns is not None:
            yield paused_ns, event.time_ns
            paused_ns = None
    if paused_ns is not None:
        yield paused_ns, NEVER


def _leave_out(pauses: Sequence[tuple[int, int]], fault: FaultRecord) -> FaultRecord:
    """Return a fault without the times of some pauses. A pause that lasts until the fault's end is its end."""

    def split(period: _Period) -> Iterator[_Period]:
        for paused_ns, resumed_ns in pauses:
            if paused_ns < (period.stop_ns or NEVER) and period.start_ns < resumed_ns:
                if period.start_ns < paused_ns:
                    yield period._replace(stop_ns=paused_ns)
                period = period._replace(start_ns=resumed_ns)
        if period.start_ns < (period.stop_ns or NEVER):
            yield period

    periods = tuple(part for period in fault.periods for part in split(period))
    if not periods or periods == fault.periods:
        return fault
    return replace(
        fault,
        in_force_ns=max(fault.start_ns, periods[0].start_ns),
        stop_ns=min(filter(None, (fault.stop_ns, periods[-1].stop_ns)), default=None),
        cuts=tuple(part for cut in fault.cuts for part in split(cut)),
        in_force=periods,
    )
