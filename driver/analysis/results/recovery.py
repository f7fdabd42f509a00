"""Checks whether the cluster recovered: nodes are back, a connected majority serves, and data can be read.

A system has to survive only what it promises. Faults define how hard they are (``FaultKind.hard``), and adapters what
their system survives (``AdapterHooks.survives``). If that does not decide, the verdict is *unknown*. The verdict is
also *unknown* if the data were not read after the last heal, because a lost write is only visible in a read.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST, SURVIVES, UNCLEAR
from raftmon.driver.analysis.diagnosis.evidence import MAJORITY, RECOVERY
from raftmon.driver.analysis.results.results import FinalReads, RunFacts
from raftmon.driver.analysis.results.rule_outcomes import describe_changed_data, list_node_acts
from raftmon.driver.checkers.availability.rule_windows import rule_windows
from raftmon.driver.checkers.base import SAID, Result, Valid
from raftmon.driver.histories.history import OUTCOMES, History
from raftmon.driver.histories.operation import LAST_READS, Outcome
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.monitor.fidelity import Spoils, find_disturbances

__all__ = ["ABOUT_NODES", "exceeds_promises", "kept_of_nodes", "recovery_result"]

ABOUT_NODES = (RECOVERY, MAJORITY)

_ACCEPT = "--allow-crash accepts it"


class _Hard(NamedTuple):
    """A fault that requires more of a system than to reconnect."""

    name: str
    start_ns: int
    nodes: frozenset[str]
    what: str


def recovery_result(
    facts: RunFacts, plan: Mapping[str, Any], monitor: Mapping[str, Any] | None, tampered: Sequence[str] = ()
) -> list[Result]:
    """Return a result if a node stayed down, or if no quorum served again, otherwise nothing.

    The result is *unknown* if it is unclear whether the node had to survive. ``plan`` is the content of config.json,
    ``monitor`` that of monitor.json. ``tampered`` describes messages that rules copied or forged.
    """
    config, nodes = plan.get("config") or {}, list(plan.get("nodes") or ())
    if config.get("allow_crash") or facts.interrupted or facts.running is None or not nodes:
        return []
    if changes := describe_changed_data(monitor or {}):
        tampered = [*tampered, *changes]
    elif config.get("scripts") and (monitor or {}).get("modified"):
        tampered = [*tampered, "rules in Python may have changed what nodes sent"]
    survives = frozenset(plan.get("survives", SURVIVES))
    kills = [{**act, "hard": CRASH} for act in list_node_acts(monitor or {}, facts.ended_ns) if act["what"] == "killed"]
    hard = list(_hard([*facts.faults, *kills], len(nodes), survives))
    zero_ns = 0 if facts.began_ns is None else facts.began_ns
    wrong: list[str] = []
    unsure: list[str] = []
    for one in facts.stayed_down:
        excuse = _excuse(hard, str(one["node"]), int(one["at_ns"]), tampered)
        reason = f"{one['program']} ended by itself at {(one['at_ns'] - zero_ns) / 1e9:.1f} s and did not come back"
        if excuse is None:
            wrong.append(reason)
        elif excuse:
            unsure.append(f"{reason}; whether it has to survive that is not known: {excuse}")
    if (silent := _silent(facts, plan, hard, monitor, tampered)) is not None:
        wrong.append(silent)
    details = {"stayed_down": list(facts.stayed_down), "running": list(facts.running)}
    if wrong:
        look = f"see the nodes' own words (nodes/NAME in the run's folder); {_ACCEPT}"
        return [Result(Valid.NO, RECOVERY, f"invalid: {'; '.join(wrong)}. {SAID}{look}", details)]
    if unsure:
        return [Result(Valid.UNKNOWN, RECOVERY, f"unknown: {'; '.join(unsure)}. {SAID}{_ACCEPT}", details)]
    return []


def kept_of_nodes(folder: RunFolder) -> list[Result]:
    """Return the results about nodes in results.json (``ABOUT_NODES``), which only the live run can determine."""
    return read_kept_results(folder, ABOUT_NODES)


def read_kept_results(folder: RunFolder, names: Sequence[str]) -> list[Result]:
    """Return those of the named results that results.json has."""
    with contextlib.suppress(KeyError, TypeError, AttributeError):  # a damaged file says nothing
        kept = folder.read(RESULTS).get("checkers") or {}
        found = [kept[name] for name in names if name in kept]
        return [Result(one["valid"], one["checker"], one["sentence"], one.get("details") or {}) for one in found]
    return []


def exceeds_promises(faults: Iterable[Mapping[str, Any]], size: int, survives: Collection[str]) -> bool:
    """Whether one of these faults is certainly more than a cluster of ``size`` nodes promises to survive."""
    return any(fault.what != UNCLEAR for fault in _hard(faults, size, survives))


def _hard(faults: Iterable[Mapping[str, Any]], size: int, survives: Collection[str]) -> Iterator[_Hard]:
    """Yield the faults that the system does not promise to survive. Simultaneous crashes count together."""
    done = [one for one in faults if one.get("did") and one.get("start_ns")]
    crashes = [one for one in done if one.get("hard") == CRASH]
    for one in done:
        what, nodes, start_ns = one.get("hard", UNCLEAR), frozenset(one.get("nodes") or ()), int(one["start_ns"])
        if what == CRASH:
            down = {
                node
                for other in crashes
                if other["start_ns"] <= start_ns < (other.get("stop_ns") or start_ns + 1)
                for node in other.get("nodes") or ()
            }
            if 2 * len(down) > size and CRASH in survives:
                what, nodes = CRASH_OF_MOST, frozenset()
        if what and what not in survives:
            yield _Hard(str(one["name"]), start_ns, nodes, what)


def _excuse(hard: Iterable[_Hard], node: str, at_ns: int, tampered: Sequence[str]) -> str | None:
    """Return why a node may have exited at that time: empty if it may, None if it may not, else what is unclear."""
    doubts = list(tampered)
    for one in hard:
        if one.start_ns > at_ns or (one.nodes and node not in one.nodes):
            continue
        if one.what != UNCLEAR:
            return ""
        doubts.append(f"{one.name} came before")
    return "; ".join(doubts) if doubts else None


def _silent(
    facts: RunFacts,
    plan: Mapping[str, Any],
    hard: Sequence[_Hard],
    monitor: Mapping[str, Any] | None,
    tampered: Sequence[str],
) -> str | None:
    """Return a message if a connected majority was running, and yet did not serve."""
    nodes, final, config = list(plan["nodes"]), facts.final_reads, plan["config"]
    served = facts.health_after is not False or (final.wanted and final.unread != final.wanted)
    lasting = any("@" not in rule for rule in config.get("rules") or ()) or bool(config.get("scripts"))
    lasting |= any(one["stop_ns"] is None for one in rule_windows(monitor, None, facts.ended_ns))
    failed = any(one.get("error") for one in facts.faults)
    failed |= any(one.spoils is Spoils.RECORD for one in find_disturbances(monitor, math.inf)) if monitor else False
    if served or lasting or failed or tampered or any(one.what == UNCLEAR for one in hard):
        return None
    harmed = {node for one in hard for node in one.nodes or nodes}
    sound = [node for node in facts.running or () if node in nodes and node not in harmed]
    if 2 * len(sound) <= len(nodes):
        return None
    after = "after the last heal" if any(one.get("did") for one in facts.faults) else "at the end"
    waited_s = config.get("start_timeout_s", 0)
    return f"{', '.join(sound)} ran {after}, a majority, and no quorum served clients within {waited_s:g} s"


LAST_READS_NAME = "last-reads"

_LOOK = (
    "see why the nodes do not serve (nodes/NAME in the run's folder); if the system only needs longer to come back, "
    "let the faults end earlier"
)


def last_reads_result(
    history: History, facts: RunFacts, faults: Sequence[Mapping[str, Any]], monitor: Mapping[str, Any] | None = None
) -> list[Result]:
    """Return *unknown* with the reason if some keys were not read after the last heal, otherwise nothing.

    Without faults, a sample of the keys is enough if no read failed. If a workload has no last reads, an operation must
    have succeeded. ``faults`` are rows with ``did`` and ``stop_ns``, including rules that were active for a time.
    ``monitor`` is the content of monitor.json.
    """
    final, done = facts.final_reads, [fault for fault in faults if fault.get("did")]
    lasting = [one["did"] for one in rule_windows(monitor, None, facts.ended_ns) if one["stop_ns"] is None]
    stop = f"let what was in force to the end stop before, as @0s..8s does ({'; '.join(lasting)}); else "
    advice = stop * bool(lasting) + _LOOK
    unread = _unread(history, final) if final.unread is None else final.unread
    after = "after the last heal" if done else "at the end"
    first = f"; the first error: {final.error}" if final.error else ""
    if not final.wanted:
        heals, columns = [fault["stop_ns"] for fault in done if fault.get("stop_ns")], history.columns
        good = (columns.outcome == OUTCOMES.index(Outcome.OK)) & (columns.call_ns >= max(heals, default=0))
        if not heals or facts.health_after is not False or np.any(good):
            return []
        why = "after the last heal no operation succeeded, and no quorum of the nodes answered"
    elif not unread or (not done and unread < final.wanted and not final.error):
        return []
    elif unread == final.wanted:
        why = f"nobody saw what the system holds {after}: no node answered any of the {unread:,} last reads{first}"
    elif final.error:
        why = f"{unread:,} of the {final.wanted:,} last reads {after} were answered by no node{first}"
    else:
        why = f"of {final.wanted:,} keys only {final.wanted - unread:,} could be read {after}, for want of time"
        advice = "run it again with fewer --keys"
    details = {"wanted": final.wanted, "unread": unread}
    return [Result(Valid.UNKNOWN, LAST_READS_NAME, f"unknown: {why}. {SAID}{advice}", details)]


def kept_last_reads(folder: RunFolder, history: History) -> list[Result]:
    """Return ``last_reads_result`` for a run that is checked again. Empty if its results.json lacks the facts."""
    if "final_reads" not in (saved := folder.read(RESULTS)):
        return []
    try:
        facts = RunFacts.from_json(saved)
        faults = [*facts.faults, *(saved.get("rule_windows") or [])]
        return last_reads_result(history, facts, faults, folder.load("monitor.json"))
    except (ValueError, TypeError, KeyError, AttributeError):  # a damaged file says nothing
        return []


def partly_read(final: FinalReads) -> str | None:
    """Return a message if some node did not answer all last reads, or None if each did."""
    if final.made >= final.wanted:
        return None
    if not final.error:
        return (
            f"last reads: a sample, {final.made:,} of {final.wanted:,} through each node, for want of time; "
            "what the others hold was not looked at again"
        )
    few = [
        f"{node} answered {made:,} of {final.wanted:,}"
        for node, made in (final.by_node or {}).items()
        if made < final.wanted
    ]
    return f"last reads: {', '.join(few)} ({final.error})"


def _unread(history: History, final: FinalReads) -> int:
    """Return the number of unread keys for older runs, in which every node was asked the same calls once, in order."""
    asked: dict[str | None, int] = {}
    answered: set[int] = set()
    columns = history.columns
    last = (columns.process >= LAST_READS.start) & (columns.process < LAST_READS.stop)
    for row in sorted(np.flatnonzero(last).tolist(), key=lambda row: int(columns.call_ns[row])):
        node = columns.places[int(columns.place[row])][0]
        place = asked[node] = asked.get(node, -1) + 1
        if OUTCOMES[int(columns.outcome[row])] is Outcome.OK:
            answered.add(place)
    return final.wanted - len(answered)
