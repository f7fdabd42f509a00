"""Optional capabilities of systems besides read, write and cas, as small Protocols.

Workloads and faults name the capabilities that they need. Those for clients (``Append``, ``Lock``, ``Logs``, ``Watch``,
``Lease``, ``Transactions``, ``PastReads``, …) are methods of what ``Adapter.connect`` returns. Those for a cluster
(``Members``, ``Hash``, ``Inspect``, ``Leader``, ``Learners``, ``Compact``, ``Defragment``, ``Downgrade``,
``MoveLeader``, ``Native``, ``Snapshot``) are methods of the adapter itself. The rules of
``raftmon.adapters.base.Client`` apply to every call: no retries, and Definite or Indefinite if it fails.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple, Protocol, runtime_checkable

from raftmon.setup.topology import Host, Topology


@runtime_checkable
class Joinable(Protocol):
    """Capability: nodes start one at a time, because a node may block on a peer that listens but cannot answer yet."""

    def joinable(self, node: Host, timeout_s: float) -> bool:
        """Wait until ``node``, which just started, answers other nodes. Return False after the timeout."""


@runtime_checkable
class Forming(Protocol):
    """Capability: the first node founds the cluster, which takes more than starting all nodes.

    With ``joins_in_turn``, each later node is started once the previous node has joined. Otherwise all nodes run before
    ``found_cluster``. ``command`` is called before every start. At a restart, its topology is ``established``.
    """

    joins_in_turn: bool

    def found_cluster(self, topology: Topology, timeout_s: float) -> None:
        """Initialize the first node, which is already listening. Raises Definite with the reason if that fails."""

    def join_cluster(self, node: Host, topology: Topology, timeout_s: float) -> None:
        """Add a later node, which is already listening. The first node is ready.

        Raises Definite with the reason if that fails.
        """


@runtime_checkable
class LocalRead(Protocol):
    """Capability: a key can be read from a node's own store, without a leader. ``Inspect`` reads the whole store."""

    def read_local(self, node: Host, topology: Topology, key: str, timeout_s: float) -> Any:
        """Return the value that the node has applied, or None. Raises Definite or Indefinite."""


@runtime_checkable
class Revision(Protocol):
    """Capability: the store's revision in the last response (0 before the first)."""

    revision: int


@runtime_checkable
class KeyVersion(Protocol):
    """Capability: the client reports which version of the key its last operation read or wrote.

    1 is the key's first value, and 0 means that it has no value. ``synced`` is whether reads wait for everything that
    the cluster has committed.
    """

    key_version: int
    synced: bool


@runtime_checkable
class OneNode(Protocol):
    """Capability of a client that looks for the leader: it can be pinned to one node, for ``raftmon test raft``."""

    def stay_at_node(self) -> None:
        """Send all later requests to the client's own node only, without a probe, and follow no redirect.

        A client that cannot promise this names the node that answered in its attribute ``served_by``.
        """


@runtime_checkable
class ConfirmedWrites(Protocol):
    """Capability of a client whose server answers a write before it is committed. ``raftmon test raft`` uses it."""

    def confirm_writes(self) -> None:
        """Make each later write wait until it is applied, and raise Indefinite if that cannot be confirmed."""


@runtime_checkable
class Append(Protocol):
    """Capability: atomic appends to lists."""

    def append(self, key: str, value: Any) -> None:
        """Append ``value`` to the list at ``key``."""


@runtime_checkable
class Transactions(Protocol):
    """Capability: atomic transactions on several keys."""

    def transact(self, expected: Mapping[str, Any], writes: Mapping[str, Any]) -> None:
        """Write all of ``writes`` if every key of ``expected`` has its expected value. Otherwise raise Definite."""

    def read_many(self, keys: Sequence[str]) -> dict[str, Any]:
        """Return the values of all keys at a single time."""


@runtime_checkable
class Lock(Protocol):
    """Capability: the system's own lock."""

    def acquire(self, name: str, ttl_s: float) -> Any:
        """Acquire the lock, and return a token for ``release``. Raises Definite if another client holds it."""

    def release(self, name: str, token: Any) -> None:
        """Release the lock."""


