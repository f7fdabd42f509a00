"""What an adapter declares about the features of its server, such as watches and leases (docs/adapters.md).

The script ``features`` causes the events. A ``Feature`` sends the requests, and judges the responses.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol, TypeVar

from raftmon.adapters.api_spec import NotDone
from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.analysis.anomalies.known_bugs import KnownBug
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.cluster.user_rules import RuleWatch
from raftmon.driver.testing.fixtures.anomalies import AnomalyJudge, record_known_bug
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.first_try import REQUEST_ERRORS, first_try
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.driver.testing.fixtures.steerable import why_not_steerable
from raftmon.driver.testing.outcomes import HasKnownBug, NotSetUp, RuleBroken, Sighting, not_applicable
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.process.limits import start_limit_s
from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import attempt, mark_timeout, until

T = TypeVar("T")

FEATURES = ("compaction", "watches", "leases", "transactions", "authentication", "members")
REQUEST_S = 10.0
"""The time limit of a feature's request."""
_POLL_S = 0.05
_PATIENCE_TIMEOUTS = 5
_RECORDING_S = 60.0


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

    judge: AnomalyJudge | None = None

    def __init__(self, cluster: TestCluster, name: str) -> None:
        self.cluster = cluster
        self.name = name

    def despite_known_bugs(self) -> AbstractContextManager[None]:
        """Return a block for a check that damages nothing. If its Anomaly is a known bug, the test goes on after it."""
        return contextlib.nullcontext() if self.judge is None else self.judge.tolerating()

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
class LogFiles:
    """The files of a server's log, which match the glob ``pattern`` in a node's data folder.

    ``fill(cluster, node)`` adds entries that change nothing, until the node no longer needs its current file.
    With the adapter options in ``options``, the node then deletes that file soon, or at its next start.
    """

    pattern: str
    fill: Callable[[TestCluster, Host], None]
    options: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class OwnTest:
    """A test that only one system has. ``run(cluster)`` returns the text of its line.

    ``cluster`` has keywords of the marker ``cluster``, and ``options`` are adapter options that replace the user's.
    ``unless(adapter)`` returns why the test does not apply, or None.
    """

    title: str
    run: Callable[[TestCluster], str]
    cluster: Mapping[str, Any] = field(default_factory=dict)
    options: Mapping[str, Any] = field(default_factory=dict)
    unless: Callable[[Any], str | None] = lambda _adapter: None


@dataclass(frozen=True, slots=True)
class FeatureSet:
    """The features of a system, by their names in ``FEATURES``.

    ``pad(cluster, node, count)`` adds entries to the log that change nothing, so that a change stays the last one when
    a snapshot is taken. ``options(adapter)`` returns the adapter's options in the script. ``traffic(cluster)`` starts
    the ``Traffic``. ``version(cluster, node)`` returns the version that a node reports. ``unless(adapter)`` returns why
    the adapter's options rule the features out, or None. ``log_files`` is for the test of a purged log.
    ``kept_entries(adapter)`` is how many entries a leader keeps for slow followers besides ``snapshot_writes``.
    ``left_out`` names what the server offers and no test uses. ``scripts`` maps ``requests``, ``operations`` and
    ``regressions`` to functions that get the value of ``--exhaustive``, and return the tests of that script. A
    function that is given as ``module:name`` is imported only for its script.
    """

    features: Mapping[str, type[Feature]]
    pad: Callable[[TestCluster, Host, int], None]
    options: Callable[[Any], Mapping[str, Any]] = lambda _adapter: {}
    traffic: Callable[[TestCluster], Traffic] | None = None
    version: Callable[[TestCluster, Host], str] = lambda _cluster, _node: ""
    known_bugs: Sequence[KnownBug] = ()
    unless: Callable[[Any], str | None] = lambda _adapter: None
    log_files: LogFiles | None = None
    kept_entries: Callable[[Any], int] = lambda _adapter: 0
    left_out: str = ""
    scripts: Mapping[str, Callable[[bool], Sequence[OwnTest]] | str] = field(default_factory=dict)

    def list_tests(self, script: str, is_exhaustive: bool) -> Sequence[OwnTest]:
        """Return the tests of one of ``scripts``."""
        declared = self.scripts[script]
        list_tests: Callable[[bool], Sequence[OwnTest]] = by_name(declared) if isinstance(declared, str) else declared
        return list_tests(is_exhaustive)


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


def lacks_message_rules(adapter: object, codecs: Sequence[str] = ()) -> str | None:
    """Return why rules cannot drop single messages of a system, or None."""
    if hooks(adapter).peers_use_tls:
        return "the nodes' messages are encrypted"
    return why_not_steerable(spoken_codec(adapter, codecs))


def count_kept_entries(cluster: TestCluster) -> int:
    """Return how many entries a leader keeps for slow followers besides ``snapshot_writes``."""
    declared = features_of(cluster.inner.adapter)
    return 0 if declared is None else declared.kept_entries(cluster.inner.adapter)


