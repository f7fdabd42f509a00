"""Determines the leader from recorded messages and from the nodes' own reports, and logs what the nodes report.

The messages are those whose headers the recorder has scanned (``heads.json``), about 20 ms after the packets, or else
those in ``messages.sqlite``. The nodes' reports are the capability ``Leader``. A node that was cut off may report that
it is the leader long after it was replaced: ``raftmon timeline`` shows both views.
"""

from __future__ import annotations

import contextlib
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from raftmon.adapters.base import Adapter, Definite, Indefinite
from raftmon.adapters.capabilities import Leader, Leadership, capability
from raftmon.adapters.hooks import hooks
from raftmon.driver.run.cluster.group_choice import GROUP_CHOICE, GroupChoice
from raftmon.monitor.raft.database.query import find_group_leader, first_time, has_leader_message, leader_heard
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.leader_board import Heads, read_heads, record_now_ns
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.topology import Topology
from raftmon.setup.util.background import run_in_background
from raftmon.setup.util.eventlog import EventLog
from raftmon.setup.util.events import Status, StatusUnknown

WIRE = "wire"
STATUS = "status"
SILENT_NS = 1_000_000_000
"""A leader without a recorded message for this long no longer counts. Election timeouts are of this order.

It is measured in the recorder's time, which lags on a busy machine."""


class _LeaderFields(NamedTuple):
    node: str
    term: int
    witness: str


class LeaderSeen(_LeaderFields):
    """A leader, its term (0 if the system has none), and the source of this information: ``wire`` or ``status``.

    ``group`` is the term's Raft group, if it is known. ``groups`` is the number of groups. They are not among the three
    fields, which faults unpack.
    """

    group = ""
    groups = 1


class WireRecord:
    """Determines the leader from the recorded messages of a live run. Thread-safe."""

    def __init__(self, path: Path, clock_ns: Callable[[], int] = time.monotonic_ns) -> None:
        self._path = path
        self._clock_ns = clock_ns
        self._thread_local = threading.local()

    def leader(self, since_ns: Mapping[str, int], group: str = "") -> LeaderSeen | None:
        """Return the leader of a Raft group, if it sent a message within SILENT_NS and after ``since_ns[node]``.

        ``since_ns`` has the nodes that may lead, and when each was started (CLOCK_MONOTONIC). None if nothing was
        decoded yet. The default is the busiest group. Raises InputError if there is no such group.
        """
        heads = read_heads(self._path.parent)
        if heads is not None and heads.known and not group:
            return self._leader_from_heads(heads, since_ns)
        return self._leader_from_database(heads, since_ns, group)

    def _leader_from_heads(self, heads: Heads, since_ns: Mapping[str, int]) -> LeaderSeen | None:
        """Return the leader by the scanned message headers, if it has sent one recently and since its own start."""
        leader = heads.leader
        if leader is None or leader not in since_ns:
            return None

        recorder_now_ns = record_now_ns(heads, self._clock_ns())
        is_active = heads.heard_ns > max(since_ns[leader], recorder_now_ns - SILENT_NS)
        return LeaderSeen(leader, heads.term, WIRE) if is_active else None

    def _leader_from_database(self, heads: Heads | None, since_ns: Mapping[str, int], group: str) -> LeaderSeen | None:
        """Return the leader by the message database, if it has sent a message recently and since its own start.

        ``since_ns`` has the start of each running node.
        """
        try:
            connection = self._connection()
            if connection is None:
                return None
            chosen = group
            group, leader, term, nodes, groups = find_group_leader(connection, chosen)
            if chosen and chosen not in groups:
                raise InputError(f"there is no Raft group {chosen} (named groups: {', '.join(groups) or 'none'})")
            if leader is None or leader not in since_ns or nodes.get(leader, {}).get("role") != "leader":
                return None

            recorder_now_ns = record_now_ns(heads, self._clock_ns(), connection)
            after_ns = max(since_ns[leader], recorder_now_ns - SILENT_NS)
            is_active = leader_heard(connection, group, leader, term, after_ns)
        except sqlite3.Error:  # the recorder is completing the file, or its disk is full
            return None

        seen = LeaderSeen(leader, term, WIRE)
        seen.group = group
        seen.groups = len(groups)
        return seen if is_active else None

    def _connection(self) -> sqlite3.Connection | None:
        """Return this thread's connection to the message database, or None if that does not exist yet."""
        connection: sqlite3.Connection | None = getattr(self._thread_local, "connection", None)
        if connection is None and self._path.exists():
            try:
                connection = self._thread_local.connection = open_store(self._path)
            except InputError:  # the file is being created
                return None
        return connection


