"""The faults and rules of a run, and which of them acted at a time."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from raftmon.adapters.hooks import CRASH, POWER_CUT
from raftmon.driver.analysis.findings.members.roster import Link
from raftmon.driver.analysis.results.rule_outcomes import describe_rules
from raftmon.driver.checkers.availability.rule_windows import describe_window
from raftmon.driver.storage.rule_owners import is_fault_rule, is_user_rule
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.rules.actions.kinds import Delay
from raftmon.monitor.rules.language import parse_rule
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import NodeDied
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import RunLog

_AFTERMATH_NS = 2_000_000_000
_ONSET_NS = 250_000_000  # a trouble is dated from the last sign of health, which precedes its cause


class Injection(NamedTuple):
    """A fault or a rule, with times on the clock of the message database.

    Without ``nodes``, it may affect any node. Without ``mechanisms``, it may have any effect. ``links`` are such as
    ``n1->n2``, and empty unless it is confined to them. ``delay_s`` is the size of a rule that only delays.
    ``rule`` is the name of the user's rule that ``text`` quotes.
    """

    text: str
    start_ns: int
    stop_ns: int | None
    nodes: frozenset[str]
    mechanisms: frozenset[str] = frozenset()
    links: frozenset[str] = frozenset()
    delay_s: float | None = None
    rule: str = ""

    @property
    def kills(self) -> bool:
        """Whether it ended the processes of its nodes."""
        return Mechanism.KILL in self.mechanisms

    def spares(self, link: Link) -> bool:
        """Whether it acts on other links only."""
        return bool(self.links) and self.links.isdisjoint(("->".join(link), "->".join(link[::-1])))


def read_injections(folder: RunFolder, log: RunLog, offset_ns: int) -> list[Injection]:
    """Return the faults that took effect, and the user's rules that acted. ``log`` has the offset already."""
    counters = folder.counters()
    windows = [window for window in counters.get("rule_windows") or () if window["hits"]]

    def convert(text: str, row: Mapping[str, Any], rule: str = "") -> Injection:
        links = (*row.get("links", ()), *row.get("hit_links", ()))
        nodes = frozenset([*row.get("nodes", ()), *(node for link in links for node in link.split("->"))])
        mechanisms = row.get("mechanisms") or ([Mechanism.KILL] if row.get("hard") in (CRASH, POWER_CUT) else [])
        stop_ns = row["stop_ns"] + offset_ns if row.get("stop_ns") else None
        return Injection(
            text,
            row["start_ns"] + offset_ns,
            stop_ns,
            nodes,
            mechanisms=frozenset(mechanisms),
            links=frozenset(links),
            delay_s=_read_delay_s(row.get("rule") or ""),
            rule=rule,
        )

    faults = [convert(_describe_fault(row), row) for row in folder.results().get("faults", ()) if _has_acted(row)]
    rules = [
        convert(describe_window(counters, row), row, row["name"])
        for row in windows
        if not is_fault_rule(counters, row["name"])
    ]
    rules += [  # rules in Python and rules with a count have no window
        convert(describe_rules([span]), {**span, "start_ns": span["first_ns"], "stop_ns": span["last_ns"]})
        for span in counters.get("rule_hits") or ()
        if is_user_rule(counters, span["name"])
    ]

    # A test cuts links, and kills or pauses nodes, also without a fault.
    cuts = [
        convert(f"cut: {row['rule']}", row) for row in windows if row["links"] and is_fault_rule(counters, row["name"])
    ]
    steps = [step for step in (*cuts, *_list_halts(log)) if not any(_is_part_of(step, fault) for fault in faults)]
    return [*faults, *rules, *steps]


def _read_delay_s(rule: str) -> float | None:
    """Return the delay in a rule's text, with its jitter. None if the rule does anything else, or is in Python."""
    try:
        action = parse_rule(rule).action
    except InputError:
        return None
    return (action.ms + action.jitter_ms) / 1000 if isinstance(action, Delay) else None


def _describe_fault(fault: Mapping[str, Any]) -> str:
    label = f"{fault['name']}: "
    return label + str(fault["did"]).removeprefix(label)


def _has_acted(fault: Mapping[str, Any]) -> bool:
    """Whether a fault began, and met a packet, a message or a process if it needs one."""
    is_idle = (fault.get("receipt") or {}).get("verdict") == "inconclusive" and (
        fault.get("links") or (Mechanism.KILL in fault.get("mechanisms", ()) and not fault["nodes"])
    )
    return bool(fault.get("did") and fault.get("start_ns")) and not is_idle


def _list_halts(log: RunLog) -> Iterator[Injection]:
    for word, halts, mechanism in (("stop", log.downtimes, Mechanism.KILL), ("pause", log.pauses, Mechanism.PAUSE)):
        for halt in halts:
            if not isinstance(halt.cause, NodeDied):
                text = f"{word}: {halt.node} {halt.predicate}"
                yield Injection(text, halt.start_ns, halt.stop_ns, frozenset([halt.node]), frozenset([mechanism]))


def _is_part_of(step: Injection, fault: Injection) -> bool:
    is_during = fault.start_ns <= step.start_ns <= (fault.stop_ns or step.start_ns)
    is_alike = fault.kills or _may_act_by(fault, step.mechanisms)  # a kill also cuts the node's links
    return is_during and is_alike and _reaches(fault, step.nodes)


def _reaches(injection: Injection, members: Iterable[str]) -> bool:
    return not injection.nodes or not injection.nodes.isdisjoint(members)


def _may_act_by(injection: Injection, mechanisms: Collection[str]) -> bool:
    return not injection.mechanisms or not mechanisms or not injection.mechanisms.isdisjoint(mechanisms)


def select_injections(
    injections: Sequence[Injection],
    members: Collection[str],
    start_ns: int,
    end_ns: int,
    mechanisms: Collection[str] = (),
) -> list[Injection]:
    """Return what raftmon did to any of these members during a period, what began with the period first.

    With ``mechanisms``, return only what can have acted in one of these ways.
    """
    matching = [
        each
        for each in injections
        if _coincides(each, start_ns, end_ns) and _reaches(each, members) and _may_act_by(each, mechanisms)
    ]
    if list(mechanisms) == [Mechanism.KILL] and any(each.kills for each in matching):
        matching = [each for each in matching if each.kills]
    matching = [each for each in matching if each.mechanisms != {Mechanism.DUPLICATE}] or matching  # TCP ignores copies
    if any(each.start_ns <= start_ns <= (each.stop_ns or start_ns) for each in matching):
        matching = [each for each in matching if (each.stop_ns or start_ns) >= start_ns]  # not what was over by then
    return sorted(matching, key=lambda each: (each.start_ns > start_ns + _ONSET_NS, abs(each.start_ns - start_ns)))


def _coincides(injection: Injection, start_ns: int, end_ns: int) -> bool:
    """Whether an injection acted during a period, or just before it. TCP backs off for as long as a fault lasted."""
    stop_ns = injection.stop_ns or end_ns
    return injection.start_ns < end_ns and start_ns <= stop_ns + min(stop_ns - injection.start_ns, _AFTERMATH_NS)
