"""Writes ``heads.json`` and reads ``messages.wanted`` of a live run: the leader, the decoded part, and requests for
messages.

Both files are deleted when the run's recording is complete.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import time
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec

from raftmon.monitor.raft.database.query import GroupLeader, find_group_leader, leader_heard
from raftmon.monitor.raft.database.reading import WANTED, open_messages, want
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

if TYPE_CHECKING:
    from raftmon.monitor.message_rules.triggers import TriggerWatch

HEADS = "heads.json"
_MAX_FILE_BYTES = 16_384
_POLL_S = 0.02
_SILENT_NS = 10_000_000_000


class LinkHeads(NamedTuple):
    """What the headers of one node's messages to another show.

    ``led_term`` is the largest term in which the node sent messages of a leader, the last at ``led_ns``
    (CLOCK_MONOTONIC). ``term`` is the node's largest term. ``heads`` is the number of headers.
    """

    led_term: int
    led_ns: int
    term: int
    heads: int


class HeadScan(Protocol):
    """Finds the leader from the headers of messages, as they reach the recorder. ``Codec.heads`` provides it."""

    def feed(self, data: bytes) -> None:
        """Add a piece of the pipe's stream."""

    def links(self) -> Sequence[LinkHeads]:
        """Return what was seen on each link, by link ID."""


class Heads(msgspec.Struct, frozen=True, array_like=True):
    """The leader, and how far messages are decoded. Times are CLOCK_MONOTONIC.

    ``leader`` last sent messages of a leader in ``term``, at ``heard_ns``. It is None if no node did, or if this node
    is now in a newer term. ``nodes`` sent any message. ``messages.sqlite`` has all messages before ``decoded_ns``. This
    was written at ``now_ns``. ``known`` is False if headers are not scanned.
    """

    known: bool
    leader: str | None
    term: int
    heard_ns: int
    nodes: tuple[str, ...]
    decoded_ns: int
    now_ns: int


def leader_of(links: Sequence[Link], heads: Sequence[LinkHeads]) -> tuple[str | None, int, int, tuple[str, ...]]:
    """Return the leader, its term, the time of its last message, and the nodes that sent any.

    ``heads`` has what the message headers on each of the ``links`` showed. The leader is the node that sent a leader's
    message in the highest term (``led_term``), most recently (``led_ns``).
    """
    terms: dict[str, int] = {}
    leader = None
    term = 0
    heard_ns = 0
    for link, seen in zip(links, heads, strict=True):
        if not seen.heads:
            continue
        terms[link.source] = max(seen.term, terms.get(link.source, 0))
        if (seen.led_term, seen.led_ns) > (term, heard_ns):
            leader = link.source
            term = seen.led_term
            heard_ns = seen.led_ns

    if leader is not None and terms[leader] > term:
        leader = None  # it has seen a newer term, and leads no more
    return leader, term, heard_ns, tuple(sorted(terms))


def record_now_ns(heads: Heads | None, now_ns: int, record: sqlite3.Connection | None = None) -> int:
    """Return the time up to which the recorder has processed the traffic, at most ``now_ns`` (CLOCK_MONOTONIC).

    A leader's silence is measured up to this time, so that a slow recorder does not make it look silent. ``heads`` is
    the recorder's last status, or None if there is no recorder. ``record`` is the message database.
    """
    if heads is None:
        return now_ns
    if heads.known:
        # The recorder scans headers as they arrive, so it was up to date when it wrote its status.
        return min(now_ns, heads.now_ns)
    if record is None:
        return now_ns

    newest = record.execute("SELECT time_ns FROM messages ORDER BY id DESC LIMIT 1").fetchone()
    newest_message_ns = 0 if newest is None else newest[0]
    return min(now_ns, max(heads.decoded_ns, newest_message_ns))


class BoardWriter:
    """Publishes the leader for the recorder, and sees requests for messages."""

    def __init__(self, folder: Path, links: Sequence[Link], *, known: bool) -> None:
        self._links = links
        self.known = known  # whether headers are scanned, so that the leader can be known
        self._path = folder / HEADS
        self._wanted = folder / WANTED
        self._file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)

        # Readers request messages by touching this file. Its time starts at 0, which means no request.
        with contextlib.suppress(OSError):
            self._wanted.write_bytes(b"")
            os.chmod(self._wanted, 0o666)
            os.utime(self._wanted, (0, 0))

    def write(self, heads: Sequence[LinkHeads], decoded_ns: int, now_ns: int) -> None:
        """Write the current leader."""
        leader, term, heard_ns, nodes = leader_of(self._links, heads) if self.known and heads else (None, 0, 0, ())
        text = msgspec.json.encode(Heads(self.known, leader, term, heard_ns, nodes[:64], decoded_ns, now_ns))
        os.pwrite(self._file, b"%08x%08x" % (len(text), zlib.crc32(text)) + text, 0)

    def wanted(self, within_s: float) -> bool:
        """Whether messages were requested recently."""
        try:
            return time.time() - os.stat(self._wanted).st_mtime < within_s
        except OSError:
            return True  # requests cannot be seen: always decode

    def is_wanted_at_once(self) -> bool:
        """Whether a reader has called ``want_at_once``."""
        try:
            return os.stat(self._wanted).st_size > 0
        except OSError:
            return False

    def close(self) -> None:
        """Delete both files, because the recording is complete."""
        os.close(self._file)
        for path in (self._path, self._wanted):
            path.unlink(missing_ok=True)


