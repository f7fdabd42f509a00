"""A sweep runs every cell of a matrix once, and can be resumed at any time.

Its folder ``STORE/NAME/`` contains ``matrix.json``, ``ledger.sqlite``, and the tables. The runs themselves are in the
store like any others.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from raftmon.driver.storage.run_folder import RunFolder, check_name
from raftmon.driver.tools.trials.ledger import Ledger
from raftmon.driver.tools.trials.matrix import Cell, Matrix
from raftmon.driver.tools.trials.older_ledgers import upgrade_matrix
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.trial import Trial
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import InputError
from raftmon.setup.redaction import list_secrets
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers
from raftmon.setup.util.secret_rule import find_secrets
from raftmon.setup.util.secret_variables import reveal_in_argument
from raftmon.setup.util.shell_commands import find_option_values

LEDGER = "ledger.sqlite"
MATRIX = "matrix.json"
PRIVATE_MATRIX = "private-matrix.json"
"""Takes the place of ``MATRIX`` in a sweep with a program, an option of a rule, or a secret."""
KEEP = ("all", "failed", "thin")
"""Which files of a valid run are kept: all, none, or all except its packets and node data."""


class StoredMatrix(Matrix, frozen=True):
    """The content of ``matrix.json``. ``peers`` was the default kind of kill when the sweep began.

    ``fail_over`` is true if the command chose such clients by itself. It is no option of the matrix, because the digest
    must also find the ledger of a release whose clients stayed on their nodes.
    """

    peers: Peers = DEFAULT_PEERS
    fail_over: bool = False


class Sweep(Ledger):
    """A sweep on disk: its matrix, and the rows of the runs that have ended."""

    def __init__(self, folder: Path, stored: StoredMatrix) -> None:
        super().__init__(folder / LEDGER)
        self.folder = folder
        self.matrix = stored.change()
        self.fail_over = stored.fail_over
        self._first_options = [] if stored.peers == DEFAULT_PEERS else ["--peers", stored.peers]
        if stored.fail_over:
            self._first_options.append("--fail-over")

    def list_cells(self) -> list[Cell]:
        """Return all cells, with the kind of kill and the clients with which the sweep began."""
        return [replace(cell, options=(*self._first_options, *cell.options)) for cell in self.matrix.cells()]

    def run(self, pool: TrialPool, missing: Sequence[Trial], keep: str = "all") -> Iterator[tuple[Cell, RunRow, str]]:
        """Execute the missing trials. Yield each one's cell and row, and a text on how far the sweep has come."""
        began_s = time.monotonic()
        for done, (trial, complete_row) in enumerate(pool.map(missing), 1):
            row = thin(complete_row, keep)
            self.add(trial.cell, row)

            left = len(missing) - done
            left_s = left * (time.monotonic() - began_s) / done
            total = self.matrix.count
            yield trial.cell, row, f"{total - left} of {total}, about {_format_duration(left_s)} left"


def _format_duration(seconds: float) -> str:
    if seconds < 90:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"


def open_sweep(store: Path, name: str | None, matrix: Matrix | None, *, resume: bool, fail_over: bool = False) -> Sweep:
    """Return the sweep with that name in the store. If it is new, it is created with ``fail_over``.

    Without a name, it is named after its matrix. With ``resume`` it must exist, and the recorded matrix is used. Raises
    InputError if another matrix is given, or if the sweep exists and ``resume`` is false.
    """
    if name is None:
        if matrix is None:
            raise InputError("--resume needs --name, or the same lists as before, to know which sweep is meant")
        name = locate_sweep(store, "sweep", matrix).name
    check_name(name)

    folder = store / name
    path = _locate_matrix(folder)
    if not os.path.exists(path):
        if resume:
            raise InputError(f"there is no sweep {name} in {store} to resume: leave --resume out to start it")
        assert matrix is not None
        return _create_sweep(store, name, matrix, fail_over=fail_over)

    recorded = _read_matrix(path)
    if matrix is not None and _identify(matrix) != _identify(recorded):
        raise InputError(f"the sweep {name} was begun with other lists (see {path}): give --name another name")
    if not resume:
        raise InputError(f"the sweep {name} is there already: --resume continues it, --name starts another")
    return Sweep(folder, recorded)


def locate_sweep(store: Path, prefix: str, matrix: Matrix) -> Path:
    """Return the folder that is named after a matrix. With a secret, an earlier release may have had another digest."""
    folder = store / f"{prefix}-{matrix.digest}"
    if list_secrets() and not folder.exists():
        for other in store.glob(f"{prefix}-{'[0-9a-f]' * len(matrix.digest)}"):
            with contextlib.suppress(InputError):  # a damaged sweep is not the one that is meant
                if _identify(_read_matrix(_locate_matrix(other))) == _identify(matrix):
                    return other
    return folder


def _locate_matrix(folder: Path) -> Path:
    return folder / (PRIVATE_MATRIX if os.path.exists(folder / PRIVATE_MATRIX) else MATRIX)


def _identify(matrix: Matrix) -> Matrix:
    """Return what is equal for equal matrices, whichever spellings of a secret a release has replaced by references."""
    options = list(matrix.options)
    for index, before, command in find_option_values(options, "client"):
        options[index] = before + shlex.join(map(reveal_in_argument, shlex.split(command)))
    return matrix.change(options=tuple(options))


def _read_matrix(path: Path) -> StoredMatrix:
    """Return the matrix of a sweep. Raises InputError if the file is damaged."""
    try:
        return msgspec.convert(upgrade_matrix(msgspec.json.decode(path.read_bytes(), type=dict)), StoredMatrix)
    except (OSError, msgspec.DecodeError) as error:
        raise InputError(f"{path} cannot be read ({error}): remove that sweep, or give --name another name") from error


def _create_sweep(store: Path, name: str, matrix: Matrix, *, fail_over: bool) -> Sweep:
    """Create the folder of a new sweep. Raises InputError if it exists or cannot be written."""
    folder = store / name
    if folder.exists():
        raise InputError(f"{folder} exists and is not a sweep: give --name another name")

    has_private_option = any(any(find_option_values(matrix.options, name)) for name in ("client", "rule-option"))
    is_private = has_private_option or bool(find_secrets(matrix.options))
    path = folder / (PRIVATE_MATRIX if is_private else MATRIX)
    stored = StoredMatrix(**msgspec.structs.asdict(matrix), fail_over=fail_over)
    try:
        folder.mkdir(parents=True)
        path.touch(mode=0o600 if is_private else 0o666)
        path.write_bytes(msgspec.json.format(msgspec.json.encode(stored)))
    except OSError as error:
        raise InputError(f"the store {store} cannot be written ({error.strerror}): give --store another") from error
    return Sweep(folder, stored)


def thin(row: RunRow, keep: str) -> RunRow:
    """Remove the parts of a valid run that ``keep`` excludes. Return the row, without ``path`` if nothing is left."""
    if row.verdict != "valid" or keep == "all" or not row.path:
        return row

    folder = RunFolder(Path(row.path))
    if not folder.is_run:
        return row

    if keep == "failed":
        folder.remove()
        return replace(row, path=None)
    folder.packets.unlink(missing_ok=True)
    shutil.rmtree(folder.path / "nodes", ignore_errors=True)
    return row
