"""Tables of systems, checkers, faults, workloads and topologies, which users can extend by packages and ``.py`` files.

``Kinds`` looks a name up in the built-in table, then among the entry points of a group, then as ``FILE.py`` or
``FILE.py:NAME``. An entry point or a file has either a complete row, or a class that ``adopt`` turns into a row.
"""

from __future__ import annotations

import importlib.metadata
import os
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, TypeVar

from raftmon.setup.errors import InputError, suggestion
from raftmon.setup.plugins.loader import load_failure, load_module
from raftmon.setup.plugins.user_code import added
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.file_names import has_suffix
from raftmon.setup.util.notices import notify_once

Row = TypeVar("Row")

FILE_SUFFIXES = (".py", ".toml")

_FEW = 6
"""The message about an unknown name lists all known names if there are at most this many."""


def unknown(noun: str, name: str, known: Iterable[str], also: str = "", where: str = "") -> InputError:
    """Return the error ``unknown fault 'x': did you mean y? (available: ...)``. ``also`` is appended to the names.

    If there are more than six names, ``where`` stands for them: the command that lists all.
    """
    listed = list(known)
    close = suggestion(name, listed).strip()
    message = f"unknown {noun} {name!r}{': ' + close if close else ''}"
    if len(listed) <= _FEW or not where:
        return InputError(f"{message} (available: {', '.join(listed)}{also})")

    others = also.removeprefix(", ").removeprefix("or ")
    alternatives = f"; or give {others}" if others else ""
    return InputError(f"{message} (`{where}` has all of them{alternatives})")


def is_file(name: str) -> bool:
    """Whether a name has the form ``FILE.py``, ``FILE.py:NAME`` or ``FILE.toml``."""
    return has_suffix(name, *FILE_SUFFIXES) or ".py:" in name.lower()


def _split_file_name(name: str) -> tuple[str, str, str]:
    """Return the file, the colon and the NAME of ``FILE.py:NAME``. The last two are empty for a plain file."""
    return (name, "", "") if has_suffix(name, *FILE_SUFFIXES) else name.rpartition(":")


def whole_path(name: str, folder: Path | None = None) -> str:
    """Return ``FILE.py`` or ``FILE.py:NAME`` with an absolute path, and any other name unchanged.

    The path is relative to ``folder`` if the file exists there, else to the current folder.
    """
    if not is_file(name):
        return name
    file, colon, attribute = _split_file_name(name)
    if folder is not None and (folder / file).is_file():
        file = str(folder / file)
    return os.path.abspath(file) + colon + attribute


def seen_from(folder: Path, name: str) -> str:
    """Return ``FILE.py`` with its path relative to ``folder``, such as ``./FILE.py``, and other names unchanged."""
    if not is_file(name):
        return name
    relative = os.path.relpath(name, folder)
    return relative if relative.startswith("..") else f"./{relative}"


def first_line(thing: Any) -> str:
    """Return the first line of a docstring without its full stop, or an empty text."""
    return (getattr(thing, "__doc__", None) or "").strip().split("\n")[0].rstrip(".")


