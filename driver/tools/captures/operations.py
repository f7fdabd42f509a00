"""Collects the operations that were seen in clients' traffic, and makes histories of them.

A capture lacks what happened before it, and what other clients do. Nothing of that may make a history wrong:

- A value that was read, and that no captured client wrote, was written by another client before it was first read.
- A request whose effect is unknown, or an expiry, exempts the results that it may have caused (``exemptions.py``).
- Clients are checked together only if they certainly work on the same data (``data_sets.py``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, compress
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from raftmon.driver.histories.history import NEVER, Columns, History, Meta, Values
from raftmon.driver.histories.operation import FOUND, NamedProcess, Operation, Outcome
from raftmon.driver.tools.captures.data_sets import DataSet, join_servers, join_spaces
from raftmon.driver.tools.captures.effects import (
    ALL_KEYS,
    CAS,
    DELETE,
    F_NAMES,
    FAIL,
    INFO,
    OK,
    READ,
    WRITE,
    BroadEffect,
    Impact,
    ObservedEffect,
    OperationRow,
    Reach,
    TimedEffect,
)
from raftmon.driver.tools.captures.exemptions import ExemptionCounts
from raftmon.driver.tools.captures.logs import ObservedLogs
from raftmon.driver.tools.captures.registers import RegisterSorter
from raftmon.setup.process.limits import uncollected

OUTSIDE = "a client before or outside the capture"
AFTER_SYNC = "after_sync"
"""The key of an operation's ``extra`` that marks a read whose ``ObservedEffect`` has ``follows_sync``."""
_AFTER_SYNC: dict[str, Any] = {AFTER_SYNC: True}
_SOMETHING = "(a value that was not read)"
_EXPLAINER = "an expiry, or a request with an uncertain effect"
_SHARED_VALUES = 3  # that were written through one server and read through another
_MAX_UNANSWERED = 100_000  # broad effects that a live check keeps
_new_tuple = tuple.__new__  # faster than the constructor of a named tuple
_MAX_NAMES = 100  # of requests that are not understood


def _select_recent(rows: Sequence[OperationRow], before_ns: int) -> tuple[list[OperationRow], list[OperationRow]]:
    """Return (operations to keep, older deletes without a response, which may still take effect).

    Operations since ``before_ns`` are kept. So are older changes that overlap one of them on the same key.
    """
    is_recent = [(row.call_ns if row.outcome == INFO else row.end_ns) >= before_ns for row in rows]
    first_recent_call_ns: dict[str, int] = {}
    for row in compress(rows, is_recent):
        first_recent_call_ns[row.key] = min(row.call_ns, first_recent_call_ns.get(row.key, NEVER))

    kept = []
    pending_deletes = []
    for row, stays in zip(rows, is_recent, strict=True):
        changed = row.outcome == OK and row.f in (WRITE, CAS, DELETE)
        if stays or (changed and row.end_ns >= first_recent_call_ns.get(row.key, NEVER)):
            kept.append(row)
        elif row.f == DELETE and row.outcome == INFO:
            pending_deletes.append(row)
    return kept, pending_deletes


def _make_optional(row: OperationRow) -> OperationRow:
    """Return a successful change as one that may or may not have happened."""
    if row.outcome != OK:
        return row
    return row._replace(f=DELETE if row.value_after is None else WRITE, value=row.value_after, outcome=INFO)


def _seen_value(f: int, value: Any) -> Any:
    """Return the value that a successful operation found, or _SOMETHING if it does not show one."""
    if f == READ:
        return value
    return value[0] if f == CAS else _SOMETHING


class _FirstWrites(NamedTuple):
    """When the first write of each (key, value) and of each key began, and when the first one of a key succeeded."""

    value_written_ns: dict[tuple[str, str | None], int]
    key_written_ns: dict[str, int]
    key_overwritten_ns: dict[str, int]  # until then, a key may have its value from before the capture


