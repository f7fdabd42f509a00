"""What an adapter declares about the features of its server, such as watches and leases (docs/feature-tests.md).

The script ``features`` causes the events. A ``Feature`` sends the requests, and judges the responses.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NoReturn, Protocol, TypeVar

from raftmon.adapters.api_spec import NotDone
from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.hooks import hooks
from raftmon.driver.checkers.base import TEST_NAME, Result, Valid
from raftmon.driver.run.cluster.user_rules import RuleWatch
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.observed_cluster import ObservedCluster
from raftmon.driver.testing.outcomes import HasKnownBug, NotSetUp, RuleBroken, not_applicable
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.process.limits import start_limit_s
from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import attempt, until

T = TypeVar("T")

FEATURES = ("compaction", "watches", "leases", "transactions", "authentication", "members")
REQUEST_S = 10.0
"""The time limit of a feature's request."""
_POLL_S = 0.05


class Anomaly(Exception):
    """A node's response is wrong.

    The message names the node. ``symptom`` is the kind of anomaly, as listed in ``KnownBug.symptoms``.
    """

    def __init__(self, symptom: str, message: str) -> None:
        super().__init__(message)
        self.symptom = symptom


@dataclass(frozen=True, slots=True)
class Occurrence:
    """An event that has happened to ``node``. ``description`` completes a phrase that begins with "after".

    ``restarted`` are the nodes that have a new process. ``by_snapshot`` means that the node received the last change in
    a snapshot.
    """

    node: str
    description: str
    restarted: Collection[str] = ()
    by_snapshot: bool = False


class Feature:
    """Exercises one server feature in one test. ``name`` is unique, because later tests reuse the cluster.

    A test calls ``prepare``, then ``change`` and ``check`` around each of several events, and ``conclude`` at the end.
    Each may raise Anomaly, or NotSetUp.
    """

    def __init__(self, cluster: TestCluster, name: str) -> None:
        self.cluster = cluster
        self.name = name

    def prepare(self, through: Host) -> None:
        """Create the state that the nodes have before the first event."""

    def change(self, through: Host, number: int) -> None:
        """Make the last writes before an event. ``number`` is 0 or 1. Another node may be unreachable meanwhile."""
        raise NotImplementedError

    def check(self, occurrence: Occurrence) -> None:
        """Ask every node, before any write can repair the damage."""
        raise NotImplementedError

    def conclude(self, occurrence: Occurrence) -> str:
        """Use the state that the nodes have rebuilt, check them again, and return what the test has covered."""
        raise NotImplementedError

    def check_successor(self, node: Host, since_s: float) -> None:
        """Check what holds only directly after a node took over, which was after ``since_s`` (``time.monotonic``)."""

    def withdraw(self, through: Host) -> None:
        """Revoke, with a single log entry, something that the first change granted, such as a lease."""
        not_applicable("the feature has nothing to withdraw")

    def use_withdrawn(self, node: Host) -> None:
        """Try to use what was withdrawn, at a new leader that has not yet applied the withdrawal.

        Raises Anomaly if it works.
        """

    def close(self) -> None:
        """End the feature's threads and connections."""


class Traffic(Protocol):
    """Uses of features that go on during the faults of ``under_load``."""

    def has_begun(self) -> bool:
        """Whether there is state that a fault can meet."""

    def conclude(self) -> None:
        """Check every node, once all serve and the other clients have stopped. Raises Anomaly or NotSetUp."""

    def close(self) -> None:
        """End the threads and connections."""


@dataclass(frozen=True, slots=True)
class KnownBug:
    """A known bug in released servers.

    It appears as one of ``symptoms`` when one of ``features`` is tested (any feature, if ``features`` is empty).
    ``fixed_in`` has the first fixed release of each minor version. Older minor versions have the bug, and newer minor
    versions do not. ``newest_affected`` is for a bug without a fix: the newest release that is known to have it.
    """

    link: str
    symptoms: Collection[str]
    features: Collection[str] = ()
    fixed_in: Sequence[str] = ()
    since: str = "0"
    newest_affected: str = ""

    def explains(self, anomaly: Anomaly, feature: str) -> bool:
        """Whether the bug explains this anomaly in a test of this feature."""
        return anomaly.symptom in self.symptoms and (not self.features or feature in self.features)

    def affects(self, version: str) -> bool:
        """Whether the release with this version is known to have the bug."""
        release = _parse_version(version)
        if not release or release < _parse_version(self.since):
            return False
        if not self.fixed_in:
            return release <= _parse_version(self.newest_affected)
        fixes = sorted(map(_parse_version, self.fixed_in))
        fix_of_line = next((fix for fix in fixes if fix[:2] == release[:2]), fixes[-1])
        return release < fix_of_line


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:3]))


