"""Tests in which something happens to a member while it is in the middle of other work."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from raftmon.adapters.etcd.api import EtcdApi
from raftmon.adapters.etcd.scripts import circumstances
from raftmon.adapters.etcd.scripts.administration import ALL_KEYS, check_nodes, clean_up, make_peer_url
from raftmon.adapters.etcd.scripts.sender import LEASE_S, Sender
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.adapters.etcd.scripts.watching import Watching
from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.server_features.features import await_result
from raftmon.setup.util.waiting import until

_LARGE_VALUE = bytes(500_000)  # more than a connection buffers
_STALL_S = 0.3
_RELEASE_S = 3.0  # in which a member may delete the files of outdated snapshots
_SECTOR = 512
_TORN_VALUE = b"torn" * _SECTOR
_TEARS: Mapping[str, Callable[[bytes, int, int], bytes]] = {
    "ended in zeros": lambda log, sector, end: log[:sector] + bytes(end - sector),
    "lacked one sector": lambda log, sector, end: log[:sector] + bytes(_SECTOR) + log[sector + _SECTOR : end],
    "was cut short": lambda log, sector, _end: log[:sector],
}
"""What a power cut can leave of a log, given a sector inside its last entry, and an offset beyond that entry."""


def _find_snapshots(session: Session, node: str) -> Path:
    return session.cluster.inner.log_folder(node) / "member" / "snap"


@contextlib.contextmanager
def _stall(session: Session, node: str) -> Iterator[None]:
    """Keep a node from applying entries: it defragments, which waits for a backup that the client does not read."""
    folder = _find_snapshots(session, node)
    limit_s = 10 * session.timeout_s
    session.await_applied()
    with (
        contextlib.closing(EtcdApi(session.connect(node).endpoint, limit_s)) as api,
        ThreadPoolExecutor(1) as pool,
        contextlib.closing(api.snapshot_parts(limit_s)) as backup,
    ):
        next(backup)
        pool.submit(api.defragment, limit_s)

        def has_copied() -> bool:
            return any(path.stat().st_size > len(_LARGE_VALUE) for path in folder.glob("db.tmp*"))

        await_result(session.cluster, has_copied, f"{node} did not begin to defragment")
        yield


def ask_stalled_member(session: Session) -> str:
    """No response overlooks an acknowledged change, although the leader or the asked node has not yet applied it."""
    session.ask("Put", key=b"z", value=_LARGE_VALUE)
    writer, other = session.followers
    for lease, stalled in enumerate((session.leader, other), 1):
        session.judge.occasion = f"while {session.name_node(stalled)} had not yet applied the last entries"
        keys = {"key": b"r", "range_end": b"s"}
        questions: dict[str, dict[str, Any]] = {
            "LeaseKeepAlive": {"ID": lease},
            "LeaseTimeToLive": {"ID": lease, "keys": True},
            "Range": keys,
            "Txn": {
                "compare": [{"key": b"r", "target": "LEASE", "lease": lease}],
                "success": [{"request_range": keys}],
            },
        }
        calls = [session.make_call(*question, node) for question in questions.items() for node in (writer, stalled)]
        with ThreadPoolExecutor(len(calls)) as pool, _stall(session, stalled), session.without_waiting():
            session.ask("Put", writer, key=b"r")
            session.ask("LeaseGrant", writer, ID=lease, TTL=LEASE_S)
            session.ask("Put", writer, key=b"r", lease=lease)
            outcomes = [pool.submit(session.connect(call.node).send, call, "", session.timeout_s) for call in calls]
            time.sleep(_STALL_S)

        for call, outcome in zip(calls, outcomes, strict=True):
            if outcome.exception() is None:  # a stalled node may also time out
                response = outcome.result()
                if call.method.startswith("Lease"):  # these do not promise the newest revision
                    response.header.revision = session.model.store.revision
                session.check(call, response, subject="early response")
        check_nodes(session)
    return f"{2 * len(calls)} requests while the leader or a follower was stalled"


def send_two_snapshots(session: Session) -> str:
    """A follower that gets a second snapshot before it has installed the first ends with the state of the second."""
    node = session.followers[0]
    session.ask("Put", key=b"z", value=_LARGE_VALUE)
    session.begin_event(f"{node} got two snapshots while it defragmented")
    with _stall(session, node):
        circumstances.outrun(session, node)
        circumstances.leave_behind(session, node)
        # The stall may also block the follower's Raft loop, which then asks for no further snapshot.
        has_second = until(lambda: circumstances.was_sent_snapshot(session, node), session.timeout_s)
        folder = _find_snapshots(session, node)
        until(lambda: len(list(folder.glob("*.snap.db"))) < 2, _RELEASE_S)
    session.model.membership.absent.clear()
    with session.naming_crash(node, "failed to open snapshot backend", "snapshot deleted"):
        session.recover()
    session.ask("Put", node, key=b"r")
    check_nodes(session)
    return f"{node} caught up" + ("" if has_second else ", but took no second snapshot while it was stalled")


def interrupt_defragmentation(session: Session) -> str:
    """A member starts after a crash during a defragmentation, and nothing of that one enters the next."""
    node = session.leader
    Sender(session, 0).stock()
    session.ask("Put", key=b"r", value=_LARGE_VALUE)
    session.begin_event("a crash during a backup and a defragmentation")
    with _stall(session, node):
        time.sleep(_STALL_S)
        session.cluster.inner.kill(node, host=False)
    circumstances.restart_with(session, node)
    check_nodes(session)
    clean_up(session)
    session.begin_event("another defragmentation and a restart")
    session.ask("Defragment")
    circumstances.restart_with(session, node)
    check_nodes(session)
    return "the data were the same after the crash, and after the next defragmentation"


def tear_last_entry(session: Session) -> str:
    """A member drops an entry of which a power cut has left only a part, and its log takes further entries."""
    node = session.leader
    inner = session.cluster.inner
    Sender(session, 0).stock()
    for description, tear in _TEARS.items():
        session.ask("HashKV")
        session.probe("Put", node, key=b"r/torn", value=_TORN_VALUE)
        inner.kill(node, host=False)
        with session.adapter.log_files(inner.log_folder(node))[-1].open("r+b") as file:
            log = file.read(1 << 20)
            if (offset := log.rfind(_TORN_VALUE)) < 0:
                raise NotSetUp(f"the log of {node} does not have the entry that was to be torn")
            file.seek(0)
            file.write(tear(log, (offset // _SECTOR + 1) * _SECTOR, offset + len(_TORN_VALUE) + _SECTOR))
            file.truncate()

        session.judge.occasion = f"after a crash, with a last entry that {description}"
        with session.naming_crash(node, "max entry size limit exceeded", "cut entry fatal"):
            circumstances.restart_with(session, node)
        session.ask("Put", key=b"r", value=description.encode())
        session.ask("HashKV")
        circumstances.crash(session)
        check_nodes(session)
    return f"the member repaired {len(_TEARS)} kinds of torn entry"


def _queue_compactions(session: Session) -> None:
    """Give every member a compaction that takes long, and two more that wait for it."""
    for _ in range(3):
        session.ask("Txn", success=[{"request_put": {"key": b"r/%d" % number}} for number in range(100)])
        session.ask("Compact", revision=session.model.store.revision)


def interrupt_compactions(session: Session) -> str:
    """Members that are busy compacting stop in an orderly way, and take a snapshot."""
    Sender(session, 0).stock()
    _queue_compactions(session)
    session.begin_event("restarts and a snapshot during compactions")
    circumstances.send_snapshot(session)
    session.ask("Put", key=b"r")
    check_nodes(session)
    return "2 members restarted, and 1 took a snapshot, during 3 compactions"


def remove_receiver_of_snapshot(session: Session) -> str:
    """The cluster goes on if a new member is removed while it receives its first snapshot."""
    cluster = session.cluster
    spare = cluster.inner.topology.spares[0].name
    session.ask("Put", key=b"z", value=_LARGE_VALUE)
    for _ in range(circumstances.SNAPSHOT_COUNT):
        session.ask("Put", key=b"r")
    circumstances.restart_with(session, session.leader)  # which forgets the entries before its snapshot
    learner = session.ask("MemberAdd", peerURLs=[make_peer_url(session, spare)], isLearner=True).member.ID

    def is_sending() -> bool:
        return session.read_metric(session.leader, "etcd_network_snapshot_send_inflights_total") > 0

    session.begin_event(f"{spare} was removed during its snapshot")
    with contextlib.closing(TestMonitor(cluster)) as monitor, monitor.rule(f"*->{spare} size > 1000 drop"):
        cluster.inner.start_fresh(spare, [*cluster.nodes, spare])
        await_result(cluster, is_sending, f"{spare} was sent no snapshot")
        cluster.inner.pause(spare)  # or it would end by itself
        session.ask("MemberRemove", ID=learner)
        session.await_effect(lambda: not is_sending(), "the leader did not end the snapshot")
        cluster.inner.kill(spare, host=False)
    session.ask("Put", key=b"r")
    check_nodes(session)
    return f"the leader ended its snapshot for {spare}, and went on"


def stop_with_open_streams(session: Session) -> str:
    """At SIGTERM, a leader ends, although clients watch keys, renew a lease and observe an election."""
    node = session.leader
    for lease in (1, 2):
        session.ask("LeaseGrant", ID=lease, TTL=LEASE_S)
    session.ask("Lock", name=b"r", lease=1)
    Watching(session).watch(**ALL_KEYS)
    for method, fields in (("LeaseKeepAlive", {"ID": 2}), ("Observe", {"name": b"r"})):
        call = session.make_call(method, fields)
        stream = session.connect(node).open_stream(call, "")
        stream.send(call.request)
        if method == "Observe":
            stream.send(None)
        session.check(call, stream.receive(session.timeout_s))

    session.begin_event(f"the leader {node} got SIGTERM")
    circumstances.stop_orderly(session, node)
    circumstances.restart_with(session, node)
    check_nodes(session)
    return f"{node} ended with 3 open streams"
