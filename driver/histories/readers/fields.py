"""Determines the roles of the fields of records, whatever text the records are in.

``roles`` determines the possible roles from the names of fields. This module examines their values: a field with the
same value in every record is used only if there is no other one, and the field with the types of events is found by its
values.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

from raftmon.driver.histories.functions import (
    COUNTING,
    SWAPPING,
    VOCABULARY,
    function_named,
    functions_with_effect,
    normalize_functions,
)
from raftmon.driver.histories.history import READABLE, is_pair
from raftmon.driver.histories.readers.cells import Memo, parse_cell
from raftmon.driver.histories.readers.events import INVOKE, Events, type_code
from raftmon.driver.histories.readers.field_names import LISTED, RESPONSES, TIMES, by_role, parse_field_name, role_of

_ELLE_FUNCTIONS = {"read": "r", "get": "r", "write": "w", "put": "w", "set": "w"}

_REMOVING = functions_with_effect("delete", "remove", "withdraw")


@dataclass(slots=True)
class Records:
    """One list per field, and each record's line. ``texts``: values are unparsed. ``given`` has the user's roles."""

    lines: Sequence[int]
    columns: dict[str, list[Any]]
    texts: bool = False
    given: dict[str, list[str]] = field(default_factory=dict)

    @classmethod
    def of(cls, rows: Iterable[tuple[int, dict[str, Any]]]) -> Records:
        """Transpose pairs of a line number and an object to one list per field. A missing field becomes None."""
        lines = []
        objects = []
        for line, row in rows:
            lines.append(line)
            objects.append(row)

        columns: dict[str, list[Any]] = {}
        for name in dict.fromkeys(chain.from_iterable(objects)):  # each name once
            columns[name] = [row.get(name) for row in objects]
        return cls(lines, columns)


class Fields:
    """The fields of records by role, and the client, function, key and value of each record.

    ``kinds`` are the types of events, or None for operations. ``process``, ``f``, ``keys`` and ``sent`` have one item
    per record. ``sent`` is the value in the record: the argument, or possibly the result of a read. ``key_names`` are
    the fields that form the key.
    """

    def __init__(self, records: Records, events: Events) -> None:
        """Parse the cells, give each field its role, and read the main columns. Problems are reported to ``events``."""
        self.events = events
        self.lines = records.lines
        self.raw = records.columns
        self.texts = records.texts
        parsed_cells = Memo(parse_cell)
        self.columns = dict(self.raw)
        for name, column in self.raw.items():
            if records.texts and role_of(name) not in TIMES:  # times have their own parser
                self.columns[name] = [parsed_cells[cell] for cell in column]

        self._used: set[str] = set()
        self._given = records.given
        roles = self._split_commands(self._candidate_fields())
        self.roles = {
            role: names if role in self._given else self._drop_constant_fields(names) for role, names in roles.items()
        }
        self.kinds = self._read_event_types()
        are_operations = self.kinds is None
        has_end = "return" in self.roles or "latency" in self.roles
        if are_operations and "call" in self.roles and not has_end:
            self._use_response_as_end()

        self.process = self._read_processes()
        self.f = self._read_functions()
        self.sent = self._read_arguments()
        self.keys = self._read_keys()

    def column(self, role: str) -> list[Any]:
        """Return the values of the most likely field with this role, or None for each record."""
        name = next(iter(self.roles.get(role, ())), None)
        if name is None:
            return [None] * len(self.lines)
        self._used.add(name)
        return self.columns[name]

    def given(self, role: str) -> list[str]:
        """Return the fields to which the user assigned this role."""
        return self._given.get(role, [])

    def use(self, names: Iterable[str]) -> list[str]:
        """Mark these fields as understood, and return them."""
        listed = list(names)
        self._used.update(listed)
        return listed

    def read_as(self, answers: Iterable[str]) -> str:
        """Return a text with the field of each role: ``process=client, f=op``."""
        fields = {
            role: self.roles.get(role, [])[:1] for role in ("process", "f", "key", "value", "call", "return", "time")
        }
        fields |= {"key": self.key_names, "answer": list(answers)}
        return ", ".join(f"{role}={'+'.join(map(str.strip, names))}" for role, names in fields.items() if names)

    def rest(self) -> dict[str, list[Any]]:
        """Return the fields that are not marked as understood."""
        return {
            name.strip(): column for name, column in self.columns.items() if name not in self._used and name.strip()
        }

    def _candidate_fields(self) -> dict[str, list[str]]:
        """Return the possible fields of each role. A role that the user assigned has no others."""
        given = {name for names in self._given.values() for name in names}
        roles = by_role(name for name in self.columns if name not in given)
        for role in self._given.keys() & roles.keys():
            self.use(roles[role])
        return roles | self._given

    def _drop_constant_fields(self, names: list[str]) -> list[str]:
        """Return these fields without those that have the same value in every record, unless all have."""
        if len(names) < 2:
            return names
        kept = [name for name in names if self._varies(name)] or names
        self.use(set(names).difference(kept))
        return kept

    def _varies(self, name: str) -> bool:
        column = self.columns[name]
        return any(cell != column[0] for cell in column)

    def _split_commands(self, roles: dict[str, list[str]]) -> dict[str, list[str]]:
        """Split ``SET x 1`` and ``["SET", "x", "1"]`` into function, key and value, if every function has this form.

        The three parts become new columns. ``roles``, the names of the columns by role, is updated and returned.
        """
        if "f" not in roles or roles.keys() & {"key", "value", "type"}:
            return roles
        commands = [_parse_command(value) for value in self.columns[roles["f"][0]]]
        if None in commands:
            return roles

        self.use(roles["f"])
        for position, role in enumerate(("f", "key", "value")):
            name = f"{role} of the command"
            roles[role] = [name]
            self.columns[name] = [command[position] for command in commands if command]
        return roles

    def _read_event_types(self) -> list[int | None] | None:
        """Return the type of each event (invoke, ok, …), or None if the records are complete operations.

        A field with a name such as ``type`` holds these types if most of its cells are recognized as one. It then gets
        the role ``event``.
        """
        for name in self.roles.get("type", ()):
            kinds = [type_code(cell) for cell in self.columns[name]]
            recognized = sum(kind is not None for kind in kinds)
            filled = sum(cell is not None for cell in self.columns[name])
            if 2 * recognized <= filled:
                continue

            self.roles["type"] = [other for other in self.roles["type"] if other != name]
            times = self.roles.keys() & {"call", "return", "latency"}
            if "call" in times and len(times) > 1:
                # A record with a beginning and an end is a whole operation, so its "ok" is an outcome.
                self.roles.setdefault("outcome", []).append(name)
                return None

            self.roles["event"] = self.use([name])
            return kinds
        return None

    def _use_response_as_end(self) -> None:
        """Use the time of the response as the end, because textbooks call the two times invocation and response."""
        call = self.roles["call"][0]
        answers = self.roles.get("answer", [])
        has_textbook_name = parse_field_name(call).unitless.startswith(("inv", "call", "req"))
        has_other_field_for_results = "value" in self.roles or len(answers) > 1
        if not has_textbook_name or not has_other_field_for_results:
            return

        call_times = [parse_cell(cell) if isinstance(cell, str) else cell for cell in self.columns[call]]
        for name, column in self.columns.items():
            if parse_field_name(name).unitless in RESPONSES and _could_be_end_times(column, call_times):
                self.roles["return"] = [name]
                self.roles["answer"] = [other for other in answers if other != name]
                return

    def _read_processes(self) -> list[Any]:
        """Return the client of each record, or None if the record names no usable one."""
        clients = [None if isinstance(client, dict | list | bool) else client for client in self.column("process")]
        if self.texts:
            # A cell such as #REF! is the error of a spreadsheet.
            return [None if isinstance(client, str) and client[:1] == "#" else client for client in clients]

        are_events = self.kinds is not None
        if are_events and None in clients:
            self._fill_in_client_zero(clients)
        return clients

    def _fill_in_client_zero(self, clients: list[Any]) -> None:
        """Replace missing clients by 0 if the others are 1, 2, …, because Go omits fields that are zero."""
        distinct = set(clients) - {None}
        are_nonzero_numbers = all(type(client) is int and client != 0 for client in distinct)
        if not distinct or not are_nonzero_numbers:
            return

        # A record with neither a function nor a value belongs to no client.
        names = [*self.roles.get("f", ()), *self.roles.get("value", ())]
        rows_without_client = []
        for row, client in enumerate(clients):
            if client is None and any(self.columns[name][row] is not None for name in names):
                rows_without_client.append(row)

        for row in rows_without_client:
            clients[row] = 0
        if rows_without_client:
            note = "the process is missing, and the others are 1 or more: taken for 0, which some programs omit"
            self.events.note(self.lines[rows_without_client[0]], note)

    def _read_functions(self) -> list[str | None]:
        """Return the function of each record, under its usual name."""
        candidates = self.roles.get("f") or self.roles.get("type")
        if not candidates:
            are_transactions = "parts" in self.roles
            return ["txn" if are_transactions else None] * len(self.lines)
        name = candidates[0]
        self.use([name])

        # Translate each name by itself (CompareAndSwap is cas), then all together (put and take form a queue).
        names = Memo(function_named)
        words = [None if cell in (None, "") else names[str(cell)] for cell in self.columns[name]]
        distinct = list(dict.fromkeys(filter(None, words)))
        usual: dict[str | None, str] = dict(zip(distinct, normalize_functions(distinct), strict=True))
        functions = [usual.get(word) for word in words]

        if self.kinds and None in functions:
            self._fill_in_functions(functions, self.kinds)
        return functions

    def _fill_in_functions(self, functions: list[str | None], kinds: list[int | None]) -> None:
        """Give each completion without a function that of the last invocation of its process."""
        last_invoked: dict[str, str | None] = {}
        for row, f in enumerate(functions):
            if kinds[row] == INVOKE:
                last_invoked[str(self.process[row])] = f
            elif f is None:
                functions[row] = last_invoked.get(str(self.process[row]))

    def _read_arguments(self) -> list[Any]:
        """Return the argument of each record: the parts of a transaction, or its first field of values that is set."""
        if "parts" in self.roles and "f" not in self.roles:
            return list(map(_micro_operations, self.column("parts")))
        columns = [self.columns[name] for name in self.use(self.roles.get("value", ()))]
        if len(columns) < 2:
            arguments = list(columns[0]) if columns else [None] * len(self.lines)
        else:
            arguments = [next((cell for cell in row if cell is not None), None) for row in zip(*columns, strict=True)]
        if "expected" in self.roles:
            self._add_expected_values(arguments)
        return arguments

    def _add_expected_values(self, arguments: list[Any]) -> None:
        """Merge the field ``expected`` into the arguments: a cas gets ``[old, new]``, and a removal gets ``old``."""
        for row, old in enumerate(self.column("expected")):
            if self.f[row] in SWAPPING and not is_pair(arguments[row]) and arguments[row] is not None:
                arguments[row] = [old, arguments[row]]
            elif self.f[row] in _REMOVING and arguments[row] is None and old != "":
                arguments[row] = old

    def _choose_key_fields(self) -> list[str]:
        """Return the fields that form the key: the user's choice, or namespaces such as a bucket and then the key."""
        namespaces = self.roles.get("space", [])
        if "key" in self._given:
            self.use(namespaces)
            return self._given["key"]

        names = self.roles.get("key", [])[:1]
        if names and parse_field_name(names[0]).unitless == "id" and not self._has_repeated_values(names[0]):
            names = []  # this id identifies the operation, not a key
        return [name for name in namespaces if self._varies(name) and self._has_repeated_values(name)] + names

    def _read_keys(self) -> list[Any]:
        """Return the keys, from one field, several fields (as a list), or the first argument of each function."""
        names = self._choose_key_fields()
        self.key_names = self.use(names)

        if not names:
            has_argument_lists = any(parse_field_name(name).word in LISTED for name in self.roles.get("value", ()))
            return self._take_keys_from_arguments() if has_argument_lists else [None] * len(self.lines)

        columns = [self.columns[name] for name in names]
        if len(columns) == 1:
            return columns[0]
        return [None if all(cell is None for cell in row) else list(row) for row in zip(*columns, strict=True)]

    def _has_repeated_values(self, name: str) -> bool:
        """Whether several operations have the same value in this field. Otherwise it identifies the operation."""
        cells = [cell for row, cell in enumerate(self.columns[name]) if self.kinds is None or self.kinds[row] == INVOKE]
        return len(set(map(repr, cells))) <= max(1, len(cells) // 2)

    def _take_keys_from_arguments(self) -> list[Any]:
        """Return the first arguments as keys if every function has one argument more than it needs.

        For example, a write with ``["x", 5]`` gets the key "x", and its entry in ``sent`` becomes 5.
        """
        self._report_keys_in_texts()
        surplus_counts = {
            len(arguments) - VOCABULARY[f].takes
            for f, arguments in zip(self.f, self.sent, strict=True)
            if f in VOCABULARY and isinstance(arguments, list)
        }
        first_is_key = surplus_counts == {1}

        keys: list[Any] = [None] * len(self.sent)
        for row, arguments in enumerate(self.sent):
            if not isinstance(arguments, list):
                continue
            rest = arguments
            if first_is_key and arguments:
                keys[row], *rest = arguments
            is_single_value = len(rest) == 1 and not isinstance(rest[0], list)
            self.sent[row] = rest[0] if is_single_value else (rest or None)
        return keys

    def _report_keys_in_texts(self) -> None:
        """Report arguments that seem to contain keys, as in a read of ``x`` next to a write of ``x=5``."""
        for line, f, argument in zip(self.lines, self.f, self.sent, strict=True):
            takes_no_argument = f in VOCABULARY and VOCABULARY[f].takes == 0
            if not takes_no_argument or not isinstance(argument, str):
                continue
            if any(str(other).startswith(f"{argument}=") for other in self.sent):
                problem = f"{f} was given {argument!r:.40}, which may be a key: give keys a column"
                self.events.complain(line, problem, READABLE)


def _could_be_end_times(column: list[Any], call_times: list[Any]) -> bool:
    """Whether a column has values, and each is a number that is not below the time of its call."""
    spans = [(begin, end) for begin, end in zip(call_times, column, strict=True) if end is not None]
    for begin, end in spans:
        are_numbers = type(begin) in (int, float) and type(end) in (int, float)
        if not (are_numbers and begin <= end):
            return False
    return bool(spans)


def _parse_command(value: Any) -> tuple[str, Any, Any] | None:
    """Return the function, key and value of ``SET x 1``, or None if the value is not such a command."""
    words = value if isinstance(value, list) else str(value).split()
    f = function_named(str(words[0])) if words else ""
    arguments = words[2:] if isinstance(value, list) else list(map(parse_cell, words[2:]))
    if len(words) < 2 or f not in VOCABULARY:
        return None

    omits_amount = f in COUNTING and not arguments
    if len(arguments) != VOCABULARY[f].takes and not omits_amount:
        return None

    key = words[1]
    if len(arguments) == 1:
        return f, key, arguments[0]
    return f, key, arguments or None


def _micro_operations(value: Any) -> Any:
    """Convert a transaction whose operations are objects to Elle's notation: ``[["w", key, value]]``."""
    if not isinstance(value, list) or not all(isinstance(part, dict) for part in value):
        return value
    converted = []
    for part in value:
        value_by_role = {}
        for role, names in by_role(part).items():
            values = [part[name] for name in names if part[name] is not None]
            if values:
                value_by_role[role] = values[0]

        f = function_named(str(value_by_role.get("f") or value_by_role.get("type")))
        argument_or_result = value_by_role.get("value", value_by_role.get("answer"))
        converted.append([_ELLE_FUNCTIONS.get(f, f), value_by_role.get("key"), argument_or_result])
    return converted
