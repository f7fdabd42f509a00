"""Collects the operations that were seen in clients' traffic, and makes histories of them.

A capture lacks what happened before it, and what other clients do. Nothing of that may make a history wrong:

- A value that was read, and that no captured client wrote, was written by another client before it was first read.
- A request whose effect is unknown separates the history of its keys: nothing is concluded across it.
- A key that may expire, or be removed with others, may be absent at any time after that.
- Servers hold the same data only if clients read from one what others wrote through another.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, compress
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from raftmon.driver.analysis.captures.logs import ObservedLogs
from raftmon.driver.histories.history import NEVER, Columns, History, Meta, Values
from raftmon.driver.histories.operation import FOUND, NamedProcess
from raftmon.driver.histories.readers.memory_limit import LOOKS, check_memory
from raftmon.setup.process.limits import uncollected

F_NAMES = ["read", "write", "cas", "delete", "exists"]
READ, WRITE, CAS, DELETE, EXISTS = range(5)
OK, FAIL, INFO = range(3)  # as in ``histories.model.OUTCOMES``
OUTSIDE = "a client before or outside the capture"
_SOMETHING = "(a value that was not read)"
_LONGEST = 64
_TO_THE_END = "\0"
_SHARED_VALUES = 3  # that were written through one server and read through another
_MOST_RANGES = 1000
_MOST_KEYS = 100_000  # that may vanish; beyond that, any key may


def text(value: bytes | None) -> str | None:
    """Return a value as text, or None. Long values become their first bytes and a digest, so they can be compared."""
    if value is None:
        return None
    if len(value) > _LONGEST:
        return f"{value[:16].decode('latin-1')}…{hashlib.blake2b(value, digest_size=8).hexdigest()}"
    try:
        return value.decode()
    except UnicodeDecodeError:
        return f"0x{value.hex()}"


class ObservedEffect(NamedTuple):
    """An operation on one key, as a request and its response show it.

    ``value`` is that of ``raftmon.driver.histories.operation``, and [expected, new] for a cas. ``found`` is whether the
    key existed, if the response contains only that. ``version`` orders the values of a key (0: unknown). The response
    to a read with ``may_be_late`` may be old, as documented by the system. A delete with a value removes all keys from
    ``key`` up to that one, which is not included. A zero character is the end.
    """

    f: int
    key: str
    value: Any = None
    found: bool | None = None
    version: int = 0
    may_be_late: bool = False


class _Row(NamedTuple):
    """An operation. ``part`` is the number of requests with an unknown effect on its key that came before it."""

    process: int
    f: int
    key: str
    value: Any
    call_ns: int
    end_ns: int
    outcome: int
    extra: dict[str, Any] | None = None  # operations may share it
    part: int = 0


def _recent(rows: Sequence[_Row], before_ns: int) -> tuple[list[_Row], set[str]]:
    """Return the operations since ``before_ns``, changes during these, and keys that older deletes may still remove."""
    is_recent = [(row.call_ns if row.outcome == INFO else row.end_ns) >= before_ns for row in rows]
    first_ns: dict[tuple[str, int], int] = {}
    for row in compress(rows, is_recent):
        first_ns[row.key, row.part] = min(row.call_ns, first_ns.get((row.key, row.part), NEVER))
    kept, deleted = [], set()
    for row, stays in zip(rows, is_recent, strict=True):
        changed = row.outcome == OK and row.f in (WRITE, CAS, DELETE)
        if stays or (changed and row.end_ns >= first_ns.get((row.key, row.part), NEVER)):
            kept.append(row)
        elif row.f == DELETE and row.outcome == INFO:
            deleted.add(row.key)
    return kept, deleted


def _explain(rows: list[_Row], outside: int, start_ns: int, *, closed: bool, empty: bool) -> set[str]:
    """Add a write by another client for each value that no captured write explains.

    Returns the keys on which other clients wrote during the capture. If the capture is ``closed``, the only unexplained
    value of a key was its value from before the capture. If the servers were ``empty`` then, a value that was read
    during its first write is not an older one.
    """
    written: dict[tuple[str, str | None], int] = {}
    first_write: dict[str, int] = {}
    first_end: dict[str, int] = {}  # until then, a key may have its value from before the capture
    for _, f, key, value, call_ns, end_ns, outcome, _, _ in rows:
        if f in (WRITE, CAS) and outcome == OK and end_ns < first_end.get(key, NEVER):
            first_end[key] = end_ns
        if f in (WRITE, CAS) and outcome != FAIL:
            handle = (key, value if f == WRITE else value[1])
            if call_ns < written.get(handle, NEVER) and not (f == CAS and value[0] == value[1]):
                written[handle] = call_ns
            if call_ns < first_write.get(key, NEVER):
                first_write[key] = call_ns
    unexplained: dict[tuple[str, str], tuple[int, Any]] = {}
    rewritten: dict[tuple[str, str], int] = {}
    for _, f, key, value, call_ns, end_ns, outcome, extra, _ in rows:
        saw = value if f == READ else value[0] if f == CAS else _SOMETHING
        if outcome != OK or f == WRITE or saw is None or (f == DELETE and not (extra or {}).get(FOUND)):
            continue
        version = None if extra is None else extra.get("version")
        if (first_write.get(key, NEVER) if saw is _SOMETHING else written.get((key, saw), NEVER)) <= end_ns:
            if call_ns <= first_end.get(key, NEVER) and version is None:
                rewritten[key, saw] = min(end_ns, rewritten.get((key, saw), NEVER))
        elif end_ns < unexplained.get((key, saw), (NEVER, None))[0]:
            unexplained[key, saw] = (end_ns, version)
    others = {key for (key, _), (seen_ns, _) in unexplained.items() if seen_ns > first_write.get(key, NEVER)}
    number = Counter(key for key, _ in unexplained)
    for (key, value), (seen_ns, version) in unexplained.items():
        initial = closed and number[key] == 1 and key not in others
        more = None if version is None else {"version": version}
        end_ns = start_ns - 1 if initial else seen_ns
        rows.append(_Row(outside, WRITE, key, value, start_ns - 2, end_ns, OK, more))
    for (key, value), end_ns in () if empty else rewritten.items():
        outcome = INFO if value is _SOMETHING else OK  # it may have been the captured write
        rows.append(_Row(outside, WRITE, key, value, start_ns - 2, end_ns, outcome))
    return others


def _history(
    rows: list[_Row], clients: dict[int, NamedProcess], servers: Mapping[int, str | None], meta: Meta
) -> History:
    """Return the operations as a history. ``servers`` has the server of each client."""
    rows.sort(key=attrgetter("call_ns"))
    process, f, key, value, call_ns, end_ns, outcome, extra, _ = zip(*rows, strict=True) if rows else [()] * 9
    places, keys = Values(), Values()
    place_of = {client: places.code((servers[client], None)) for client in dict.fromkeys(process)}
    outcomes = np.array(outcome, np.int8)
    columns = Columns(
        process=np.array(process, np.int64),
        f=np.array(f, np.int64),
        f_names=list(F_NAMES),
        key=np.fromiter(keys.codes(key), np.int64, len(rows)),
        keys=keys,
        value=list(value),
        call_ns=np.array(call_ns, np.int64),
        return_ns=np.where(outcomes == INFO, NEVER, np.array(end_ns, np.int64)),
        outcome=outcomes,
        index=np.arange(len(rows)),
        place=np.array([place_of[client] for client in process], np.int64),
        places=places.objects,
        rare={row: {"extra": more} for row, more in enumerate(extra) if more},
        clients=clients,
    )
    return History(columns=columns, meta=meta)


@dataclass(slots=True)
class _Unknown:
    """What is known about requests with an unknown effect on one key. ``number`` counts the separated histories."""

    number: int = 0
    open: int = 0
    end_ns: int = 0


class Observed:
    """The operations of all captures, whose clocks may differ by ``skew_ns``. ``strict`` also checks late reads.

    ``names`` maps IP addresses to the names of a new cluster's servers, which had no data at the start.
    """

    def __init__(self, *, skew_ns: int = 0, strict: bool = False, names: Mapping[str, str] | None = None) -> None:
        self._names = names or {}
        self._skew_ns, self._strict = skew_ns, strict
        self._registers: list[_Row] = []
        self._versions: list[_Row] = []
        self._keys: dict[str, str] = {}  # one object for each, as each row has its key
        self._told: dict[tuple[int, bool], dict[str, Any]] = {}
        self._unknown: dict[str, _Unknown] = {}
        self._may_vanish: dict[str, int] = {}
        self._removed: dict[tuple[str, str], int] = {}
        self._clients: dict[int, NamedProcess] = {}
        self._servers: dict[int, str | None] = {}
        self._next_client = 0
        self._left: set[int] = set()
        self._same: dict[bytes, dict[str, None]] = {}
        self.logs = ObservedLogs()
        self.late_by_promise = 0
        self.others: set[str] = set()
        self.stores = 0
        self.start_ns = NEVER
        self._forgotten_ns = 0
        self._added = 0

    def client(self, name: str, server: str | None) -> int:
        """Return the number of a new client of ``server``."""
        number, self._next_client = self._next_client, self._next_client + 1
        self._clients[number] = NamedProcess(number, name)
        self._servers[number] = server if server is None else self._names.get(server.rpartition(":")[0], server)
        return number

    def same_data(self, name: bytes, server: str) -> None:
        """Note that ``server`` has the data set ``name``. All servers with this name have the same data."""
        self._same.setdefault(name, {})[server] = None

    def leave(self, client: int) -> None:
        """Note that a client has ended."""
        self._left.add(client)

    def known_keys(self) -> list[str]:
        """Return the keys of all operations so far."""
        return list({*self._keys, *self._unknown})

    def begin_unknown(self, key: str, call_ns: int) -> None:
        """Note a request that may do anything to ``key``."""
        unknown = self._unknown.setdefault(key, _Unknown())
        unknown.number += not unknown.open
        unknown.open += 1
        unknown.end_ns = max(unknown.end_ns, call_ns)

    def end_unknown(self, key: str, end_ns: int) -> None:
        """Note the response to a request of ``begin_unknown``."""
        unknown = self._unknown.setdefault(key, _Unknown())
        if unknown.open:
            unknown.open -= 1
        else:  # it was forgotten
            unknown.number += 1
        unknown.end_ns = max(unknown.end_ns, end_ns + self._skew_ns)

    def may_vanish(self, key: str, since_ns: int) -> None:
        """Note that the server may remove ``key`` from ``since_ns`` on."""
        if len(self._may_vanish) >= _MOST_KEYS:
            self._removed["", _TO_THE_END] = min(since_ns, *self._removed.values(), *self._may_vanish.values())
            self._may_vanish.clear()
        if since_ns < self._may_vanish.get(key, NEVER):
            self._may_vanish[key] = since_ns

    def add(self, client: int, effect: ObservedEffect, call_ns: int, end_ns: int, outcome: int = OK) -> None:
        """Record an operation, from the time of its request to that of its response."""
        f, key, value, found, version, late = effect
        self._added += 1
        if not self._added % LOOKS:
            check_memory()
        end_ns = (end_ns if end_ns > call_ns else call_ns) + self._skew_ns
        call_ns -= self._skew_ns
        if call_ns < self.start_ns:
            self.start_ns = call_ns
        if version and outcome == OK and f in (READ, WRITE, CAS):
            text = f"{value[1] if f == CAS else value}@{version}"
            kind = READ if f == READ else WRITE
            extra = self._told.get((version, late))
            if extra is None:
                extra = self._told[version, late] = {"version": version, "synced": not late}
            self._versions.append(_Row(client, kind, key, text, call_ns, end_ns, OK, extra))
        if late and not self._strict:
            self.late_by_promise += 1
            return
        if f == DELETE and value is not None:
            if outcome != FAIL:
                span = (key, value) if len(self._removed) < _MOST_RANGES else ("", _TO_THE_END)
                self._removed[span] = min(call_ns, self._removed.get(span, NEVER))
            return
        extra = None if found is None else {FOUND: found}
        unknown, part, key = self._unknown.get(key), 0, self._keys.setdefault(key, key)
        if unknown is not None:
            part = unknown.number
            if unknown.open or call_ns <= unknown.end_ns:  # it may be before or after that request: reads prove nothing
                if f not in (READ, EXISTS) and outcome != FAIL:
                    f, value = (WRITE, value[1]) if f == CAS else (f, value)
                    row = _Row(client, f, key, value, call_ns, end_ns, INFO, None, part)
                    self._registers += (row._replace(part=part - 1), row)
                return
        self._registers.append(_Row(client, f, key, value, call_ns, end_ns, outcome, extra, part))

    @property
    def operations(self) -> int:
        """The number of all operations, including forgotten ones."""
        return self._added + self.logs.operations

    @property
    def size(self) -> int:
        """The number of operations in the largest history, without forgotten ones."""
        return max(len(self._registers), len(self._versions), len(self.logs))

    def time_of_last(self, number: int) -> int:
        """Return the end time of the ``number``-th last operation, or 0 if there are not more."""
        ends_ns = [rows[-number].end_ns for rows in (self._registers, self._versions) if len(rows) > number]
        return max(*ends_ns, self.logs.time_of_last(number), 0)

    def forget(self, before_ns: int) -> None:
        """Forget operations that ended before ``before_ns``, as if the capture had begun then."""
        self.logs.forget(before_ns)
        self._told.clear()
        self._registers, deleted = _recent(self._registers, before_ns)
        self._versions, _ = _recent(self._versions, before_ns)
        self._keys = {row.key: row.key for row in self._registers}
        busy = self._clients_of_rows() | self.logs.clients()
        for client in self._left - busy:
            del self._clients[client], self._servers[client]
        self._left &= busy
        last_ns = max((row.end_ns for row in self._registers), default=before_ns)
        parts = {(row.key, row.part) for row in self._registers}
        for key, unknown in [*self._unknown.items()]:
            if unknown.end_ns < before_ns:
                if unknown.open:
                    unknown.open, unknown.end_ns = 0, last_ns
                    deleted.add(key)
                elif parts.isdisjoint(((key, unknown.number - 1), (key, unknown.number))):
                    del self._unknown[key]
        for key in deleted:
            self.may_vanish(key, before_ns)
        self.start_ns = min((row.call_ns for row in chain(self._registers, self._versions)), default=NEVER)
        self._forgotten_ns = before_ns

    @uncollected()
    def histories(self, source: Path, *, closed: bool) -> tuple[History, History]:
        """Return the histories of registers and versions. May be called once. ``closed``: all writers are captured."""
        outside = self.client(OUTSIDE, None)
        stores = self._separate_stores(1 if closed else _SHARED_VALUES)
        registers = _named(self._without_doubtful_absence(), stores)
        versions = _named(self._versions, stores)
        if self._forgotten_ns:  # changes from before are optional, as others that happened then were forgotten
            registers = [
                row._replace(outcome=INFO) if row.end_ns < self._forgotten_ns and row.outcome == OK else row
                for row in registers
            ]
        closed = closed and not self._forgotten_ns
        self.others = _explain(registers, outside, self.start_ns, closed=closed, empty=bool(self._names))
        _explain(versions, outside, self.start_ns, closed=False, empty=True)
        meta = Meta(source=source, format="capture", initial_known=True)
        return (
            _history(registers, self._clients, self._servers, meta),
            _history(versions, self._clients, self._servers, meta),
        )

    def log_history(self, source: Path) -> History:
        """Return the history of logs. May be called once."""
        return self.logs.history(self._clients, self._servers, Meta(source=source, format="capture"))

    def _clients_of_rows(self) -> set[int]:
        return {row.process for row in chain(self._registers, self._versions)}

    def _without_doubtful_absence(self) -> list[_Row]:
        """Return the registers' operations without those that found no key when it may have been removed."""
        rows = []
        for row in self._registers:
            found = row.value[0] if row.f == CAS else row.value
            if (row.f in (READ, CAS) and found is None) or (row.f == DELETE and row.extra == {FOUND: False}):
                removed = (
                    since
                    for (first, last), since in self._removed.items()
                    if first <= row.key and (row.key < last or last == _TO_THE_END)
                )
                if row.end_ns > min(self._may_vanish.get(row.key, NEVER), *removed, NEVER):
                    if row.f != CAS:
                        continue
                    row = row._replace(f=WRITE, value=row.value[1])  # it wrote nevertheless
            rows.append(row)
        return rows

    def _separate_stores(self, enough: int) -> dict[int, str]:
        """Return the store of each client, or {} if all servers have the same data.

        Servers share a store if ``enough`` values that were written through one were read from another.
        """
        used = {server for client in self._clients_of_rows() if (server := self._servers[client]) is not None}
        store = {server: server for server in used}
        cluster = [server for server in store if server in self._names.values()]
        store.update(dict.fromkeys(cluster, next(iter(cluster), "")))

        def of(server: str) -> str:
            while store.get(server, server) != server:
                server = store[server]
            return server

        for first, *others in self._same.values():
            for other in others:
                if first in store and other in store:
                    store[of(other)] = of(first)
        for (writer, reader), count in self._shared_values().items():
            if count >= enough:
                store[of(reader)] = of(writer)
        self.stores = len(set(map(of, used)))
        if self.stores < 2:
            return {}
        return {client: "" if server is None else of(server) for client, server in self._servers.items()}

    def _shared_values(self) -> Counter[tuple[str, str]]:
        """Count the values that were written through one server, and read through another one: (writer's, reader's)."""
        writers: dict[tuple[str, int, str], set[str]] = {}
        reads: set[tuple[tuple[str, int, str], str]] = set()
        for process, f, key, value, _, _, outcome, _, part in chain(self._registers, self._versions):
            server = self._servers[process]
            if f in (WRITE, CAS) and outcome != FAIL and server is not None:
                writers.setdefault((key, part, value if f == WRITE else value[1]), set()).add(server)
            elif f == READ and outcome == OK and value is not None and server is not None:
                reads.add(((key, part, value), server))
        found = ((writers.get(handle, set()), reader) for handle, reader in reads)
        return Counter((writer, reader) for wrote, reader in found if reader not in wrote for writer in wrote)


def _named(rows: list[_Row], stores: Mapping[int, str]) -> list[_Row]:
    """Return the rows with a name for each part of a key's history, and for its keys in each store."""
    made = []
    for row in rows:
        key = f"{row.key}~{row.part}" if row.part else row.key
        key = f"{stores[row.process]}: {key}" if stores else key
        made.append(row if key is row.key else row._replace(key=key))
    return made
