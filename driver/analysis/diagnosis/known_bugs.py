"""Recognises known bugs by their symptoms, in the anomalies of a run and in the findings of every search.

A row describes released versions of one system, and what checkers find if the bug appears. ``raftmon reproduce BUG``
reproduces the bug separately (``adapters/*/bugs``). A test compares the rows with these scenarios.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.diagnosis.evidence import Evidence
from raftmon.driver.analysis.diagnosis.step_patterns import (
    has_copied_read,
    has_overtaken_message,
    has_wait_without_copy,
)
from raftmon.setup.binaries.servers import spec_of

_CLIENTS = ("register", "set-full", "queue", "list-append", "rw-register")
"""Checkers of what clients saw. Each of them can detect a lost write."""
_LOGS = ("kafka", *_CLIENTS)
_Version = tuple[int, ...]
_VersionRanges = tuple[tuple[str, str], ...]
STALE_READ = "stale read"
"""The anomaly of a schedule of messages in which a client read an old value."""


@dataclass(frozen=True, slots=True)
class Symptoms:
    """What is known about one anomaly. ``versions`` are those of the servers, or empty if they are unknown.

    ``checker`` found the ``anomalies``. ``rule`` is the violated rule of Raft, if any. ``events`` are the values of
    ``Signature.after`` that happened. ``case`` is what a search executed. ``steps`` is None unless the anomaly is
    from a schedule of messages.
    """

    system: str
    versions: Sequence[str] = ()
    checker: str = ""
    anomalies: frozenset[str] = frozenset()
    rule: str = ""
    events: frozenset[str] = frozenset()
    case: Any = None
    steps: Sequence[str] | None = None


@dataclass(frozen=True, slots=True)
class ScheduleTrigger:
    """The steps with which a schedule of messages shows a bug, as a stale read or as the bug's violated rule.

    ``versions`` replace those of the bug's signature, if the steps identify the bug in more versions than a run does.
    """

    is_in: Callable[[Sequence[str]], bool]
    versions: _VersionRanges = ()


@dataclass(frozen=True, slots=True)
class Signature:
    """The symptoms of a known bug.

    ``versions`` are ranges from the first affected to the first fixed one. An empty end is open. ``checkers`` find the
    bug, and ``anomalies`` name what they find, or the violated rule of Raft (empty: any). ``after`` is an event
    that must have happened: the "restart" or "power cut" of a node, or a "crash", which is a restart or a change of the
    leader. ``mended`` describes the fix if there is no fixed version. ``needs`` returns whether a search's case has
    what triggers the bug. An empty field matches everything, but a schedule of messages only matches a ``trigger``.
    """

    bug: str
    system: str
    versions: _VersionRanges = ()
    checkers: tuple[str, ...] = ()
    anomalies: tuple[str, ...] = ()
    after: str = ""
    mended: str = ""
    needs: Callable[[Any], bool] | None = None
    trigger: ScheduleTrigger | None = None

    def matches(self, symptoms: Symptoms) -> bool:
        """Whether this bug may be the cause of an anomaly."""
        # A variant of a system (SYSTEM-VARIANT) has the bugs of that system.
        if not f"{symptoms.system}-".startswith(f"{self.system}-"):
            return False
        if symptoms.steps is not None:
            return self._matches_schedule(symptoms, symptoms.steps)

        if not _may_be_affected(symptoms.versions, self.versions):
            return False
        if self.checkers and symptoms.checker not in self.checkers:
            return False
        if self.anomalies and not self._has_anomaly(symptoms):
            return False
        if self.after and self.after not in symptoms.events:
            return False
        return self.needs is None or self.needs(symptoms.case)

    def _matches_schedule(self, symptoms: Symptoms, steps: Sequence[str]) -> bool:
        if self.trigger is None or symptoms.rule not in (STALE_READ, *self.anomalies):
            return False
        return _may_be_affected(symptoms.versions, self.trigger.versions or self.versions) and self.trigger.is_in(steps)

    def _has_anomaly(self, symptoms: Symptoms) -> bool:
        if symptoms.rule:
            return symptoms.rule in self.anomalies
        return not symptoms.anomalies.isdisjoint(self.anomalies)

    def describe_fix(self) -> str:
        """Return what a user can do about the bug."""
        if self.mended:
            return self.mended
        fixed_in = " and ".join(end for _, end in self.versions if end)
        return f"fixed in {fixed_in}" if fixed_in else "no fixed version is known"

    def covers(self, version: str) -> bool:
        """Whether a released version is affected."""
        return _is_in_ranges(version, self.versions)


_WIRE = ("invariants",)
IGNORED_CONDITION = "an ignored condition"
"""An anomaly that the messages show, whatever the checker's message is (``Evidence.ignored``)."""
SIGNATURES = (
    Signature(
        "etcd-21399",
        "etcd",
        (("3.4", "3.4.42"), ("3.5", "3.5.28")),
        _WIRE,
        ("read_index",),
        trigger=ScheduleTrigger(has_wait_without_copy),
    ),
    Signature(
        "etcd-copied-read",
        "etcd",
        (("3.4.42", "3.5"), ("3.5.28", "3.7")),
        _WIRE,
        ("read_index",),
        trigger=ScheduleTrigger(has_copied_read, versions=(("3.4", "3.7"),)),
    ),
    Signature("etcd-14370", "etcd", (("3.5", "3.5.5"),), _CLIENTS, after="power cut"),
    Signature("etcd-13766", "etcd", (("3.5", "3.5.3"),), ("stores-agree",), after="restart"),
    Signature("etcd-14685", "etcd", (("3.5", "3.5.6"),), ("stores-agree",), after="restart"),
    Signature("etcd-17780", "etcd", (("3.4", "3.4.32"), ("3.5", "3.5.14")), ("stores-agree",), after="restart"),
    Signature(
        "etcd-lock",
        "etcd",
        (("3", ""),),
        ("lock",),
        ("overlap", "overlap-by-revision"),
        mended="use the lock's token in each write",
    ),
    Signature("nats-figure8", "nats", (("2.2", "2.12.6"),), _WIRE, ("commit_own_term",)),
    Signature(
        "nats-two-votes",
        "nats",
        (("2.2", "2.10.23"),),
        _WIRE,
        ("one_vote", "election_safety"),
        after="power cut",
    ),
    Signature(
        "nats-late-heartbeat",
        "nats",
        (("2.9.25", ""),),
        _WIRE,
        ("leader_completeness",),
        trigger=ScheduleTrigger(has_overtaken_message),
    ),
    Signature(
        "nats-lazy-fsync",
        "nats",
        (("2.2", ""),),
        _CLIENTS,
        after="power cut",
        mended="configure sync_interval: always",
    ),
    Signature("nats-cas", "nats", (("2.2", "2.9.21"),), ("register",), ("double-cas", IGNORED_CONDITION)),
    Signature("pysyncobj-figure8", "pysyncobj", (("0.3", "0.3.12"),), _WIRE, ("commit_own_term",)),
    Signature("pysyncobj-term", "pysyncobj", (("0.3", "0.3.16"),), _WIRE, ("term_remembered",)),
    Signature("pysyncobj-vote", "pysyncobj", (("0.3", "0.3.16"),), _WIRE, ("election_safety", "one_vote")),
    Signature("pysyncobj-journal", "pysyncobj", (("0.3", ""),), _CLIENTS, after="power cut"),
    Signature("dqlite-386", "dqlite", (("1", ""),), _WIRE, ("election_safety",)),
    Signature(  # while the disk is busy, Redis writes its log up to 2 s late
        "redis-lost-writes",
        "redis",
        (("2.8", ""),),
        _CLIENTS,
        after="crash",
        mended="no version is free of it; --system-option wait=1 has writes wait for a replica",
    ),
    Signature(
        "galera-stale-read",
        "galera",
        (("10.1", ""),),
        ("register",),
        ("stale-read",),
        mended="configure wsrep_sync_wait=7",
    ),
    Signature(
        "kafka-late-commit",
        "kafka",
        (("4.0", ""),),
        ("kafka",),
        ("aborted-read",),
        mended="use Kafka's own client",
    ),
    Signature("kafka-last-replica", "kafka", (("4.0", "4.1"),), _LOGS, after="power cut"),
    Signature(
        "kafka-power-cut",
        "kafka",
        (("4.0", ""),),
        _LOGS,
        after="power cut",
        mended="configure log.flush.interval.messages=1",
    ),
    Signature("zookeeper-4643", "zookeeper", (("3.8", "3.9.3"),), _CLIENTS, after="restart"),
)


