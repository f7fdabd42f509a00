"""Tests of what clients rely on over time: leases, progress, locks, and the kinds of login."""

from __future__ import annotations

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from raftmon.adapters.etcd.bugs.etcd_20616 import propose_checkpoint
from raftmon.adapters.etcd.model.accounts import ROOT
from raftmon.adapters.etcd.model.call import FORGER, ApiCall
from raftmon.adapters.etcd.scripts import admin_requests, key_requests
from raftmon.adapters.etcd.scripts.administration import check_nodes, create_users, set_authentication
from raftmon.adapters.etcd.scripts.circumstances import Disruption, cause, crash, restart_with
from raftmon.adapters.etcd.scripts.connection import CallError
from raftmon.adapters.etcd.scripts.sender import LEASE_S, Receiver, Sender
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.adapters.etcd.scripts.watching import Watching
from raftmon.adapters.tls_identity import TlsIdentity
from raftmon.driver.scenarios.scenario import CouldNotSetUp, Scenario
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.setup.util.waiting import attempt

_SHORT_S = 3


def _expire_lease(session: Session) -> None:
    """Renew a short lease for longer than it lasts, and let it expire: not early, and with its keys on every node."""
    node = session.model.membership.voters[-1]
    lease = session.ask("LeaseGrant", node, TTL=_SHORT_S)
    renewed_s = session.model.store.sent_s
    try:
        session.ask("Put", key=b"r/expiring", lease=lease.ID)
        for _ in range(4):
            time.sleep(lease.TTL / 3)
            renewed_s = session.model.store.leases[lease.ID].renewed_s
            session.ask("LeaseKeepAlive", node, ID=lease.ID)
    except Anomaly:
        if time.monotonic() - renewed_s > lease.TTL:
            raise NotSetUp(f"the test was too slow to renew a lease of {lease.TTL} s") from None
        raise

    session.await_effect(
        lambda: not session.probe("Range", node, key=b"r/expiring").count, f"a lease of {lease.TTL} s did not expire"
    )
    if (lived_s := time.monotonic() - session.model.store.leases[lease.ID].renewed_s) < lease.TTL:
        raise Anomaly("early expiry", f"a lease of {lease.TTL} s expired {lived_s:.1f} s after its renewal")
    session.model.store.end_lease(lease.ID)
    session.ask("Alarm")
    check_nodes(session)


def _expire_token(session: Session) -> None:
    """Require that a token of ``_SHORT_S`` ends unless it is used, and that a new login works."""
    call = session.make_call("Range", {"key": b"r"}, user="reader")
    token = session.get_token(call.user)

    def is_refused() -> bool:
        time.sleep(_SHORT_S + 2)
        return "invalid auth token" in str(
            attempt(partial(session.connect(call.node).send, call, token, session.timeout_s))[1]
        )

    session.await_effect(is_refused, f"a token of {_SHORT_S} s did not expire")
    session.recover()
    session.send(call)


def use_simple_tokens(session: Session) -> str:
    """Leases and tokens expire while authentication is enabled. Once it is disabled, tokens are ignored."""
    create_users(session)
    set_authentication(session, enabled=True)
    Sender(session, 0).stock()
    _expire_lease(session)
    restart_with(session, session.leader, f"--auth-token-ttl={_SHORT_S}")
    _expire_token(session)
    restart_with(session, session.leader)

    token = session.get_token(ROOT)
    set_authentication(session, enabled=False)
    session.begin_event("authentication was disabled")
    call = session.make_call("Put", {"key": b"r"})
    sent_ns = time.monotonic_ns()
    try:
        session.check(call, session.connect(call.node).send(call, token, session.timeout_s))
    except CallError as error:
        session.fail("needless token refused", f"{call.node} refused {call} with an earlier token", error, sent_ns)
    return "a lease lasted while it was renewed, and then expired, as did a token"


def use_web_tokens(session: Session) -> str:
    """JSON Web Tokens give their users' permissions, outlast a restart, and end when the accounts change."""
    secret = session.cluster.inner.log_folder(session.leader).with_name("jwt.key")
    secret.write_text("the secret of this test, in at least 32 bytes")
    restart_with(session, session.leader, f"--auth-token=jwt,sign-method=HS256,priv-key={secret},ttl=1h")
    session.has_web_tokens = True
    create_users(session)
    set_authentication(session, enabled=True)
    groups = [(key_requests.send_writes, user) for user in ("writer", FORGER)] + [(admin_requests.send_users, ROOT)]
    for number, (group, user) in enumerate(groups):
        sender = Sender(session, number, user=user)
        sender.stock()
        group(sender)

    put = session.make_call("Put", {"key": b"r"}, user="owner")
    token = session.get_token(put.user)

    def send_with_old_token(call: ApiCall, _token: str, timeout_s: float) -> Any:
        return session.connect(call.node).send(call, token, timeout_s)

    session.begin_event("a crash")
    crash(session)
    session.send(put, send_with_old_token)
    session.ask("UserChangePassword", name=put.user, password="another")
    for call in (put, session.make_call("Range", {"key": b"r"}, user=put.user)):
        _, error = attempt(partial(send_with_old_token, call, "", session.timeout_s))
        if "revision of auth store is old" not in str(error):
            raise Anomaly("old token", f"{call} with the token of a former password ended with: {error or 'success'}")
    _expire_lease(session)
    return f"{session.sent.total()} requests with {session.sent['Authenticate']} logins"


