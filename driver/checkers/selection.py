"""Chooses the checkers for a workload's history, or for a history of unknown origin."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from raftmon.driver.checkers.assumptions import Assumptions
from raftmon.driver.checkers.base import Checker
from raftmon.driver.checkers.registry import CHECKERS, checker, checker_kind, checker_kinds
from raftmon.driver.checkers.supported_operations import (
    READ_ONLY,
    Understanding,
    UnsupportedFunctions,
    restrict_checkers,
)
from raftmon.driver.checkers.zones.observations import FUNCTIONS
from raftmon.driver.histories.functions import READS
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import was_there
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.trust import check_code
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import is_file


def judges(workload: str) -> tuple[str, ...]:
    """Return the names of the checkers whose rows list this workload, with those of installed packages."""
    return tuple(name for name, kind in checker_kinds().items() if workload in kind.workloads)


def chosen_checkers(names: Sequence[str], history: History, *, level: str | None = None) -> list[Checker]:
    """Return the named checkers, restricted to what they understand. Raises InputError if none has a ``level``."""
    if level is not None and not any("level" in checker_kind(name).options for name in names):
        raise InputError(f"--level {level}: {', '.join(names)} has no levels; leave it out")
    return list(restrict_checkers([_restricted_checker(name, level) for name in names], history))


def _restricted_checker(name: str, level: str | None = None) -> Understanding:
    """Create a checker that gets only the operations which it understands. ``level`` is added to its options."""
    kind = checker_kind(name)
    if level is not None and "level" in kind.options and "level=" not in name:
        separator = "," if ":" in name else ":"
        name = f"{name}{separator}level={level}"
    weaker_checker = _restricted_checker(kind.lenient) if kind.lenient else None
    return Understanding(checker(name), kind, weaker_checker)


def checkers_for(
    workload: str,
    history: History | None = None,
    *,
    level: str | None = None,
    trusted: bool = False,
    recording: Recording | None = None,
) -> list[Checker]:
    """Return the ``Assumptions`` checker, and the checkers for a workload's histories.

    If no checker lists the workload, the checkers are guessed from the history. Without a history, registers are
    assumed. ``level`` is the isolation level for transactions. It defaults to the level that the run's system promises.
    Raises InputError if a checker does not exist, or if it is a Python file that the run names and the run is not
    ``trusted``. ``recording`` is as for ``Assumptions``.
    """
    if recording is None and history is not None:
        recording = Recording.of_history(history)

    # A system's "promises" replace a workload's usual checker by another one, such as local-reads for register.
    promised = {} if recording is None or level is not None else recording.config.promises
    names = tuple(dict.fromkeys(str(promised.get(name, name)) for name in judges(workload)))
    if history is not None:
        check_code([name for name in names if is_file(name)], history.meta.source, trusted=trusted)
    if not names and history is not None:
        return checkers_for_history(history, level=level, recording=recording)

    is_recorded = history is not None and history.meta.is_recorded
    is_of_workload = is_recorded and recording is not None and recording.settings.workload == workload
    checkers = [
        replace(_restricted_checker(name, level), is_of_workload=is_of_workload) for name in names or ("register",)
    ]
    return [Assumptions(recording=recording), *restrict_checkers(checkers, history)]


def checkers_for_history(
    history: History, *, level: str | None = None, recording: Recording | None = None
) -> list[Checker]:
    """Return the ``Assumptions`` checker, and the checkers guessed from the history's functions.

    If none fits, a checker is added that reports this.
    """
    names = _guess_checker_names(history)
    if not names:
        return [Assumptions(recording=recording), UnsupportedFunctions(tuple(CHECKERS))]
    return [
        Assumptions(recording=recording),
        *restrict_checkers([_restricted_checker(name, level) for name in names], history, guessed=True),
    ]


def _guess_checker_names(history: History) -> list[str]:
    """Return the checkers that fit a history of unknown origin, by its functions and values."""
    functions = history.functions()
    kinds = checker_kinds()

    # Some tests share their functions with others, and are recognized by the shape of their values.
    for name, kind in kinds.items():
        if kind.recognises is not None and functions & (kind.functions or frozenset()) and kind.recognises(history):
            return [name]

    # Some functions belong to one checker, such as transfer to bank.
    checker_of = {f: name for name, kind in kinds.items() for f in kind.asked_by}
    names = list(dict.fromkeys(checker_of[f] for f in sorted(functions) if f in checker_of))
    if not names and ("contains" in functions or {"add", "remove"} <= functions or _reports_presence(history)):
        return ["linearizable-set"]

    if "txn" in functions and "kafka" not in names:
        names.append(_guess_transaction_checker(history))
    if "append" in functions:
        names.append("linearizable-key-value")
    if "add" in functions and not {"linearizable-counter", "set-full"} & set(names):
        is_set = _reads_sets(history)
        if not names and _marks_final_reads(history):
            return ["g-set" if is_set else "counter-bounds:reads=final"]
        names.append("set-full" if is_set else "linearizable-counter")
    if not names and functions <= READS and _reads_balances(history):
        names.append("bank")

    if _needs_register_checker(functions, names):
        names.append("register")
    return names


def _reads_sets(history: History) -> bool:
    """Whether the first value that was read is a collection, and not a number. True if nothing was read."""
    for operation in history.operations:
        if operation.f == "read" and operation.value is not None:
            return isinstance(operation.value, list | tuple | set)
    return True


def _marks_final_reads(history: History) -> bool:
    """Whether reads are marked as final, as in Maelstrom's tests of eventual consistency."""
    return any(operation.f == "read" and (operation.extra or {}).get("final?") for operation in history.operations)


def _needs_register_checker(functions: set[str], chosen: list[str]) -> bool:
    """Whether a history with these functions should be checked as registers, besides the ``chosen`` checkers."""
    register_functions = functions & FUNCTIONS.keys()
    if not chosen:
        return bool(register_functions) or not functions
    if chosen == ["etcd-log"]:
        # It is a register apart from the lists, and its responses may lack revisions.
        return functions <= FUNCTIONS.keys() | READ_ONLY

    # These checkers do not check the linearizability of the writes.
    has_writes = bool(register_functions - {"read", "get", "r"})
    return has_writes and set(chosen) <= {"watch", "lease", "stores-agree"}


def _reports_presence(history: History) -> bool:
    """Whether some ``add`` reports whether its element was already in the set."""
    columns = history.columns
    for row, fields in columns.rare.items():  # only operations with further fields
        if was_there(fields.get("extra")) is not None and columns.operation(row).f == "add":
            return True
    return False


def _reads_balances(history: History) -> bool:
    """Whether all values that were read are mappings to numbers, such as the accounts of a bank."""
    values = [operation.value for operation in history.operations if operation.value is not None]
    return len(values) > 1 and all(
        isinstance(value, dict) and value and all(isinstance(number, int | float) for number in value.values())
        for value in values
    )


def _guess_transaction_checker(history: History) -> str:
    """Return the checker for ``txn`` operations, by the functions of their parts, such as ``["append", key, 1]``."""
    functions = set()
    for operation in history.operations:
        if operation.f == "txn" and isinstance(operation.value, list | tuple):
            for part in operation.value:
                if isinstance(part, list | tuple) and part and isinstance(part[0], str):
                    functions.add(part[0])

    if functions & {"send", "poll"}:
        return "kafka"
    return "list-append" if "append" in functions else "rw-register"
