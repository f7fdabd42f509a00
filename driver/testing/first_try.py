"""On a healthy cluster, a legal request succeeds at the first try. The recording decides whether it was healthy."""

from __future__ import annotations

import contextlib
import itertools
import re
import sqlite3
import time
from collections.abc import Callable, Collection, Iterator
from typing import TypeVar

from raftmon.adapters.api_spec import NotDone
from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.cluster.health import has_lasting_rules
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import RuleBroken, mark_failed_request
from raftmon.driver.testing.starvation import was_starved
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import retry

T = TypeVar("T")

REQUEST_ERRORS = (Definite, Indefinite, NotDone, RaftmonError)
PATIENCE_S = 5.0
"""The least time limit that proves anything. A busy machine can exceed a shorter one without a trace."""
_REPEAT_S = 0.2
_RECORDING_S = 30.0
_RECONNECT_NS = 6 * 10**9
"""How long connections may stay broken after a node has been silent."""
_VARYING_WORD = re.compile(r"\w*\d\w*")  # nodes, IDs and times differ between attempts
_DISTURBANCES = {
    "kind IN ('MsgPreVote', 'MsgVote', 'MsgTimeoutNow')": "there was an election",
    "kind = 'MsgSnap'": "a node needed a snapshot",
    "delivered = 0 OR action NOT IN ('', 'accept')": "a rule acted on messages",
}


def find_disturbance(
    recording: sqlite3.Connection, nodes: Collection[str], sent_ns: int, failed_ns: int, election_ns: int
) -> str:
    """Return what the messages show that can make a request fail, or "". ``election_ns`` is the shortest timeout."""
    for condition, reason in _DISTURBANCES.items():
        query = f"SELECT 1 FROM messages WHERE ({condition}) AND time_ns BETWEEN ? AND ? LIMIT 1"
        if recording.execute(query, (sent_ns - election_ns, failed_ns)).fetchone():
            return reason

    (formed_ns,) = recording.execute("SELECT min(time_ns) FROM messages WHERE kind = 'MsgApp'").fetchone()
    if formed_ns is None:
        return "no messages show whether the cluster was healthy"
    since_ns = max(formed_ns, sent_ns - _RECONNECT_NS)
    query = "SELECT time_ns FROM messages WHERE source = ? AND time_ns BETWEEN ? AND ? ORDER BY time_ns"
    for node in nodes:
        times_ns = [since_ns, *(row[0] for row in recording.execute(query, (node, since_ns, failed_ns))), failed_ns]
        silence_ns = max(later - earlier for earlier, later in itertools.pairwise(times_ns))
        if silence_ns > election_ns * 0.8:  # which is more than any interval of heartbeats
            return f"{node} was silent for {silence_ns / 1e9:.1f} s"
    return ""


def _find_standing_excuse(cluster: TestCluster, nodes: Collection[str] | None) -> str:
    """Return an excuse that holds however often a request fails, or ""."""
    if not traits_of(cluster.inner.adapter).serves_at_first_try:
        return "the system does not promise to serve at the first try"
    if (nodes is None and cluster.fault_count) or has_lasting_rules(cluster.inner):
        return "a fault or a rule was in force"
    return ""


def _was_halted(cluster: TestCluster, nodes: Collection[str], since_ns: int) -> bool:
    log = Recording(cluster.inner.folder).log
    halts = [halt for halt in log.halts if halt.node in nodes]
    return any(halt.stop_ns is None or halt.stop_ns > since_ns for halt in halts)


def find_excuse(cluster: TestCluster, sent_ns: int, nodes: Collection[str] | None = None) -> str:
    """Return why a request that has just failed was allowed to, or "".

    A test that expects service despite its own fault gives the ``nodes`` that the fault spares.
    """
    failed_ns = time.monotonic_ns()
    inner = cluster.inner
    traits = traits_of(inner.adapter)
    if excuse := _find_standing_excuse(cluster, nodes):
        return excuse

    nodes = nodes or list(inner.node_processes)
    if _was_halted(cluster, nodes, sent_ns - _RECONNECT_NS):
        return "a node was down"

    path = inner.folder.messages
    if not path.exists() or not caught_up(path.parent, _RECORDING_S):
        return "the recording is incomplete"
    with open_messages(path) as recording:
        election_ns = int(traits.election_timeout_s[0] * 1e9)
        return find_disturbance(recording, nodes, sent_ns, failed_ns, election_ns)


def mark_if_suspicious(
    cluster: TestCluster, error: Exception, request: str, sent_ns: int, nodes: Collection[str] | None = None
) -> None:
    """Mark the error of an excused request, unless the test, the user or the machine has disturbed the cluster.

    The request itself may then have caused its excuse, such as an election. The test fails if every attempt ends so.
    """
    inner = cluster.inner
    if inner.spec.has_user_rules or _find_standing_excuse(cluster, nodes):
        return
    if _was_halted(cluster, nodes or list(inner.node_processes), sent_ns) or was_starved(inner):
        return
    mark_failed_request(error, _VARYING_WORD.sub("N", f"{request}: {error}"))


@contextlib.contextmanager
def first_try(cluster: TestCluster, failure: str, timeout_s: float = PATIENCE_S) -> Iterator[None]:
    """Raise RuleBroken with ``failure`` if a request in the block fails without an excuse. Other errors pass.

    ``timeout_s`` is the request's time limit. To reach a limit below ``PATIENCE_S`` is an excuse.
    """
    sent_ns = time.monotonic_ns()
    try:
        yield
    except NotDone:  # it was not sent
        raise
    except REQUEST_ERRORS as error:
        was_impatient = timeout_s < PATIENCE_S and time.monotonic_ns() - sent_ns > 0.9e9 * timeout_s
        if was_impatient:
            raise
        if not find_excuse(cluster, sent_ns):
            raise RuleBroken(f"{failure}, although the cluster was healthy: {error}") from error
        mark_if_suspicious(cluster, error, failure, sent_ns)
        raise


def repeat_if_excused(cluster: TestCluster, failure: str, request: Callable[[], T]) -> T:
    """Return the result of a request. Raises RuleBroken with ``failure`` if it fails on a healthy cluster.

    A refusal that ``find_excuse`` excuses is repeated for 5 s.
    """

    def ask() -> T:
        with first_try(cluster, failure):
            return request()

    return retry(ask, PATIENCE_S, Definite, _REPEAT_S)
