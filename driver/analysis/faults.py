"""The one list of what acted on a cluster: faults, the steps of a test, and rules of every kind."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from msgspec import to_builtins

from raftmon.adapters.hooks import CRASH, POWER_CUT
from raftmon.driver.checkers.availability.rule_windows import describe_rules, describe_window, in_force_ns
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.rule_owners import is_fault_rule, is_user_rule
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.stored_counters import Counters, RuleHitsRow
from raftmon.setup.errors import InputError
from raftmon.setup.util import events
from raftmon.setup.util.durations import parse_duration
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import Halt, RunLog

_LONGEST_START_NS = 500_000_000  # from a fault's first rule to its record
_LONGEST_TITLE = 70
_OF_A_DEAD_NODE = "dead-"  # these rules only silence its host
_TOPOLOGY_OPTIONS = {"latency": "--link-latency", "loss": "--link-loss", "rate": "--topology"}  # by a rule's prefix
_VERBS: dict[type, str] = {events.NodeKilled: "kill", events.NodeStopped: "stop", events.NodePaused: "pause"}


class InForce(NamedTuple):
    """A time in which a fault or a rule was in force without a break. ``stop_ns`` is None if it never ended."""

    start_ns: int
    stop_ns: int | None


class CutPeriod(NamedTuple):
    """A time in which one node was halted, or all packets in a direction between two hosts were lost."""

    start_ns: int
    stop_ns: int | None
    ends: frozenset[str]


class ActedFault(NamedTuple):
    """A fault, a step of a test or a rule, from its first act to its end. ``periods`` has its breaks, too."""

    name: str
    start_ns: int
    stop_ns: int | None
    did: str
    receipt: str = ""
    has_acted: bool = True  # False if its start failed, or it met nothing
    nodes: frozenset[str] = frozenset()  # empty if it may affect any
    links: frozenset[str] = frozenset()  # such as ``n1->n2``; empty unless it is confined to them
    mechanisms: frozenset[str] = frozenset()  # empty if it may have any effect
    delay_s: float | None = None  # if it only delays
    cuts: tuple[CutPeriod, ...] = ()
    is_setup: bool = False  # a rule of the topology or of ``--leader``
    ends_with_hit: bool = False  # it is a rule that stayed in force, and ``stop_ns`` is its last hit
    is_in_monitor: bool = False  # rules carry it out, so a pause of the rules interrupts it
    in_force: tuple[InForce, ...] | None = None  # None: from ``start_ns`` to ``stop_ns``
    kinds: frozenset[str] = frozenset()  # of the messages on which it acted; empty if unknown
    wait_ns: int = 0  # how long a slow disk delays each call; 0 for other faults
    verdict: str = ""  # of the receipt
    option: str = ""  # that made this rule of the topology, such as --link-loss

    @property
    def label(self) -> str:
        """Its name in a sentence. The user knows a rule of the topology only by its option."""
        return self.option or self.name

    @property
    def periods(self) -> tuple[InForce, ...]:
        """When it was in force: within its window, until it was healed, and while the rules were not paused."""
        return (InForce(self.start_ns, self.stop_ns),) if self.in_force is None else self.in_force

    @property
    def quote(self) -> str:
        """Its name, and what it did."""
        is_named = self.did == self.name or self.did.startswith((f"{self.label}:", "rule "))
        return self.did if is_named else f"{self.name}: {self.did}"

    @property
    def title(self) -> str:
        """What it did, or its name if that is long."""
        return self.did if len(self.did) <= _LONGEST_TITLE else self.label

    @property
    def repeated_cuts(self) -> tuple[InForce, ...]:
        """The period of each cut of an intermittent or paused fault. Empty for other faults."""
        return self.periods if self.cuts and len(self.periods) > 1 else ()

    @property
    def kills(self) -> bool:
        """Whether it ended the processes of its nodes."""
        return Mechanism.KILL in self.mechanisms

    def spares(self, link: tuple[str, str]) -> bool:
        """Whether it acts on other links only."""
        return bool(self.links) and self.links.isdisjoint(("->".join(link), "->".join(link[::-1])))

    def may_act(self, nodes: Iterable[str], mechanisms: Collection[str]) -> bool:
        """Whether it can affect one of some nodes, by one of the mechanisms if any are given."""
        is_alike = not self.mechanisms or not mechanisms or not self.mechanisms.isdisjoint(mechanisms)
        return is_alike and (not self.nodes or not self.nodes.isdisjoint(nodes))

    def overlaps(self, start_ns: int, stop_ns: int) -> bool:
        """Whether it was in force at some time in a period."""
        return self.start_ns < stop_ns and start_ns <= (self.stop_ns or stop_ns)


_Timed = TypeVar("_Timed", ActedFault, CutPeriod, InForce)


def read_faults(folder: RunFolder, offset_ns: int = 0) -> list[ActedFault]:
    """Return those of ``list_faults`` that had an effect, with ``offset_ns`` added to their times."""

    def shift(period: _Timed) -> _Timed:
        stop_ns = period.stop_ns and period.stop_ns + offset_ns
        return period._replace(start_ns=period.start_ns + offset_ns, stop_ns=stop_ns)

    recording = Recording(folder)
    faults = (
        each for each in list_faults(Recording(folder).results, recording.log, recording.counters) if each.has_acted
    )
    return [
        shift(each)._replace(cuts=tuple(map(shift, each.cuts)), in_force=tuple(map(shift, each.periods)))
        for each in faults
    ]


def list_faults(results: RunFacts, log: RunLog, counters: Counters) -> list[ActedFault]:
    """Return all that acted, each from its first act on, in the order of time. A live run may lack ``results``."""
    rows: list[Mapping[str, Any]] = [row for row in results.faults if in_force_ns(row) is not None]
    known = {row["name"] for row in rows}
    for each in log.faults:
        if each.started.fault not in known:
            rows.append({**vars(each), "name": each.started.fault, "did": each.started.sentence})

    steps = list(_list_logged_steps(log, counters))
    rules = []
    with DamageGuard("the rules"):
        rules = list(_list_rules(counters, log))
        steps += [
            _read_window({**to_builtins(row), "name": "cut" if row.links else row.name, "did": row.rule}, log)
            for row in counters.rule_windows
            if is_fault_rule(counters, row.name) and not row.name.startswith(_OF_A_DEAD_NODE)
        ]

    faults = []
    for row in sorted(rows, key=lambda row: (not row.get("links"), -(in_force_ns(row) or 0))):  # the likeliest owner
        fault = _read_row(row)
        own = {step: None for step in steps if _is_part_of(step, fault, row.get("start_ns") or fault.start_ns)}
        steps = [step for step in steps if step not in own]
        faults.append(_add_calls(_add_steps(fault, list(own), row), log))
    faults += [*rules, *(step for step in steps if step.cuts)]
    pauses = list(_list_pauses(log))
    faults = [_leave_out(pauses, each) if each.is_in_monitor else each for each in faults]
    return sorted(faults, key=lambda each: each.start_ns)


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


def _leave_out(pauses: Sequence[tuple[int, int]], fault: ActedFault) -> ActedFault:
    """Return a fault without the times of some pauses. A pause that lasts until the fault's end is its end."""

    def split(period: _Timed) -> Iterator[_Timed]:
        for paused_ns, resumed_ns in pauses:
            if paused_ns < (period.stop_ns or NEVER) and period.start_ns < resumed_ns:
                if period.start_ns < paused_ns:
                    yield period._replace(stop_ns=paused_ns)
                period = period._replace(start_ns=resumed_ns)
        if period.start_ns < (period.stop_ns or NEVER):
            yield period

    periods = tuple(part for each in fault.periods for part in split(each))
    if not periods or periods == fault.periods:
        return fault
    return fault._replace(
        start_ns=max(fault.start_ns, periods[0].start_ns),
        stop_ns=min(filter(None, (fault.stop_ns, periods[-1].stop_ns)), default=None),
        cuts=tuple(part for each in fault.cuts for part in split(each)),
        in_force=periods,
    )


