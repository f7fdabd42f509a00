"""Tests of the database: its quota, large contents, automatic compaction, and the checks for corruption."""

from __future__ import annotations

from raftmon.adapters.etcd.model.membership import CORRUPT, NOSPACE
from raftmon.adapters.etcd.scripts.administration import ALL_KEYS, check_nodes, clean_up
from raftmon.adapters.etcd.scripts.circumstances import await_exit, crash, restart_with
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.adapters.etcd.scripts.watching import Watching
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.outcomes import NotSetUp

REQUEST_BYTES = 1536 * 1024  # etcd's default limit
_QUOTA_BYTES = 400_000
_BATCH_REVISIONS = 1000
_BATCH_KEYS = 10_000
"""etcd compacts and serves watchers, or loads and defragments its keys, in batches of these sizes."""
_INTACT = b"a value that the test will damage"
_DAMAGED = _INTACT.upper()


def exceed_quota(session: Session) -> str:
    """Each kind of write raises the alarm on a full database. Deletes work, and the documented steps end the alarm."""
    node = session.leader
    member = session.model.membership.find_id(node)
    put = {"key": b"r/large", "value": bytes(_QUOTA_BYTES)}
    session.ask("Put", **put)
    session.ask("Put", key=b"z")
    restart_with(session, node, f"--quota-backend-bytes={_QUOTA_BYTES}")
    session.begin_event("the database exceeded its quota")
    for method, fields in (("Put", put), ("LeaseGrant", {"TTL": 60}), ("Txn", {"failure": [{"request_put": put}]})):
        session.ask("Alarm", action="DEACTIVATE", memberID=member, alarm=NOSPACE)
        session.model.membership.alarms.add((member, NOSPACE))  # the request must raise it
        session.ask(method, **fields)
        session.ask("Alarm")
    session.expect_page(node, "/health", is_healthy=False)
    session.ask("Txn", success=[{"request_txn": {"success": [{"request_put": {"key": b"r/nested"}}]}}])
    session.ask("Txn", success=[{"request_delete_range": {"key": put["key"]}}])
    session.ask("DeleteRange", key=put["key"])

    session.ask("Compact", revision=session.model.store.revision, physical=True)
    session.ask("Defragment")
    session.ask("Alarm", action="DEACTIVATE", memberID=member, alarm=NOSPACE)
    session.begin_event("a compaction, a defragmentation and the end of the alarm")
    session.ask("Put", key=b"r/small")
    session.expect_page(node, "/health", is_healthy=True)
    crash(session)
    check_nodes(session)
    return "3 kinds of write raised NOSPACE, and writes worked again after the cleanup"


