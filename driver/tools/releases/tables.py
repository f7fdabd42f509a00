"""Releases in order and by line, the atlas's tables as plain data, and the releases in which a bug began and ended.

A fix is released in 2.12.6 and in 2.14.0, so each line of releases has an answer of its own.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from raftmon.driver.scenarios.scenario import Scenario
from raftmon.setup.binaries.recipes import NEWEST
from raftmon.setup.binaries.release_numbers import has_fix, line_of
from raftmon.setup.binaries.releases import RELEASES, ordered
from raftmon.setup.binaries.servers import available, own_versions, releases
from raftmon.setup.errors import InputError, RaftmonError

_FINAL = re.compile(r"\d+(\.\d+)+")


def known_releases(system: str, named: Sequence[str] = ()) -> tuple[list[str], bool]:
    """Return the releases of a system, oldest first, and whether a registry listed them.

    A registry may list only releases that were requested before, so missing patch numbers of a line are added. Whether
    such a release exists is known when it is installed. Without a registry, these are the releases with a recipe, and
    the installed ones. Releases that a scenario has ``named`` are always included. Raises InputError if there are none.
    """
    catalog = next((candidate for candidate in RELEASES if candidate.system == system), None)
    try:
        listed = {version for version in releases(system) if catalog is not None and catalog.has(version)}
        listed |= {version for version in _without_gaps(listed) if catalog is not None and catalog.has(version)}
        from_registry = True
    except RaftmonError:
        listed = {binary.version for recipe, binary in available() if recipe.system == system and binary is not None}
        from_registry = False

    versions = ordered([*{*named, *own_versions(system), *listed}])
    if not versions:
        raise InputError(f"no releases of {system} are known: give the versions with --releases, oldest first")
    return versions, from_registry


def _without_gaps(listed: Iterable[str]) -> Iterator[str]:
    """Yield all patch releases up to the newest listed one of each line: 2.9.2 yields 2.9.0, 2.9.1 and 2.9.2."""
    newest: dict[str, int] = {}
    for version in listed:
        if re.fullmatch(r"\d+\.\d+\.\d+", version):
            line = line_of(version)
            patch = int(version.rpartition(".")[2])
            newest[line] = max(patch, newest.get(line, 0))
    for line, last in newest.items():
        yield from (f"{line}.{patch}" for patch in range(last + 1))


def named_by(scenario: Scenario) -> list[str]:
    """Return the versions that a scenario names as affected or control, oldest first, without paths of binaries."""
    specs = [spec.partition("@") for spec in (*scenario.affected, *scenario.control) if "/" not in spec]
    return ordered(list({version for _, _, version in specs if version and version != NEWEST}))


def between(known: Sequence[str], oldest: str | None, newest: str | None) -> list[str]:
    """Return the releases from ``oldest`` to ``newest``. Release candidates are included only if they are named.

    An end may be a line: ``2.12`` begins with its first release and ends with its newest. Raises InputError for an end
    that is not among those ``known``, which come oldest first.
    """
    finals = {version for version in known if _FINAL.fullmatch(version)}
    included = set(finals)

    def find_indexes(option: str, given: str) -> list[int]:
        """Return the indexes of the releases that a bound names. Naming a release candidate also includes it."""
        bound = given.rpartition("@")[2].removeprefix("v")  # 2.12.6 of nats@v2.12.6
        included.add(bound)
        matching = {bound} | {version for version in finals if line_of(version) == bound}
        indexes = [index for index, version in enumerate(known) if version in matching]
        if not indexes:
            raise InputError(
                f"{option} {given}: there is no such release; there are {_describe_alternatives(known, bound)}"
            )
        return indexes

    first = 0 if oldest is None else find_indexes("--from", oldest)[0]
    last = len(known) - 1 if newest is None else find_indexes("--to", newest)[-1]

    if first > last:
        raise InputError(f"--from {oldest} is newer than --to {newest}: give the older release first")
    return [version for version in known[first : last + 1] if version in included]


def _describe_alternatives(known: Sequence[str], bound: str) -> str:
    """Return a hint for an unknown version: the known releases of its line, or else all lines."""
    same_line = [version for version in known if line_of(version) == line_of(bound) and _FINAL.fullmatch(version)]
    if same_line:
        return ", ".join(same_line)
    lines = list(dict.fromkeys(map(line_of, known)))
    return f"{known[0]} to {known[-1]}, in the lines {', '.join(lines)}"


def rows(versions: Sequence[str], named: Sequence[str]) -> list[list[str]]:
    """Split versions into rows that are bisected separately: one per line of releases, such as 2.12.

    A ``named`` release inside a line ends one row and also begins the next. So both ends of a bug are found even if it
    came and went within one line.
    """
    all_rows: list[list[str]] = []
    for line in dict.fromkeys(map(line_of, versions)):
        row: list[str] = []
        members = [member for member in versions if line_of(member) == line]
        for version in members:
            row.append(version)
            if version in named and len(row) > 1 and version != members[-1]:
                all_rows.append(row)
                row = [version]
        all_rows.append(row)
    return all_rows


@dataclass(frozen=True, slots=True)
class BugLifetime:
    """The first releases ``with_it`` and ``without_it``, one a line of releases; ``disagrees`` is a sentence or empty.

    ``from_the_first`` says that the oldest release that was measured has it, so an older one may have begun it.
    """

    with_it: tuple[str, ...]
    without_it: tuple[str, ...]
    from_the_first: bool
    disagrees: str


def since(has: Mapping[str, bool], fixed_in: Sequence[str] = ()) -> BugLifetime:
    """Return since when a bug exists. ``has`` says for each version, oldest first, whether it showed the bug."""
    introduced = []
    fixed = []
    # A line branches off the first release of the line before it, so it lacks the later fixes of that line.
    inherits_bug = False
    for line in dict.fromkeys(map(line_of, has)):
        versions = [version for version in has if line_of(version) == line]
        had_bug = inherits_bug
        for version in versions:
            if has[version] and not had_bug:
                introduced.append(version)
            elif had_bug and not has[version]:
                fixed.append(version)
            had_bug = has[version]
        inherits_bug = has[versions[0]]

    oldest = next(iter(has), None)
    return BugLifetime(
        with_it=tuple(introduced),
        without_it=tuple(fixed),
        from_the_first=oldest in introduced,
        disagrees=_describe_contradiction(has, fixed_in),
    )


def _describe_contradiction(showed_bug: Mapping[str, bool], fixed_in: Sequence[str]) -> str:
    """Return which measured versions (oldest first) contradict the announced fixes. Empty if none does."""
    if not fixed_in:
        return ""
    still_affected = [version for version, shown in showed_bug.items() if shown and has_fix(version, fixed_in)]
    if still_affected:
        return f"{', '.join(still_affected)} should be free of it, and showed it."

    free_too_early = []
    older_showed_bug = False
    for version, shown in showed_bug.items():
        if shown:
            older_showed_bug = True
        elif older_showed_bug and has_fix(version, fixed_in) is False:
            free_too_early.append(version)
    return f"{', '.join(free_too_early)} should still have it, and did not show it." if free_too_early else ""


GOOD = "good"
BAD = "bad"
OPEN = "open"
"""What a cell means to a reader; ``open``: it could not be measured, or the runs do not agree."""


@dataclass(frozen=True, slots=True)
class AtlasCell:
    """``said`` in a few words, ``why`` in a sentence; ``run`` is one run's folder, seen from the store's parent.

    It rests on ``runs`` runs, which took ``seconds`` one after the other. ``shown`` counts those that showed the bug;
    None where the cell is about none, or it could not be set up. ``facts`` are what else a reader is to see at once.
    """

    said: str
    means: str
    command: str
    why: str = ""
    run: str | None = None
    runs: int = 0
    seconds: float = 0.0
    shown: int | None = None
    facts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class AtlasRow:
    """A bug or a system, and a cell for each column that was measured.

    ``promise`` is what the system's documentation says about it, at ``promise_source``. Of a bug, ``about`` says what
    it is, ``sources`` are addresses of reports, and ``control`` is what is known to be free of it. The others are those
    of ``Scenario``.
    """

    name: str
    about: str
    cells: Mapping[str, AtlasCell]
    sources: tuple[str, ...] = ()
    fixed: str = ""
    promise: str = ""
    promise_source: str = ""
    needs: str = ""
    control: str = ""
    fixed_in: tuple[str, ...] = ()
    fixed_source: str = ""
    status: str = ""
    status_source: str = ""

    def since(self) -> BugLifetime:
        """Return since when the bug exists, by the measured cells."""
        order = in_order(name for name, cell in self.cells.items() if cell.shown is not None)
        return since({name.partition("@")[2]: bool(self.cells[name].shown) for name in order}, self.fixed_in)


@dataclass(frozen=True, slots=True)
class AtlasTable:
    """Bugs by the releases of ``system``, or systems by faults if it is empty. ``measured`` says when and where."""

    title: str
    columns: tuple[str, ...]
    rows: tuple[AtlasRow, ...]
    system: str = ""
    measured: tuple[str, ...] = ()

    @property
    def runs(self) -> int:
        """Return the number of runs in all cells."""
        return sum(cell.runs for row in self.rows for cell in row.cells.values())

    @property
    def seconds(self) -> float:
        """Return the sum of the durations of all runs."""
        return sum(cell.seconds for row in self.rows for cell in row.cells.values())

    def to_json(self) -> dict[str, Any]:
        """Return the table as a JSON object with the same field names."""
        rows = [{**asdict(row), **(asdict(row.since()) if self.system else {})} for row in self.rows]
        return {**asdict(self), "rows": rows, "runs": self.runs, "seconds": round(self.seconds, 1)}

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> AtlasTable:
        """Parse the result of ``to_json``. Raises KeyError, TypeError, AttributeError or ValueError if that fails."""
        rows = tuple(_parse_row(row) for row in value["rows"])
        table = cls(value["title"], tuple(value["columns"]), rows, value["system"], tuple(value["measured"]))
        has_valid_cells = all(cell.means in (GOOD, BAD, OPEN) for row in rows for cell in row.cells.values())
        if not table.columns or not has_valid_cells:
            raise ValueError("no table of an atlas")
        return table


_TEXT_FIELDS = (
    "name",
    "about",
    "fixed",
    "promise",
    "promise_source",
    "needs",
    "control",
    "fixed_source",
    "status",
    "status_source",
)


def _parse_row(value: Mapping[str, Any]) -> AtlasRow:
    cells = {name: _parse_cell(cell) for name, cell in value["cells"].items()}
    words = {name: value[name] for name in _TEXT_FIELDS if name in value}
    return AtlasRow(**words, cells=cells, sources=tuple(value["sources"]), fixed_in=tuple(value.get("fixed_in", ())))


def _parse_cell(value: Mapping[str, Any]) -> AtlasCell:
    given = {**value, "facts": tuple(value.get("facts", ()))}
    if counted := re.fullmatch(r"shown ((\d+) of \d+)", given["said"]):  # so the first atlases said it, in words alone
        given |= {"said": counted[1], "shown": int(counted[2])}
    return AtlasCell(**given)


def in_order(releases: Iterable[str]) -> tuple[str, ...]:
    """``nats@2.9.10`` before ``nats@2.12.1``."""
    by_version = {release.partition("@")[2]: release for release in releases}
    return tuple(by_version[version] for version in ordered(list(by_version)))


def merge_tables(tables: Iterable[AtlasTable]) -> list[AtlasTable]:
    """Merge the tables that have the same title. If two have the same cell, the later one wins."""
    by_title: dict[str, AtlasTable] = {}
    for table in tables:
        earlier = by_title.get(table.title)
        by_title[table.title] = table if earlier is None else _merge(earlier, table)
    return list(by_title.values())


def _merge(earlier: AtlasTable, later: AtlasTable) -> AtlasTable:
    """Return the union of two tables. The later one's cells win. Columns that are releases are sorted by version."""
    columns = tuple(dict.fromkeys((*earlier.columns, *later.columns)))
    rows: dict[str, AtlasRow] = {}
    for row in (*earlier.rows, *later.rows):
        earlier_cells = rows[row.name].cells if row.name in rows else {}
        rows[row.name] = replace(row, cells={**earlier_cells, **row.cells})
    return replace(
        later,
        columns=in_order(columns) if earlier.system else columns,
        rows=tuple(rows.values()),
        measured=tuple(dict.fromkeys((*earlier.measured, *later.measured))),
    )
