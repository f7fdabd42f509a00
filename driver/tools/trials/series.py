"""Chooses the ledger in which a command keeps its rows. No command empties one.

A command that is given again measures again, because the server may have been rebuilt. Its rows are a new *series*,
with a ledger of its own: ``NAME``, then ``NAME-2``, and so on. So no table, and no query of a user, mixes two series.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypeVar

from raftmon.driver.quantities import counted
from raftmon.driver.tools.trials.ledger import Ledger, lock_ledger
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.sweep import LEDGER
from raftmon.setup.errors import InputError

FOLDER = "ledgers"
"""The folder in the store for the ledgers of commands that have no folder of their own."""
AnyLedger = TypeVar("AnyLedger", bound=Ledger)


@dataclass(frozen=True, slots=True)
class SeriesPaths:
    """Where the series of one command are: each is a file in ``FOLDER``, or ``has_folder`` like a sweep.

    ``former_name`` is the name under which an earlier release kept the first series.
    """

    store: Path
    name: str
    has_folder: bool = False
    former_name: str | None = None

    def list_stored(self) -> list[Path]:
        """Return the ledgers of the stored series, the newest first."""
        names = [self._name_series(number) for number in sorted(self._list_numbers(), reverse=True)]
        if self.former_name is not None and self.former_name not in names:
            names.append(self.former_name)
        return list(map(self._locate, names))

    def locate_next(self) -> Path:
        """Return the ledger of a new series."""
        return self._locate(self._name_series(max(self._list_numbers(), default=0) + 1))

    def _list_numbers(self) -> Iterator[int]:
        folder, suffix = (self.store, "") if self.has_folder else (self.store / FOLDER, ".sqlite")
        pattern = re.compile(rf"{re.escape(self.name)}(?:-([0-9]+))?{re.escape(suffix)}")
        for path in folder.glob(f"{self.name}*"):
            if match := pattern.fullmatch(path.name):
                yield int(match[1] or 1)

    def _name_series(self, number: int) -> str:
        return self.name if number == 1 else f"{self.name}-{number}"

    def _locate(self, name: str) -> Path:
        return self.store / name / LEDGER if self.has_folder else self.store / FOLDER / f"{name}.sqlite"


@contextlib.contextmanager
def open_series(
    paths: SeriesPaths,
    cells: Iterable[Cell],
    open_ledger: Callable[[Path], AnyLedger],
    say: Callable[[str], None],
    *,
    resume: bool,
) -> Iterator[AnyLedger]:
    """Yield the ledger of a new series, or with ``resume`` that of the newest one with a row of these cells.

    Raises InputError if another command uses one of the series.
    """
    keys = {cell.key for cell in cells}
    plan = hashlib.sha256("\n".join(sorted(keys)).encode()).hexdigest()[:16]
    with lock_ledger(paths.store / FOLDER / paths.name):
        stored = list(_read_series(paths.list_stored(), skip_damaged=not resume))
        resumable = _choose_resumable(stored, keys, plan)
        if not resume:
            path = paths.locate_next()
            if resumable is not None:
                runs = counted(len(resumable.keys), "earlier run")
                say(f"measuring again, without --resume; {resumable.path} keeps {runs}")
        elif resumable is not None:
            path = resumable.path
        else:
            path = stored[0].path if stored and not stored[0].keys else paths.locate_next()

        with open_ledger(path) as ledger:
            ledger.plan = plan
            try:
                yield ledger
            except KeyboardInterrupt:
                if resumable is not None and not ledger.list_plans():
                    raise KeyboardInterrupt(f"no run has ended, so --resume continues {resumable.path}") from None
                raise KeyboardInterrupt("the same command with --resume continues it") from None


class _StoredSeries(NamedTuple):
    """A series' ledger, the keys of its rows, and the plans of the commands that added them."""

    path: Path
    keys: Set[str] = frozenset()
    plans: Set[str | None] = frozenset()


def _read_series(ledgers: Iterable[Path], *, skip_damaged: bool) -> Iterator[_StoredSeries]:
    for path in ledgers:
        if not path.exists():
            yield _StoredSeries(path)
            continue
        try:
            with Ledger(path, read_only=True) as ledger:
                plans = ledger.list_plans()
        except InputError:
            if not skip_damaged:
                raise
        else:
            yield _StoredSeries(path, plans.keys(), set(plans.values()))


def _choose_resumable(newest_first: Sequence[_StoredSeries], keys: Set[str], plan: str) -> _StoredSeries | None:
    """Return the newest series of exactly these trials, or else of some of them, as after a higher ``--repeat``.

    A command without trials only shows stored rows, so any series with a row will do.
    """
    candidates = [series for series in newest_first if series.keys & (keys or series.keys)]
    return max(candidates, key=lambda series: plan in series.plans, default=None)