def use_certificates(session: Session) -> str:
    """A client without a token is the user that its certificate names. Members forward requests over TLS."""
    from raftmon.adapters.certificates import issue_certificate  # cryptography is slow to import

    user = "holder"
    session.identity = TlsIdentity(TlsIdentity.of_client(session.cluster.inner.folder.path).folder, user)
    issue_certificate(session.identity, user=user)
    session.close()
    create_users(session)
    session.ask("UserAdd", name=user, options={"no_password": True})
    set_authentication(session, enabled=True)
    for number, role in enumerate(("reader", "writer")):
        session.ask("UserGrantRole", user=user, role=role)
        sender = Sender(session, number, Receiver.EACH_VOTER, user)
        sender.stock()
        key_requests.send_leases(sender)
    check_nodes(session)
    set_authentication(session, enabled=False)
    return f"{session.sent.total()} requests over TLS"


def checkpoint_leases(session: Session) -> str:
    """A new leader and a restarted cluster go on from a lease's checkpoint, until the lease is renewed."""
    remaining_s = LEASE_S // 2
    lease = session.ask("LeaseGrant", TTL=LEASE_S).ID
    with contextlib.closing(Stage(Scenario(), session.cluster.run)) as stage:
        try:
            propose_checkpoint(stage, session.leader, lease, remaining_s)  # etcd's own comes after five minutes
        except CouldNotSetUp as error:
            raise NotSetUp(str(error)) from error
    leases = session.model.store.leases
    leases[lease] = leases[lease]._replace(left_s=remaining_s)

    for event in (Disruption.LEADER_CHANGE, Disruption.CRASH):
        session.begin_event(event)
        cause(session, event)
        check_nodes(session)
    session.ask("LeaseKeepAlive", session.followers[0], ID=lease)
    session.begin_event(f"a renewal and {Disruption.LEADER_CHANGE}")
    cause(session, Disruption.LEADER_CHANGE)
    check_nodes(session)
    return f"a checkpoint at {remaining_s} of {LEASE_S} s held until the renewal"


def notify_progress(session: Session) -> str:
    """An idle watcher is told the store's revision: periodically if it asked for that, and on request."""
    session.ask("Put", key=b"r/watched")
    stream = Watching(session)
    notified = stream.watch(key=b"r/watched", progress_notify=True, start_revision=1, watch_id=1)
    quiet = stream.watch(key=b"r/quiet")
    stream.watch(key=b"r/watched")  # whose ID must not be the chosen one
    for key in (b"r/other", b"r/watched", b"r/other"):
        revision = session.ask("Put", key=key).header.revision
        stream.read_until(lambda revision=revision: revision in notified.progress, notified, "a notification")  # type: ignore[misc]
    stream.request(progress_request={})
    stream.read_until(lambda: revision in stream.progress, quiet, "the requested notification")
    if quiet.progress:
        raise Anomaly("progress", f"{session.leader} sent a notification to a watcher that had not asked for any")
    stream.conclude()
    return f"{len(notified.progress)} periodic notifications, and 1 on request"


def queue_for_lock(session: Session) -> str:
    """Waiting clients get a lock in their order, once the holder has released it or has lost its lease."""

    def has_key(key: bytes) -> bool:
        return bool(session.probe("Range", session.leader, key=key).count)

    leases = range(1, 4)
    calls = [session.make_call("Lock", {"name": b"r", "lease": lease}) for lease in leases]
    connection = session.connect(session.leader)
    with ThreadPoolExecutor() as pool, contextlib.closing(session):
        waiting = []
        for lease, call in zip(leases, calls, strict=True):
            session.ask("LeaseGrant", ID=lease, TTL=LEASE_S)
            waiting.append(pool.submit(connection.send, call, "", 10 * session.timeout_s))
            key = session.model.store.campaign(call.request)["key"]
            session.await_effect(partial(has_key, key), f"{call} made no key")

        for lease, holder in zip(leases, waiting, strict=True):
            session.await_effect(holder.done, f"client {lease} did not get the free lock")
            key = holder.result().key  # a wait also ends with an error
            check_nodes(session)
            if any(later.done() for later in waiting[lease:]):
                raise Anomaly("lock", f"the wait of a client ended while client {lease} held the lock")
            if lease % 2:
                session.ask("Unlock", key=key)
            else:
                session.ask("LeaseRevoke", ID=lease)
    return f"{len(calls)} clients held the lock in turn"