def read_heads(folder: Path) -> Heads | None:
    """Return what the recorder wrote last, or None if it has not started, has finished, or is not live."""
    for _ in range(3):  # a concurrent write makes the checksum wrong
        try:
            with (folder / HEADS).open("rb") as file:
                raw = file.read(_MAX_FILE_BYTES)
            # The file begins with the length and the CRC of its JSON, as 8 hexadecimal digits each.
            size = int(raw[:8], 16)
            checksum = int(raw[8:16], 16)
        except (OSError, ValueError):
            return None
        text = raw[16 : 16 + size]
        if len(text) == size and zlib.crc32(text) == checksum:
            return msgspec.json.decode(text, type=Heads)
    return None


def caught_up(folder: Path, timeout_s: float = 5.0) -> bool:
    """Wait until ``messages.sqlite`` has all earlier messages, or no recorder runs. False after ``timeout_s``."""
    since_ns = time.monotonic_ns()
    while time.monotonic_ns() - since_ns < timeout_s * 1e9:
        want(folder)  # asks the recorder to decode at once
        heads = read_heads(folder)
        if heads is None or heads.decoded_ns >= since_ns:
            return True
        if since_ns - heads.now_ns > _SILENT_NS:
            return True  # the recorder has written no status for so long that it must be dead
        time.sleep(_POLL_S)
    return False


_LEADER_SILENT_NS = 3_000_000_000
_CATCH_UP_S = 2.0
Roles = tuple[str, tuple[str, ...]]
"""The leader and the other nodes of its Raft group."""


class LeaderView:
    """Reads the leader from ``record`` (messages.sqlite) and ``watch``. Any thread except the loop's may use it."""

    def __init__(self, record: Path, watch: TriggerWatch, names: tuple[str, ...]) -> None:
        self._record = record
        self._watch = watch
        self._names = names

    def now(self, group: str = "") -> Roles | None:
        """Return the current leader and followers of the named Raft group, or else of the busiest.

        None if there is no leader, or if nothing has been decoded yet.
        """
        heads = read_heads(self._record.parent)
        if heads is not None and heads.known:  # the recorder publishes the leader that headers show
            nodes = set(heads.nodes)
            leader = heads.leader
            is_active = heads.heard_ns > record_now_ns(heads, time.monotonic_ns()) - _LEADER_SILENT_NS
        else:
            found, is_active = self._read_database(heads, group)
            nodes, leader = set(found.nodes), found.leader

        if nodes and not group and self._watch.leader in self._names:  # triggers see messages before the recorder
            leader = self._watch.leader
            is_active = True
        if not is_active or leader is None or leader not in self._names:
            return None

        followers = nodes.intersection(self._names) - {leader}
        return leader, tuple(sorted(followers))

    def find_latest(self) -> tuple[str, int, str] | None:
        """Return the latest leader of the busiest group, even a dead one, its term and its group. None if unknown.

        It waits for the recorder, which may not have seen an election that has just ended.
        """
        is_current = caught_up(self._record.parent, _CATCH_UP_S)
        heads = read_heads(self._record.parent)
        leader = None
        if heads is not None and heads.known:  # headers are scanned at once, even if the decoding is behind
            group, leader, term = "", heads.leader, heads.term
        elif is_current:
            (group, leader, term, _, _), _ = self._read_database(heads)
        return (leader, term, group) if leader is not None and leader in self._names else None

    def find_busiest_group(self) -> str:
        """Return the Raft group whose roles ``now`` returns by default. Empty if it has no name."""
        heads = read_heads(self._record.parent)
        return "" if heads is not None and heads.known else self._read_database(heads)[0].group

    def _read_database(self, heads: Heads | None, group: str = "") -> tuple[GroupLeader, bool]:
        """Return the leader of a group, and whether it sent a message recently."""
        with contextlib.suppress(InputError, sqlite3.Error), open_messages(self._record) as database:
            found = find_group_leader(database, group)
            after_ns = record_now_ns(heads, time.monotonic_ns(), database) - _LEADER_SILENT_NS
            return found, leader_heard(database, found.group, found.leader or "", found.term, after_ns)
        return GroupLeader(group, None, 0, {}, []), False
