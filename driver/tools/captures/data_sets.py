"""Finds out which clients work on the same data.

Two clients certainly do, certainly do not, or may. Only in the first case are their operations checked together. In the
last case, the writes of each are uncertain effects for the other.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from raftmon.driver.tools.captures.effects import (
    CAS,
    EXISTS,
    FAIL,
    OK,
    READ,
    WRITE,
    Impact,
    OperationRow,
    TimedEffect,
)
from raftmon.driver.tools.captures.timelines import Intervals, KeyTimelines, index_by_key, last_end
from raftmon.setup.util.grouping import group_pairs

UNCERTAIN = "?"
"""Begins the name of a space that may be any other one, such as a database that was selected before the capture."""


class DataSet(NamedTuple):
    """The keys that a client reaches. ``space`` is a database, datacenter or account of the server."""

    protocol: str
    server: str
    space: str

    @property
    def is_uncertain(self) -> bool:
        """Whether the space may be any other one."""
        return self.space.startswith(UNCERTAIN)

    def may_be(self, other: DataSet) -> bool:
        """Whether both may hold the same data. Different addresses prove nothing, as a server may have several."""
        return self.protocol == other.protocol and (
            self.space == other.space or self.is_uncertain or other.is_uncertain
        )


def join_servers(
    data_sets: Mapping[int, DataSet], rows: Iterable[OperationRow], clusters: Iterable[Iterable[str]], enough: int
) -> dict[int, DataSet]:
    """Return each client's data set, with one server representing all that have the same data.

    These are the servers of one of ``clusters``, and those between which ``enough`` values have passed.
    """
    representatives = {data_set.server: data_set.server for data_set in data_sets.values()}

    def join(first: str, second: str) -> None:
        kept = representatives[first]
        replaced = representatives[second]
        representatives.update({server: kept for server, current in representatives.items() if current == replaced})

    for cluster in clusters:
        members = [server for server in cluster if server in representatives]
        for member in members[1:]:
            join(members[0], member)

    # A value that was written through one server and read through another suggests that they share their data.
    if len(set(representatives.values())) > 1:
        servers = {
            client: data_set._replace(server=representatives[data_set.server], space="")
            for client, data_set in data_sets.items()
        }
        for (writer, reader), count in Counter(_shared_values(servers, rows)).items():
            if count >= enough:
                join(writer.server, reader.server)
    return {
        client: data_set._replace(server=representatives[data_set.server]) for client, data_set in data_sets.items()
    }


def join_spaces(
    data_sets: dict[int, DataSet],
    registers: Sequence[OperationRow],
    versions: Sequence[OperationRow],
    effects: Iterable[TimedEffect],
    enough: int,
) -> dict[int, DataSet]:
    """Return each client's data set, with an uncertain space replaced by one whose writes it saw ``enough`` times.

    A space is a database or account. It is uncertain if the client selected it before the capture began.
    """
    representatives = {data_set: data_set for data_set in data_sets.values()}
    if len(representatives) < 2 or not any(data_set.is_uncertain for data_set in representatives):
        return data_sets

    # A reader saw a writer if it read one of its versions, or a change that only this writer explains.
    by_key = group_pairs((row.key, row) for row in registers)
    timelines = index_by_key(((timed.effect.impact, timed) for timed in effects), by_key)
    changes = (_witnessed_changes(data_sets, rows, timelines.get(key, {})) for key, rows in by_key.items())

    evidence: Counter[frozenset[DataSet]] = Counter()
    for writer, reader in chain(_shared_values(data_sets, versions), chain.from_iterable(changes)):
        pair = frozenset((representatives[writer], representatives[reader]))
        evidence[pair] += 1
        if len(pair) == 2 and evidence[pair] >= enough:
            # Merge the two. A certain space sorts first, so its name is kept.
            kept, replaced = sorted(pair, key=attrgetter("is_uncertain", "space"))
            if kept.server == replaced.server and kept.may_be(replaced):
                representatives.update(
                    {member: kept for member, current in representatives.items() if current == replaced}
                )
    return {client: representatives[data_set] for client, data_set in data_sets.items()}


def _shared_values(data_sets: Mapping[int, DataSet], rows: Iterable[OperationRow]) -> Iterator[tuple[DataSet, DataSet]]:
    """Yield (writing data set, reading data set) for each value that only one wrote, and another one then read."""
    first_writes: dict[tuple[str, str], dict[DataSet, int]] = defaultdict(dict)
    first_reads: dict[tuple[str, str, DataSet], int] = {}
    for row in rows:
        if row.f in (WRITE, CAS) and row.outcome != FAIL:
            first_writes[row.key, row.value_after].setdefault(data_sets[row.process], row.call_ns)
        elif row.f == READ and row.outcome == OK and row.value is not None:
            first_reads.setdefault((row.key, row.value, data_sets[row.process]), row.end_ns)

    for (key, value, reader), read_ns in first_reads.items():
        writers = first_writes.get((key, value), {})
        if len(writers) == 1:
            [(writer, write_ns)] = writers.items()
            if writer != reader and writer.protocol == reader.protocol and write_ns <= read_ns:
                yield writer, reader


def _witnessed_changes(
    data_sets: Mapping[int, DataSet], rows: Sequence[OperationRow], timelines: KeyTimelines
) -> Iterator[tuple[DataSet, DataSet]]:
    """Yield (writer's, reader's) whenever a key changed between two operations, and only one writer explains that."""
    # For each value: when each data set may have written it.
    writes: dict[str, dict[DataSet, list[tuple[int, int]]]] = defaultdict(dict)
    for row in rows:
        if row.f in (WRITE, CAS) and row.outcome != FAIL:
            writes[row.value_after].setdefault(data_sets[row.process], []).append((row.call_ns, row.latest_ns))

    write_intervals: dict[str, dict[DataSet, Intervals]] = {}
    previous: dict[DataSet, OperationRow] = {}
    for row in rows:
        if row.outcome != OK or row.f == EXISTS:
            continue
        reader = data_sets[row.process]
        before = previous.get(reader)
        previous[reader] = row

        # The reader must find another value than its previous, completed operation left.
        value = row.value_before
        if row.f == WRITE or before is None or before.end_ns >= row.call_ns:
            continue
        if value is None or value == before.value_after:
            continue
        if last_end(timelines, row.end_ns, Impact.UNKNOWN, Impact.RENUMBERS) >= before.call_ns:
            continue  # a request that is not understood may have caused the change

        # Find the data sets that may have written this value between the two operations.
        if value not in write_intervals:
            write_intervals[value] = {writer: Intervals(times) for writer, times in writes[value].items()}
        writers = [
            writer for writer, times in write_intervals[value].items() if times.last_end(row.end_ns) >= before.call_ns
        ]
        if len(writers) == 1:
            yield writers[0], reader