@runtime_checkable
class Fence(Protocol):
    """Capability: a write that takes effect only while a lock is held (in addition to ``Lock``)."""

    def write_held(self, key: str, value: Any, name: str, token: Any) -> None:
        """Set ``key`` if the lock ``name``, acquired with ``token``, is still held; otherwise raise Definite."""


class Granted(NamedTuple):
    """A lease and its time to live as granted, which may be longer than requested."""

    lease: Any
    ttl_s: float


@runtime_checkable
class Lease(Protocol):
    """Capability: keys that expire unless their lease is kept alive."""

    def grant(self, ttl_s: int) -> Granted:
        """Create a lease."""

    def keep_alive(self, lease: Any) -> float:
        """Renew a lease, and return its new time to live in seconds. Raises Definite (``seen`` 0) if it is gone."""

    def revoke(self, lease: Any) -> None:
        """End a lease, and delete its keys."""

    def write_leased(self, key: str, value: Any, lease: Any) -> None:
        """Set ``key`` for as long as the lease exists."""


@runtime_checkable
class LeaseTimes(Protocol):
    """Capability: the remaining time of a lease, without renewing it (in addition to ``Lease``)."""

    def time_to_live(self, lease: Any) -> float:
        """Return the remaining seconds, or a negative number if the lease does not exist."""


@runtime_checkable
class Watch(Protocol):
    """Capability: changes in the order of the log."""

    def watch(self, prefix: str, from_revision: int, timeout_s: float) -> Iterator[tuple[int, str, Any]]:
        """Yield (revision, key, value) of each change from a revision on, until ``timeout_s`` without a change."""


@runtime_checkable
class WatchResponses(Protocol):
    """Capability: changes as the server sends them, grouped by response, with the server's revision."""

    def watch_responses(
        self, prefix: str, from_revision: int, duration_s: float, *, pause_s: float = 0.0
    ) -> Iterator[dict[str, Any]]:
        """Yield the responses to a watch for ``duration_s``, and read one every ``pause_s`` from the connection.

        A response is ``{"revision": of the header, "events": [{"type", "key", "value", "revision"}]}``.
        """


@runtime_checkable
class Members(Protocol):
    """A cluster whose members can change while it runs. ``through`` is the node that gets the request.

    Raises Definite if a change was certainly not made, and Indefinite or RaftmonError if it may have been.
    """

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """Return name -> identity of each member, as known to that node."""

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """Add ``node`` to the members, before it starts with an empty folder, or after (``joins_running``)."""

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """Remove ``node`` from the members."""


@runtime_checkable
class Learners(Protocol):
    """Capability in addition to ``Members``: members that receive the log, but have no vote until they are promoted."""

    def learners(self, through: Host, timeout_s: float) -> Sequence[str]:
        """Return the members without a vote, by their names in ``members``."""

    def add_learner(self, through: Host, node: Host, timeout_s: float) -> None:
        """Add ``node`` as ``add_member`` does, but without a vote."""

    def promote(self, through: Host, node: Host, timeout_s: float) -> None:
        """Give ``node`` a vote. Raises Definite if the system refuses, for example because the node is behind."""


@runtime_checkable
class Native(Protocol):
    """Capability: the system's own official client, for operations besides read, write and compare-and-set."""

    def native(self, node: Host, timeout_s: float) -> Any:
        """Return a new client of that node, or its command line (``raftmon.systems.CommandLine``).

        ``timeout_s`` limits every call, as far as the client supports it. ``close`` is called at the end, if the client
        has it.
        """


@runtime_checkable
class Authentication(Protocol):
    """Capability: authentication can be enabled. ``login_option`` is the option (NAME=VALUE) for logging in."""

    login_option: str

    def enable_authentication(self, through: Host, timeout_s: float) -> str:
        """Create the user that ``login_option`` names, require logins, and return a description.

        Raises Definite without that option.
        """


@runtime_checkable
class WriteAheadLog(Protocol):
    """Capability: the files of the write-ahead log, which only grow at the end."""

    def log_files(self, data: Path) -> Sequence[Path]:
        """Return the files of the log in a node's data folder, oldest first. The last one is being written."""


