"""Decides what a wrong response means for a test: a known bug of the server's version, or a failure."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from typing import NoReturn

from raftmon.adapters.registry import read_server_version
from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, Precondition, known_bugs_of
from raftmon.driver.analysis.anomalies.requests import HAS_COMPACTION
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import HasKnownBug, RuleBroken, Sighting, Stuck, record_sighting
from raftmon.monitor.raft.database.location import locate_messages
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up


class Anomaly(Exception):
    """A node's response is wrong.

    The message names the node. ``symptom`` is the kind of anomaly, as listed in ``KnownBug.symptoms``. ``also`` are
    further kinds that it belongs to.
    """

    def __init__(self, symptom: str, message: str, also: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.symptom = symptom
        self.also = also


def record_known_bug(cluster: TestCluster, bug: KnownBug, sighting: Sighting) -> None:
    """Record that a test has met a known bug. The cluster must recover all the same."""
    record_sighting(sighting)
    cluster.activity.known_bugs[sighting.bug] = bug.to_row()
    cluster.activity.required_checks.add(RECOVERY)


def recognize_stall(cluster: TestCluster, stuck: Stuck) -> None:
    """Raise HasKnownBug if a known bug of the servers' versions explains that the cluster is stuck."""
    settings = Recording(cluster.inner.folder).settings
    specs: list[str | None] = [*settings.servers.values()] or [settings.server]
    for bug in known_bugs_of(settings.system):
        if stuck.symptom not in bug.symptoms:
            continue
        versions = (read_server_version(settings.system, spec) for spec in specs)
        if version := next(filter(bug.affects, versions), ""):
            record_known_bug(cluster, bug, Sighting("", stuck.symptom, str(stuck), bug.name, version))
            cluster.spent = True
            cluster.activity.ending_bug = bug
            raise HasKnownBug(f"{bug.link or bug.name} (version {version})\n{stuck}")


class AnomalyJudge:
    """Judges the anomalies of one test of ``feature``, which is empty for the traffic under load.

    ``occasion`` says when they are found, such as ``after n1 restarted``. ``happened`` are the preconditions of bugs
    that the test has caused. Restarts, snapshots and compactions need not be added, because the cluster shows them.
    """

    def __init__(
        self, cluster: TestCluster, feature: str, bugs: Sequence[KnownBug], read_versions: Callable[[], Sequence[str]]
    ) -> None:
        self.occasion = "before any event"
        self.happened: set[Precondition] = set()
        self._cluster = cluster
        self._feature = feature
        self._bugs = bugs
        self.read_versions = read_versions
        self._began_ns = time.monotonic_ns()
        self._known: dict[str, str] = {}

    @contextlib.contextmanager
    def judging(self) -> Iterator[None]:
        """End the test as failed at an Anomaly of the block. If there are only known bugs, raise HasKnownBug."""
        try:
            yield
        except Anomaly as anomaly:
            self._cluster.spent = True
            if (bug := self.recognize(anomaly)) is None:
                self.fail(anomaly)
            self._cluster.activity.ending_bug = bug
        self.end_if_known()

    def end_if_known(self) -> None:
        """Raise HasKnownBug if the test has met a known bug."""
        if self._known:
            raise HasKnownBug("\n".join(self._known.values()))

    @contextlib.contextmanager
    def tolerating(self) -> Iterator[None]:
        """Go on after the block if its Anomaly is a known bug."""
        try:
            yield
        except Anomaly as anomaly:
            if not self.recognize(anomaly):
                raise

    def fail(self, anomaly: Anomaly) -> NoReturn:
        """End the test as failed. Name the bugs that fit, and were last seen in an older release."""
        sentence = self._describe(anomaly)
        for bug in self._list_fitting_bugs(anomaly):
            if bug.newest_affected and (versions := list(filter(bug.is_open_in, self.read_versions()))):
                sentence += f"; this looks like {bug.name or bug.link} ({bug.describe_fix(versions)})"
        record_sighting(Sighting(self._feature, anomaly.symptom, sentence))
        raise RuleBroken(sentence) from None

    def has_bug(self, name: str) -> bool:
        """Whether a node's version has this known bug."""
        return any(bug.affects(version) for bug in self._bugs if bug.name == name for version in self.read_versions())

    def _describe(self, anomaly: Anomaly, occasion: str = "") -> str:
        return f"{', '.join(filter(None, (self._feature, occasion or self.occasion)))}: {anomaly}"

    def _list_fitting_bugs(self, anomaly: Anomaly) -> list[KnownBug]:
        """Return the bugs that explain an anomaly in this test, whichever versions have them."""
        readings = [anomaly, *(Anomaly(symptom, str(anomaly)) for symptom in anomaly.also)]
        if not any(reading.symptom in (bug.name, *bug.symptoms) for bug in self._bugs for reading in readings):
            return []
        happened = self.happened | set(self._observe_preconditions())
        return [bug for bug in self._bugs if any(bug.explains(each, self._feature, happened) for each in readings)]

    def recognize(self, anomaly: Anomaly) -> KnownBug | None:
        """Record and return the first known bug of the nodes' versions that explains an anomaly, if there is one."""
        for bug in self._list_fitting_bugs(anomaly):
            version = next(filter(bug.affects, self.read_versions()), "")
            if not version:
                continue
            if (name := bug.name or bug.link) not in self._known:
                # A bug without a name, or with only a scenario, may not state what it needs.
                is_eventless = bool(bug.name) and not bug.after and anomaly.symptom != bug.name
                sentence = self._describe(anomaly, "with or without an event" if is_eventless else "")
                self._known[name] = f"{bug.link} (version {version})\n{sentence}"
                record_known_bug(self._cluster, bug, Sighting(self._feature, anomaly.symptom, sentence, name, version))
            return bug
        return None

    def _observe_preconditions(self) -> Iterator[Precondition]:
        has_restart = any(started_ns > self._began_ns for started_ns in self._cluster.inner.restarted().values())
        has_snapshot = self._was_sent("kind = 'MsgSnap'")
        if has_restart:
            yield Precondition.RESTART
        if has_snapshot:
            yield Precondition.SNAPSHOT
        if (has_restart or has_snapshot) and self._was_sent(HAS_COMPACTION):
            yield Precondition.INTERRUPTED_COMPACTION

    def _was_sent(self, condition: str) -> bool:
        """Whether a message of this test meets an SQL condition."""
        folder = self._cluster.inner.folder.path
        if not locate_messages(folder).exists():
            return False
        caught_up(folder)
        query = f"SELECT 1 FROM messages WHERE {condition} AND time_ns > ? LIMIT 1"
        with open_messages(folder) as recording:
            return recording.execute(query, (self._began_ns,)).fetchone() is not None
