"""Checkers for well-known tests of Jepsen. Each compares responses with one another, key by key."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import dropwhile, pairwise
from typing import Any, NamedTuple

import numpy as np

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.formatting import value_text
from raftmon.driver.checkers.jepsen_shapes import is_row, leader_and_term, seen
from raftmon.driver.checkers.value_shapes import LISTS
from raftmon.driver.histories.functions import WRITES
from raftmon.driver.histories.history import History, freeze, is_pair
from raftmon.driver.histories.operation import Operation
from raftmon.driver.quantities import counted
from raftmon.setup.util.grouping import group_pairs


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
        """Check that no read saw a failed write, and that the nodes' final rows agree. Each key is one table."""
        findings = Findings()
        totals = {"writes": 0, "reads": 0, "strong_reads": 0}
        for operations in history.by_key().values():
            writes = [operation for operation in operations if operation.f == "write"]
            reads = [
                operation
                for operation in operations
                if operation.f == "read" and operation.ok and operation.value is not None
            ]
            strong = [operation for operation in operations if operation.f == "strong-read" and operation.ok]
            totals["writes"] += len(writes)
            totals["reads"] += len(reads)
            totals["strong_reads"] += len(strong)

            attempts = _by_value(writes)
            for read in (*reads, *strong):
                distinct_values = _rows_read(read)
                _report_aborted_reads(read, distinct_values.keys() & attempts.keys(), attempts, findings)
                # Repeated values show that each write sets all rows, so several values mean several writes.
                if (
                    read.f == "read"
                    and isinstance(read.value, list | tuple)
                    and 1 < len(distinct_values) < len(read.value)
                ):
                    findings.add("mixed-rows", "a read saw rows of two transactions", [read], key=read.key)
            _check_final_reads(writes, reads, strong, findings)

        mixed = findings.counts.get("mixed-rows", 0)
        return findings.result(
            self.name,
            good=f"{totals['reads']:,} reads, and none saw what was not committed"
            + (f"; {mixed} saw rows of two transactions" if mixed else ""),
            details=totals,
            harmless=("mixed-rows",),
            unknown=None if totals["reads"] else "unknown: nothing was read",
        )


def _by_value(writes: Iterable[Operation]) -> dict[Any, list[Operation]]:
    return group_pairs((freeze(write.value), write) for write in writes)


def _report_aborted_reads(
    read: Operation, seen: Iterable[Any], attempts: Mapping[Any, list[Operation]], findings: Findings
) -> None:
    """Report values that a read saw although all their writes certainly failed."""
    for value in seen:
        if all(write.failed for write in attempts[value]):
            sentence = f"a read saw {value_text(attempts[value][0].value)}, whose write certainly failed"
            findings.add("aborted-read", sentence, [*attempts[value], read], key=read.key)


def _check_final_reads(
    writes: Sequence[Operation], reads: Sequence[Operation], strong: Sequence[Operation], findings: Findings
) -> None:
    """Compare the final data of the nodes: strong reads that were called after all writes had ended."""
    quiet_ns = max((write.last_ns for write in writes), default=0)
    final_reads = [read for read in strong if read.call_ns > quiet_ns]
    if not final_reads:
        return

    sets = [set(_rows_read(read)) for read in final_reads]
    somewhere = set.union(*sets)
    everywhere = set.intersection(*sets)
    for write in writes:
        if write.ok and freeze(write.value) not in somewhere:
            findings.add(
                "lost",
                f"{value_text(write.value)} was acknowledged, and no node has it at the end",
                [write, final_reads[0]],
            )
    for read in reads:
        if read.end_ns < final_reads[0].call_ns and not somewhere.issuperset(_rows_read(read)):
            findings.add(
                "dirty-read",
                f"{value_text(read.value)} was read, and no node has it at the end",
                [read, final_reads[0]],
            )
    if somewhere != everywhere:
        findings.add(
            "nodes-disagree",
            f"{len(somewhere - everywhere):,} rows are on some nodes at the end, not on all",
            final_reads,
        )