@runtime_checkable
class Hash(Protocol):
    """Capability: a hash of everything that a node stores."""

    def hash_at(self, node: Host, revision: int, timeout_s: float) -> tuple[int, int]:
        """Return (hash, its revision). ``revision`` 0 means the newest. Equal revisions must have equal hashes."""


@runtime_checkable
class Inspect(Protocol):
    """Capability: the contents of one node's store, with its applied index, to find out where two stores differ."""

    def applied_index(self, node: Host, timeout_s: float) -> int | None:
        """Return the index of the last log entry in the node's store, or None without an answer. Never raises."""

    def contents(self, node: Host, limit: int, timeout_s: float, after: str = "") -> dict[str, list[Any]]:
        """Return the first ``limit`` keys after ``after``: key -> [revision of its last change or 0, value]."""


@runtime_checkable
class Compact(Protocol):
    """Capability: old revisions, or old log entries, can be discarded on request."""

    def compact(self, node: Host, timeout_s: float) -> str:
        """Compact the data of ``node``, and return a description. Raises RaftmonError if that fails."""


@runtime_checkable
class Defragment(Protocol):
    """Capability: a node's database can be rewritten on request."""

    def defragment(self, node: Host, timeout_s: float) -> str:
        """Defragment ``node``, and return a description. Raises RaftmonError if it refuses or does not answer."""


@runtime_checkable
class Downgrade(Protocol):
    """Capability: the nodes' data can be converted for the previous version, whose servers then take over.

    ``version`` is a minor version, such as ``3.6``. The first two methods raise Definite if the system refuses.
    """

    def enable_downgrade(self, through: Host, version: str, timeout_s: float) -> str:
        """Start the downgrade, and return a description. Each node then converts its data in its own time."""

    def cancel_downgrade(self, through: Host, timeout_s: float) -> str:
        """Cancel the downgrade, and return a description."""

    def data_version(self, node: Host, timeout_s: float) -> str | None:
        """Return the version whose servers can read the node's data, or None without an answer. Never raises."""


@runtime_checkable
class MoveLeader(Protocol):
    """Capability: the leader can transfer its leadership to another node (``to``, if the system allows a choice)."""

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        """Transfer the leadership, and return a description with the new leader. Raises RaftmonError if refused."""


@runtime_checkable
class Snapshot(Protocol):
    """Capability: a node can save or send a snapshot of its store on request."""

    def snapshot(self, node: Host, timeout_s: float) -> str:
        """Save or send a snapshot, and return a description. Raises RaftmonError if it is refused or damaged."""


@runtime_checkable
class Backups(Protocol):
    """Capability: a new cluster can be made from a backup. ``initial_backup`` is the option ``backup``, or None."""

    initial_backup: Path | None

    def save_backup(self, node: Host, file: BinaryIO, timeout_s: float) -> None:
        """Write a backup of a running node's data. Raises RaftmonError."""

    def restore_backup(
        self, backup: Path, node: Host, topology: Topology, data: Path, generation: int, flags: Sequence[str]
    ) -> None:
        """Replace the ``data`` of a stopped node. Each ``generation`` is another cluster. Raises InputError.

        ``flags`` are those of ``cluster.restore``.
        """

    def clear_keys(self, node: Host, pattern: str, timeout_s: float) -> int:
        """Remove the keys that match a regular expression, with their history, and return their number.

        Also end whatever would change the backup's data by itself, such as its leases.
        """


class Leadership(NamedTuple):
    """A node's own view: whether it is the leader, and its term (0 if the system has none)."""

    leads: bool
    term: int


@runtime_checkable
class Leader(Protocol):
    """Capability: nodes report whether they are the leader.

    A deposed leader that is cut off may still claim to lead.
    """

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """Return the node's own view, or None if it does not answer. Never raises."""


@runtime_checkable
class PastReads(Protocol):
    """Capability: reads at a past revision, and reads from one node's own store. Both set ``Revision``."""

    def read_at(self, key: str, revision: int) -> Any:
        """Return the value at a revision. Raises Definite if the revision is compacted, or does not exist yet."""

    def read_local(self, key: str) -> Any:
        """Return the value in the node's own store, which may be behind."""


