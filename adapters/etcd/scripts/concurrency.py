"""Tests with several clients at once. Only one of them writes, so the model knows every revision."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from raftmon.adapters.etcd.model.call import ApiCall
from raftmon.adapters.etcd.model.operations import kind_of
from raftmon.adapters.etcd.model.outcome import compare
from raftmon.adapters.etcd.scripts import key_requests
from raftmon.adapters.etcd.scripts.administration import TESTED_KEYS, check_nodes
from raftmon.adapters.etcd.scripts.connection import CallError
from raftmon.adapters.etcd.scripts.sender import Sender
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.setup.util.waiting import attempt

_PAUSE_S = 0.02
_BALLAST = {"key": b"y", "range_end": b"z"}
_BALLAST_KEYS = 1000
"""A request that goes through this many keys takes long enough for others to fall inside it."""
_SLOW_READ = {**_BALLAST, "sort_order": "DESCEND", "limit": 1}
_TOGGLES = 150
_DEADLINES_S = (0.001, 0.002, 0.004, 0.008, 0.016, 0.032)


def _write_ballast(session: Session) -> None:
    puts = [{"request_put": {"key": b"y%d" % number}} for number in range(_BALLAST_KEYS)]
    size = session.model.store.most_operations
    for first in range(0, _BALLAST_KEYS, size):
        session.ask("Txn", success=puts[first : first + size])


def _repeat(session: Session, calls: Sequence[ApiCall], stopped: threading.Event) -> list[tuple[ApiCall, Any]]:
    """Send calls in turn, each at least once. Return the reads with their responses."""
    reads = []
    for number, call in enumerate(itertools.cycle(calls)):
        if stopped.wait(_PAUSE_S) and number >= len(calls):
            break
        sent_ns = time.monotonic_ns()
        try:
            response = session.connect(call.node).send(call, "", session.timeout_s)
        except CallError as error:
            session.fail(f"{call.method} refused", f"{call.node} refused {call}", error, sent_ns)
        if kind_of(call.request):
            reads.append((call, response))
    return reads


@contextlib.contextmanager
def _beside(session: Session, *clients: dict[str, dict[str, Any]]) -> Iterator[None]:
    """Let each client repeat its requests during a block. A read must show exactly the revision that it names."""
    stopped = threading.Event()
    with ThreadPoolExecutor(len(clients)) as pool:
        plans = [list(itertools.starmap(session.make_call, requests.items())) for requests in clients]
        running = [pool.submit(_repeat, session, calls, stopped) for calls in plans]
        try:
            yield
        finally:
            stopped.set()

    for call, response in itertools.chain.from_iterable(client.result() for client in running):
        revision = min(response.header.revision, session.model.store.revision)
        for difference in compare(response, replace(session.model.store, revision=revision).operate(call.request)):
            raise Anomaly(
                "mixed revisions", f"{call.node} answered {call} at revision {revision} with {difference.text}"
            )


def run_beside_others(session: Session) -> str:
    """Requests have their usual outcomes while other clients defragment, back up, hash and read."""
    session.judge.occasion = "beside other clients"
    session.ask("Put", key=b"z")
    with _beside(
        session,
        {"Defragment": {}, "Status": {}, "LeaseLeases": {}},
        {"Snapshot": {}, "Hash": {}, "UserList": {}},
        {"Range": {**TESTED_KEYS, "serializable": True}, "MemberList": {}},
    ):
        for number, group in enumerate(key_requests.GROUPS):
            sender = Sender(session, number)
            sender.stock()
            group(sender)
            sender.conclude()

    _write_ballast(session)
    reads = [{"request_range": fields} for fields in ({"key": b"r"}, _SLOW_READ, {"key": b"r"})]
    comparisons = [{"key": b"r", "target": "VALUE", "value": b"0"}, {**_BALLAST, "version": 1}]
    with _beside(session, *[{"Txn": {"compare": comparisons, "success": reads, "failure": reads}}] * 2):
        for number in range(_TOGGLES):
            session.ask("Put", key=b"r", value=b"%d" % (number % 2))
    check_nodes(session)
    return f"{session.sent.total()} requests beside readers, backups and defragmentations"


def abandon_reads(session: Session) -> str:
    """A member goes on serving if the deadline of a request that changes nothing passes in the middle of it."""
    _write_ballast(session)
    reads = [{"request_range": _SLOW_READ}] * min(30, session.model.store.most_operations)
    requests: dict[str, dict[str, Any]] = {
        "Range": _SLOW_READ,
        "HashKV": {},
        "Snapshot": {},
        "Defragment": {},
        "Watch": {"create_request": {**_BALLAST, "start_revision": 1}},
        "Txn": {"success": reads},
    }
    for method, fields in requests.items():
        call = session.make_call(method, fields)
        session.judge.occasion = f"after a client gave up on {method}"
        with session.naming_crash(call.node, "panic", f"crash at abandoned {method}"):
            for deadline_s in _DEADLINES_S:
                attempt(partial(session.connect(call.node).send, call, "", deadline_s), (), (CallError,))
            session.send(call)
            session.ask("Put", key=b"r")
    check_nodes(session)
    return f"{len(requests)} kinds of request, with {len(_DEADLINES_S)} deadlines each"
