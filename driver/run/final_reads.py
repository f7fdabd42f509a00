"""The last phase of a run: after the heal, what is stored is read through every voter, and the stores are compared.

A write that was acknowledged and lost would otherwise only show if some client happened to read its key again. Which
calls these are is the workload's to say (``last_calls``, ``reads_of_used_keys``); one that has none is left alone. What
no node answered is asked for again while there is time: a cluster may need some seconds to serve after a heal.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import re
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import orjson

from raftmon.adapters.base import Client, Definite, open_client
from raftmon.adapters.capabilities import Hash, Inspect, capability
from raftmon.adapters.hooks import hooks as adapter_hooks
from raftmon.driver.checkers.stores_agree import differing_keys
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.operation import LAST_READS, Outcome
from raftmon.driver.run.clients.worker import ClientSession
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.settling import await_settled
from raftmon.driver.run.progress import progress_line
from raftmon.driver.storage.private_data import BACKUP_KEY, collect_own_texts, has_user_backup
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import NO_FINAL_READS, FinalReads
from raftmon.driver.storage.run_folder import STORES, RunFolder
from raftmon.driver.workloads.base import Call, Workload, hooks
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host
from raftmon.setup.util.byte_texts import parse_bytes
from raftmon.setup.util.waiting import attempt, until

MAX_S = 15.0
"""How long the last reads take at most; past that the keys not yet read stay unread, and the results say so."""

_KEY = b'"key":'  # as EventWriter writes them
_VALUE = b',"value":'
_APPENDED_KEY = re.compile(rb'\["append",("[^"]*"),')  # of a transaction's micro-operation
_LONGEST_ERROR = 200
"""So much of a server's own words, which may fill a page, fits a sentence; the history has them whole."""
_PROGRESS_S = 4.0
_RETRY_S = 0.5
"""How long after a round that left something unread the next one begins."""
_MAX_CALLS_IN_ORDER = 1000  # so few are read in their order
FIRST_PROCESS = LAST_READS.start
"""Process ids of these reads, and indexes of their events, begin here, out of the way of every client's."""
_IDS_PER_REPETITION = len(LAST_READS) // 10