def _rows_read(read: Operation) -> dict[Any, Any]:
    return {freeze(value): value for value in (read.value if isinstance(read.value, LISTS) else [read.value])}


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
        """Check that no reads saw writes in opposite orders, and that every value read was written."""
        findings = Findings()
        written, reads = _collect_micro_operations(history)
        for operation, saw in reads:
            for key, value in saw.items():
                if value is not None and value not in written.get(key, ()):
                    sentence = f"a read saw {value_text(key)} as {value_text(value)}, which was never written"
                    findings.add("garbage-read", sentence, [operation], key=key)

        rewritten_key = next((value_text(key) for key, values in written.items() if len(values) > 1), None)
        if rewritten_key is None:
            _report_long_fork(_order_writes_by_reads(reads), findings)

        unknown = None if reads else "unknown: nothing was read"
        return findings.result(
            self.name,
            good=f"valid: {len(reads):,} reads of {counted(len(written), 'key')} saw all writes in one order",
            details={"reads": len(reads), "keys": len(written)},
            unknown=f"unknown: {rewritten_key} was written twice" if rewritten_key else unknown,
        )


def _collect_micro_operations(history: History) -> tuple[dict[Any, list[Any]], list[tuple[Operation, dict[Any, Any]]]]:
    """Return the values that may have been written to each key, and each successful read with its ``{key: value}``."""
    written: dict[Any, list[Any]] = defaultdict(list)
    reads = []
    for operation in history.operations:
        if operation.failed or not isinstance(operation.value, list | tuple):
            continue
        parts = [part for part in operation.value if isinstance(part, list | tuple) and len(part) == 3]
        saw = {}
        for f, key, value in parts:
            if f in WRITES:
                written[freeze(key)].append(freeze(value))
            elif operation.ok:
                saw[freeze(key)] = freeze(value)
        if saw:
            reads.append((operation, saw))
    return written, reads


def _order_writes_by_reads(reads: list[tuple[Operation, dict[Any, Any]]]) -> dict[Any, dict[Any, Operation]]:
    """Return a graph of keys. ``graph[a][b]`` is a read that saw a and missed b, so a was written before b."""
    graph: dict[Any, dict[Any, Operation]] = {}
    for read, saw in reads:
        missed_keys = [key for key, value in saw.items() if value is None]
        for key, value in saw.items():
            if value is not None:
                later_keys = graph.setdefault(key, {})
                for missed in missed_keys:
                    later_keys.setdefault(missed, read)
    return graph


def _report_long_fork(graph: dict[Any, dict[Any, Operation]], findings: Findings) -> None:
    """Report the first cycle in the order of writes. ``graph[a][b]`` is a read that saw the key a, and missed b."""
    for start in graph:
        cycle = _find_cycle(graph, start)
        if cycle:
            steps = list(pairwise([*cycle, start]))
            sentence = "; ".join(
                f"a read saw the write of {value_text(a)} and not that of {value_text(b)}" for a, b in steps
            )
            distinct_reads = {id(graph[a][b]): graph[a][b] for a, b in steps}.values()
            findings.add("long-fork", f"{sentence}: the writes have no single order", distinct_reads, key=start)
            return


