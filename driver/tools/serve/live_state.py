"""Reads the state of a live run for its page: the present for the picture, and the past for the charts.

The present is cheap, and the page asks for it often. Times are seconds since the clients began.
"""

from __future__ import annotations

import contextlib
import itertools
import sqlite3
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import orjson

from raftmon.driver.analysis.account.present import PresentNode, describe_absence, read_present
from raftmon.driver.analysis.account.record import Role
from raftmon.driver.analysis.report.timeline import build_story
from raftmon.driver.analysis.results.rule_outcomes import is_encrypted
from raftmon.driver.storage.config import ScheduledFault
from raftmon.driver.storage.fault_record import FaultOwner, FaultRecord
from raftmon.driver.storage.recording import Recording, list_faults
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.serve.live_rules import LiveRule, read_rules
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.stored_counters import Counters, RuleOwner
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Link
from raftmon.setup.util.events import LIVE_PAGE, NodeKilled, NodeStarted, RuleSignalled, RunEnded, Status, WorkloadBegan
from raftmon.setup.util.run_log import Halt, RunLog

_MAX_PLANNED = 3


class RunStage(StrEnum):
    """How far a run is."""

    STARTING = "starting"  # also all of a test or of --shell, where raftmon run has no workload
    WORKING = "working"
    ENDING = "ending"  # the recovery and the final reads
    CHECKING = "checking"
    OVER = "over"


@dataclass
class DrawnNode:
    """A node in the picture. None is unknown. ``halt`` says why it is down or paused.

    It ``can_start`` or resume if one of the user's rules has halted it. ``absence`` says that it has not joined the
    leader again after a heal, and why.
    """

    name: str
    role: str = Role.UNKNOWN
    term: int | None = None
    commit: int | None = None
    halt: str = ""
    can_start: bool = False
    absence: str = ""


@dataclass
class LinkView:
    """A directed link in the picture. ``effects`` are those of its ``rules`` that neither cut nor delay all of it."""

    source: str
    target: str
    packets: int
    is_cut: bool
    delay_ms: float
    effects: list[str]
    rules: list[str]
    is_disturbed: bool  # by more than the topology
    can_heal: bool


def connect(folder: RunFolder) -> MonitorClient:
    """Return a client of a run's monitor. Raises InputError if none answers."""
    return MonitorClient(folder.control_socket, LIVE_PAGE, timeout_s=5.0)


def read_clock_s(recording: Recording) -> float:
    """Return the present second of a live run."""
    return (time.monotonic_ns() - recording.zero_ns) / 1e9


def find_stage(recording: Recording) -> RunStage:
    """Return how far a run is."""
    folder = recording.folder
    log = recording.log
    has_workload = bool(log.select(WorkloadBegan))
    if folder.is_live:
        if log.workload_end_ns is not None:
            return RunStage.ENDING
        return RunStage.WORKING if has_workload else RunStage.STARTING
    if not recording.has_results:
        return RunStage.CHECKING
    is_writing_report = has_workload and not log.select(RunEnded) and not recording.results.error
    return RunStage.CHECKING if is_writing_report else RunStage.OVER


def read_story(recording: Recording) -> bytes:
    """Return JSON: the ``story`` of the charts, and whether the run is ``live``."""
    folder = recording.folder
    live = folder.is_live
    if live:
        with contextlib.suppress(RaftmonError, OSError), connect(folder) as client:
            recording = Recording.so_far(folder, recording.facts, read_counters(client, with_windows=True))
    state = {"live": live, "story": build_story(recording, live=live)}
    return orjson.dumps(state, default=str, option=orjson.OPT_NON_STR_KEYS)


def read_cluster(recording: Recording) -> bytes:
    """Return JSON with the present state: the run's stage, its nodes, links, rules and faults."""
    folder = recording.folder
    present = _read_present(recording)
    config = recording.config
    log = recording.log
    stage = find_stage(recording)
    stats = Counters()
    rules: list[LiveRule] = []
    held: Counter[str] = Counter()
    if folder.is_live:
        with contextlib.suppress(RaftmonError, OSError), connect(folder) as client:
            items = client.rules()  # first, so that the counters know the owner of each
            held.update(message["rule"] for message in client.held())
            stats = read_counters(client, with_windows=True)
            rules = read_rules(items, stats, read_clock_s(recording))

    at_s = read_clock_s(recording)
    active = [rule for rule in rules if rule.is_active and not stats.paused]
    group = max(present, key=lambda node: (node.is_in_busiest_group, node.commit)).group if present else ""
    decoded = {node.name: node for node in present if node.group == group}
    names = list(dict.fromkeys([*config.nodes, *(each.node for each in log.select(NodeStarted))]))
    names = [name for name in names if name not in config.client_hosts] or list(decoded)
    nodes = [_view_node(name, decoded.get(name), log) for name in names]
    faults = list_faults([], log, stats)  # with the counters of this moment, which are in no file yet
    with contextlib.suppress(RaftmonError, sqlite3.Error):
        _add_absences(nodes, recording, faults, is_decoded=bool(decoded))
    cluster = {
        "stage": stage,
        "at_s": at_s,
        "duration_s": config.settings.duration_s,
        "can_finish": stage is RunStage.WORKING and not config.settings.programs,
        "has_monitor": bool(stats),
        "are_rules_paused": bool(stats.paused),
        "note": _describe_sight(present, group, stats) if stage is RunStage.WORKING else "",
        "nodes": nodes,
        "links": [_view_link(Link(*ends), active, stats, log) for ends in itertools.permutations(names, 2)],
        "rules": list(_list_user_rules(rules, active, held, stats)),
        "faults": list(_list_faults(faults, config.faults, at_s)) if stage is RunStage.WORKING else [],
    }
    return orjson.dumps(cluster)