def _add_outside_writes(
    rows: list[OperationRow], outside: int, start_ns: int, *, closed: bool, empty: bool
) -> set[str]:
    """Add a write by another client for each value that no captured write explains.

    Returns the keys on which other clients wrote during the capture. If the capture is ``closed``, the only unexplained
    value of a key was its value from before the capture. If the servers were ``empty`` then, a value that was read
    during its first write is not an older one.
    """
    first_writes = _find_first_writes(rows)
    unexplained, maybe_older = _find_unexplained_values(rows, first_writes)

    shared_keys = set()
    for (key, _), (seen_ns, _) in unexplained.items():
        if seen_ns > first_writes.key_written_ns.get(key, NEVER):
            shared_keys.add(key)

    # All added writes begin before the capture. That of an initial value also ends before it.
    call_ns = start_ns - 2
    unexplained_count = Counter(key for key, _ in unexplained)
    for (key, value), (seen_ns, version) in unexplained.items():
        is_initial = closed and unexplained_count[key] == 1 and key not in shared_keys
        extra = None if version is None else {"version": version}
        end_ns = start_ns - 1 if is_initial else seen_ns
        rows.append(OperationRow(outside, WRITE, key, value, call_ns, end_ns, OK, extra))

    if not empty:
        for (key, value), end_ns in maybe_older.items():
            outcome = INFO if value is _SOMETHING else OK  # it may have been the captured write
            rows.append(OperationRow(outside, WRITE, key, value, call_ns, end_ns, outcome))
    return shared_keys


def _find_first_writes(rows: Iterable[OperationRow]) -> _FirstWrites:
    """Return the earliest times of the writes and compare-and-sets that did not fail."""
    value_written_ns: dict[tuple[str, str | None], int] = {}
    key_written_ns: dict[str, int] = {}
    key_overwritten_ns: dict[str, int] = {}
    for _, f, key, value, call_ns, end_ns, outcome, _, _ in rows:
        if f not in (WRITE, CAS) or outcome == FAIL:
            continue
        if call_ns < key_written_ns.get(key, NEVER):
            key_written_ns[key] = call_ns
        if outcome == OK and end_ns < key_overwritten_ns.get(key, NEVER):
            key_overwritten_ns[key] = end_ns

        written = value
        if f == CAS:
            expected, written = value
            if expected == written:
                continue  # this cannot be the origin of the value
        if call_ns < value_written_ns.get((key, written), NEVER):
            value_written_ns[key, written] = call_ns
    return _FirstWrites(value_written_ns, key_written_ns, key_overwritten_ns)


def _find_unexplained_values(
    rows: Iterable[OperationRow], first_writes: _FirstWrites
) -> tuple[dict[tuple[str, str], tuple[int, Any]], dict[tuple[str, str], int]]:
    """Return two mappings from (key, value) to when an operation first saw that value.

    The first has (time, version) of the values that were seen before any captured write of them began. The second has
    those that were seen before any write of their key had succeeded, so that they may be older than the capture.
    """
    value_written_ns, key_written_ns, key_overwritten_ns = first_writes
    unexplained: dict[tuple[str, str], tuple[int, Any]] = {}
    maybe_older: dict[tuple[str, str], int] = {}
    for _, f, key, value, call_ns, end_ns, outcome, extra, _ in rows:
        seen_value = _seen_value(f, value)
        if outcome != OK or f == WRITE or seen_value is None:
            continue
        if f == DELETE and not (extra or {}).get(FOUND):
            continue

        version = None if extra is None else extra.get("version")
        if seen_value is _SOMETHING:
            written_ns = key_written_ns.get(key, NEVER)
        else:
            written_ns = value_written_ns.get((key, seen_value), NEVER)

        pair = (key, seen_value)
        if written_ns > end_ns:
            first_seen_ns, _ = unexplained.get(pair, (NEVER, None))
            if end_ns < first_seen_ns:
                unexplained[pair] = (end_ns, version)
        elif call_ns <= key_overwritten_ns.get(key, NEVER) and version is None:
            maybe_older[pair] = min(end_ns, maybe_older.get(pair, NEVER))
    return unexplained, maybe_older


def _make_history(
    rows: list[OperationRow],
    clients: dict[int, NamedProcess],
    servers: Mapping[int, str | None],
    hosts: Mapping[str, str],
    meta: Meta,
) -> History:
    """Return the operations as a history. ``servers`` has the server of each client, ``hosts`` names addresses."""
    rows.sort(key=attrgetter("call_ns"))
    transposed = zip(*rows, strict=True) if rows else [()] * len(OperationRow._fields)
    process, f, key, value, call_ns, end_ns, outcome, extra, _ = transposed

    # Columns store keys and places, which are (server, client host), as indexes into these tables.
    places = Values()
    keys = Values()
    place_of = {}
    for client in dict.fromkeys(process):
        address, _, _ = clients[client].name.rpartition(":")
        place_of[client] = places.code((servers[client], hosts.get(address)))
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