def _read_row(row: Mapping[str, Any]) -> ActedFault:
    receipt = row.get("receipt") or {}
    links = frozenset([*(row.get("links") or ()), *row.get("hit_links", ())])
    mechanisms = row.get("mechanisms") or ([Mechanism.KILL] if row.get("hard") in (CRASH, POWER_CUT) else [])
    needs_target = links or (Mechanism.KILL in mechanisms and not row.get("nodes"))
    return ActedFault(
        row["name"],
        in_force_ns(row) or 0,
        row.get("stop_ns"),
        did=row.get("did") or row.get("error") or "",
        receipt=": ".join(receipt[name] for name in ("verdict", "sentence") if receipt.get(name)),
        has_acted=bool(row.get("did")) and not (needs_target and receipt.get("verdict") == "inconclusive"),
        nodes=frozenset(row.get("nodes") or ()).union(*(link.split("->") for link in links)),
        links=links,
        mechanisms=frozenset(mechanisms),
        kinds=frozenset(row.get("hit_kinds", ())),
        delay_s=_read_delay_s(row["rule"]) if row.get("rule") else row.get("longest_delay_s"),
        wait_ns=_read_wait_ns(row),
        verdict=receipt.get("verdict", ""),
    )


def _read_wait_ns(row: Mapping[str, Any]) -> int:
    if row["name"] != "slow-disk" or "options" not in row:  # the row of a live run has no options
        return 0
    delay = row["options"].get("delay", "20ms")
    return NEVER if delay == "forever" else int(parse_duration(delay, "ns", bare_unit="s") or 0)


