"""Sorts the observed operations into registers: one for each key of each data set, with a unique name."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from raftmon.driver.histories.readers.memory_limit import check_memory
from raftmon.driver.tools.captures.data_sets import DataSet
from raftmon.driver.tools.captures.effects import FIELD, Impact, OperationRow, TimedEffect
from raftmon.driver.tools.captures.exemptions import ExemptionCounts, KeyExemptions, needs_exemptions
from raftmon.driver.tools.captures.timelines import index_by_key, last_end
from raftmon.monitor.raft.message import text_of


class RegisterSorter:
    """Applies the broad ``effects`` to operations. ``data_sets`` has the data set of each client.

    ``used`` are the data sets with operations. ``counts`` has the exempt results, and ``exempt_keys`` their keys.
    """

    def __init__(self, data_sets: Mapping[int, DataSet], used: set[DataSet], effects: Collection[TimedEffect]) -> None:
        self._data_sets = data_sets
        self._used = used
        self._effects = effects
        self._has_several_servers = len({data_set.server for data_set in used}) > 1
        self._has_several_spaces = len({data_set.space for data_set in used}) > 1
        self._owners: dict[str, tuple[DataSet, str, int]] = {}
        self.counts = ExemptionCounts()
        self.exempt_keys: set[str] = set()

    def with_effects(self, effects: Collection[TimedEffect]) -> RegisterSorter:
        """Return a sorter of the same data sets that applies other effects."""
        return RegisterSorter(self._data_sets, self._used, effects)

    def sort_values(self, rows: Iterable[OperationRow], explainer: int, *, began_empty: bool) -> list[OperationRow]:
        """Return the operations to check, without the results that an uncertain effect may have caused.

        For the arguments see ``KeyExemptions``.
        """
        groups = self._group(rows)
        checked: list[OperationRow] = []
        for data_set, by_key in groups.items():
            timelines = index_by_key(self._effects_on(data_set), by_key)
            # Aliases are other data sets that may be this one. Their writes are uncertain effects here.
            aliases = [
                other_by_key for other, other_by_key in groups.items() if other != data_set and other.may_be(data_set)
            ]
            for key, key_rows in by_key.items():
                foreign = [row for other_by_key in aliases for row in other_by_key.get(key, ())]
                kept: Iterable[OperationRow] = key_rows
                is_uncertain = foreign or key in timelines or (len(key_rows) > 1 and needs_exemptions(key_rows))
                if is_uncertain:
                    exemptions = KeyExemptions(key_rows, timelines.get(key, {}), foreign, began_empty=began_empty)
                    exempt_before = self.counts.exempt
                    kept = list(exemptions.apply(explainer, self.counts))
                    if self.counts.exempt > exempt_before:
                        self.exempt_keys.add(key)
                checked += self._rename(kept, data_set, key)
            check_memory()
        return checked

    def sort_versions(self, rows: Iterable[OperationRow]) -> list[OperationRow]:
        """Return the operations whose versions are checked. A key is a new register after each renumbering.

        A renumbering is a request after which versions may have gone back. Operations during one are left out.
        """
        checked: list[OperationRow] = []
        for data_set, by_key in self._group(rows).items():
            effects = self._effects_on(data_set)
            renumberings = ((impact, timed) for impact, timed in effects if impact is Impact.RENUMBERS)
            timelines = index_by_key(renumberings, by_key)
            for key, key_rows in by_key.items():
                if key not in timelines:
                    checked += self._rename(key_rows, data_set, key)
                    continue
                for row in key_rows:
                    if last_end(timelines[key], row.end_ns, Impact.RENUMBERS) < row.call_ns:
                        generation = sum(
                            timeline.count_begun(row.end_ns) for timeline in timelines[key][Impact.RENUMBERS]
                        )
                        checked += self._rename([row], data_set, key, generation)
        return checked

    def _group(self, rows: Iterable[OperationRow]) -> dict[DataSet, dict[str, list[OperationRow]]]:
        """Group the operations by their client's data set, and then by key."""
        groups: dict[DataSet, dict[str, list[OperationRow]]] = defaultdict(lambda: defaultdict(list))
        of_client = {client: groups[data_set] for client, data_set in self._data_sets.items()}
        for row in rows:
            of_client[row.process][row.key].append(row)
        return {data_set: by_key for data_set, by_key in groups.items() if by_key}

    def _effects_on(self, data_set: DataSet) -> Iterator[tuple[Impact, TimedEffect]]:
        """Yield the effects that may reach a data set, with the impact that they have there."""
        for timed in self._effects:
            impact = timed.effect.impact
            origin = self._data_sets[timed.client]
            if timed.effect.all_spaces:
                origin = DataSet(origin.protocol, origin.server, data_set.space)
            if origin == data_set:
                yield impact, timed
            elif impact is not Impact.LISTS and origin.may_be(data_set):
                # The data set may be another one, so a listing proves nothing, and a removal is only possible.
                yield (Impact.MAY_REMOVE if impact is Impact.REMOVES else impact), timed

    def _rename(
        self, rows: Iterable[OperationRow], data_set: DataSet, key: str, part: int = 0
    ) -> Iterable[OperationRow]:
        """Return the rows with the name that users see, such as ``10.0.0.8:6379: 1/key[field]``."""
        name, *fields = (text_of(piece.encode("latin-1")) for piece in key.split(FIELD))
        if fields:
            name = f"{name}[{fields[0]}]"
        if part:
            name = f"{name}~{part}"
        if data_set.space and (self._has_several_spaces or not data_set.is_uncertain):
            name = f"{data_set.space}/{name}"
        if self._has_several_servers:
            name = f"{data_set.server}: {name}"

        # A key may be spelled like the name of another register.
        owner = (data_set, key, part)
        while self._owners.setdefault(name, owner) != owner:
            name += "'"
        return rows if name == key else [row._replace(key=name) for row in rows]