def newest_leader(wire: LeaderSeen | None, statuses: Mapping[str, Leadership | None]) -> LeaderSeen | None:
    """Return the leader of the newest term that the messages or the nodes show. In doubt, the messages decide.

    The messages' leader does not count if a node reports a newer term, or if the leader itself reports that it is no
    longer the leader. ``statuses`` has the reports of the nodes, None if a node did not respond.
    """
    views = {node: view for node, view in statuses.items() if view is not None}
    claims = [LeaderSeen(node, view.term, STATUS) for node, view in views.items() if view.leads]
    reported_leader = max(claims, key=lambda seen: seen.term, default=None)

    if wire is None:
        return reported_leader
    if any(view.term > wire.term for view in views.values()):
        return reported_leader
    leaders_view = views.get(wire.node)
    if leaders_view is not None and not leaders_view.leads and leaders_view.term >= wire.term:
        return reported_leader
    return wire


def _normalize_leadership(answer: object) -> Leadership | None:
    """Return the result of an adapter. A user's adapter may return a bool, or no term. Raises TypeError."""
    if answer is None:
        return None
    if isinstance(answer, bool):
        return Leadership(answer, 0)
    if isinstance(answer, tuple) and len(answer) == 2:
        leads, term = answer
        if not isinstance(leads, tuple) and isinstance(term, int | None):
            return Leadership(bool(leads), term or 0)
    raise TypeError(f"{answer!r} was returned: return Leadership(leads, term), or None without an answer")