def _read_window(window: Mapping[str, Any], log: RunLog) -> ActedFault:
    """Return a row of ``rule_windows``. A rule behind an ``accept`` has no cuts, because packets could pass it."""
    rule = _read_row(window)._replace(is_in_monitor=True)
    if window.get("leaky") and not any(rule.overlaps(*pause) for pause in _list_pauses(log)):
        return rule
    return rule._replace(cuts=_list_cuts(rule.periods, window["links"]))


def _read_hits(span: RuleHitsRow, log: RunLog) -> ActedFault:
    """Return a row of ``rule_hits``. If the rule began before the clients, or outlasted them, its hits date it."""
    in_force = InForce(span.start_ns, span.stop_ns)
    was_early = any(in_force.start_ns <= each.begin_ns for each in log.select(events.WorkloadBegan))
    has_stayed = span.ends_with_hit or (in_force.stop_ns or NEVER) >= (log.workload_end_ns or NEVER)
    period = {
        "start_ns": span.first_ns if was_early else in_force.start_ns,
        "stop_ns": span.last_ns if has_stayed else in_force.stop_ns,
    }
    row = to_builtins(span)
    rule = _read_row({**row, **period, "name": f"rule {span.name}", "did": describe_rules([row])})
    return rule._replace(ends_with_hit=has_stayed, is_in_monitor=True, in_force=(in_force,))


def _list_cuts(periods: Iterable[InForce], links: Iterable[str]) -> tuple[CutPeriod, ...]:
    pairs = dict.fromkeys(frozenset(link.split("->")) for link in sorted(links))
    return tuple(CutPeriod(*period, pair) for period in periods for pair in pairs)


def _read_delay_s(rule: str) -> float | None:
    """Return the delay in a rule's text, with its jitter. None if the rule does anything else."""
    from raftmon.monitor.rules.actions.kinds import Delay  # slow to import
    from raftmon.monitor.rules.language import parse_rule

    try:
        action = parse_rule(rule).action
    except InputError:
        return None
    return (action.ms + action.jitter_ms) / 1000 if isinstance(action, Delay) else None


def _list_rules(counters: Counters, log: RunLog) -> Iterator[ActedFault]:
    has_topology = any(start.config.get("topology", "simple") != "simple" for start in log.select(events.RunStarted))
    for row in counters.rule_windows:
        if not is_fault_rule(counters, row.name):
            rule = _read_window(
                {**to_builtins(row), "name": f"rule {row.name}", "did": describe_window(counters, row)}, log
            )
            rule = rule._replace(has_acted=bool(row.hits), is_setup=not is_user_rule(counters, row.name))
            if rule.is_setup and (option := _TOPOLOGY_OPTIONS.get(row.name.partition("-")[0])):
                option = "--topology" if has_topology else option
                rule = rule._replace(option=option, did=f"{option}: {row.rule}")
            yield rule
    for span in counters.rule_hits:
        if is_user_rule(counters, span.name):
            yield _read_hits(span, log)