@runtime_checkable
class Objects(Protocol):
    """Capability: objects as in Kubernetes. They have paged lists, changes by mod revision, and detailed watches.

    An item is ``{"key", "value", "mod", "create", "version"}``. ``mod`` and ``create`` are the revisions of its last
    change and its creation, and ``version`` is the number of its changes.
    """

    def list_page(self, prefix: str, limit: int, revision: int, after: str) -> dict[str, Any]:
        """Return ``{"revision", "items", "more"}``: ``limit`` items after ``after``. Revision 0 is the newest."""

    def change(self, key: str, expected: int, value: Any, lease: Any = 0) -> dict[str, Any]:
        """Write ``value`` (None: delete) if the mod revision is ``expected``. Return ``{"revision", "previous"}``."""

    def compact_at(self, revision: int) -> None:
        """Discard everything that is older than ``revision``."""

    def observe(
        self, prefix: str, from_revision: int, duration_s: float, *, without: str = ""
    ) -> Iterator[dict[str, Any]]:
        """Yield ``{"revision", "events"}`` for each response to one watch.

        An event is an item with ``type`` and ``previous``. A response without events means that all events up to its
        revision were sent. ``without`` is ``noput`` or ``nodelete``. Raises Definite if the start is compacted.
        """


@runtime_checkable
class Branches(Protocol):
    """Capability: a transaction with comparisons and two branches."""

    def branch(
        self, comparisons: Sequence[Sequence[Any]], then: Sequence[Sequence[Any]], otherwise: Sequence[Sequence[Any]]
    ) -> dict[str, Any]:
        """Execute a transaction, and return ``{"revision", "succeeded", "results"}``.

        A comparison is [target, key, sign, operand]. Targets are value, version, create and mod, and signs are =, !, <
        and >. These are the steps with their results:

        - [get, key] and [get-at, key, revision]: an item (``Objects``) or None
        - [range, first, end]: items
        - [put, key, value]: None
        - [delete, key] and [delete-range, first, end]: the number of deleted keys
        - [txn, comparisons, then, otherwise]: ``{"succeeded", "results"}``
        """


def capability(thing: Any, kind: type) -> Any:
    """Return ``thing`` if it has every member of the Protocol ``kind``, else None."""
    return thing if isinstance(thing, kind) else None


@runtime_checkable
class NodeClock(Protocol):
    """Capability: a node's responses contain its time, which shows whether a clock fault took effect."""

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """Return the node's wall clock (UNIX time, to the second), or None without an answer. Never raises."""


class Taken(NamedTuple):
    """A value from a queue, and whether the system marks it as delivered before."""

    value: Any
    redelivered: bool


@runtime_checkable
class Queues(Protocol):
    """Capability: first-in, first-out queues.

    If the system may redeliver a value without marking it, set ``marks_redelivery = False`` on the client. Its
    ``dequeue`` then raises Indefinite if a request gets no response, since the first delivery of a value may be lost.
    """

    def enqueue(self, queue: str, value: Any) -> None:
        """Append ``value``. Return when the system has confirmed that it is stored."""

    def dequeue(self, queue: str, at_most_once: bool = False) -> Taken | None:
        """Remove and return the first value, or None. ``at_most_once`` removes it as soon as it is sent."""


@runtime_checkable
class Logs(Protocol):
    """Capability: logs of records, which every client polls in the order of their offsets."""

    def send(self, log: str, value: Any) -> int:
        """Append one record, and return its offset."""

    def poll(self, log: str) -> list[tuple[int, Any]]:
        """Return (offset, value) of the next available records.

        The result is empty only at the end of the log, which is never before the client's own records. Raises Definite
        if neither records nor the end arrive in time. The next poll then continues from the same offset.
        """

    def seek(self, log: str, offset: int) -> None:
        """Continue polling from this offset. A new client starts at 0."""


@runtime_checkable
class LogTransactions(Protocol):
    """Capability: records in several logs that are appended together or not at all (in addition to ``Logs``)."""

    def send_all(self, name: str, records: Sequence[tuple[str, Any]], commit: bool = True) -> list[int]:
        """Append the (log, value) pairs in one transaction of the producer ``name``, and return their offsets.

        Without ``commit``, the transaction is aborted at the end. Raises Definite if it was aborted.
        """