def pad_past_kept_entries(cluster: TestCluster, leader: str) -> int:
    """Add the entries of ``count_kept_entries`` to the log, and return their number."""
    inner = cluster.inner
    declared = features_of(inner.adapter)
    if declared is None or not (count := count_kept_entries(cluster)):
        return 0
    declared.pad(cluster, inner.topology.host(leader), count)
    caught_up(inner.folder.path, _RECORDING_S)  # or the next step would miss its moment
    return count


def scale_limit_s(cluster: TestCluster, least_s: float) -> float:
    """Return a time limit of at least ``least_s`` that leaves the server the time for several elections."""
    return max(least_s, _PATIENCE_TIMEOUTS * traits_of(cluster.inner.adapter).election_timeout_s[1])


def require_no_crash(cluster: TestCluster, failure: str) -> None:
    """Raise RuleBroken with ``failure`` and its cause if a node has crashed."""
    if isinstance(cluster.inner, ObservedCluster) and (crashes := cluster.inner.crashes()):
        raise RuleBroken(f"{failure}, because {crashes[0].describe_with_log()}")


def report_parting_crashes(cluster: TestCluster) -> None:
    """Report the known bugs by which a member crashes when it is removed. Such a crash does not stop the test.

    Raises HasKnownBug if there was one, or RuleBroken if the server's version should not have its bug.
    """
    if not isinstance(cluster.inner, ObservedCluster) or not (crashes := cluster.inner.take_parting_crashes()):
        return

    versions = make_judge(cluster, "").read_versions()
    messages = []
    for bug, death in crashes:
        sentence = f"when it was removed, {death.describe_with_log()}"
        version = next(filter(bug.may_affect, versions), None)
        if version is None:
            raise RuleBroken(sentence)
        record_known_bug(cluster, bug, Sighting("", bug.name, sentence, bug.name, version))
        messages.append(f"{bug.link} (version {version})\n{sentence}")
    raise HasKnownBug("\n".join(messages))


def await_result(cluster: TestCluster, ask: Callable[[], T | None], missing: str, error: type = NotSetUp) -> T:
    """Return the first true result of ``ask``, whose errors mean *not yet*, or raise ``error`` with ``missing``.

    Raises RuleBroken as soon as a node has crashed, and NotSetUp instead of RuleBroken if a rule of the user hinders.
    """
    inner = cluster.inner
    patience_s = scale_limit_s(cluster, start_limit_s(inner.spec.start_timeout_s))
    last_error: Exception | None = None
    watch = RuleWatch(inner.monitor) if error is RuleBroken else None

    def poll() -> T | None:
        nonlocal last_error
        require_no_crash(cluster, missing)
        result, last_error = attempt(ask, not_yet=REQUEST_ERRORS)
        return result

    if result := until(poll, patience_s, _POLL_S):
        return result
    failure = f"{missing} within {patience_s:.0f} s" + (f": {last_error}" if last_error else "")
    if watch is not None and (hindrance := inner.describe_hindrance(watch)):
        raise NotSetUp(f"{failure}, but {hindrance}")
    raise mark_timeout(error(failure), patience_s) from last_error


def await_response(cluster: TestCluster, send: Callable[[], T], missing: str, timeout_s: float = REQUEST_S) -> T:
    """Return the response to a request that does no harm twice. It is repeated only after a recorded disturbance.

    ``timeout_s`` is the limit that ``send`` has. Raises RuleBroken with ``missing`` if the request fails on a healthy
    cluster, and else as ``await_result`` does.
    """

    def send_once() -> list[T]:
        with first_try(cluster, missing, timeout_s):
            return [send()]

    return await_result(cluster, send_once, missing)[0]


@contextlib.contextmanager
def sending_once(cluster: TestCluster, failure: str) -> Iterator[None]:
    """End the test if a request in the block fails: as failed on a healthy cluster, and else as not set up."""
    try:
        with first_try(cluster, failure):
            yield
    except NotDone:  # it was not sent, so the caller may send it again
        raise
    except REQUEST_ERRORS as error:
        raise NotSetUp(f"{failure}: {error}") from error


def make_judge(cluster: TestCluster, feature: str) -> AnomalyJudge:
    """Return the judge of a test that begins, with the known bugs that the adapter declares."""
    declared = features_of(cluster.inner.adapter)
    assert declared is not None

    def read_versions() -> list[str]:
        reported = {attempt(partial(declared.version, cluster, node))[0] for node in cluster.inner.topology.nodes}
        return sorted(version for version in reported if version)

    return AnomalyJudge(cluster, feature, declared.known_bugs, read_versions)


@contextlib.contextmanager
def use_features(cluster: TestCluster) -> Iterator[Traffic | None]:
    """Run the adapter's ``Traffic`` during a block, in a thorough test. An Anomaly in the block ends the test."""
    declared = features_of(cluster.inner.adapter) if cluster.thorough else None
    if declared is None or declared.traffic is None or declared.unless(cluster.inner.adapter):
        yield None
        return

    earlier_faults = len(cluster.run.facts.faults)
    judge = make_judge(cluster, "")
    with judge.judging(), contextlib.closing(declared.traffic(cluster)) as traffic:
        try:
            yield traffic
        finally:
            faults = [record.name for record in cluster.run.facts.faults[earlier_faults:]]
            judge.occasion = f"after {', '.join(faults) or 'the faults of this test'}"
