"""Writes a found schedule as a scenario file, and recognizes known bugs by their schedules."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.diagnosis.known_bugs import Signature, versions_of
from raftmon.driver.scenarios.scenario import BEYOND_TCP, as_name, in_short, scenario_source
from raftmon.driver.search.messages.systems import Subject, searched_system
from raftmon.driver.storage.atomic_write import written_whole
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import seen_from


@dataclass(frozen=True, slots=True)
class KnownSchedule:
    """A known bug. ``signature`` has texts of its symptom, and ``has`` checks the steps of a schedule."""

    signature: Signature
    has: Callable[[Sequence[str]], bool]


def _step(pattern: str) -> Callable[[Sequence[str]], bool]:
    return lambda steps: any(re.match(pattern, step) for step in steps)


_OF_LEADER = re.compile(r"(?:give|again) (\S+ \S+) (?:MsgHeartbeat|MsgApp) t(-?\d+)(?: i(-?\d+))?(?: e(\d+))?")


def _overtaken(steps: Sequence[str]) -> bool:
    """Whether a node received a leader's message of an older term or a shorter log after a newer one."""
    newest: dict[str, tuple[int, int]] = {}
    for link, *numbers in (found.groups(default="0") for found in map(_OF_LEADER.match, steps) if found):
        term, index, entries = map(int, numbers)
        last = (term, index + entries)
        if last < newest.get(link, last):
            return True
        newest[link] = last
    return False


_OLD = ("was stale", "saw what was there at first")  # a read that misses a write
_FALSE = (*_OLD, "read_index")  # or a read that no majority confirmed, with any result
KNOWN = (
    KnownSchedule(
        Signature("etcd-copied-read", "etcd", (("3.4", "3.7"),), ("register",), _FALSE),
        _step(r"again \S+ \S+ MsgReadIndex "),
    ),
    KnownSchedule(
        Signature("etcd-21399", "etcd", (("3.4", "3.4.42"), ("3.5", "3.5.28")), ("register",), _FALSE), _step(r"wait$")
    ),
    KnownSchedule(
        Signature("nats-late-heartbeat", "nats", (("2.9.25", ""),), ("register",), (*_OLD, "leader_completeness")),
        _overtaken,
    ),
)
"""Schedules of known bugs. The first match counts."""


def known_as(system: str, server: str, sentence: str, steps: Sequence[str]) -> str | None:
    """Return the name of the known bug that a finding looks like, or None."""
    versions = versions_of({"server": server})
    for one in KNOWN:
        signature = one.signature
        if (
            signature.system == system
            and any(word in sentence for word in signature.anomalies)
            and one.has(steps)
            and (not versions or any(signature.covers(version) for version in versions))
        ):
            return signature.bug
    return None


def check_scenario_file(target: Path) -> None:
    """Raise InputError unless ``target`` is a new file whose name ends in .py."""
    if target.suffix != ".py" or target.exists():
        why = "it exists already" if target.exists() else "its name does not end in .py"
        raise InputError(f"{target} cannot be the scenario file: {why}; name another with -o")


def keep_schedule(found: Mapping[str, Any], subject: Subject, of: str, target: Path) -> None:
    """Write a finding (the fields of ``FoundSchedule``) as a scenario file. ``of`` describes its origin."""
    text = _schedule_text(found, subject, of, target.parent)
    with written_whole(target) as partial:
        partial.write_text(text)


def _schedule_text(found: Mapping[str, Any], subject: Subject, of: str, folder: Path) -> str:
    """Return the text of a scenario file in ``folder``, with the effect of each step."""
    steps = found["steps"]
    width = max(map(len, steps), default=0)
    lines = [f"{step:<{width}}  # {led}".rstrip(" #") for step, led in zip(steps, found["trace"], strict=True)]
    needs = f"{len(steps)} steps in this order"
    if found.get("beyond_tcp"):
        needs = f"{BEYOND_TCP}: {found['beyond_tcp']}; {needs}"
    fields: dict[str, Any] = {
        "name": as_name(f"{subject.name}-schedule"),
        "system": seen_from(folder, subject.system),
        "title": "an order of messages",
        "seen": in_short(found["sentence"]),
        "needs": needs,
    }
    if affected := subject.affected:
        fields["affected"] = (affected,)
    if subject.codecs:
        fields["codecs"] = tuple(seen_from(folder, codec) for codec in subject.codecs)
    if options := {**searched_system(subject.system, subject.codecs).options, **subject.options}:
        fields["options"] = options
    data = ['STEPS = """', *lines, '"""']
    return scenario_source(of, fields.items(), ["return play_steps(stage, STEPS)"], "play_steps", data)