def read_back(
    cluster: Cluster,
    workload: Workload,
    op_timeout_s: float,
    folder: RunFolder | None = None,
    *,
    random: Random | None = None,
    say: Callable[[str], None] = lambda _text: None,
    most_s: float = MAX_S,
    repetition: int = 0,
) -> FinalReads:
    """Make a workload's last calls once through every voter, and append them to the history, with own process ids.

    The history is in ``folder``, by default the cluster's. If ``most_s`` seconds are too short for all calls, each node
    begins at another place of one ``random`` order, so that as many as possible are answered by some node. ``say`` is
    called with the progress. Each ``repetition`` in one history has other process ids.
    """
    history = (folder or cluster.folder).history
    nodes = cluster.list_voters()
    if not nodes or not (calls := list(enumerate(list_final_calls(workload, history)))):
        return NO_FINAL_READS

    is_shuffled = len(calls) > _MAX_CALLS_IN_ORDER
    if is_shuffled:
        (random or Random(0)).shuffle(calls)
        say(f"final reads: up to {len(calls):,} through each node, for at most {most_s:g} s")

    # Each promise that replaces linearizable registers allows stale reads.
    lagging = await_settled(cluster, most_s, may_be_stale="register" in adapter_hooks(cluster.adapter).promises)
    deadline = time.monotonic() + most_s
    first_process = FIRST_PROCESS + repetition * _IDS_PER_REPETITION % len(LAST_READS)
    events = EventWriter(history, first_process)
    readers = _make_readers(cluster, workload, events, first_process, op_timeout_s, lagging)

    def ask_all(orders: Sequence[Sequence[tuple[int, Call]]], *, patient: bool) -> None:
        """Ask every node its calls. A node that does not answer is asked the next one only if ``patient``."""
        futures = [
            pool.submit(reader.ask, order, deadline, cluster.check_alive, patient=patient)
            for reader, order in zip(readers, orders, strict=True)
        ]
        began_s = time.monotonic()
        # Progress is the share of the calls made or of the time used, whichever is larger.
        while wait(futures, _PROGRESS_S).not_done:
            elapsed_s = time.monotonic() - began_s
            calls_share = sum(reader.calls_made for reader in readers) / sum(map(len, orders))
            share = max(calls_share, elapsed_s / most_s)
            say(progress_line("final reads", elapsed_s, min(share, 1.0), most_s))
        for future in futures:
            future.result()

    pool = ThreadPoolExecutor(max_workers=len(nodes))
    try:
        # A log's calls build on each other. Independent ones are rotated, so that each node begins elsewhere.
        are_independent = is_shuffled or all(call.f == "read" for _, call in calls)
        starts = [len(calls) * number // len(nodes) if are_independent else 0 for number in range(len(nodes))]
        ask_all([calls[start:] + calls[:start] for start in starts], patient=True)

        # Repeat the calls that no node has answered, while there is time.
        while (unanswered := _list_unanswered(calls, readers)) and time.monotonic() + _RETRY_S <= deadline:
            time.sleep(_RETRY_S)
            ask_all([_add_assignments(unanswered, calls)] * len(nodes), patient=False)
    finally:
        for reader in readers:
            reader.is_stopped = True
        pool.shutdown()
        for reader in readers:
            reader.session.close()
        events.close()

    by_node = {reader.node: len(reader.answered) for reader in readers}
    error = next((reader.error for reader in readers if reader.error), "")[:_LONGEST_ERROR]
    unread = len(_list_unanswered(calls, readers))
    advice = cluster.file_watch.report.warning if error else ""
    return FinalReads(len(calls), min(by_node.values()), unread, by_node, error, advice)


def _make_readers(
    cluster: Cluster,
    workload: Workload,
    events: EventWriter,
    first_process: int,
    op_timeout_s: float,
    lagging: Sequence[str],
) -> list[_NodeReader]:
    """Return a reader for each voter. All reads of the ``lagging`` nodes fail, because their data may be stale."""
    topology = cluster.topology
    nodes = cluster.list_voters()
    readers = []
    for number, node in enumerate(nodes):
        connect = functools.partial(open_client, cluster.adapter, node, op_timeout_s, topology)
        if node.name in lagging:
            connect = functools.partial(_refuse_stale_node, node.name)
        where = {"node": node.name, "host": "driver"}
        session = ClientSession(connect, workload, events, first_process + number, step=len(nodes), where=where)
        readers.append(_NodeReader(node.name, session))
    return readers


def _refuse_stale_node(node: str) -> Client:
    """Fail a final read, because the local state of a node that is behind proves no loss."""
    raise Definite(f"{node} has not applied the last write")


def list_final_calls(workload: Workload, history: Path) -> list[Call]:
    """Return the calls that read all that a workload has stored during this history.

    Keys that no client used are left out, because a slow system needs the time for the others. That is not possible if
    some events have no key.
    """
    declared = hooks(workload)
    spelled_keys = _collect_spelled_keys(history)
    calls = declared.last_calls()
    if b"null" not in spelled_keys:
        calls = [call for call in calls if call.f != "read" or orjson.dumps(call.key) in spelled_keys] or calls

    keys = []
    for spelled_key in spelled_keys:
        with contextlib.suppress(orjson.JSONDecodeError):  # a line that a killed client or a full disk cut off
            keys.append(orjson.loads(spelled_key))
    return [*calls, *declared.reads_of_used_keys([key for key in keys if isinstance(key, str)])]


def _collect_spelled_keys(history: Path) -> dict[bytes, None]:
    """Return the JSON of each key of a history, in the order of first use. That includes lists in transactions."""
    keys: dict[bytes, None] = {}
    if not history.exists():
        return keys
    with history.open("rb") as lines:
        for line in lines:
            # Cut out the JSON between the labels "key" and "value", which is faster than parsing each line.
            key, _, value = line.partition(_KEY)[2].partition(_VALUE)
            keys[key] = None
            if key == b"null":
                keys.update(dict.fromkeys(_APPENDED_KEY.findall(value)))
    return keys


def _list_unanswered(calls: Sequence[tuple[int, Call]], readers: Sequence[_NodeReader]) -> list[tuple[int, Call]]:
    answered = set().union(*(reader.answered for reader in readers))
    return [(number, call) for number, call in calls if number not in answered]


def _add_assignments(
    unanswered: Sequence[tuple[int, Call]], calls: Sequence[tuple[int, Call]]
) -> list[tuple[int, Call]]:
    """Return the calls to repeat: the unanswered ones, and with a poll all calls from the ``assign`` before it.

    Without the assignment, the history would show a consumer that goes back in its log for no reason.
    """
    repeated = {number for number, _ in unanswered}
    since_assignment: list[int] = []
    for number, call in calls:
        if call.f == "assign":
            since_assignment = [number]
        elif call.f == "poll" and since_assignment:
            since_assignment.append(number)
            if number in repeated:
                repeated.update(since_assignment)
    return [(number, call) for number, call in calls if number in repeated]


@dataclass(slots=True)
class _NodeReader:
    """Reads from one node, on one thread at a time.

    ``answered`` has the numbers of the successful calls, ``calls_made`` counts all, and ``error`` is the first failure.
    """

    node: str
    session: ClientSession
    answered: set[int] = field(default_factory=set)
    calls_made: int = 0
    error: str = ""
    is_stopped: bool = False

    def ask(
        self, calls: Sequence[tuple[int, Call]], deadline: float, check: Callable[[], None], *, patient: bool
    ) -> None:
        """Make the calls until the deadline, or until the first one that fails if it is not ``patient``."""
        for number, call in calls:
            if self.is_stopped or time.monotonic() > deadline:
                return
            check()
            self.calls_made += 1
            result = self.session.perform(call, time.monotonic_ns())
            if result.outcome is Outcome.OK:
                self.answered.add(number)
                continue
            self.error = self.error or " ".join(result.error.split())
            if not patient:
                return


_DIFFERING_KEYS = "nodes/differing-keys.json"
_CATCH_UP_S = 10.0
_MAX_QUERIES = 5  # of all nodes' hashes
_PAGE_KEYS = 2_000
_MAX_KEYS = 5_000_000  # of a node, that are compared one by one


def ask_stores(
    cluster: Cluster, timeout_s: float, folder: RunFolder | None = None, without: Collection[str] = ()
) -> None:
    """Record the hash of every voter's data at the newest revision of all voters, which slow ones have to reach first.

    If all nodes have applied the same log index, none is slow, and each is queried at its own revision. If hashes or
    revisions differ, the first differing keys are recorded, too. Nothing happens if the system has neither the
    capability Hash nor Inspect. ``folder`` is the cluster's by default. The nodes ``without`` are not asked.
    """
    adapter = cluster.adapter
    nodes = cluster.list_voters()
    hashes = capability(adapter, Hash)
    inspect = capability(adapter, Inspect)
    if hashes is None and inspect is not None:
        hashes = Digest(inspect)
    if hashes is None or not nodes:
        return

    # A test may leave an added member halted, and still compare the first nodes.
    running = {name for name in cluster.alive() if not cluster.stopped(name)}
    nodes = [node for node in nodes if node in cluster.topology.nodes or node.name in running]
    nodes = [node for node in nodes if node.name not in without]
    states, call_ns = _query_steady_states(hashes, inspect, nodes, timeout_s)
    if not call_ns:
        return

    folder = folder or cluster.folder
    if inspect is not None:
        _add_differing_keys(states, inspect, nodes, timeout_s)
        if has_user_backup(Recording(cluster.folder)):
            _hide_backup_keys(states, folder)
    _write_states(folder.path / STORES, states, call_ns)


def _query_steady_states(
    hashes: Hash, inspect: Inspect | None, nodes: Sequence[Host], timeout_s: float
) -> tuple[dict[str, dict[str, Any]], dict[str, int]]:
    """Return what ``_query_states`` does, but with differing hashes only if a second query repeats them.

    A compaction changes the hash of a revision, and may come between the queries of two nodes. If that goes on, the
    nodes count as not having responded.
    """
    previous_hashes = None
    for _ in range(_MAX_QUERIES):
        states, call_ns = _query_states(hashes, inspect, nodes, timeout_s)
        by_node = {node: (state["revision"], state["hash"]) for node, state in states.items()}
        has_conflict = len(set(by_node.values())) > len({revision for revision, _ in by_node.values()})
        if not has_conflict or by_node == previous_hashes:
            return states, call_ns
        previous_hashes = by_node
    return {}, call_ns


def _query_states(
    hashes: Hash, inspect: Inspect | None, nodes: Sequence[Host], timeout_s: float
) -> tuple[dict[str, dict[str, Any]], dict[str, int]]:
    """Return the state of each responding node's store, and when each node was asked. Empty if none responds."""
    applied_indexes = {} if inspect is None else _await_equal_indices(inspect, nodes, timeout_s)
    revisions = {node.name: _query_revision(hashes, node, timeout_s) for node in nodes}
    common_revision = max(revisions.values(), default=0)
    if not common_revision:
        return {}, {}

    have_same_index = len(applied_indexes) == len(nodes) and len(set(applied_indexes.values())) == 1
    if inspect is not None and have_same_index and len(set(revisions.values())) > 1:
        # A write whose client gave up may have been applied between the queries.
        have_same_index = _await_equal_indices(inspect, nodes, timeout_s) == applied_indexes

    states: dict[str, dict[str, Any]] = {}
    call_ns: dict[str, int] = {}
    for node in nodes:
        call_ns[node.name] = time.monotonic_ns()
        revision = common_revision
        if have_same_index and revisions[node.name]:
            revision = revisions[node.name]
        digest = _await_hash(hashes, node, revision, timeout_s)
        if digest is None and revisions[node.name]:  # the node has not caught up, so record how far it got
            revision = _query_revision(hashes, node, timeout_s)
            if revision and node.name in applied_indexes:
                digest = _await_hash(hashes, node, revision, timeout_s)
        if digest is None:
            continue

        states[node.name] = {"revision": revision, "hash": digest}
        if inspect is not None:
            index = applied_indexes[node.name] if have_same_index else inspect.applied_index(node, timeout_s)
            if index is not None:
                states[node.name]["applied"] = index

    return states, call_ns


def _query_revision(hashes: Hash, node: Host, timeout_s: float) -> int:
    """Return a node's newest revision, or 0 if it does not respond."""
    hash_and_revision, _ = attempt(lambda: hashes.hash_at(node, 0, timeout_s), ())
    return hash_and_revision[1] if hash_and_revision else 0


def _add_differing_keys(
    states: dict[str, dict[str, Any]], inspect: Inspect, nodes: Sequence[Host], timeout_s: float
) -> None:
    """Add the first keys in which the nodes differ to their ``states``, unless all hashes and revisions are equal."""
    if len({(state["revision"], state["hash"]) for state in states.values()}) <= 1:
        return
    stores = {}
    with contextlib.suppress(Exception):  # the hashes suffice if a node does not return its keys
        stores = {node.name: stored(inspect, node, timeout_s) for node in nodes if node.name in states}
    if stores:
        for name, keys in differing_keys(stores).items():
            states[name]["keys"] = keys


def _hide_backup_keys(states: dict[str, dict[str, Any]], folder: RunFolder) -> None:
    """Number the differing keys and values of a user's backup. Their texts stay with the nodes' data."""
    keys_by_node = {node: state["keys"] for node, state in states.items() if "keys" in state}
    if not keys_by_node:
        return
    (folder.path / _DIFFERING_KEYS).parent.mkdir(exist_ok=True)
    folder.save(_DIFFERING_KEYS, keys_by_node)

    own_keys = collect_own_texts(Recording(folder)) or ()
    labels: dict[str, str] = {}
    for node, keys in keys_by_node.items():
        shown = states[node]["keys"] = {}
        for number, (key, content) in enumerate(keys.items(), 1):
            name = f"{BACKUP_KEY} (number {number} in {_DIFFERING_KEYS})"
            if key in own_keys:
                shown[key] = content
            elif content is None:
                shown[name] = None
            else:
                revision, value = content
                label = labels.setdefault(repr(value), f"value {len(labels) + 1}")
                shown[name] = [revision, label]


def _write_states(path: Path, states: dict[str, dict[str, Any]], call_ns: dict[str, int]) -> None:
    """Write a history with one operation per queried node. It failed if the node has no state."""
    with contextlib.closing(EventWriter(path)) as events:
        for process, node in enumerate(call_ns):
            outcome = "ok" if node in states else "fail"
            events.put(call_ns[node], process, "invoke", "store", None, None, {"node": node, "host": "driver"})
            events.put(time.monotonic_ns(), process, outcome, "store", None, states.get(node), {})


def _await_equal_indices(inspect: Inspect, nodes: Sequence[Host], timeout_s: float) -> dict[str, int]:
    """Return each responding node's applied log index, if possible when all are equal."""
    deadline = time.monotonic() + _CATCH_UP_S
    while True:
        indices = {node.name: inspect.applied_index(node, timeout_s) for node in nodes}
        known = {name: index for name, index in indices.items() if index is not None}
        are_equal = len(known) == len(nodes) and len(set(known.values())) == 1
        if are_equal or time.monotonic() > deadline:
            return known
        time.sleep(0.1)


def stored(inspect: Inspect, node: Host, timeout_s: float) -> Iterator[tuple[str, Any]]:
    """Yield a node's data in the order of its keys. Raises what the adapter raises."""
    after_key = ""
    key_count = 0
    while key_count < _MAX_KEYS:
        page = inspect.contents(node, _PAGE_KEYS, timeout_s, after_key)
        yield from page.items()
        key_count += len(page)
        last_key = max(page, key=parse_bytes, default="")
        if len(page) < _PAGE_KEYS or parse_bytes(last_key) <= parse_bytes(after_key):
            return
        after_key = last_key


class Digest:
    """``Hash`` for systems whose nodes return their data, but no hash: a digest of the data at the applied index."""

    def __init__(self, inspect: Inspect) -> None:
        self._inspect = inspect

    def hash_at(self, node: Host, revision: int, timeout_s: float) -> tuple[int, int]:
        """Return (digest, applied index). ``revision`` is the index that the node must be at, or 0 for any.

        Raises RaftmonError if the node is at another index, or applies entries while its data are read.
        """
        index = self._inspect.applied_index(node, timeout_s)
        digest = hashlib.blake2b(digest_size=8)
        for entry in stored(self._inspect, node, timeout_s):
            digest.update(orjson.dumps(entry, option=orjson.OPT_APPEND_NEWLINE))
        if index is None or self._inspect.applied_index(node, timeout_s) != index or revision not in (0, index):
            raise RaftmonError(f"{node.name} is not at index {revision}, or did not stay there")
        return int.from_bytes(digest.digest()), index


def _await_hash(hashes: Hash, node: Host, revision: int, timeout_s: float) -> int | None:
    """Return the hash at a revision, as soon as the node has reached it. None if it does not."""

    def query() -> tuple[int, int] | None:
        # It raises while the node is behind ("required revision is a future revision"), or does not respond.
        response, _error = attempt(lambda: hashes.hash_at(node, revision, timeout_s), ())
        return response

    hash_and_revision = until(query, _CATCH_UP_S, 0.1)
    return hash_and_revision[0] if hash_and_revision else None