@dataclass(frozen=True, slots=True)
class Kinds(Generic[Row]):
    """One table that users can extend. ``noun`` is the name of an entry, ``group`` the group of the entry points.

    ``adopt(name, thing)`` turns the object of an entry point or a file into a row. It raises InputError for an
    unsuitable one. ``fits`` selects the suitable objects of a file that is given without a NAME. If there are several,
    the file's variable ``chosen`` selects one. ``shape`` describes a suitable object in errors.
    """

    noun: str
    group: str
    adopt: Callable[[str, Any], Row]
    fits: Callable[[Any], bool]
    chosen: str
    shape: str

    @property
    def listed_by(self) -> str:
        """The command that lists the entries, such as ``raftmon list faults``."""
        return f"raftmon list {self.noun.removesuffix('y') + 'ie' if self.noun.endswith('y') else self.noun}s"

    def names(self, builtin: Iterable[str]) -> list[str]:
        """Return all names, built-in ones first."""
        known = list(builtin)
        points = added(self.group)
        return [*known, *sorted({point.name for point in points} - set(known))]

    def rows(self, builtin: Mapping[str, Row]) -> dict[str, Row]:
        """Return all rows by name, including those of entry points."""
        return {**builtin, **self.installed(builtin)}

    def installed(self, builtin: Mapping[str, Row]) -> dict[str, Row]:
        """Return the rows of entry points by name. Those that cannot be loaded are left out, and reported on stderr."""
        rows = {}
        for name in self.names(builtin):
            if name not in builtin:
                try:
                    rows[name] = self.find(name, builtin)
                except InputError as error:
                    notify_once(f"left out: {error}")
        return rows

    def find(self, name: str, builtin: Mapping[str, Row], also: str = ", or FILE.py") -> Row:
        """Return the row of a built-in name, a user's file, or an installed package's entry point.

        Raises InputError if the name is unknown or cannot be loaded. ``also`` ends the error's list of choices.
        """
        if name in builtin:
            return builtin[name]
        if is_file(name):
            return self.adopt(name, self._from_file(name))
        for point in added(self.group).select(name=name):
            return self._load_entry_point(point)
        raise unknown(self.noun, name, self.names(builtin), also, self.listed_by)

    def _load_entry_point(self, point: importlib.metadata.EntryPoint) -> Row:
        try:
            return self.adopt(point.name, point.load())
        except (Exception, SystemExit) as error:
            package = f" of the package {point.dist.name}" if point.dist is not None else ""
            raise InputError(
                f"the {self.noun} {point.name}{package} cannot be loaded: {load_failure(error)}; fix the package or "
                "uninstall it"
            ) from error

    def _from_file(self, name: str) -> Any:
        """Load ``FILE.py[:NAME]``, and return the object that it provides.

        That is NAME, else the file's default variable (``chosen``, such as ADAPTER), else its only suitable object.
        """
        text, _, attribute = _split_file_name(name)
        path = Path(text)
        if not path.is_file():
            raise InputError(f"the {self.noun} {name!r} cannot be loaded: there is no file {path}")

        module = load_module(path, self.noun)
        attribute = attribute or (self.chosen if hasattr(module, self.chosen) else "")
        if attribute:
            if not hasattr(module, attribute):
                raise InputError(f"{path} has nothing named {attribute!r}")
            return getattr(module, attribute)
        return self._find_only_candidate(path, module)

    def _find_only_candidate(self, path: Path, module: Any) -> Any:
        """Return the module's only suitable public object. Raises InputError if there is none, or several."""
        candidates = {}
        for name, value in vars(module).items():
            is_imported_class = isinstance(value, type) and getattr(value, "__module__", None) != module.__name__
            if not name.startswith("_") and not is_imported_class and self.fits(value):
                candidates[name] = value

        if len(candidates) != 1:
            raise InputError(
                f"{path} must define one {self.shape} (found: {', '.join(candidates) or 'none'}); with several, set "
                f"{self.chosen} = one, or give {path}:NAME"
            )
        return next(iter(candidates.values()))


def kinds_of(
    row: type[Row],
    group: str,
    docs: str,
    verbs: Collection[str] = (),
    made: Callable[[str, Any], Row] | None = None,
    chosen: str = "",
) -> Kinds[Row]:
    """Return the plugin registry for the entry points of ``group``. Its entries have the class ``row``.

    A plugin is such an entry, or a callable that ``made(name, callable)`` wraps in one. By default, its description is
    the first line of its docstring.

    In a user's file, the plugin is the variable ``chosen`` (by default FAULT for FaultKind), an entry, or a class with
    all methods in ``verbs``. Errors refer to the page ``docs``.
    """
    noun = row.__name__.removesuffix("Kind").lower()

    def adopt(name: str, thing: Any) -> Row:
        """Return a plugin as a registry entry. A class or function is wrapped in one."""
        if isinstance(thing, row):
            return thing
        if not callable(thing):
            raise InputError(f"the {noun} {name} is neither callable nor a {row.__name__}: see {locate(docs)}")
        return row(thing, first_line(thing)) if made is None else made(name, thing)  # type: ignore[call-arg]

    def fits(thing: Any) -> bool:
        has_methods = (
            bool(verbs) and isinstance(thing, type) and all(callable(getattr(thing, verb, None)) for verb in verbs)
        )
        return has_methods or isinstance(thing, row)

    shape = f"class with {', '.join(verbs)}" if verbs else row.__name__
    return Kinds(noun, group, adopt, fits, chosen or noun.upper(), shape)
