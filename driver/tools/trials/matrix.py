"""A sweep's matrix: the product of systems, workloads, faults, topologies, sizes and seeds, as cells.

A matrix is plain data, and always yields the same cells. The name of a cell describes it, and is used to resume a
sweep.
"""

from __future__ import annotations

import hashlib
import itertools
import math
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import force_setattr

from raftmon.adapters.registry import hide_in_command, hide_option
from raftmon.driver.quantities import check_count, parts_of, toml_table
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import FILE_SUFFIXES
from raftmon.setup.util.file_names import has_suffix

MAX_CELLS = 100_000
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


class Cell(msgspec.Struct, frozen=True):
    """The parameters of one trial, and the options of ``raftmon run`` for them. ``number`` orders a ledger's rows.

    A trial that is no part of a sweep sets only the parameters that tell it from the other trials of its command.
    """

    number: int = 0
    system: str = ""
    workload: str = ""
    fault: str = ""
    topology: str = ""
    nodes: int = 0
    seed: str = ""
    options: tuple[str, ...] = ()

    @property
    def combination(self) -> tuple[str, ...]:
        """The parameters except the seed."""
        return self.system, self.workload, self.fault, self.topology, str(self.nodes)

    @property
    def key(self) -> str:
        """The name of the trial, which is the same whenever its command is given."""
        return "/".join((*self.combination, self.seed))


CELL_COLUMNS = ("number", "system", "workload", "fault", "topology", "nodes", "seed")


class Matrix(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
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

        force_setattr(self, "systems", tuple(map(_hide_settings, self.systems)))
        for system in self.systems:
            force_setattr(self, "options", tuple(hide_in_command(self.options, asked_system(system).name)))

        check_count("--repeat", self.repeat)
        if self.count > MAX_CELLS:
            raise InputError(f"that is a sweep of {self.count:,} runs: at most {MAX_CELLS:,} at once")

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
        return hashlib.sha256(msgspec.json.encode(self, order="sorted")).hexdigest()[:8]

    def change(self, **fields: Any) -> Matrix:
        """Return the matrix with other values in some fields. Raises InputError if it is invalid."""
        return Matrix(**{name: getattr(self, name) for name in Matrix.__struct_fields__} | fields)

    @classmethod
    def from_toml(cls, path: Path) -> Matrix:
        """Parse a TOML file. Raises InputError if it is invalid."""
        try:
            return msgspec.convert(toml_table(path, "--matrix"), cls)
        except msgspec.ValidationError as error:
            raise InputError(
                f"--matrix {path}: {error}: give lists for {', '.join(LISTS)} and options, and whole numbers for "
                "repeat and seed"
            ) from error


def split_list(text: str, option: str) -> tuple[str, ...]:
    """Split ``a,b(c=1,d=2),e+f`` into (``a``, ``b(c=1,d=2)``, ``e,f``).

    Commas in parentheses do not separate entries, and + joins faults. Raises InputError if an entry is empty.
    """
    entries = tuple(parts_of(text))
    if not all(entries):
        raise InputError(f"{option} {text!r} has an empty entry")
    return tuple(",".join(parts_of(entry, "+")) for entry in entries) if option == "--faults" else entries