class StrictHistories(NamedTuple):
    """The histories of the keys with exempt results, as if a request changed only keys that it names.

    ``requests`` are those that name no key. ``unwritten`` are the keys that then have a value that no client wrote.
    """

    registers: History
    versions: History
    requests: list[Operation]
    unwritten: set[str]


class Observed:
    """The operations of all captures, whose clocks may differ by ``skew_ns``. ``strict`` also checks late reads.

    ``names`` maps IP addresses to the names of a new cluster's servers, which had no data at the start. ``hosts``
    does the same for the hosts of its clients.
    """

    def __init__(
        self,
        *,
        skew_ns: int = 0,
        strict: bool = False,
        names: Mapping[str, str] | None = None,
        hosts: Mapping[str, str] | None = None,
    ) -> None:
        self._names = names or {}
        self._hosts = hosts or {}
        self._skew_ns = skew_ns
        self._strict = strict

        self._registers: list[OperationRow] = []
        self._versions: list[OperationRow] = []
        self._keys: dict[str, str] = {}  # one object for each, as each row has its key
        self._version_extras: dict[tuple[int, bool], dict[str, Any]] = {}
        self._effects: dict[TimedEffect, None] = {}  # an ordered set

        self._data_sets: dict[int, DataSet] = {}
        self._clients: dict[int, NamedProcess] = {}
        self._servers: dict[int, str | None] = {}
        self._next_client = 0
        self._ended_clients: set[int] = set()
        self._servers_by_data_set: dict[bytes, dict[str, None]] = {}
        self.logs = ObservedLogs(one_cluster=bool(names))

        # For the verdict's notes.
        self.late_by_promise = 0  # unchecked reads that the system documents as possibly stale
        self.others: set[str] = set()  # keys that clients outside the capture wrote
        self.stores = 0  # groups of servers with separate data
        self.uncertain_spaces = 0
        self.not_understood: Counter[str] = Counter()
        self.exemptions = ExemptionCounts()
        self.strict_histories: StrictHistories | None = None  # if requests that name no key may have exempt results

        self.start_ns = NEVER
        self._forgotten_ns = 0
        self._added = 0

    def client(self, name: str, server: str | None, protocol: str = "", space: str = "") -> int:
        """Return the number of a new client of ``server``. For ``space`` see ``DataSet``."""
        number = self._next_client
        self._next_client += 1
        self._clients[number] = NamedProcess(number, name)
        if server is None:
            self._servers[number] = None
        else:
            host, _, _ = server.rpartition(":")
            server_name = self._names.get(host, server)
            self._servers[number] = server_name
            self._data_sets[number] = DataSet(protocol, server_name or server, space)
        return number

    def same_data(self, name: bytes, server: str) -> None:
        """Note that ``server`` has the data set ``name``. All servers with this name have the same data."""
        self._servers_by_data_set.setdefault(name, {})[server] = None

    def cluster_of(self, server: str) -> str:
        """Return a name that only servers share which are known from the start to be one cluster."""
        return "" if self._names else server

    def leave(self, client: int) -> None:
        """Note that a client has ended."""
        self._ended_clients.add(client)

    def begin_unknown(self, client: int, name: str, reaches: Iterable[Reach], call_ns: int) -> list[TimedEffect]:
        """Note a request that may do anything to ``reaches``, in any space, until ``end_unknown`` is called."""
        self.count_unknown(name)
        call_ns -= self._skew_ns
        effects = [
            TimedEffect(client, BroadEffect(Impact.UNKNOWN, reach, all_spaces=True), call_ns, request=name)
            for reach in reaches
        ]
        self._effects.update(dict.fromkeys(effects))
        return effects

    def end_unknown(self, effects: Iterable[TimedEffect], end_ns: int) -> None:
        """Note the response to a request of ``begin_unknown``."""
        for timed in effects:
            timed.end_ns = min(NEVER, max(timed.call_ns, end_ns) + self._skew_ns)

    def retract_unknown(self, name: str, effects: Iterable[TimedEffect]) -> None:
        """Take back a request of ``begin_unknown`` that is understood after all."""
        self.not_understood -= Counter([name])
        for timed in effects:
            self._effects.pop(timed, None)

    def count_unknown(self, name: str) -> None:
        """Count a request with an unknown effect for the verdict."""
        has_room = name in self.not_understood or len(self.not_understood) < _MAX_NAMES
        self.not_understood[name if has_room else "others"] += 1

    def add_broad(self, client: int, effect: BroadEffect, call_ns: int, end_ns: int, outcome: int = OK) -> TimedEffect:
        """Record an effect that is not one operation. If its outcome is unknown, it may come at any later time."""
        if outcome == INFO and effect.impact is Impact.REMOVES:
            effect = effect._replace(impact=Impact.MAY_REMOVE)

        # The interval is widened by the possible error of the clocks.
        is_open_ended = outcome == INFO or effect.is_lasting
        end_ns = NEVER if is_open_ended else max(call_ns, end_ns) + self._skew_ns
        timed = TimedEffect(client, effect, call_ns - self._skew_ns, end_ns)
        if outcome != FAIL:
            self._effects[timed] = None
        return timed

    def add(self, client: int, effect: ObservedEffect, call_ns: int, end_ns: int, outcome: int = OK) -> None:
        """Record an operation, from the time of its request to that of its response."""
        f, key, value, found, version, may_be_stale, proof, follows_sync = effect
        is_marked = follows_sync and not self._strict
        self._added += 1
        # The interval is widened by the possible error of the clocks.
        end_ns = (end_ns if end_ns > call_ns else call_ns) + self._skew_ns
        call_ns -= self._skew_ns
        self.start_ns = min(self.start_ns, call_ns)

        # The history of versions has values such as "blue@7". Its rows share their extras, to save memory.
        if version and outcome == OK and f in (READ, WRITE, CAS):
            text = f"{value[1] if f == CAS else value}@{version}"
            kind = READ if f == READ else WRITE
            extra = self._version_extras.get((version, may_be_stale))
            if extra is None:
                extra = self._version_extras[version, may_be_stale] = {"version": version, "synced": not may_be_stale}
            if is_marked:
                extra = extra | _AFTER_SYNC
            self._versions.append(
                _new_tuple(OperationRow, (client, kind, key, text, call_ns, end_ns, OK, extra, proof))
            )

        # The history of registers is checked for linearizability, which stale reads do not promise.
        if may_be_stale and not self._strict:
            self.late_by_promise += 1
            return
        if outcome == INFO and f == CAS:  # the capture need not show how the key got the expected value
            f = WRITE
            value = value[1]
        extra = None if found is None else {FOUND: found}
        if is_marked:
            extra = _AFTER_SYNC  # a read has nothing else
        key = self._keys.setdefault(key, key)
        self._registers.append(
            _new_tuple(OperationRow, (client, f, key, value, call_ns, end_ns, outcome, extra, proof))
        )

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
        self._version_extras.clear()
        self._registers, deleted = _select_recent(self._registers, before_ns)
        self._versions, _ = _select_recent(self._versions, before_ns)
        self._keys = {row.key: row.key for row in self._registers}
        self.start_ns = min((row.call_ns for row in chain(self._registers, self._versions)), default=NEVER)
        self._forgotten_ns = before_ns

        # A forgotten delete without a response may still remove its key at any time.
        for row in deleted:
            only_this_key = (row.key, row.key + "\0")
            removal = BroadEffect(Impact.MAY_REMOVE, only_this_key)
            self.add_broad(row.process, removal, row.call_ns, end_ns=0, outcome=INFO)
        self._forget_effects(min(before_ns, self.start_ns))

        referenced_clients = self._clients_of_rows() | self.logs.clients() | {timed.client for timed in self._effects}
        for client in self._ended_clients - referenced_clients:
            del self._clients[client], self._servers[client], self._data_sets[client]
        self._ended_clients &= referenced_clients

    def _forget_effects(self, before_ns: int) -> None:
        """Forget the effects that ended before ``before_ns``. Any key may have an expiry from before a capture."""
        unanswered = [timed for timed in self._effects if timed.end_ns == NEVER]
        answered = [timed for timed in self._effects if before_ns <= timed.end_ns < NEVER]
        if len(unanswered) > _MAX_UNANSWERED:  # one effect per protocol covers them all
            clients = {self._data_sets[timed.client].protocol: timed.client for timed in unanswered}
            anything = BroadEffect(Impact.RENUMBERS, ALL_KEYS, all_spaces=True)
            unanswered = [TimedEffect(client, anything, before_ns) for client in clients.values()]
        self._effects = dict.fromkeys(unanswered + answered)

    @uncollected()
    def histories(self, source: Path, *, closed: bool) -> tuple[History, History]:
        """Return the histories of registers and versions. May be called once. ``closed``: all writers are captured."""
        outside = self.client(OUTSIDE, None)
        sorter = self._make_sorter(enough=1 if closed else _SHARED_VALUES)
        began_empty = bool(self._names)  # only the servers of a new cluster have names
        rows = self._registers
        if self._forgotten_ns:  # changes from before are optional, as others that happened then were forgotten
            rows = [_make_optional(row) if row.end_ns < self._forgotten_ns else row for row in rows]
        explainer = self.client(_EXPLAINER, None)
        registers = sorter.sort_values(rows, explainer, began_empty=began_empty)
        versions = sorter.sort_versions(self._versions)
        self.exemptions = sorter.counts

        # Values that no captured client wrote get a write by an invented client.
        closed = closed and not self._forgotten_ns
        self.others = _add_outside_writes(registers, outside, self.start_ns, closed=closed, empty=began_empty)
        _add_outside_writes(versions, outside, self.start_ns, closed=False, empty=True)
        meta = Meta(source=source, format="capture", initial_known=True)
        self.strict_histories = self._withdraw_exemptions(sorter, rows, (outside, explainer), meta, closed=closed)
        return (
            _make_history(registers, self._clients, self._servers, self._hosts, meta),
            _make_history(versions, self._clients, self._servers, self._hosts, meta),
        )

    def _withdraw_exemptions(
        self, sorter: RegisterSorter, rows: list[OperationRow], invented: tuple[int, int], meta: Meta, *, closed: bool
    ) -> StrictHistories | None:
        """Sort the operations again without the requests that name no key. None if that would change nothing.

        ``sorter`` has sorted the ``rows`` with all effects. ``invented`` are the outside client and the explainer.
        """
        unnamed = [timed for timed in self._effects if timed.names_no_key]
        may_renumber = any(timed.effect.impact is Impact.RENUMBERS for timed in unnamed)
        if not unnamed or not (sorter.exempt_keys or may_renumber):
            return None

        outside, explainer = invented
        began_empty = bool(self._names)
        strict = sorter.with_effects([timed for timed in self._effects if not timed.names_no_key])
        exempt_rows = (row for row in rows if row.key in sorter.exempt_keys)
        registers = strict.sort_values(exempt_rows, explainer, began_empty=began_empty)
        versions = strict.sort_versions(self._versions) if may_renumber else []
        others = _add_outside_writes(registers, outside, self.start_ns, closed=closed, empty=began_empty)
        _add_outside_writes(versions, outside, self.start_ns, closed=False, empty=True)
        return StrictHistories(
            _make_history(registers, self._clients, self._servers, self._hosts, meta),
            _make_history(versions, self._clients, self._servers, self._hosts, meta),
            requests=list(map(self._as_operation, unnamed)),
            unwritten=others - self.others if closed else set(),
        )

    def _as_operation(self, timed: TimedEffect) -> Operation:
        """Return the request of an effect as an operation without a key, so that it can be shown next to others."""
        return_ns, outcome = (None, Outcome.INFO) if timed.end_ns == NEVER else (timed.end_ns, Outcome.OK)
        name = timed.request or "a request"
        client = self._clients[timed.client]
        return Operation(client, name, None, None, timed.call_ns, return_ns, outcome, node=self._servers[timed.client])

    def log_history(self, source: Path) -> History:
        """Return the history of logs. May be called once."""
        return self.logs.history(self._clients, self._servers, Meta(source=source, format="capture"))

    def _clients_of_rows(self) -> set[int]:
        return {row.process for row in chain(self._registers, self._versions)}

    def _make_sorter(self, enough: int) -> RegisterSorter:
        """Find out which clients work on the same data, and return a sorter that groups their operations by that.

        Two servers or databases count as one if ``enough`` values were written to one and read from the other.
        """
        clusters: list[Iterable[str]] = [self._names.values(), *self._servers_by_data_set.values()]
        data_sets = join_servers(self._data_sets, chain(self._registers, self._versions), clusters, enough)
        data_sets = join_spaces(data_sets, self._registers, self._versions, self._effects, enough)

        used = {data_sets[client] for client in self._clients_of_rows()}
        self.stores = len({data_set.server for data_set in used})
        self.uncertain_spaces = sum(data_set.is_uncertain for data_set in used) if len(used) > 1 else 0
        return RegisterSorter(data_sets, used, self._effects)
