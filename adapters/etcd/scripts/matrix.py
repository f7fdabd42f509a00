"""The script ``requests``: crosses the groups of requests with their contexts."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import NamedTuple

from raftmon.adapters.etcd.model.accounts import ROOT
from raftmon.adapters.etcd.model.call import ANONYMOUS, FORGER, ApiCall, Behaviour, Route
from raftmon.adapters.etcd.scripts import admin_requests, boundaries, key_requests
from raftmon.adapters.etcd.scripts.administration import (
    USERS,
    check_nodes,
    clean_up,
    create_users,
    set_authentication,
    start_member,
)
from raftmon.adapters.etcd.scripts.circumstances import ALARMS, SNAPSHOT_COUNT, Disruption, Health, cause, crash, impair
from raftmon.adapters.etcd.scripts.declaring import declare_test
from raftmon.adapters.etcd.scripts.sender import Receiver, Sender
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.driver.quantities import enumerated
from raftmon.driver.testing.server_features.features import OwnTest
from raftmon.driver.testing.server_features.pairs import cover_pairs

Group = Callable[[Sender], None]
GROUPS = (
    *key_requests.GROUPS,
    admin_requests.send_users,
    admin_requests.send_roles,
    admin_requests.send_switches,
    admin_requests.send_maintenance,
    admin_requests.send_members,
)
"""In the order in which they run. Compactions take the history that others read, and members need time to connect."""
_NO_AUTHENTICATION = ""
_USERS = (_NO_AUTHENTICATION, ROOT, *USERS, ANONYMOUS, FORGER)
DIMENSIONS = (GROUPS, tuple(Receiver), _USERS, tuple(Behaviour), tuple(Health), tuple(Disruption))
MASKING = {Receiver.LEARNER, *USERS, ANONYMOUS, FORGER, Behaviour.GIVES_UP, *Health} - {Health.HEALTHY}


class MatrixRow(NamedTuple):
    """A group of requests with one value of each dimension of its context."""

    group: Group
    receiver: Receiver
    user: str
    behaviour: Behaviour
    health: Health
    event: Disruption

    @property
    def is_hopeless(self) -> bool:
        """Whether the context refuses requests whatever their arguments are."""
        lacks_rights = self.user in (ANONYMOUS, FORGER) or (
            self.user in USERS and self.group not in key_requests.GROUPS
        )
        return lacks_rights or self.receiver is Receiver.LEARNER or self.health is Health.NO_QUORUM


def _send_rows(session: Session, senders: dict[MatrixRow, Sender], health: Health) -> None:
    """Send the rows that precede one event."""
    # Authentication cannot be switched without a quorum, so each setting has its own outage.
    is_split = health is Health.NO_QUORUM
    ordered = sorted(senders, key=lambda row: (is_split and bool(row.user), GROUPS.index(row.group), bool(row.user)))
    for has_user, rows in itertools.groupby(ordered, lambda row: is_split and bool(row.user)):
        set_authentication(session, enabled=has_user)
        with contextlib.nullcontext() if health in ALARMS else impair(session, health):
            for row in rows:
                set_authentication(session, enabled=bool(row.user))
                row.group(senders[row])
                senders[row].conclude()


def _run_round(session: Session, senders: dict[MatrixRow, Sender], health: Health, event: Disruption) -> None:
    """Send rows, and check every node before and after the event. An alarm must outlast the event."""
    for row, sender in senders.items():
        sender.is_brief = row.is_hopeless
        if row.group in key_requests.GROUPS:
            sender.stock()
    with impair(session, health) if health in ALARMS else contextlib.nullcontext():
        _send_rows(session, senders, health)
        check_nodes(session)
        session.begin_event(event)
        cause(session, event)
        check_nodes(session)
        for node in session.model.membership.voters:
            session.ask("Put", node, key=b"r")
    clean_up(session)


def run_rows(session: Session, rows: Sequence[MatrixRow]) -> str:
    """Run rows of one health on three voters and a learner, which is promoted in the end."""
    learner = session.cluster.inner.topology.spares[0].name
    create_users(session)
    start_member(session, learner, is_learner=True)
    senders = {row: Sender(session, number, row.receiver, row.user, row.behaviour) for number, row in enumerate(rows)}
    for event in Disruption:
        if of_event := {row: sender for row, sender in senders.items() if row.event is event}:
            _run_round(session, of_event, rows[0].health, event)

    last = rows[-1]
    set_authentication(session, enabled=bool(last.user))
    senders[last]("MemberPromote", ID=session.model.membership.find_id(learner))
    check_nodes(session)
    set_authentication(session, enabled=False)

    unsent = sorted(session.methods.keys() - session.sent.keys())
    remark = f"; not sent: {enumerated(unsent)}" if unsent else ""
    if session.adapter.peers_use_tls:
        remark += "; none cancelled, because of TLS"
    return f"{session.sent.total():,} requests of {len(session.sent)} kinds in {len(rows)} contexts{remark}"


def _run_pairs(health: Health, session: Session) -> str:
    rows = itertools.starmap(MatrixRow, cover_pairs(DIMENSIONS, MASKING, Random(session.cluster.inner.spec.seed)))
    return run_rows(session, [row for row in rows if row.health is health])


def _crash_after_each(session: Session) -> str:
    """Make each kind of entry the last one before a crash, both executed and refused. No other member can repair it."""
    crashed_after: set[tuple[str, bool]] = set()

    def crash_once(call: ApiCall, is_executed: bool) -> None:
        if call.route is Route.LOG and (call.method, is_executed) not in crashed_after:
            crashed_after.add((call.method, is_executed))
            session.judge.occasion = f"after a crash that followed {'' if is_executed else 'the refused '}{call}"
            crash(session)
            check_nodes(session)

    create_users(session)
    left_out = (key_requests.send_watches, key_requests.send_locks, admin_requests.send_members)
    for number, group in enumerate(group for group in GROUPS if group not in left_out):
        set_authentication(session, enabled=True)
        sender = Sender(session, number, user="owner" if group in key_requests.GROUPS else ROOT)
        sender.stock()
        sender.after_each = crash_once
        group(sender)
        clean_up(session)
    set_authentication(session, enabled=False)
    return f"{len(crashed_after)} crashes of a single member"


def list_tests(is_exhaustive: bool) -> list[OwnTest]:
    """Return tests with every pair of values, or with every combination."""
    runs: dict[str, Callable[[Session], str]] = {health.value: partial(_run_pairs, health) for health in Health}
    if is_exhaustive:
        runs.clear()
        for health, event, user in itertools.product(Health, Disruption, _USERS):
            rows = list(
                itertools.starmap(MatrixRow, itertools.product(GROUPS, Receiver, [user], Behaviour, [health], [event]))
            )
            runs[f"{health}, {user or 'no authentication'}, {event}"] = partial(run_rows, rows=rows)

    quick_starts = ["--snapshot-count=1", "--heartbeat-interval=10", "--election-timeout=50"]
    return [
        *(declare_test(title, run, [f"--snapshot-count={SNAPSHOT_COUNT}"], spares=2) for title, run in runs.items()),
        declare_test("crash after each request", _crash_after_each, quick_starts, nodes=1),
        declare_test("extreme arguments", boundaries.send_extremes, nodes=1),
    ]