def _list_logged_steps(log: RunLog, counters: Counters) -> Iterator[ActedFault]:
    """Yield each signal that halted a node, and each cut that the monitor did not make."""
    for halts, mechanism in ((log.downtimes, Mechanism.KILL), (log.pauses, Mechanism.PAUSE)):
        for halt in (each for each in halts if not isinstance(each.cause, events.NodeDied)):
            if isinstance(halt.cause, events.RuleSignalled):
                name, did = f"rule {halt.cause.rule}", f"rule {halt.cause.rule} {halt.cause.what} {halt.node}"
            else:
                name, did = f"{_VERBS[type(halt.cause)]}-{halt.node}", f"{halt.node} {halt.predicate}"
            cut = CutPeriod(_find_silenced_ns(halt, counters), halt.stop_ns, frozenset([halt.node]))
            step = ActedFault(name, halt.signalled_ns, halt.stop_ns, did)
            yield step._replace(nodes=cut.ends, mechanisms=frozenset([mechanism]), cuts=(cut,))
    for each in log.sender_cuts:
        did = f"cut {', '.join(each.links)} at the sender"
        fault = _read_row({**vars(each), "name": "cut", "did": did, "mechanisms": [Mechanism.LOSS]})
        yield fault._replace(cuts=_list_cuts(fault.periods, each.links))


def _find_silenced_ns(halt: Halt, counters: Counters) -> int:
    """Return since when a halted node was out of reach. A kill first cuts its links, and that may take a while."""
    with DamageGuard("the cut before a kill"):
        for row in counters.rule_windows:
            if row.name == _OF_A_DEAD_NODE + halt.node and 0 < halt.signalled_ns - row.start_ns < 2 * _LONGEST_START_NS:
                return row.start_ns
    return halt.signalled_ns


def _is_part_of(step: ActedFault, fault: ActedFault, requested_ns: int) -> bool:
    if (step.stop_ns or NEVER) > fault.start_ns:  # not every record has the time of the request
        requested_ns = min(requested_ns, fault.start_ns - _LONGEST_START_NS)
    is_during = requested_ns <= step.start_ns < (fault.stop_ns or NEVER)
    if not is_during or step.name.startswith("rule ") or (fault.links and not step.links & fault.links):
        return False
    return fault.may_act(step.nodes, step.mechanisms)


def _add_steps(fault: ActedFault, steps: list[ActedFault], row: Mapping[str, Any]) -> ActedFault:
    """Give a fault the times of the signals and rules that carried it out."""
    periods = tuple(_read_repeated_cut(cut, steps) for cut in _list_row_cuts(row))
    if Mechanism.MEMBERS in fault.mechanisms and "completed_ns" not in row:  # earlier releases dated it by its end
        fault = fault._replace(start_ns=row["start_ns"])
    delays_s = [step.delay_s or 0 for step in steps]
    return fault._replace(
        start_ns=min(each.start_ns for each in (fault, *steps)),
        cuts=_list_cuts(periods, fault.links) or tuple(cut for step in steps for cut in step.cuts),
        delay_s=max(delays_s) if delays_s and all(delays_s) else None,
        is_in_monitor=bool(steps) and all(step.is_in_monitor for step in steps),
        in_force=periods or None,
        kinds=fault.kinds.union(*(step.kinds for step in steps)),
    )


def _list_row_cuts(row: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return row.get("cuts") or [InForce(*period)._asdict() for period in row.get("in_force", ())]


def _add_calls(fault: ActedFault, log: RunLog) -> ActedFault:
    """Confine an operation of the API to its calls, and to the nodes that they reached."""
    calls = [call for call in log.select(events.OperationCalled) if call.fault == fault.name]
    calls = [call for call in calls if fault.start_ns <= call.time_ns <= (fault.stop_ns or NEVER)]
    if not calls:
        return fault
    periods = tuple(InForce(call.time_ns - call.took_ns, call.time_ns) for call in calls)
    nodes = frozenset(node for call in calls for node in call.nodes)
    return fault._replace(stop_ns=calls[-1].time_ns, nodes=nodes, in_force=periods)


def _read_repeated_cut(cut: Mapping[str, Any], steps: Sequence[ActedFault]) -> InForce:
    """Return one cut of an intermittent fault. It ends early if the user has removed its rules."""
    removals_ns = (step.stop_ns for step in steps if step.stop_ns and step.stop_ns > cut["start_ns"])
    return InForce(cut["start_ns"], min(filter(None, (cut["stop_ns"], *removals_ns)), default=None))
