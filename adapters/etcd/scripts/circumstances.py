"""The states of health in which a cluster gets requests, and the events that follow them."""

from __future__ import annotations

import contextlib
import enum
import signal
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import partial

from raftmon.adapters.etcd.model.accounts import ROOT
from raftmon.adapters.etcd.model.membership import CORRUPT, NOSPACE
from raftmon.adapters.etcd.scripts.administration import USERS
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.driver.analysis.anomalies.known_bugs import Precondition
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.outcomes import RuleBroken
from raftmon.driver.testing.server_features.features import await_result, require_no_crash

SNAPSHOT_COUNT = 50
_STOP_TIMEOUTS = 4  # etcd waits in turn for its clients, its successor and its peers
_METRICS_S = 0.3
_EXIT_PANIC = 2


class Health(enum.StrEnum):
    """The state of the cluster while it gets the requests."""

    HEALTHY = "healthy cluster"
    FOLLOWER_DOWN = "follower down"
    NO_QUORUM = "no quorum"
    NO_SPACE = "alarm NOSPACE"
    CORRUPT = "alarm CORRUPT"


ALARMS = {Health.NO_SPACE: NOSPACE, Health.CORRUPT: CORRUPT}


class Disruption(enum.StrEnum):
    """What happens after the requests."""

    LEADER_CHANGE = "a leader change"
    CRASH = "a crash of all members"
    SNAPSHOT = "a snapshot"
    DEFRAGMENTATION = "a defragmentation"


def impair(session: Session, health: Health) -> AbstractContextManager[None]:
    """Return a block during which the cluster has this health."""
    if health in ALARMS:
        return _raise_alarm(session, ALARMS[health])
    if health is Health.HEALTHY:
        return contextlib.nullcontext()
    return stop_follower(session, session.followers[-1]) if health is Health.FOLLOWER_DOWN else cut_all_links(session)


@contextlib.contextmanager
def _raise_alarm(session: Session, alarm: int) -> Iterator[None]:
    member = session.model.membership.find_id(session.followers[0])
    session.ask("Alarm", action="ACTIVATE", memberID=member, alarm=alarm)
    yield
    session.ask("Alarm", action="DEACTIVATE", memberID=member, alarm=alarm)


@contextlib.contextmanager
def stop_follower(session: Session, follower: str) -> Iterator[None]:
    """Keep a follower down during a block."""
    session.await_applied()
    session.close()
    with session.cluster.stop(follower):  # etcd can take long to notice a host that only falls silent
        session.model.membership.absent.add(follower)
        session.recover()
        yield
    session.model.membership.absent.clear()
    session.recover()


@contextlib.contextmanager
def cut_all_links(session: Session) -> Iterator[None]:
    """Leave every node without a leader during a block."""
    cluster = session.cluster
    nodes = session.model.membership.nodes
    for user in (ROOT, *USERS) if session.model.accounts.is_enabled else ():
        session.get_token(user)
    session.await_applied()

    def has_no_leader(node: str) -> bool:
        return not session.probe("Status", node).leader

    for index, node in enumerate(nodes[:-1]):
        cluster.cut(node, nodes[index + 1 :], "reject")
    for node in session.model.membership.voters:
        await_result(cluster, partial(has_no_leader, node), f"{node} did not notice that it has no quorum", RuleBroken)
    session.model.membership.leader = ""
    yield
    cluster.heal()
    session.recover()


def crash(session: Session, *nodes: str) -> None:
    """Kill and start these nodes, or else all, and wait until they serve."""
    session.close()
    victims = nodes or session.model.membership.nodes
    for node in victims:
        session.cluster.inner.kill(node, host=False)
    session.cluster.start(victims)
    session.recover()


def stop_orderly(session: Session, node: str) -> None:
    """Require that a node ends at SIGTERM, and without a panic."""
    inner = session.cluster.inner
    limit_s = _STOP_TIMEOUTS * session.timeout_s
    inner.stop(node, limit_s)
    process = inner.node_processes[node]
    if process.exit_codes[-1] == -signal.SIGKILL:
        raise Anomaly("no stop", f"{node} did not end within {limit_s:.0f} s of SIGTERM")
    if process.exit_codes[-1] == _EXIT_PANIC:
        raise Anomaly("panic at stop", f"{node} panicked at SIGTERM: {process.last_word()[:300]} (log: {process.log})")


def restart_with(session: Session, node: str, *flags: str) -> None:
    """Stop a node in an orderly way, start it with further flags, and wait until it serves."""
    session.close()
    if node in session.cluster.inner.alive():
        stop_orderly(session, node)
    session.cluster.inner.start_as(node, None, flags)
    session.recover()


def await_exit(session: Session, node: str, reason: str) -> None:
    """Require that a node ends by itself, and without a panic. ``reason`` says why it must."""
    inner = session.cluster.inner
    session.await_effect(lambda: node not in inner.alive(), f"{node} keeps running, {reason}")
    if inner.node_processes[node].exit_codes[-1] == _EXIT_PANIC:
        require_no_crash(session.cluster, f"{node} did not end in an orderly way")
    for death in inner.lives.list_lasting_deaths():
        if death.node == node:
            inner.lives.claim(death)
    session.close()


def outrun(session: Session, follower: str) -> None:
    """Leave a follower behind, and wait until the leader has sent it a snapshot."""
    leave_behind(session, follower)
    await_result(session.cluster, lambda: was_sent_snapshot(session, follower), f"{follower} was sent no snapshot")


def leave_behind(session: Session, follower: str) -> None:
    """Make a follower need a snapshot. It stays absent in the model. The cluster needs ``SNAPSHOT_COUNT``."""
    cluster = session.cluster
    others = cluster.others(follower)
    with cluster.isolate(follower, "reject"):
        session.model.membership.absent.add(follower)
        for _ in range(SNAPSHOT_COUNT + 2):
            session.ask("DeleteRange", key=b"missing")
        session.await_applied()
        session.close()
        # A member that starts has no entries before its last snapshot, however many it would keep otherwise.
        for node in sorted(others, key=lambda node: node != session.leader):
            stop_orderly(session, node)
        cluster.start(others)
        session.recover()


def was_sent_snapshot(session: Session, follower: str) -> bool:
    """Whether a follower has been sent a snapshot since ``leave_behind``."""
    time.sleep(_METRICS_S)
    others = session.cluster.others(follower)
    was_sent = any(session.read_metric(node, "etcd_network_snapshot_send_success") for node in others)
    if was_sent:  # with TLS, no message shows it
        session.judge.happened.add(Precondition.SNAPSHOT)
    return was_sent


def send_snapshot(session: Session) -> None:
    """Make a follower replace its state by the leader's while it runs."""
    outrun(session, session.followers[-1])
    session.model.membership.absent.clear()
    session.recover()


def cause(session: Session, event: Disruption) -> None:
    """Cause an event, and wait until the cluster serves again."""
    membership = session.model.membership
    match event:
        case Disruption.LEADER_CHANGE:
            session.ask("MoveLeader", targetID=membership.find_id(session.followers[0]))
        case Disruption.CRASH:
            crash(session)
        case Disruption.SNAPSHOT:
            send_snapshot(session)
        case Disruption.DEFRAGMENTATION:
            for node in membership.voters:
                session.ask("Defragment", node)