def write_large_values(session: Session) -> str:
    """Values up to the limit reach all members, and a watcher gets a large revision in fragments if it asks."""
    session.model.store.most_bytes = REQUEST_BYTES
    for key, size in (
        (b"r/a", REQUEST_BYTES - 100),
        (b"r/b", REQUEST_BYTES // 2),
        (b"r/c", REQUEST_BYTES),
        (b"r/d", 1),
    ):
        session.ask("Put", session.followers[0], key=key, value=b"x" * size)
    stream = Watching(session)
    whole, fragmented = (stream.watch(**ALL_KEYS, prev_kv=True, fragment=is_asked) for is_asked in (False, True))
    session.ask("DeleteRange", **ALL_KEYS)
    session.ask("Put", key=b"z")
    stream.conclude()

    marks = [response.fragment for response in fragmented.responses if response.events]
    if marks != [True, False, False] or any(response.fragment for response in whole.responses):
        raise Anomaly(
            "fragments", f"{session.leader} did not split a large revision for exactly the watcher that asked"
        )
    session.begin_event("a crash of a follower")
    crash(session, session.followers[0])
    check_nodes(session)
    return f"a value of {REQUEST_BYTES - 100:,} B, and a revision in 2 fragments"


def write_many_keys(session: Session) -> str:
    """No key or event is lost at the end of one of etcd's batches."""
    session.ask("LeaseGrant", ID=1, TTL=3600)
    for number in range(_BATCH_REVISIONS + 2):
        session.ask("Txn", success=[{"request_put": {"key": key, "value": b"%d" % number}} for key in (b"r/a", b"r/b")])
    size = session.model.store.most_operations
    for first in range(0, _BATCH_KEYS, size):
        session.ask(
            "Txn", success=[{"request_put": {"key": b"r/%d" % n, "lease": n % 2}} for n in range(first, first + size)]
        )
    session.ask("DeleteRange", key=b"r/a")
    session.ask("HashKV")
    store = session.model.store

    session.begin_event("a defragmentation and a restart")
    session.ask("Defragment")
    restart_with(session, session.leader)
    check_nodes(session)
    clean_up(session)
    session.begin_event("a crash during a compaction")
    crash(session)
    check_nodes(session)
    return f"{len(store.keys):,} keys in {store.revision:,} revisions"


def compact_periodically(session: Session) -> str:
    """The leader compacts by itself, and keeps the current keys."""
    session.ask("Put", key=b"z")
    for value in (b"1", b"2"):
        session.ask("Put", key=b"r", value=value)
        revision = session.model.store.revision
        session.await_effect(
            lambda revision=revision: session.probe("HashKV", session.leader).compact_revision == revision,  # type: ignore[misc]
            f"revision {revision} was not compacted",
        )
        session.model.store.compacted = revision
        check_nodes(session)
    return "2 compactions"


def _write_history(session: Session) -> None:
    session.ask("Put", key=b"r/damaged", value=_INTACT)
    for _ in range(2):
        session.ask("Put", key=b"r/other")
    session.ask("Compact", revision=session.model.store.revision, physical=True)
    session.ask("Put", key=b"r/other")


def _damage_follower(session: Session) -> str:
    """Stop a follower, change a value in its database, and return its name."""
    node = session.followers[0]
    check_nodes(session)
    session.close()
    session.cluster.stop(node)
    database = session.cluster.inner.log_folder(node) / "member" / "snap" / "db"
    if _INTACT not in (content := database.read_bytes()):
        raise NotSetUp(f"the database of {node} does not contain the value that was to be damaged")
    database.write_bytes(content.replace(_INTACT, _DAMAGED))
    session.begin_event(f"a value was changed in the database of {node}")
    return node


def _await_alarm(session: Session, node: str) -> str:
    """Require the alarm CORRUPT for a damaged node, and that it stops all writes."""
    alarms = session.await_effect(lambda: session.probe("Alarm", session.leader).alarms, "no alarm was raised")
    membership = session.model.membership
    # Some releases name no member.
    membership.alarms = {(alarms[0].memberID and membership.find_id(node), CORRUPT)}
    session.ask("Alarm")
    session.ask("Put", key=b"r/other")
    return f"the alarm CORRUPT was raised only after {node} was damaged"


def check_corruption_periodically(session: Session) -> str:
    """An intact member passes the checks. A damaged one does not start, or else causes an alarm."""
    initial_check = "--experimental-initial-corrupt-check=true"
    _write_history(session)
    restart_with(session, session.followers[-1], initial_check)
    node = _damage_follower(session)
    session.cluster.inner.start_as(node, None, [initial_check])
    await_exit(session, node, "although its data differ from the others'")
    restart_with(session, node, "--experimental-initial-corrupt-check=false")
    return f"{_await_alarm(session, node)}, and its initial check kept it from starting"


def check_hashes_of_compactions(session: Session) -> str:
    """The leader compares the hashes that the members compute as they compact."""
    _write_history(session)
    node = _damage_follower(session)
    restart_with(session, node)
    session.ask("Alarm")
    session.ask("Compact", revision=session.model.store.revision)
    return _await_alarm(session, node)