@dataclass(frozen=True, slots=True)
class LogFiles:
    """The files of a server's log, which match the glob ``pattern`` in a node's data folder.

    ``fill(cluster, node)`` adds entries that change nothing, until the node no longer needs its current file.
    With the adapter options in ``options``, the node then deletes that file soon, or at its next start.
    """

    pattern: str
    fill: Callable[[TestCluster, Host], None]
    options: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FeatureSet:
    """The features of a system, by their names in ``FEATURES``.

    ``pad(cluster, node, count)`` adds entries to the log that change nothing, so that a change stays the last one when
    a snapshot is taken. ``options(adapter)`` returns the adapter's options in the script. ``traffic(cluster)`` starts
    the ``Traffic``. ``version(cluster, node)`` returns the version that a node reports. ``unless(adapter)`` returns why
    the adapter's options rule the features out, or None. ``log_files`` is for the test of a purged log.
    """

    features: Mapping[str, type[Feature]]
    pad: Callable[[TestCluster, Host, int], None]
    options: Callable[[Any], Mapping[str, Any]] = lambda _adapter: {}
    traffic: Callable[[TestCluster], Traffic] | None = None
    version: Callable[[TestCluster, Host], str] = lambda _cluster, _node: ""
    known_bugs: Sequence[KnownBug] = ()
    unless: Callable[[Any], str | None] = lambda _adapter: None
    log_files: LogFiles | None = None


def features_of(adapter: object) -> FeatureSet | None:
    """Return the features that an adapter declares, or None. Raises InputError if they are no FeatureSet."""
    declared = hooks(adapter).features
    if isinstance(declared, str):
        declared = by_name(declared)
    if declared is not None and not isinstance(declared, FeatureSet):
        raise InputError(f"the adapter's features are {declared!r}: give FeatureSet(...), from raftmon.testing")
    return declared


def lacks_features(adapter: object) -> str | None:
    """Return why the features of a system cannot be tested, or None."""
    declared = features_of(adapter)
    return "the adapter declares no features (hook features)" if declared is None else declared.unless(adapter)


def await_result(cluster: TestCluster, ask: Callable[[], T | None], missing: str, error: type = NotSetUp) -> T:
    """Return the first true result of ``ask``, whose errors mean *not yet*, or raise ``error`` with ``missing``.

    Raises RuleBroken as soon as a node has crashed, and NotSetUp instead of RuleBroken if a rule of the user hinders.
    """
    inner = cluster.inner
    patience_s = start_limit_s(inner.options.start_timeout_s)
    last_error: Exception | None = None
    watch = RuleWatch(inner.monitor) if error is RuleBroken else None

    def poll() -> T | None:
        nonlocal last_error
        if isinstance(inner, ObservedCluster) and (crashes := inner.crashes()):
            raise RuleBroken(f"{missing}, because {crashes[0]['sentence']}")
        result, last_error = attempt(ask, not_yet=(Definite, Indefinite, NotDone, RaftmonError))
        return result

    if result := until(poll, patience_s, _POLL_S):
        return result
    failure = f"{missing} within {patience_s:.0f} s" + (f": {last_error}" if last_error else "")
    if watch is not None and (hindrance := inner.describe_hindrance(watch)):
        raise NotSetUp(f"{failure}, but {hindrance}")
    raise error(failure)


def raise_failure(cluster: TestCluster, anomaly: Anomaly, feature: str, sentence: str) -> NoReturn:
    """End a test with ``sentence``: as a known bug if the server's version is known to have it, else as failed."""
    cluster.spent = True
    declared = features_of(cluster.inner.adapter)
    assert declared is not None
    suspects = [bug for bug in declared.known_bugs if bug.explains(anomaly, feature)]
    nodes = cluster.inner.topology.nodes if suspects else ()
    versions = {attempt(partial(declared.version, cluster, node))[0] for node in nodes}

    for bug in suspects:
        if affected := sorted(version for version in versions if version and bug.affects(version)):
            # The run has an expected anomaly, so its verdict does not count.
            cluster.activity.checked.append(Result(Valid.NO, TEST_NAME, sentence))
            raise HasKnownBug(f"{bug.link} (version {affected[0]})\n{sentence}") from None
    raise RuleBroken(sentence) from None


@contextlib.contextmanager
def use_features(cluster: TestCluster) -> Iterator[Traffic | None]:
    """Run the adapter's ``Traffic`` during a block, in a thorough test. An Anomaly in the block ends the test."""
    declared = features_of(cluster.inner.adapter) if cluster.thorough else None
    if declared is None or declared.traffic is None or declared.unless(cluster.inner.adapter):
        yield None
        return

    earlier_faults = len(cluster.activity.faults)
    with contextlib.closing(declared.traffic(cluster)) as traffic:
        try:
            yield traffic
        except Anomaly as anomaly:
            faults = [record.planned.name for record in cluster.activity.faults[earlier_faults:]]
            raise_failure(cluster, anomaly, "", f"after {', '.join(faults) or 'the faults of this test'}: {anomaly}")