def recognize(symptoms: Symptoms, signatures: Iterable[Signature] = SIGNATURES) -> list[Signature]:
    """Return the known bugs that may be the cause of an anomaly, in the order of ``signatures``."""
    return [signature for signature in signatures if signature.matches(symptoms)]


def symptoms_of(evidence: Evidence, config: Mapping[str, Any]) -> Symptoms:
    """Return the symptoms of an anomaly of a run. ``config`` is the run's configuration."""
    events = set()
    if evidence.restarts:
        events.add("restart")
    if any(restart.lost for restart in evidence.restarts):
        events.add("power cut")
    if evidence.restarts or evidence.successions or evidence.together:
        events.add("crash")

    return Symptoms(
        system=str(config.get("system") or ""),
        versions=versions_of(config),
        checker=evidence.checker,
        anomalies=evidence.anomalies | {IGNORED_CONDITION} if evidence.ignored else evidence.anomalies,
        rule=evidence.rule or "",
        events=frozenset(events),
    )


def symptoms_of_schedule(system: str, server: str, anomaly: str, steps: Sequence[str]) -> Symptoms:
    """Return the symptoms of a failed schedule of messages. ``server`` is a specification or a path."""
    return Symptoms(system, versions=versions_of({"server": server}), rule=anomaly, steps=steps)


