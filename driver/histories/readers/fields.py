"""Determines the roles of the fields of records, whatever text the records are in.

``roles`` determines the possible roles from the names of fields. This module examines their values: a field with the
same value in every record is used only if there is no other one, and the field with the types of events is found by its
values.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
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

_MICRO = {"read": "r", "get": "r", "write": "w", "put": "w", "set": "w"}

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
        """Return the records for pairs of a line number and an object."""
        numbered_rows = list(rows)
        names = dict.fromkeys(name for _, row in numbered_rows for name in row)
        return cls(
            [line for line, _ in numbered_rows], {name: [row.get(name) for _, row in numbered_rows] for name in names}
        )


class Fields:
    """The fields of records by role, and the client, function, key and value of each record.

    ``kinds`` are the types of events, or None for operations. ``process``, ``f``, ``keys`` and ``sent`` have one item
    per record. ``sent`` is the value in the record: the argument, or possibly the result of a read. ``key_names`` are
    the fields that form the key.
    """

    def __init__(self, records: Records, events: Events) -> None:
        self.events = events
        self.lines = records.lines
        self.raw = records.columns
        self.texts = records.texts
        values = Memo(parse_cell)
        self.columns = {
            name: [values[cell] for cell in column] if records.texts and role_of(name) not in TIMES else column
            for name, column in self.raw.items()
        }

        self._used: set[str] = set()
        self._given = records.given
        roles = self._split_commands(self._candidate_fields())
        self.roles = {
            role: names if role in self._given else self._drop_constant_fields(names) for role, names in roles.items()
        }
        self.kinds = self._read_event_types()
        if self.roles.keys() & {"call", "return", "latency"} == {"call"} and self.kinds is None:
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
        kept = names if len(names) < 2 else [name for name in names if self._varies(name)] or names
        self.use(set(names).difference(kept))
        return kept

    def _varies(self, name: str) -> bool:
        column = self.columns[name]
        return any(cell != column[0] for cell in column)

    def _split_commands(self, roles: dict[str, list[str]]) -> dict[str, list[str]]:
        """Split ``SET x 1`` and ``["SET", "x", "1"]`` into function, key and value, if every function has this form."""
        if "f" not in roles or roles.keys() & {"key", "value", "type"}:
            return roles
        commands = [_parse_command(value) for value in self.columns[roles["f"][0]]]
        if None in commands:
            return roles

        self.use(roles["f"])
        for role, column in zip(("f", "key", "value"), zip(*filter(None, commands), strict=True), strict=True):
            roles[role] = [f"{role} of the command"]
            self.columns[roles[role][0]] = list(column)
        return roles

    def _read_event_types(self) -> list[int | None] | None:
        """Return the types of events, or None for operations. The values determine which field contains them."""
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
        if not parse_field_name(call).words[1].startswith(("inv", "call", "req")) or not (
            "value" in self.roles or answers[1:]
        ):
            return

        for name in self.columns:
            call_times = [parse_cell(cell) if isinstance(cell, str) else cell for cell in self.columns[call]]
            pairs = [pair for pair in zip(call_times, self.columns[name], strict=True) if pair[1] is not None]
            follows_calls = all(
                type(end) in (int, float) and type(begin) in (int, float) and end >= begin for begin, end in pairs
            )
            if parse_field_name(name).words[1] in RESPONSES and pairs and follows_calls:
                self.roles["return"] = [name]
                self.roles["answer"] = [other for other in answers if other != name]
                return

    def _read_processes(self) -> list[Any]:
        """Return the clients. A missing client is 0 if the others are 1, 2, …, because Go omits zeros."""
        clients = [None if isinstance(client, dict | list | bool) else client for client in self.column("process")]
        if self.texts:
            return [
                None if isinstance(client, str) and client[:1] == "#" else client for client in clients
            ]  # a spreadsheet's #REF!

        distinct = {client for client in clients if client is not None}
        if (
            self.kinds is None
            or None not in clients
            or not distinct
            or not all(type(client) is int and client for client in distinct)
        ):
            return clients

        names = [*self.roles.get("f", ()), *self.roles.get("value", ())]
        rows_without_client = [
            row
            for row, client in enumerate(clients)
            if client is None and any(self.columns[name][row] is not None for name in names)
        ]
        for row in rows_without_client:
            clients[row] = 0
        if rows_without_client:
            note = "the process is missing, and the others are 1 or more: taken for 0, which some programs omit"
            self.events.note(self.lines[rows_without_client[0]], note)
        return clients

    def _read_functions(self) -> list[str | None]:
        """Return the function of each record, under its usual name."""
        name = next(iter([*self.roles.get("f", ()), *self.roles.get("type", ())]), None)
        if name is None:
            return ["txn" if "parts" in self.roles else None] * len(self.lines)
        self.use([name])
        names = Memo(function_named)
        words = [None if cell in (None, "") else names[str(cell)] for cell in self.columns[name]]
        distinct = list(dict.fromkeys(filter(None, words)))
        usual: dict[str | None, str] = dict(zip(distinct, normalize_functions(distinct), strict=True))
        functions = [usual.get(word) for word in words]

        kinds = self.kinds
        if not kinds or None not in functions:
            return functions

        last_invoked: dict[str, str | None] = {}
        for row, f in enumerate(functions):
            if kinds[row] == INVOKE:
                last_invoked[str(self.process[row])] = f
            elif f is None:
                functions[row] = last_invoked.get(str(self.process[row]))  # a completion need not repeat it
        return functions

    def _read_arguments(self) -> list[Any]:
        """Return the value of each record: the first that its fields of values have, joined with an expected one."""
        if "parts" in self.roles and "f" not in self.roles:
            return list(map(_micro_operations, self.column("parts")))
        columns = [self.columns[name] for name in self.use(self.roles.get("value", ()))]
        if len(columns) < 2:
            arguments = list(columns[0]) if columns else [None] * len(self.lines)
        else:
            arguments = [next((cell for cell in row if cell is not None), None) for row in zip(*columns, strict=True)]
        if "expected" not in self.roles:
            return arguments

        for row, old in enumerate(self.column("expected")):
            if self.f[row] in SWAPPING and not is_pair(arguments[row]) and arguments[row] is not None:
                arguments[row] = [old, arguments[row]]
            elif self.f[row] in _REMOVING and arguments[row] is None and old != "":
                arguments[row] = old
        return arguments

    def _read_keys(self) -> list[Any]:
        """Return the keys, from one field, several fields, or the first argument of each function."""
        names = self.roles.get("key", [])[:1]
        namespaces = self.roles.get("space", [])
        if names and parse_field_name(names[0]).words[1] == "id" and not self._are_shared(names[0]):
            names = []  # it is the operation's
        names = [*(name for name in namespaces if self._varies(name) and self._are_shared(name)), *names]
        if "key" in self._given:
            names = self._given["key"]
            self.use(namespaces)
        self.key_names = self.use(names)

        columns = [self.columns[name] for name in names]
        if not names and any(parse_field_name(name).words[0] in LISTED for name in self.roles.get("value", ())):
            return self._take_keys_from_arguments()
        if len(columns) < 2:
            return columns[0] if columns else [None] * len(self.lines)
        return [None if all(cell is None for cell in row) else list(row) for row in zip(*columns, strict=True)]

    def _are_shared(self, name: str) -> bool:
        """Whether several operations have the same value in this field. Otherwise it identifies the operation."""
        cells = [cell for row, cell in enumerate(self.columns[name]) if self.kinds is None or self.kinds[row] == INVOKE]
        return len(set(map(repr, cells))) <= max(1, len(cells) // 2)

    def _take_keys_from_arguments(self) -> list[Any]:
        """Return the first arguments as keys if every function has one argument more than it needs."""
        arities = [VOCABULARY[f].takes if f in VOCABULARY else None for f in self.f]
        pairs = list(zip(self.sent, arities, strict=True))
        keyed = {
            len(arguments) - arity for arguments, arity in pairs if isinstance(arguments, list) and arity is not None
        } == {1}
        for row, (arguments, arity) in enumerate(pairs):
            if (
                arity == 0
                and isinstance(arguments, str)
                and any(str(other).startswith(f"{arguments}=") for other in self.sent)
            ):
                problem = f"{self.f[row]} was given {arguments!r:.40}, which may be a key: give keys a column"
                self.events.complain(self.lines[row], problem, READABLE)

        keys: list[Any] = []
        for row, arguments in enumerate(self.sent):
            is_list = isinstance(arguments, list)
            keys.append(arguments[0] if keyed and is_list and arguments else None)
            rest = arguments[1:] if keyed and is_list else arguments
            is_single = is_list and len(rest) < 2 and not isinstance(next(iter(rest), None), list)
            self.sent[row] = next(iter(rest), None) if is_single else rest
        return keys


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
    return f, words[1], arguments if len(arguments) > 1 else next(iter(arguments), None)


def _micro_operations(value: Any) -> Any:
    """Convert a transaction whose operations are objects to Elle's notation: ``[["w", key, value]]``."""
    if not isinstance(value, list) or not all(isinstance(part, dict) for part in value):
        return value
    converted = []
    for part in value:
        roles = by_role(part)
        fields = {
            role: next((part[name] for name in names if part[name] is not None), None) for role, names in roles.items()
        }
        f = function_named(str(fields.get("f") or fields.get("type")))
        converted.append(
            [
                _MICRO.get(f, f),
                fields.get("key"),
                fields["value"] if fields.get("value") is not None else fields.get("answer"),
            ]
        )
    return converted
