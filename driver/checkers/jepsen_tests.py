"""Checkers for well-known tests of Jepsen. Each compares responses with one another, key by key."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import dropwhile, pairwise
from typing import Any

import numpy as np

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.formatting import value_text
from raftmon.driver.checkers.jepsen_shapes import is_row, leader_and_term, seen
from raftmon.driver.checkers.value_shapes import LISTS
from raftmon.driver.histories.functions import WRITES
from raftmon.driver.histories.history import History, freeze, is_pair
from raftmon.driver.histories.operation import Operation


class DirtyReads:
    """Checks that no read returns uncommitted data (Jepsen's ``dirty-reads``).

    Operations: ``f="write"``, ``value`` the value of every row; ``f="read"``, ``value`` all rows (Galera, Percona). Or
    ``f="write"``, ``value`` an inserted row; ``f="read"``, ``value`` a row that was found; and at the end, without
    concurrent writes, ``f="strong-read"`` on every node, ``value`` all rows (Crate, Elasticsearch).

    Anomalies: *aborted-read*, *mixed-rows* (harmless: a read returned rows of two transactions); with strong reads also
    *dirty-read* (a row that was read is in none of them), *lost* (an acknowledged row is in none), *nodes-disagree*.
    """

    name = "dirty-reads"

    def check(self, history: History) -> Result:
        """Check every key, which is one table."""
        found = Findings()
        totals = {"writes": 0, "reads": 0, "strong_reads": 0}
        for operations in history.by_key().values():
            writes = [one for one in operations if one.f == "write"]
            reads = [one for one in operations if one.f == "read" and one.ok and one.value is not None]
            strong = [one for one in operations if one.f == "strong-read" and one.ok]
            for name, some in zip(totals, (writes, reads, strong), strict=True):
                totals[name] += len(some)
            tries = _by_value(writes)
            for look in (*reads, *strong):
                shown = _shown(look)
                _aborted(look, shown.keys() & tries.keys(), tries, found)
                if look.f == "read" and isinstance(look.value, list | tuple) and 1 < len(shown) < len(look.value):
                    found.add("mixed-rows", "a read saw rows of two transactions", [look], key=look.key)
            _at_last(writes, reads, strong, found)
        mixed = found.counts.get("mixed-rows", 0)
        return found.result(
            self.name,
            good=f"{totals['reads']} reads, and none saw what was not committed"
            + (f"; {mixed} saw rows of two transactions" if mixed else ""),
            details=totals,
            harmless=("mixed-rows",),
            unknown=None if totals["reads"] else "unknown: nothing was read",
        )


def _by_value(writes: Iterable[Operation]) -> dict[Any, list[Operation]]:
    tries: dict[Any, list[Operation]] = {}
    for one in writes:
        tries.setdefault(freeze(one.value), []).append(one)
    return tries


def _aborted(look: Operation, seen: Iterable[Any], tries: Mapping[Any, list[Operation]], found: Findings) -> None:
    """Report values that a read saw although all their writes certainly failed."""
    for value in seen:
        if all(one.failed for one in tries[value]):
            words = f"a read saw {value_text(tries[value][0].value)}, whose write certainly failed"
            found.add("aborted-read", words, [*tries[value], look], key=look.key)


def _at_last(
    writes: Sequence[Operation], reads: Sequence[Operation], strong: Sequence[Operation], found: Findings
) -> None:
    """Compare the final data of the nodes: strong reads that were called after all writes had ended."""
    quiet_ns = max((one.last_ns for one in writes), default=0)
    last = [look for look in strong if look.call_ns > quiet_ns]
    if not last:
        return
    sets = [set(_shown(look)) for look in last]
    somewhere, everywhere = set.union(*sets), set.intersection(*sets)
    for one in writes:
        if one.ok and freeze(one.value) not in somewhere:
            found.add("lost", f"{value_text(one.value)} was acknowledged, and no node has it at last", [one, last[0]])
    for look in reads:
        if look.end_ns < last[0].call_ns and not somewhere.issuperset(_shown(look)):
            found.add("dirty-read", f"{value_text(look.value)} was read, and no node has it at last", [look, last[0]])
    if somewhere != everywhere:
        found.add("nodes-disagree", f"{len(somewhere - everywhere)} rows are on some nodes at last, not on all", last)


def _shown(look: Operation) -> dict[Any, Any]:
    return {freeze(value): value for value in (look.value if isinstance(look.value, LISTS) else [look.value])}


class LongFork:
    """Finds long forks: reads that saw writes in opposite orders (Jepsen's ``long-fork``).

    Operations: ``txn``, ``read`` or ``write`` with micro-operations as values. ``[["w", key, value]]`` writes one key,
    each key once in the history: a key that was written twice makes the verdict unknown. ``[["r", key, value], …]``
    reads several keys, with null for keys without a value. Parallel snapshot isolation allows long forks. Snapshot
    isolation and all stronger levels forbid them. (Sovran, Power, Aguilera and Li, "Transactional storage for
    geo-replicated systems", SOSP 2011.)

    Anomalies: *long-fork*, *garbage-read* (a value was never written). ``details``: ``reads``, ``keys``.
    """

    name = "long-fork"

    def check(self, history: History) -> Result:
        """Compare the reads of every two keys."""
        found = Findings()
        written: dict[Any, list[Any]] = defaultdict(list)  # values that were or may have been written
        reads: list[tuple[Operation, dict[Any, Any]]] = []
        for operation in history.operations:
            parts = operation.value if isinstance(operation.value, list | tuple) and not operation.failed else ()
            parts = [part for part in parts if isinstance(part, list | tuple) and len(part) == 3]
            for _, key, value in (part for part in parts if part[0] in WRITES):
                written[freeze(key)].append(freeze(value))
            saw = {freeze(key): freeze(value) for f, key, value in parts if operation.ok and f not in WRITES}
            if saw:
                reads.append((operation, saw))
        after: dict[Any, dict[Any, Operation]] = defaultdict(dict)  # a write that a read saw -> one that it missed
        for operation, saw in reads:
            missing = [key for key, value in saw.items() if value is None]
            for key, value in saw.items():
                if value is not None:
                    after[key].update((other, operation) for other in missing if other not in after[key])
                if value is not None and value not in written.get(key, ()):
                    words = f"a read saw {value_text(key)} as {value_text(value)}, which was never written"
                    found.add("garbage-read", words, [operation], key=key)
        twice = next((value_text(key) for key, values in written.items() if len(values) > 1), None)
        ring = next(filter(None, (_ring(after, start) for start in after)), None) if twice is None else None
        if ring:  # no order explains the reads
            steps = [(*pair, after[pair[0]][pair[1]]) for pair in zip(ring, [*ring[1:], ring[0]], strict=True)]
            words = "; ".join(
                f"a read saw the write of {value_text(a)} and not that of {value_text(b)}" for a, b, _ in steps
            )
            involved = {id(one): one for _, _, one in steps}.values()
            found.add("long-fork", f"{words}: the writes were in no one order", involved, key=ring[0])
        unknown = None if reads else "unknown: nothing was read"
        return found.result(
            self.name,
            good=f"valid: {len(reads)} reads of {len(written)} keys saw all writes in one order",
            details={"reads": len(reads), "keys": len(written)},
            unknown=f"unknown: {twice} was written twice" if twice else unknown,
        )


def _ring(after: dict[Any, dict[Any, Operation]], start: Any) -> list[Any]:
    """Return the shortest cycle through ``start``, which is its first element. Empty if there is none."""
    paths, seen = deque([[start]]), {start}
    while paths:
        path = paths.popleft()
        for following in after.get(path[-1], ()):
            if following == start:
                return path
            if following not in seen:
                seen.add(following)
                paths.append([*path, following])
    return []


class AdyaG2:
    """Finds Adya's G2 by inserts that exclude each other (Jepsen's ``adya``): write skew without a common key.

    Operations: ``f="insert"``, ``key``, ``value`` ``[a, null]`` or ``[null, b]``: a transaction inserted row ``a`` in
    one table, or ``b`` in another, after it had found no row of that key in either table. If transactions are
    serializable, at most one insert per key can succeed.
    """

    name = "adya-g2"

    def check(self, history: History) -> Result:
        """Count the successful inserts of each key."""
        found = Findings()
        keys: dict[object, tuple[object, list[Operation]]] = {}
        for one in history.operations:
            key, value = one.key, one.value
            if key is None and is_pair(value) and isinstance(value[1], list | tuple):
                key = value[0]  # jepsen.independent wraps every value in such a pair
            done = keys.setdefault(freeze(key), (key, []))[1]
            if one.f == "insert" and one.ok:
                done.append(one)
        for key, done in keys.values():
            if len(done) > 1:
                words = f"{len(done)} transactions inserted a row of key {value_text(key)}, and each had seen none"
                found.add("G2", words, done, key=key)
        inserted = sum(bool(done) for _, done in keys.values())
        return found.result(
            self.name,
            good=f"of {inserted} keys that got a row none got two: no G2",
            details={"keys": len(keys), "inserted": inserted},
            unknown=None if inserted else "unknown: no insert succeeded",
        )


class CausalReverse:
    """Finds writes that are seen without earlier ones (Jepsen's ``causal-reverse``, CockroachDB's ``comments``).

    Operations: ``f="write"``, ``value`` an inserted row, each once; ``f="read"``, ``value`` all rows that were found. A
    read that sees a row must see every row whose write had been acknowledged before the first row's write was called.
    Strict serializability requires this, serializability alone does not.
    """

    name = "causal-reverse"

    def check(self, history: History) -> Result:
        """Check every key separately."""
        found = Findings()
        writes = reads = 0
        for operations in history.by_key().values():
            written = [one for one in operations if one.f == "write"]
            looks = [one for one in operations if one.f == "read" and one.ok and isinstance(one.value, LISTS)]
            writes, reads = writes + len(written), reads + len(looks)
            tries, done = _by_value(written), sorted((one for one in written if one.ok), key=lambda one: one.end_ns)
            for look in looks:
                seen = set(map(freeze, look.value))
                _aborted(look, seen & tries.keys(), tries, found)
                possible = ([one for one in tries[value] if not one.failed] for value in seen & tries.keys())
                first = [min(some, key=lambda one: one.call_ns) for some in possible if some]
                latest = max(
                    first, key=lambda one: one.call_ns, default=None
                )  # the last that was called, of those seen
                before = done[: bisect_left(done, latest.call_ns, key=lambda one: one.end_ns)] if latest else []
                missing = next((one for one in before if freeze(one.value) not in seen), None)
                if latest is not None and missing is not None:
                    words = (
                        f"a read saw {value_text(latest.value)} and not {value_text(missing.value)}, which had been "
                        "acknowledged before the write of the other was called"
                    )
                    found.add("causal-reverse", words, [missing, latest, look], key=look.key)
        return found.result(
            self.name,
            good=f"{reads} reads of {writes} writes, and each saw all that had been acknowledged before what it saw",
            details={"writes": writes, "reads": reads},
            unknown=None if reads and writes else "unknown: nothing was written, or nothing read",
        )


class Sequential:
    """Finds keys that are not seen in the order of their insertion (Jepsen's ``sequential``).

    Operations: ``f="write"``, ``value`` a name under which one client inserted several subkeys, one after the other,
    each in its own transaction; ``f="read"``, ``value`` ``[name, [subkey or null, …]]``, the last inserted one first.
    If one is found, all that are read after it must be found too, because they were inserted before it.
    """

    name = "sequential"

    def check(self, history: History) -> Result:
        """Check every read separately."""
        found = Findings()
        reads = [
            one for one in history.operations if one.f == "read" and one.ok and isinstance(one.value, list | tuple)
        ]
        partial = 0
        for one in reads:
            nested = len(one.value) == 2 and isinstance(one.value[1], list | tuple)
            subkeys = list(one.value[1] if nested else one.value)
            partial += None in subkeys
            seen = list(dropwhile(lambda subkey: subkey is None, subkeys))
            missing = seen.index(None) if None in seen else 0
            number = str(seen[0]).rpartition("_")[2] if missing else ""  # ``4_2`` has index 2 within its key
            if missing and not (
                number.isdecimal() and int(number) < missing
            ):  # else there is no subkey before the first
                words = f"a read saw {seen[missing - 1]!r}, and then not the one that was inserted before it"
                found.add("later-without-earlier", words, [one], key=one.key)
        return found.result(
            self.name,
            good=f"{len(reads)} reads, and none saw a later subkey without the earlier ones",
            details={"reads": len(reads), "partial": partial},
            unknown=None if reads else "unknown: nothing was read",
        )


class OneLeader:
    """Checks by clients' results that a term has one leader: Raft's election safety (Ongaro and Ousterhout, 2014).

    Operations: ``f="inspect"`` (or ``leader``, ``lead``), ``value`` ``[leader, term]`` as in JGroups' tests, a map with
    ``leader`` and ``term``, or only the term if ``node`` reports itself as the leader. A null leader is ignored.
    ``key`` is the Raft group, if there are several.
    """

    name = "one-leader-a-term"

    def check(self, history: History) -> Result:
        """Compare every response with the first one of its group and term."""
        found = Findings()
        first: dict[tuple[Any, int], tuple[Any, Operation]] = {}
        told = [(one, leader_and_term(one.value, one.node)) for one in history.operations if one.ok]
        answers = [(one, *pair) for one, pair in told if pair is not None and pair[0] is not None]
        for one, leader, term in answers:
            before, operation = first.setdefault((freeze(one.key), term), (leader, one))
            if freeze(before) != freeze(leader):
                words = f"term {term} had two leaders: {value_text(before)} and {value_text(leader)}"
                found.add("two-leaders", words, [operation, one], key=one.key, term=term)
        return found.result(
            self.name,
            good=f"{len(answers)} answers of {len(first)} terms, and each term had one leader",
            details={"terms": len(first), "answers": len(answers)},
            unknown=None if answers else "unknown: no operation named the leader",
        )


class UniqueIds:
    """Checks that no two requests get the same identifier (Maelstrom's and Jepsen's ``unique-ids``).

    Operations: ``f="generate"``, ``value`` the identifier. Those without a response are ignored.
    """

    name = "unique-ids"

    def check(self, history: History) -> Result:
        """Compare every acknowledged identifier with all earlier ones."""
        found = Findings()
        first: dict[object, Operation] = {}
        generated = [one for one in history.operations if one.f == "generate" and one.ok]
        for one in generated:
            before = first.setdefault(freeze(one.value), one)
            if before is not one:
                found.add("duplicate", f"{one.value!r} was generated twice", [before, one])
        return found.result(
            self.name,
            good=f"{len(generated)} identifiers, no two alike",
            details={"generated": len(generated)},
            unknown=None if generated else "no identifier was generated",
        )


Look = tuple[Operation, Any, dict[Any, Any]]
"""An operation, its timestamp, and the numbers of the registers that it saw."""


class Monotonic:
    """Checks registers that only grow, and must not be seen to shrink (Jepsen's ``monotonic`` tests).

    Operations: ``inc``, ``read`` and ``read-at``, whose values contain the numbers of registers (Dgraph, TiDB, Fauna:
    the forms are in ``shapes_of_tests.moved``); or ``add``, ``value`` a row ``{"val": …, "sts": timestamp, …}`` whose
    ``val`` is higher than all that its transaction saw, and ``read``, ``value`` all rows in the order of their
    timestamps (CockroachDB).

    Anomalies: *shrank* (a process saw a lower number than before), *timestamp-order* (a lower number at a later
    timestamp), *no-order* (no order in which each register grows explains the reads of several registers); for rows
    also *duplicate*, *lost* and *aborted-read*.
    """

    name = "monotonic"

    def check(self, history: History) -> Result:
        """Check every key separately."""
        found = Findings()
        reads = 0
        for operations in history.by_key().values():
            done = [one for one in operations if one.ok and one.value is not None]
            looks = [(one, *values) for one in done if (values := seen(one)) is not None]
            _of_processes(looks, found)
            _by_timestamp(looks, found)
            _together(looks, found)
            tables = [one for one in done if one.f == "read" and isinstance(one.value, list | tuple)]
            tables = [one for one in tables if all(map(is_row, one.value))]
            if tables and any(one.f == "add" for one in operations):
                _rows(operations, tables[-1], found)
            reads += len(looks) + len(tables)
        return found.result(
            self.name,
            good=f"{reads} reads, and what they saw only grew",
            details={"reads": reads},
            unknown=None if reads else "unknown: nothing was read",
        )


def _of_processes(looks: Iterable[Look], found: Findings) -> None:
    """Check that the numbers and timestamps seen by a process never decrease."""
    last: dict[Any, tuple[Any, Operation]] = {}
    for one, time, held in looks:
        seen = {**held, ("timestamp",): time} if time is not None and one.f != "read-at" else held
        for register, number in seen.items():
            before, earlier = last.get((one.process, register), (number, one))
            if _less(number, before):
                what = "timestamp" if register == ("timestamp",) else _named(register, one)
                words = f"process {one.process} saw {what} {value_text(number)} after {value_text(before)}"
                found.add("shrank", words, [earlier, one], key=one.key)
            last[one.process, register] = (number, one)


def _by_timestamp(looks: Sequence[Look], found: Findings) -> None:
    """Check that the numbers of each register grow with the timestamps at which they were read."""
    placed = [look for look in looks if look[1] is not None and (look[0].f != "read" or None not in look[2])]
    try:
        placed.sort(key=lambda look: look[1])
    except TypeError:  # numbers and strings
        return
    highest: dict[Any, tuple[Any, Any, Operation]] = {}
    for one, time, held in placed:
        for register, number in held.items():
            before, then, earlier = highest.get(register, (number, time, one))
            if _less(number, before) and then != time:
                words = f"{_named(register, one)} was {value_text(before)} at {value_text(then)}"
                words += f", and {value_text(number)} at {value_text(time)}"
                found.add("timestamp-order", words, [earlier, one], key=one.key)
            if register not in highest or _less(before, number):
                highest[register] = (number, time, one)


def _together(looks: Sequence[Look], found: Findings) -> None:
    """Check that reads of several registers have an order in which each register grows.

    Their graph then has no cycle. It has a vertex between each number of a register and the next higher one, with edges
    from all reads of the lower number and to all reads of the higher one.
    """
    several = [look for look in looks if len(look[2]) > 1]
    if not several:
        return
    from raftmon.driver.checkers.elle.graph import strong_labels  # scipy is imported only when needed

    edges: list[tuple[int, int]] = []
    vertices = len(several)
    for register in {register for _, _, held in several for register in held}:
        numbers = sorted({held[register] for _, _, held in several if register in held})
        rank = {number: place for place, number in enumerate(numbers)}
        for place, (_, _, held) in enumerate(several):
            if register in held:
                number = rank[held[register]]
                edges += [(place, vertices + number)] if number + 1 < len(numbers) else []
                edges += [(vertices + number - 1, place)] if number else []
        vertices += len(numbers)
    source, target = np.array(edges, np.int64).reshape(-1, 2).T
    groups: dict[int, list[Operation]] = {}
    for (one, _, _), label in zip(several, strong_labels(vertices, source, target).tolist(), strict=False):
        groups.setdefault(label, []).append(one)
    for ring in groups.values():
        if len(ring) > 1:
            words = f"{len(ring)} reads of several registers are in no one order in which each register grows"
            found.add("no-order", words, ring[:20], key=ring[0].key)


def _rows(operations: Sequence[Operation], last: Operation, found: Findings) -> None:
    """Check the last read: ``val`` grows with the timestamps of the rows, and no acknowledged row is lost."""
    for one, two in pairwise(last.value):
        if _less(two["sts"], one["sts"]) or not _less(one["val"], two["val"]):
            words = f"the row {value_text(two['val'])} came after {value_text(one['val'])} by its timestamp"
            found.add("duplicate" if one["val"] == two["val"] else "timestamp-order", words, [last], key=last.key)
    there = {row["val"] for row in last.value}
    for add in (one for one in operations if one.f == "add" and is_row(one.value)):
        row = f"the row {value_text(add.value['val'])}"
        if add.ok and add.value["val"] not in there and add.end_ns < last.call_ns:
            found.add("lost", f"{row} was acknowledged, and the last read lacks it", [add, last])
        elif add.failed and add.value["val"] in there:
            found.add("aborted-read", f"{row} is there, and its add certainly failed", [add, last])


def _less(one: Any, two: Any) -> bool:
    try:
        return bool(one < two)
    except TypeError:
        return False


def _named(register: Any, one: Operation) -> str:
    name = one.key if register is None else register
    return "the register" if name is None else value_text(name)