def looks_like(evidence: Evidence, config: Mapping[str, Any]) -> str:
    """Return a sentence with the known bugs that resemble an anomaly, or "". ``config`` is the run's configuration."""
    symptoms = symptoms_of(evidence, config)
    matches = recognize(symptoms)
    if not matches:
        return ""

    bugs = " or ".join(f"{signature.bug} ({signature.describe_fix()})" for signature in matches)
    doubt = "" if symptoms.versions else "; this server's version is not known"
    return f"looks like {bugs}{doubt}: raftmon reproduce {matches[0].bug} shows it in isolation"


def versions_of(config: Mapping[str, Any]) -> list[str]:
    """Return the released versions of a run's servers, as far as their paths contain them."""
    named = [config.get("server"), *(config.get("servers") or {}).values()]
    specs = [spec_of(str(path)) for path in named if path]
    return [version for spec in specs if (version := spec.partition("@")[2]) and re.match(r"\d", version)]


def _may_be_affected(versions: Sequence[str], affected: _VersionRanges) -> bool:
    """Whether one of the servers' versions is affected. True if either side is unknown."""
    return not versions or not affected or any(_is_in_ranges(version, affected) for version in versions)


def _is_in_ranges(version: str, ranges: _VersionRanges) -> bool:
    numbers = _numbers(version)
    return any(_numbers(first) <= numbers and (not end or numbers < _numbers(end)) for first, end in ranges)


def _numbers(version: str) -> _Version:
    """Return ``3.5.16`` as numbers. Text after the numbers, such as the rest of a path (``/etcd``), is ignored."""
    found = re.match(r"\d+(?:\.\d+)*", Path(version).parts[0] if version else "")
    return tuple(int(part) for part in found[0].split(".")) if found else ()
