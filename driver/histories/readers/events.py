"""Holds the events that a reader found, before ``pairing.pair`` converts them to operations.

Readers append one row per event, with one array per field. Invalid lines become Problems. Readers of complete
operations append two rows for each, and say which rows belong together (``add_operations``).
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Any

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.history import MAX_DEPTH, MONOTONIC, READABLE, Problem, Values, too_deep
from raftmon.driver.histories.operation import NamedProcess
from raftmon.driver.histories.readers.field_names import role_of
from raftmon.driver.histories.readers.memory_limit import MEMORY_CHECK_INTERVAL, check_memory
from raftmon.driver.histories.readers.timestamps import INTEGER_LIMIT, Fraction, parse_time, plain_digits

INVOKE, OK, FAIL, INFO = range(4)
TYPES = {"invoke": INVOKE, "ok": OK, "fail": FAIL, "info": INFO}

_OTHER_TYPES = {
    INVOKE: "invocation invoked call request begin start started",
    OK: "return returned response respond complete completed completion end ended finish finished done success "
    "succeeded reply replied answered ack acked acknowledged",
    FAIL: "failure failed",
    INFO: "timeout timedout error unknown indeterminate",
}
_TYPE_NAMED = {name: code for code, names in _OTHER_TYPES.items() for name in names.split()} | TYPES

INHERITED = "problems"
"""Field that contains the problems of the original, in a converted history. Its event belongs to no client."""

MISSING = -(2**63)
"""The time or index of an event that has none."""

NOTHING, PLAIN, NESTED, OF_LISTS = range(4)
"""Shapes of values: None; a number or text; a list, dict or set; a list that begins with a list."""

NO_KEY = 0  # Events.key of an event without one: the code of None

_MAX_PROCESS_DIGITS = 18
_MAX_LOOKBACK = 10_000  # events
MAX_PROBLEMS = 1000  # a file of another kind would otherwise fill the memory with complaints


_NO_LETTER = re.compile(r"[\W_]+")
_wide: partial[array[int]] = partial(array, "q")
_codes: partial[array[int]] = partial(array, "i")
_small: partial[array[int]] = partial(array, "b")


@dataclass(slots=True)
class Events:
    """Events in file order, with one array per field.

    ``time`` and ``index`` are MISSING if there is none. ``f``, ``key`` and ``place`` are codes of ``f_names``, ``keys``
    and ``places``. ``value`` has Python objects, and ``shape`` their shapes. ``rare`` maps rows to fields that few
    events have (seen, error, extra…). ``fractions`` are times that are not integers; if there are any, all times are
    seconds. ``calls`` and ``returns`` are the rows of complete operations (-1: none). ``clients`` are the processes
    with names, by their numbers.

    ``answered`` is whether completions of counter operations contain results. ``quoted`` is whether the format
    distinguishes texts that are values from other words. ``by_roles`` is whether the roles of all fields were
    determined; ``read_as`` lists them. ``own`` is whether raftmon wrote the file. ``marks`` are lines without a client
    and a function.
    """

    line: array[int] = field(default_factory=_wide)
    time: array[int] = field(default_factory=_wide)
    process: array[int] = field(default_factory=_wide)
    type: array[int] = field(default_factory=_small)
    f: array[int] = field(default_factory=_codes)
    key: array[int] = field(default_factory=_codes)
    value: list[Any] = field(default_factory=list)
    shape: array[int] = field(default_factory=_small)
    index: array[int] = field(default_factory=_wide)
    place: array[int] = field(default_factory=_codes)
    rare: dict[int, dict[str, Any]] = field(default_factory=dict)
    f_names: Values = field(default_factory=Values)
    keys: Values = field(default_factory=Values)
    places: Values = field(default_factory=Values)
    problems: list[Problem] = field(default_factory=list)
    notes: list[Problem] = field(default_factory=list)
    calls: array[int] = field(default_factory=_wide)
    returns: array[int] = field(default_factory=_wide)
    fractions: dict[int, Fraction] = field(default_factory=dict)
    answered: bool = False
    quoted: bool = False
    by_roles: bool = False
    own: bool = False
    read_as: str = ""
    marks: list[int] = field(default_factory=list)
    lines: int = 0
    others: int = 0
    suppressed: int = 0
    clients: dict[int, NamedProcess] = field(default_factory=dict)
    _code_by_name: dict[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.places.code((None, None))
        self.keys.code(None)

    def __len__(self) -> int:
        return len(self.type)

    def turn_round(self) -> None:
        """Reverse the order of the events."""
        for name in ("line", "time", "process", "type", "f", "key", "value", "shape", "index", "place"):
            getattr(self, name).reverse()
        # Two fields are dicts by row, so their rows are renumbered.
        last = len(self) - 1
        self.rare = {last - row: fields for row, fields in self.rare.items()}
        self.fractions = {last - row: time for row, time in self.fractions.items()}

    def complain(self, line: int | None, sentence: str, breaks: str | None = None) -> None:
        """Record a problem. Beyond a limit, problems are only counted."""
        if len(self.problems) < MAX_PROBLEMS:
            self.problems.append(Problem(line, sentence, breaks))
        else:
            self.suppressed += 1

    def unreadable(self, line: int, why: str, *, cut: bool) -> None:
        """Report a line without an event. If it is the last one, and ``cut`` off, that violates no assumption."""
        self.complain(line, "the last line is cut off" if cut else why, None if cut else READABLE)

    def note(self, line: int | None, sentence: str) -> None:
        """Record what is unusual but harmless."""
        self.notes.append(Problem(line, sentence))

    def _inherit_problems(self, problems: Any) -> None:
        """Add the problems of the file from which this one was converted: pairs of message and violated assumption."""
        for problem in problems if isinstance(problems, list) else ():
            if isinstance(problem, list) and len(problem) == 2 and all(isinstance(part, str) for part in problem):
                sentence, breaks = problem
                self.complain(None, f"in the original, {sentence}", breaks)

    def process_code(self, process: Any) -> int:
        """Return the number of a process. Names get negative numbers."""
        if type(process) is int and -INTEGER_LIMIT < process < INTEGER_LIMIT:
            return process
        if isinstance(process, float) and process.is_integer() and abs(process) < INTEGER_LIMIT:
            return int(process)

        name = str(process)
        if name.isdecimal() and len(name) <= _MAX_PROCESS_DIGITS:
            return int(name)
        code = self._code_by_name.setdefault(name, -1 - len(self._code_by_name))
        self.clients.setdefault(code, NamedProcess(code, name))
        return code

    def client(self, row: int) -> int:
        """Return the process of an event. Its text is the client's name, if it has one."""
        process = self.process[row]
        return self.clients.get(process, process)

    def add(self, line: int, event: dict[str, Any]) -> None:
        """Append one event with the fields of ``raftmon.driver.histories.operation``, or report a problem."""
        kind = event.get("type")
        process = event.get("process")
        f = event.get("f")
        if process is None and kind in ("ok", "fail", "info") and are_micro_operations(event.get("value")):
            process = f"of line {line}"  # Elle's histories of completions alone: each is its own process
        if process is None and f is None and not any(role_of(name) in _CLIENT_ROLES for name in event):
            # The line marks a phase of the run.
            self.marks.append(line)
            return
        if process is None or isinstance(process, dict | list | bool):
            self.complain(line, "an event without a process", READABLE)
            return
        if process == "nemesis":
            # Jepsen's name for the process that injects faults. It is not a client.
            self.others += 1
            self._inherit_problems(event.get(INHERITED))
            return

        code = type_code(kind)
        if code is None:
            self.complain(line, f"an event of unknown type {kind!r} (available: invoke, ok, fail, info)", READABLE)
            return

        if (f is None or (isinstance(f, str) and f in PLAIN_FUNCTIONS)) and are_micro_operations(event.get("value")):
            f = "txn"
        if f is None and code != INVOKE:
            f = self._pending_function(self.process_code(process))
        if not isinstance(f, str):
            self.complain(line, f"an event whose function is {f!r}", READABLE)
            return
        f = f.removeprefix(":" if str(kind)[0] == ":" else "").strip()  # a keyword of EDN as a JSON text
        if any(isinstance(item, list | dict) and too_deep(item) for item in event.values()):
            self.complain(line, f"a value nested more than {MAX_DEPTH} deep", READABLE)
            return

        index = event.get("index")
        row = self.append(
            line=line,
            time=self._time_of(event, line),
            process=self.process_code(process),
            type=code,
            f=self.f_names.code(f),
            key=self.keys.code(event.get("key")),
            value=event.get("value"),
            index=index if type(index) is int and abs(index) < INTEGER_LIMIT else MISSING,
            place=self.places.code((_text(event.get("node")), _text(event.get("host")))),
        )
        rare = {name: value for name, value in event.items() if name not in _COMMON}
        if rare:
            self.rare[row] = rare

    def _time_of(self, event: dict[str, Any], line: int) -> int:
        """Return the time of an event, or MISSING if it has none. An invalid time is also reported."""
        time = event.get("time_ns", event.get("time"))
        if time is None:
            return MISSING

        time_or_error = parse_time(time)
        if isinstance(time_or_error, str):
            self.complain(line, f"the time {time!r:.60} {time_or_error}", MONOTONIC)
            return MISSING
        return time_or_error

    def _pending_function(self, process: int) -> str | None:
        """Return the function of the last invocation of a process, since its completion may omit it."""
        size = len(self.type)
        oldest_row = max(0, size - _MAX_LOOKBACK + 1)
        for row in reversed(range(oldest_row, size)):
            if self.process[row] == process:
                is_pending = self.type[row] == INVOKE
                return str(self.f_names.objects[self.f[row]]) if is_pending else None
        return None

    def append(
        self, line: int, time: int, process: int, type: int, f: int, key: int, value: Any, index: int, place: int
    ) -> int:
        """Append a row of codes, and return its number."""
        row = len(self.type)
        if not row % MEMORY_CHECK_INTERVAL:
            check_memory()
        if isinstance(time, Fraction):
            self.fractions[row] = time

        self.line.append(line)
        self.time.append(time)
        self.process.append(process)
        self.type.append(type)
        self.f.append(f)
        self.key.append(key)
        self.value.append(value)
        self.shape.append(shape_of(value))
        self.index.append(index)
        self.place.append(place)
        return row

    def put(self, row: int, value: Any) -> None:
        """Replace the value of a row."""
        self.value[row] = value
        self.shape[row] = shape_of(value)

    def are_of(self, functions: Collection[str]) -> NDArray[np.bool_]:
        """Return a mask of the rows with these functions."""
        is_selected = np.array([name in functions for name in self.f_names.objects] or [False])
        mask: NDArray[np.bool_] = is_selected[np.frombuffer(self.f, np.int32)]
        return mask

    def add_operations(self, rows: Sequence[tuple[Any, ...]], rare: dict[int, dict[str, Any]]) -> None:
        """Append complete operations, each as two events.

        A row is (line, process, function, key, argument, result, time of the call, time of the return or None, outcome,
        code of node and host). ``rare`` has further fields, by index into ``rows``.
        """
        if not rows:
            return
        check_memory()
        line, process, f, key, sent, answer, call, returned, kind, place = zip(*rows, strict=True)

        # Each operation becomes two adjacent events: its invocation and its completion.
        first_row = len(self.type)
        self.calls.extend(range(first_row, first_row + 2 * len(rows), 2))
        self.returns.extend(-1 if end is None else first_row + 2 * row + 1 for row, end in enumerate(returned))
        # An operation that never returned gets a placeholder: an unknown outcome at the time of its call.
        ends = [begin if end is None else end for begin, end in zip(call, returned, strict=True)]
        kinds = [INFO if end is None else outcome for outcome, end in zip(kind, returned, strict=True)]

        missing = [MISSING] * len(rows)
        for column, of_calls, of_returns in (
            (self.line, line, line),
            (self.time, call, ends),
            (self.process, process, process),
            (self.type, [INVOKE] * len(rows), kinds),
            (self.f, f, f),
            (self.key, key, key),
            (self.index, missing, missing),
            (self.place, place, place),
        ):
            interleaved = np.empty(2 * len(rows), column.typecode)
            interleaved[::2] = of_calls
            interleaved[1::2] = of_returns
            column.frombytes(interleaved.tobytes())

        for row, time in enumerate(chain.from_iterable(zip(call, ends, strict=True)), first_row):
            if type(time) is Fraction:  # the array of times loses this type
                self.fractions[row] = time
        values = list(chain.from_iterable(zip(sent, answer, strict=True)))
        self.value += values
        self.shape.extend(map(shape_of, values))
        self.rare |= {first_row + 2 * row: fields for row, fields in rare.items()}