def _read_present(recording: Recording) -> list[PresentNode]:
    try:
        return read_present(recording)
    except (RaftmonError, sqlite3.Error):  # nothing is recorded, or not yet
        return []


def _describe_sight(present: Sequence[PresentNode], group: str, stats: Counters) -> str:
    """Return what the picture cannot show, and why."""
    if len(groups := {node.group for node in present}) > 1:
        return f"The roles are those in group {group}, the busiest of {len(groups)} Raft groups."
    if present:
        return ""
    reason = "TLS hides the messages" if is_encrypted(stats) else "No message is decoded"
    return f"{reason}, so commit indexes are unknown, and roles are as the nodes report them."


def _view_node(name: str, decoded: PresentNode | None, log: RunLog) -> DrawnNode:
    view = DrawnNode(name)
    if decoded is not None:
        view = DrawnNode(name, decoded.role, decoded.term or None, decoded.commit or None)
    if view.role == Role.UNKNOWN:
        for status in log.select(Status):
            if status.node == name:
                view.role = status.role
                view.term = status.term or view.term

    for role, halts in (("paused", log.pauses), (Role.DOWN, log.downtimes)):
        for halt in halts:
            if halt.node == name and halt.stop_ns is None:
                view.role = role
                view.halt = _describe_halt(halt)
                view.can_start = isinstance(halt.cause, RuleSignalled)
    return view


def _describe_halt(halt: Halt) -> str:
    """Return what happened to a node. The peers of a killed node tell a dead process from a failed host."""
    if isinstance(halt.cause, NodeKilled | RuleSignalled) and halt.cause.peers:
        return f"{halt.predicate}; its peers see {halt.cause.peers}"
    return halt.predicate


def _add_absences(
    nodes: Sequence[DrawnNode], recording: Recording, faults: Sequence[FaultRecord], *, is_decoded: bool
) -> None:
    """Mark the nodes that were kept from the leader, and are not back yet. Without messages, only terms show that."""
    leader = max((each for each in nodes if each.role == Role.LEADER), key=lambda each: each.term or 0, default=None)
    for node in nodes:
        if leader is None or node is leader:
            continue
        cuts = [cut for fault in faults for cut in fault.cuts if cut.ends in ({node.name}, {node.name, leader.name})]
        if not cuts or any(cut.stop_ns is None for cut in cuts):
            continue
        if is_decoded:
            node.absence = describe_absence(
                recording, node.name, leader.name, max(cuts, key=lambda cut: cut.stop_ns or 0)
            )
        elif node.term and node.term < (leader.term or 0):
            node.absence = "has not reconnected yet"


def _view_link(link: Link, active: Sequence[LiveRule], stats: Counters, log: RunLog) -> LinkView:
    rules = [rule for rule in active if link in rule.links]
    is_cut_at_sender = any(cut.stop_ns is None and str(link) in cut.links for cut in log.sender_cuts)
    descriptions = [_describe_rule(rule, link) for rule in rules]
    if is_cut_at_sender:
        descriptions.append("a fault: drop at the sender")
    return LinkView(
        link.source,
        link.target,
        packets=stats.links.get(str(link), 0),
        is_cut=is_cut_at_sender or any(rule.cuts(link) for rule in rules),
        delay_ms=sum(rule.find_delay_ms(link) for rule in rules),
        effects=[rule.describe_effect(link) for rule in rules if not rule.cuts(link) and not rule.find_delay_ms(link)],
        rules=descriptions,
        is_disturbed=any(rule.owner is not RuleOwner.SETUP for rule in rules),
        can_heal=any(rule.can_heal for rule in rules),
    )


def _describe_rule(rule: LiveRule, link: Link) -> str:
    if rule.owner is RuleOwner.USER:
        return f"{rule.name}: {rule.text}"
    return f"{'a fault' if rule.owner is RuleOwner.FAULT else 'the topology'}: {rule.describe_effect(link)}"


def _list_user_rules(
    rules: Sequence[LiveRule], active: Sequence[LiveRule], held: Counter[str], stats: Counters
) -> Iterator[dict[str, Any]]:
    for rule in rules:
        if rule.owner is RuleOwner.USER:
            counts = {"hits": rule.hits, "held": held[rule.name]}
            yield {"name": rule.name, "text": rule.text, "is_active": rule in active, **counts}
    for name, event in stats.rules_waiting.items():
        yield {"name": name, "text": f"waits for {event}", "is_active": False, "hits": 0, "held": 0}


def _list_faults(
    faults: Sequence[FaultRecord], planned: Sequence[ScheduledFault], at_s: float
) -> Iterator[dict[str, Any]]:
    """Yield the faults that are in force, and the next ones of the plan. Rules have their own items, with buttons."""
    for fault in faults:
        if fault.stop_ns is None and fault.owner in (FaultOwner.PLAN, FaultOwner.TEST):
            yield {"name": fault.name, "text": fault.sentence, "is_active": True}

    later = sorted((fault for fault in planned if fault.start_s > at_s), key=lambda fault: fault.start_s)
    for each in later[:_MAX_PLANNED]:
        yield {"name": each.name, "text": f"begins in {each.start_s - at_s:.0f} s", "is_active": False}