class LeaderFinder:
    """Determines the leader of a running cluster from messages and nodes. Thread-safe.

    ``record`` is the run's ``messages.sqlite``. ``say`` is called with the first unexpected exception of the adapter's
    ``leadership``, which counts as no response.
    """

    def __init__(self, topology: Topology, adapter: Adapter, record: Path, say: Callable[[str], None]) -> None:
        self.topology = topology
        self.adapter = adapter
        self._say = say
        self._record = record
        self._wire = WireRecord(record)
        self._started_ns: dict[str, int] = {}  # of nodes that were started again
        self._reported_error = False

    def alive(self) -> Sequence[str]:
        """Return the nodes whose process runs."""
        raise NotImplementedError

    def restarted(self) -> dict[str, int]:
        """Return when each running node was restarted (CLOCK_MONOTONIC). Other nodes and spares are left out."""
        alive = set(self.alive()).intersection(self.topology.node_names())
        return {node: since_ns for node, since_ns in self._started_ns.items() if node in alive}

    def leader(self) -> str | None:
        """Return the current leader according to the recorded messages and the nodes themselves, or None."""
        seen = self.find_leader()
        return seen.node if seen else None

    def find_leader(self, timeout_s: float = 1.0) -> LeaderSeen | None:
        """Return the leader of the newest term, according to recorded messages and running nodes, or None.

        The nodes are queried because the recording lags by about 0.1 s, and they may have newer information right after
        a kill or a partition. ``timeout_s`` is the time limit for each node.
        """
        alive = self.alive()
        statuses = self.statuses(timeout_s)
        choice = GROUP_CHOICE.get(GroupChoice())
        if hooks(self.adapter).leader_is_asked and not choice.group:
            return newest_leader(wire=None, statuses=statuses)
        # Read after the nodes' reports, because the recording lags. What a node sent before its restart does not count.
        started_ns = {node: self._started_ns.get(node, 0) for node in alive}
        wire = self._wire.leader(started_ns, choice.group)
        if wire is not None and wire.groups > 1 and (choice.group or not statuses):
            choice.found = f"leader of group {wire.group}: {wire.node}"
            return wire
        if choice.group:
            return wire  # the nodes may report the leader of another group
        return newest_leader(wire if wire is not None and wire.groups == 1 else None, statuses)

    def has_read_message(self) -> bool:
        """Whether any message has been decoded."""
        with contextlib.suppress(InputError, sqlite3.Error), open_messages(self._record) as wire:
            return bool(first_time(wire))
        return False

    def has_shown_leader(self) -> bool:
        """Whether a recorded message has shown a leader, now or earlier."""
        heads = read_heads(self._record.parent)
        if heads is not None and heads.leader is not None:
            return True
        with contextlib.suppress(InputError, sqlite3.Error), open_messages(self._record) as wire:
            return has_leader_message(wire)
        return False

    def find_busiest_group(self) -> str:
        """Return the group that "the leader" refers to. Empty if there is only one, or if the adapter decides."""
        with contextlib.suppress(InputError, sqlite3.Error), open_messages(self._record) as wire:
            found = find_group_leader(wire, GROUP_CHOICE.get(GroupChoice()).group)
            if len(found.groups) > 1 and capability(self.adapter, Leader) is None:
                return found.group
        return ""

    def statuses(self, timeout_s: float) -> dict[str, Leadership | None]:
        """Return each running node's report, or None if it did not respond. Empty without the capability Leader."""
        alive = set(self.alive())
        nodes = [node.name for node in (*self.topology.nodes, *self.topology.spares) if node.name in alive]
        if capability(self.adapter, Leader) is None or not nodes:
            return {}
        with ThreadPoolExecutor(max_workers=len(nodes)) as pool:
            return dict(zip(nodes, pool.map(lambda node: self.ask_status(node, timeout_s), nodes), strict=True))

    def ask_status(self, node: str, timeout_s: float) -> Leadership | None:
        """Return a node's role and term, or None without a response. Report only the first unexpected error."""
        adapter: Leader | None = capability(self.adapter, Leader)
        if adapter is None:
            return None
        try:
            return _normalize_leadership(adapter.leadership(self.topology.host(node), timeout_s))
        except (Exception, SystemExit) as error:  # many clients raise if the node is down
            if not self._reported_error and not isinstance(error, OSError | Definite | Indefinite):
                self._reported_error = True
                self._say(f"leadership({node}) raised {with_place(error)}: it counts as no answer")
            return None


POLL_S = 0.5
ANSWER_S = 0.4
"""Time limit for a node's report. A node that exceeds it, such as a paused one, counts as silent."""

Views = Mapping[str, Leadership | None]


@contextlib.contextmanager
def log_statuses(ask: Callable[[float], Views], log: EventLog, poll_s: float = POLL_S) -> Iterator[None]:
    """Query the nodes every ``poll_s`` during a block, on a thread, and log each change as a ``Status``.

    ``ask`` takes a time limit in seconds, and returns each running node's report (``Cluster.statuses``).
    """

    def watch(stopped: threading.Event) -> None:
        previous: Views = {}
        while True:
            try:
                current = ask(ANSWER_S)
            except Exception as error:  # the run does not depend on it
                log.record(StatusUnknown(error=with_place(error)))
                current = {}

            for node in dict.fromkeys((*previous, *current)):
                view = current.get(node)
                if view == previous.get(node):
                    continue
                if view is None:
                    log.record(Status(node=node, role="silent"))
                else:
                    log.record(Status(node=node, term=view.term, role="leader" if view.leads else "follower"))
            previous = current
            if stopped.wait(poll_s):
                return

    with run_in_background(watch, "status"):
        yield