PLAIN_FUNCTIONS = frozenset(("read", "write", "r", "w"))
"""Functions that are transactions if their value is a list of micro-operations."""
_MICRO = frozenset(("r", "w", "append", "read", "write"))


def type_code(kind: Any) -> int | None:
    """Return the code of an event's type in any spelling (``:OK``, ``Info.``), or None."""
    if not isinstance(kind, str):
        return None
    if kind in TYPES:
        return TYPES[kind]
    word = _NO_LETTER.sub("", plain_digits(kind).lower())
    return _TYPE_NAMED.get(word)


def shape_of(value: Any) -> int:
    """Classify a value: NOTHING (None), PLAIN (a scalar), OF_LISTS (begins with a list), NESTED (other containers)."""
    if value is None:
        return NOTHING
    if isinstance(value, list):
        return OF_LISTS if value and isinstance(value[0], list) else NESTED
    return NESTED if isinstance(value, dict | set | tuple) else PLAIN


def items_of(value: Any) -> list[Any]:
    """Return the items of a list, or a list with any other value."""
    return value if isinstance(value, list) else [value]


def are_micro_operations(value: Any) -> bool:
    """Whether a value is a transaction as Elle writes it: a list of ``[function, key, value]``."""
    return (
        isinstance(value, list)
        and bool(value)
        and all(isinstance(part, list) and len(part) == 3 for part in value)
        and all(isinstance(part[0], str) and part[0] in _MICRO for part in value)
    )


_CLIENT_ROLES = frozenset(("process", "f", "key", "value", "answer"))
"""Roles of fields that only clients' events have."""
_COMMON = frozenset(("type", "process", "f", "time_ns", "time", "index", "key", "value", "node", "host"))


def _text(value: Any) -> str | None:
    return value if value is None or isinstance(value, str) else str(value)
