"""A sweep's matrix: the product of systems, workloads, faults, topologies, sizes and seeds, as cells.

A matrix is plain data, and always yields the same cells. The name of a cell describes it, and is used to resume a
sweep.
"""

from __future__ import annotations

import dataclasses
import hashlib
import itertools
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.registry import hide_in_command, hide_option
from raftmon.driver.quantities import check_count, parts_of, toml_table
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import FILE_SUFFIXES
from raftmon.setup.util.file_names import has_suffix

MOST_CELLS = 100_000
LISTS = ("systems", "workloads", "faults", "topologies", "nodes")


@dataclass(frozen=True, slots=True)
class AskedSystem:
    """An entry in a list of systems. ``server`` is set if it has a version. ``settings`` are NAME=VALUE."""

    name: str
    server: str | None = None
    settings: tuple[str, ...] = ()

    def options(self) -> Iterator[str]:
        """Yield the options of ``raftmon run`` that select this system."""
        yield from ("--system", self.name)
        if self.server is not None:
            yield from ("--server", self.server)
        for setting in self.settings:
            yield from ("--system-option", setting)


def asked_system(text: str) -> AskedSystem:
    """Parse ``nats@2.12.6(sync_interval=always)``. Version and settings are optional. Raises InputError if invalid."""
    if has_suffix(text, *FILE_SUFFIXES):
        return AskedSystem(text)

    spec, parenthesis, rest = text.partition("(")
    settings: tuple[str, ...] = ()
    if parenthesis:
        settings = tuple(setting.strip() for setting in rest.removesuffix(")").split(","))
        are_pairs = all("=" in setting and not setting.startswith("=") for setting in settings)
        if not rest.endswith(")") or not are_pairs:
            raise InputError(f"the system {text!r} cannot be read: write its settings as {spec}(NAME=VALUE,NAME=VALUE)")

    if "@" in spec and not has_suffix(spec, *FILE_SUFFIXES):
        return AskedSystem(name=spec.partition("@")[0], server=spec, settings=settings)
    return AskedSystem(name=spec, settings=settings)


def _hide_settings(text: str) -> str:
    """Return an entry of a list of systems without the secrets among its settings."""
    asked = asked_system(text)
    for setting in asked.settings:
        text = text.replace(setting, hide_option(asked.name, setting))
    return text


@dataclass(frozen=True, slots=True)
class Cell:
    """One run of a sweep: its parameters, and the options of ``raftmon run`` for them. ``number`` counts from 0."""

    number: int
    system: str
    workload: str
    fault: str
    topology: str
    nodes: int
    seed: str
    options: tuple[str, ...]

    @property
    def key(self) -> str:
        """Return the name of the run, which is the same in every sweep of this matrix."""
        return "/".join((self.system, self.workload, self.fault, self.topology, str(self.nodes), self.seed))


@dataclass(frozen=True, slots=True)
class Matrix:
    """The lists whose product is the sweep, and ``options`` of ``raftmon run`` that every cell has.

    A system may include its server's version, and settings of its adapter: ``nats@2.9.10``, ``redis(wait=1)``. A fault
    may be a complete schedule. ``repeat`` is the number of runs per cell, with the seeds ``seed``, ``seed + 1``, …
    Raises InputError if the matrix is invalid.
    """

    systems: tuple[str, ...] = ("etcd",)
    workloads: tuple[str, ...] = ("register",)
    faults: tuple[str, ...] = ("none",)
    topologies: tuple[str, ...] = ("simple",)
    nodes: tuple[int, ...] = (3,)
    repeat: int = 1
    seed: int = 1
    options: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        for field in LISTS:
            values = getattr(self, field)
            if not values:
                raise InputError(f"the list of {field} is empty: name at least one")
            if len(set(values)) < len(values):
                raise InputError(
                    f"the sweep's list of {field} has an entry twice: use --repeat for more runs of a cell"
                )

        # The class is frozen, so plain assignments would fail.
        object.__setattr__(self, "systems", tuple(map(_hide_settings, self.systems)))
        for system in self.systems:
            object.__setattr__(self, "options", tuple(hide_in_command(self.options, asked_system(system).name)))

        check_count("--repeat", self.repeat)
        if self.count > MOST_CELLS:
            raise InputError(f"that is a sweep of {self.count:,} runs: at most {MOST_CELLS:,} at once")

    @property
    def count(self) -> int:
        """Return the number of cells."""
        return self.repeat * math.prod(len(getattr(self, name)) for name in LISTS)

    def cells(self) -> Iterator[Cell]:
        """Yield every cell. All cells of one seed come first, so that an interrupted sweep has each cell once."""
        product = itertools.product(
            range(self.repeat), self.systems, self.workloads, self.faults, self.topologies, self.nodes
        )
        for number, (round_, system, workload, fault, topology, nodes) in enumerate(product):
            seed = str(self.seed + round_)
            options = (
                *asked_system(system).options(),
                "--workload",
                workload,
                "--fault",
                fault,
                "--topology",
                topology,
                "--nodes",
                str(nodes),
                "--seed",
                seed,
                *self.options,
            )
            yield Cell(number, system, workload, fault, topology, nodes, seed, options)

    @property
    def digest(self) -> str:
        """Return eight hexadecimal digits that are the same for equal matrices."""
        return hashlib.sha256(orjson.dumps(self.to_json(), option=orjson.OPT_SORT_KEYS)).hexdigest()[:8]

    def to_json(self) -> dict[str, Any]:
        """Return the matrix as JSON. ``from_json`` parses it."""
        return dataclasses.asdict(self)

    @classmethod
    def from_json(cls, value: Mapping[str, Any], where: str = "the matrix") -> Matrix:
        """Parse a matrix. Raises InputError that names the invalid entry. ``where`` is its source, for the message."""
        defaults = {field.name: field.default for field in dataclasses.fields(cls)}
        entries: dict[str, Any] = {}
        for name, entry in value.items():
            if name not in defaults:
                raise InputError(f"{where}: there is no entry {name!r} (available: {', '.join(defaults)})")

            if isinstance(defaults[name], int):
                if type(entry) is not int:  # isinstance would accept a bool
                    raise InputError(f"{where}: {name} is {entry!r}: give a whole number")
                entries[name] = entry
                continue

            item_type = int if name == "nodes" else str
            if not isinstance(entry, list | tuple) or any(type(item) is not item_type for item in entry):
                items = "numbers" if item_type is int else "texts"
                raise InputError(f"{where}: {name} is {entry!r}: give a list of {items}")
            entries[name] = tuple(entry)
        return cls(**entries)

    @classmethod
    def from_toml(cls, path: Path) -> Matrix:
        """Parse a TOML file. Raises InputError if it is invalid."""
        return cls.from_json(toml_table(path, "--matrix"), f"--matrix {path}")


def split_list(text: str, option: str) -> tuple[str, ...]:
    """Split ``a,b(c=1,d=2),e+f`` into (``a``, ``b(c=1,d=2)``, ``e,f``).

    Commas in parentheses do not separate entries, and + joins faults. Raises InputError if an entry is empty.
    """
    entries = tuple(parts_of(text))
    if not all(entries):
        raise InputError(f"{option} {text!r} has an empty entry")
    return tuple(",".join(parts_of(entry, "+")) for entry in entries) if option == "--faults" else entries