def _find_cycle(successors: dict[Any, dict[Any, Operation]], start: Any) -> list[Any]:
    """Return the shortest cycle through ``start``, which is its first element. Empty if there is none."""
    paths = deque([[start]])
    seen = {start}
    while paths:
        path = paths.popleft()
        for following in successors.get(path[-1], ()):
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
        """Report each key with more than one successful insert. Each insert requires that there was none before."""
        findings = Findings()
        keys: dict[object, tuple[object, list[Operation]]] = {}
        for operation in history.operations:
            key = operation.key
            value = operation.value
            if key is None and is_pair(value) and isinstance(value[1], list | tuple):
                key = value[0]  # jepsen.independent wraps every value in such a pair
            _, inserts = keys.setdefault(freeze(key), (key, []))
            if operation.f == "insert" and operation.ok:
                inserts.append(operation)

        for key, inserts in keys.values():
            if len(inserts) > 1:
                sentence = (
                    f"{len(inserts):,} transactions inserted a row of key {value_text(key)}, and each had seen none"
                )
                findings.add("G2", sentence, inserts, key=key)

        inserted = sum(bool(inserts) for _, inserts in keys.values())
        return findings.result(
            self.name,
            good=f"of {counted(inserted, 'key')} that got a row none got two: no G2",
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
        """Check that a read that sees a write also sees all writes that were acknowledged before that one began."""
        findings = Findings()
        writes = reads = 0
        for operations in history.by_key().values():
            written = [operation for operation in operations if operation.f == "write"]
            responses = [
                operation
                for operation in operations
                if operation.f == "read" and operation.ok and isinstance(operation.value, LISTS)
            ]
            writes = writes + len(written)
            reads = reads + len(responses)

            attempts = _by_value(written)
            acknowledged = sorted(
                (operation for operation in written if operation.ok), key=lambda operation: operation.end_ns
            )
            for read in responses:
                seen = set(map(freeze, read.value))
                _report_aborted_reads(read, seen & attempts.keys(), attempts, findings)
                latest = _latest_write(seen & attempts.keys(), attempts)
                if latest is None:
                    continue

                earlier_count = bisect_left(acknowledged, latest.call_ns, key=lambda write: write.end_ns)
                missing = next(
                    (write for write in acknowledged[:earlier_count] if freeze(write.value) not in seen), None
                )
                if missing is not None:
                    sentence = (
                        f"a read saw {value_text(latest.value)} and not {value_text(missing.value)}, which had been "
                        "acknowledged before the write of the other was called"
                    )
                    findings.add("causal-reverse", sentence, [missing, latest, read], key=read.key)

        return findings.result(
            self.name,
            good=f"{reads:,} reads of {writes:,} writes, "
            "and each saw all that had been acknowledged before what it saw",
            details={"writes": writes, "reads": reads},
            unknown=None if reads and writes else "unknown: nothing was written, or nothing read",
        )


def _latest_write(values: Iterable[Any], attempts: Mapping[Any, list[Operation]]) -> Operation | None:
    """Return the write of these values that began last. Of a value's attempts, the first that did not fail counts."""
    writes = []
    for value in values:
        possible = [attempt for attempt in attempts[value] if not attempt.failed]
        if possible:
            writes.append(min(possible, key=lambda write: write.call_ns))
    return max(writes, key=lambda write: write.call_ns, default=None)


class Sequential:
    """Finds keys that are not seen in the order of their insertion (Jepsen's ``sequential``).

    Operations: ``f="write"``, ``value`` a name under which one client inserted several subkeys, one after the other,
    each in its own transaction; ``f="read"``, ``value`` ``[name, [subkey or null, …]]``, the last inserted one first.
    If one is found, all that are read after it must be found too, because they were inserted before it.
    """

    name = "sequential"

    def check(self, history: History) -> Result:
        """Check that no read found a subkey and then missed an older one. Reads list subkeys from newest to oldest."""
        findings = Findings()
        reads = [
            read for read in history.operations if read.f == "read" and read.ok and isinstance(read.value, list | tuple)
        ]
        partial = 0
        for read in reads:
            nested = len(read.value) == 2 and isinstance(read.value[1], list | tuple)
            subkeys = list(read.value[1] if nested else read.value)
            partial += None in subkeys
            seen = list(dropwhile(lambda subkey: subkey is None, subkeys))
            if None not in seen:
                continue

            # A subkey such as 4_2 has only two older ones, so a gap behind those is harmless.
            missing = seen.index(None)
            older_count = str(seen[0]).rpartition("_")[2]
            is_behind_oldest = older_count.isdecimal() and int(older_count) < missing
            if not is_behind_oldest:
                sentence = f"a read saw {seen[missing - 1]!r}, and then not the one that was inserted before it"
                findings.add("later-without-earlier", sentence, [read], key=read.key)

        return findings.result(
            self.name,
            good=f"{len(reads):,} reads, and none saw a later subkey without the earlier ones",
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
        findings = Findings()
        first: dict[tuple[Any, int], tuple[Any, Operation]] = {}
        answers = 0
        for operation in history.operations:
            report = leader_and_term(operation.value, operation.node) if operation.ok else None
            if report is None:
                continue
            leader, term = report
            if leader is None:
                continue

            answers += 1
            first_leader, earlier = first.setdefault((freeze(operation.key), term), (leader, operation))
            if freeze(first_leader) != freeze(leader):
                sentence = f"term {term} had two leaders: {value_text(first_leader)} and {value_text(leader)}"
                findings.add("two-leaders", sentence, [earlier, operation], key=operation.key, term=term)

        return findings.result(
            self.name,
            good=f"{answers:,} answers of {len(first):,} terms, and each term had one leader",
            details={"terms": len(first), "answers": answers},
            unknown=None if answers else "unknown: no operation named the leader",
        )


class UniqueIds:
    """Checks that no two requests get the same identifier (Maelstrom's and Jepsen's ``unique-ids``).

    Operations: ``f="generate"``, ``value`` the identifier. Those without a response are ignored.
    """

    name = "unique-ids"

    def check(self, history: History) -> Result:
        """Compare every acknowledged identifier with all earlier ones."""
        findings = Findings()
        first: dict[object, Operation] = {}
        generated = [operation for operation in history.operations if operation.f == "generate" and operation.ok]
        for operation in generated:
            before = first.setdefault(freeze(operation.value), operation)
            if before is not operation:
                findings.add("duplicate", f"{operation.value!r} was generated twice", [before, operation])
        return findings.result(
            self.name,
            good=f"{len(generated):,} identifiers, no two alike",
            details={"generated": len(generated)},
            unknown=None if generated else "no identifier was generated",
        )


class MonotonicRead(NamedTuple):
    """An operation, its timestamp or None, and the numbers that it saw by register (None: the only one)."""

    operation: Operation
    timestamp: Any
    numbers: dict[Any, Any]


_TIMESTAMP = ("timestamp",)


class Monotonic:
    """Checks registers that only grow, and must not be seen to shrink (Jepsen's ``monotonic`` tests).

    Operations: ``inc``, ``read`` and ``read-at``, whose values contain the numbers of registers (Dgraph, TiDB, Fauna:
    see ``jepsen_shapes.parse_numbers``); or ``add``, ``value`` a row ``{"val": …, "sts": timestamp, …}`` whose
    ``val`` is higher than all that its transaction saw, and ``read``, ``value`` all rows in the order of their
    timestamps (CockroachDB).

    Anomalies: *shrank* (a process saw a lower number than before), *timestamp-order* (a lower number at a later
    timestamp), *no-order* (no order in which each register grows explains the reads of several registers); for rows
    also *duplicate*, *lost* and *aborted-read*.
    """

    name = "monotonic"

    def check(self, history: History) -> Result:
        """Check for each key that numbers only grow: within a process, by timestamp, and across registers."""
        findings = Findings()
        reads = 0
        for operations in history.by_key().values():
            done = [operation for operation in operations if operation.ok and operation.value is not None]
            observations = [MonotonicRead(operation, *values) for operation in done if (values := seen(operation))]
            _check_process_order(observations, findings)
            _check_timestamp_order(observations, findings)
            _check_joint_order(observations, findings)

            # In CockroachDB's variant, reads return a table of rows.
            tables = [
                operation for operation in done if operation.f == "read" and isinstance(operation.value, list | tuple)
            ]
            tables = [operation for operation in tables if all(map(is_row, operation.value))]
            if tables and any(operation.f == "add" for operation in operations):
                _check_final_table(operations, tables[-1], findings)
            reads += len(observations) + len(tables)

        return findings.result(
            self.name,
            good=f"{reads:,} reads, and what they saw only grew",
            details={"reads": reads},
            unknown=None if reads else "unknown: nothing was read",
        )


def _check_process_order(observations: Iterable[MonotonicRead], findings: Findings) -> None:
    """Check that the numbers and timestamps seen by a process never decrease."""
    last: dict[Any, tuple[Any, Operation]] = {}
    for operation, time, numbers in observations:
        # The timestamp is checked like one more register, except in reads of the past.
        seen = {**numbers, _TIMESTAMP: time} if time is not None and operation.f != "read-at" else numbers
        for register, number in seen.items():
            before, earlier = last.get((operation.process, register), (number, operation))
            if _less(number, before):
                subject = "timestamp" if register == _TIMESTAMP else _register_name(register, operation)
                sentence = f"process {operation.process} saw {subject} {value_text(number)} after {value_text(before)}"
                findings.add("shrank", sentence, [earlier, operation], key=operation.key)
            last[operation.process, register] = (number, operation)


def _check_timestamp_order(observations: Sequence[MonotonicRead], findings: Findings) -> None:
    """Check that the numbers of each register grow with the timestamps at which they were read."""
    timestamped = []
    for observation in observations:
        is_read_of_single_register = observation.operation.f == "read" and None in observation.numbers
        if observation.timestamp is not None and not is_read_of_single_register:
            timestamped.append(observation)
    try:
        timestamped.sort(key=lambda observation: observation.timestamp)
    except TypeError:  # the timestamps are both numbers and strings
        return

    highest: dict[Any, tuple[Any, Any, Operation]] = {}
    for operation, time, numbers in timestamped:
        for register, number in numbers.items():
            before, earlier_time, earlier = highest.get(register, (number, time, operation))
            if _less(number, before) and earlier_time != time:
                sentence = (
                    f"{_register_name(register, operation)} was {value_text(before)} at {value_text(earlier_time)}"
                )
                sentence += f", and {value_text(number)} at {value_text(time)}"
                findings.add("timestamp-order", sentence, [earlier, operation], key=operation.key)
            if register not in highest or _less(before, number):
                highest[register] = (number, time, operation)


def _build_read_graph(reads: Sequence[MonotonicRead]) -> tuple[int, list[tuple[int, int]]]:
    """Return the number of vertices and the edges of a graph in which reads of lower numbers lead to higher ones.

    The reads are the first vertices. To save edges, each step of a register from one number to the next is a vertex,
    too: reads of the lower number lead to it, and it leads to reads of the higher number.
    """
    edges: list[tuple[int, int]] = []
    vertices = len(reads)
    for register in {register for read in reads for register in read.numbers}:
        numbers = sorted({read.numbers[register] for read in reads if register in read.numbers})
        rank_of = {number: rank for rank, number in enumerate(numbers)}
        for position, read in enumerate(reads):
            if register not in read.numbers:
                continue
            rank = rank_of[read.numbers[register]]
            next_step = vertices + rank
            if rank + 1 < len(numbers):
                edges.append((position, next_step))
            if rank > 0:
                edges.append((next_step - 1, position))
        vertices += len(numbers)
    return vertices, edges


def _check_joint_order(observations: Sequence[MonotonicRead], findings: Findings) -> None:
    """Check that reads of several registers have an order in which each register grows.

    They have none if their graph has a cycle, that is, a strongly connected component with several reads.
    """
    joint_reads = [observation for observation in observations if len(observation.numbers) > 1]
    if not joint_reads:
        return
    from raftmon.driver.checkers.elle.graph import strong_labels  # scipy is imported only when needed

    vertices, edges = _build_read_graph(joint_reads)
    source, target = np.array(edges, np.int64).reshape(-1, 2).T
    groups: dict[int, list[Operation]] = {}
    for (operation, _, _), label in zip(joint_reads, strong_labels(vertices, source, target).tolist(), strict=False):
        groups.setdefault(label, []).append(operation)
    for component in groups.values():
        if len(component) > 1:
            sentence = (
                f"{len(component):,} reads of several registers have no single order in which each register grows"
            )
            findings.add("no-order", sentence, component[:20], key=component[0].key)


def _check_final_table(operations: Sequence[Operation], final_read: Operation, findings: Findings) -> None:
    """Check the last read: ``val`` grows with the rows' timestamps (``sts``), and no acknowledged row is lost."""
    for earlier, later in pairwise(final_read.value):
        if _less(later["sts"], earlier["sts"]) or not _less(earlier["val"], later["val"]):
            sentence = f"the row {value_text(later['val'])} came after {value_text(earlier['val'])} by its timestamp"
            findings.add(
                "duplicate" if earlier["val"] == later["val"] else "timestamp-order",
                sentence,
                [final_read],
                key=final_read.key,
            )

    present = {row["val"] for row in final_read.value}
    for add in (operation for operation in operations if operation.f == "add" and is_row(operation.value)):
        row = f"the row {value_text(add.value['val'])}"
        if add.ok and add.value["val"] not in present and add.end_ns < final_read.call_ns:
            findings.add("lost", f"{row} was acknowledged, and the last read lacks it", [add, final_read])
        elif add.failed and add.value["val"] in present:
            findings.add("aborted-read", f"{row} is there, and its add certainly failed", [add, final_read])


def _less(left: Any, right: Any) -> bool:
    try:
        return bool(left < right)
    except TypeError:
        return False


def _register_name(register: Any, operation: Operation) -> str:
    name = operation.key if register is None else register
    return "the register" if name is None else value_text(name)
