"""Determines the roles of the fields of records, whatever text the records are in.

``roles`` determines the possible roles from the names of fields. This module examines their values: a field with the
same value in every record is used only if there is no other one, and the field with the types of events is found by its
values.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.histories.functions import COUNTING, SWAPPING, VOCABULARY, doing, function_named, in_usual_words
from raftmon.driver.histories.history import READABLE, is_pair
from raftmon.driver.histories.readers.cells import Memo, value_in
from raftmon.driver.histories.readers.events import INVOKE, Events, type_code
from raftmon.driver.histories.readers.field_names import LISTED, RESPONSES, TIMES, by_role, role_of, spelled

_MICRO = {"read": "r", "get": "r", "write": "w", "put": "w", "set": "w"}

_REMOVING = doing("delete", "remove", "withdraw")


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
        listed = list(rows)
        names = dict.fromkeys(name for _, row in listed for name in row)
        return cls([line for line, _ in listed], {name: [row.get(name) for _, row in listed] for name in names})


class Fields:
    """The fields of records by role, and the client, function, key and value of each record.

    ``kinds`` are the types of events, or None for operations. ``process``, ``f``, ``keys`` and ``sent`` have one item
    per record. ``sent`` is the value in the record: the argument, or possibly the result of a read. ``key_names`` are
    the fields that form the key.
    """

    def __init__(self, records: Records, events: Events) -> None:
        self.events, self.lines, self.raw, self.texts = events, records.lines, records.columns, records.texts
        values = Memo(value_in)
        self.columns = {
            name: [values[cell] for cell in column] if records.texts and role_of(name) not in TIMES else column
            for name, column in self.raw.items()
        }
        self._used: set[str] = set()
        self._given = records.given
        roles = self._commands(self._likely())
        self.roles = {role: names if role in self._given else self._varying(names) for role, names in roles.items()}
        self.kinds = self._kinds()
        if self.roles.keys() & {"call", "return", "latency"} == {"call"} and self.kinds is None:
            self._name_response()
        self.process = self._processes()
        self.f = self._functions()
        self.sent = self._sent()
        self.keys = self._keys()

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

    def _likely(self) -> dict[str, list[str]]:
        """Return the possible fields of each role. A role that the user assigned has no others."""
        given = {name for names in self._given.values() for name in names}
        roles = by_role(name for name in self.columns if name not in given)
        for role in self._given.keys() & roles.keys():
            self.use(roles[role])
        return roles | self._given

    def _varying(self, names: list[str]) -> list[str]:
        """Return these fields without those that have the same value in every record, unless all have."""
        kept = names if len(names) < 2 else [name for name in names if self._differ(name)] or names
        self.use(set(names).difference(kept))
        return kept

    def _differ(self, name: str) -> bool:
        column = self.columns[name]
        return any(one != column[0] for one in column)

    def _commands(self, roles: dict[str, list[str]]) -> dict[str, list[str]]:
        """Split ``SET x 1`` and ``["SET", "x", "1"]`` into function, key and value, if every function has this form."""
        if "f" not in roles or roles.keys() & {"key", "value", "type"}:
            return roles
        commands = [_command(value) for value in self.columns[roles["f"][0]]]
        if None in commands:
            return roles
        self.use(roles["f"])
        for role, column in zip(("f", "key", "value"), zip(*filter(None, commands), strict=True), strict=True):
            roles[role] = [f"{role} of the command"]
            self.columns[roles[role][0]] = list(column)
        return roles

    def _kinds(self) -> list[int | None] | None:
        """Return the types of events, or None for operations. The values determine which field contains them."""
        for name in self.roles.get("type", ()):
            kinds = [type_code(one) for one in self.columns[name]]
            if 2 * sum(kind is not None for kind in kinds) > sum(one is not None for one in self.columns[name]):
                self.roles["type"] = [other for other in self.roles["type"] if other != name]
                times = self.roles.keys() & {"call", "return", "latency"}
                if "call" not in times or len(times) < 2:
                    self.roles["event"] = self.use([name])
                    return kinds
                self.roles.setdefault("outcome", []).append(name)
                return None
        return None

    def _name_response(self) -> None:
        """Use the time of the response as the end, because textbooks call the two times invocation and response."""
        call, answers = self.roles["call"][0], self.roles.get("answer", [])
        if not spelled(call).words[1].startswith(("inv", "call", "req")) or not ("value" in self.roles or answers[1:]):
            return
        for name in self.columns:
            begun = [value_in(one) if isinstance(one, str) else one for one in self.columns[call]]
            pairs = [pair for pair in zip(begun, self.columns[name], strict=True) if pair[1] is not None]
            timed = all(
                type(end) in (int, float) and type(begin) in (int, float) and end >= begin for begin, end in pairs
            )
            if spelled(name).words[1] in RESPONSES and pairs and timed:
                self.roles["return"] = [name]
                self.roles["answer"] = [other for other in answers if other != name]
                return

    def _processes(self) -> list[Any]:
        """Return the clients. A missing client is 0 if the others are 1, 2, …, because Go omits zeros."""
        given = [None if isinstance(one, dict | list | bool) else one for one in self.column("process")]
        if self.texts:
            return [None if isinstance(one, str) and one[:1] == "#" else one for one in given]  # a spreadsheet's #REF!
        known = {one for one in given if one is not None}
        if self.kinds is None or None not in given or not known or not all(type(one) is int and one for one in known):
            return given
        names = [*self.roles.get("f", ()), *self.roles.get("value", ())]
        missing = [
            row
            for row, one in enumerate(given)
            if one is None and any(self.columns[name][row] is not None for name in names)
        ]
        for row in missing:
            given[row] = 0
        if missing:
            note = "the process is missing, and the others are 1 or more: taken for 0, which some programs omit"
            self.events.note(self.lines[missing[0]], note)
        return given

    def _functions(self) -> list[str | None]:
        name = next(iter([*self.roles.get("f", ()), *self.roles.get("type", ())]), None)
        if name is None:
            return ["txn" if "parts" in self.roles else None] * len(self.lines)
        self.use([name])
        names = Memo(function_named)
        words = [None if one in (None, "") else names[str(one)] for one in self.columns[name]]
        named = list(dict.fromkeys(filter(None, words)))
        usual: dict[str | None, str] = dict(zip(named, in_usual_words(named), strict=True))
        functions = [usual.get(word) for word in words]
        asked: dict[str, str | None] = {}
        kinds = self.kinds or []
        for row, f in enumerate(functions) if kinds and None in functions else ():
            if kinds[row] == INVOKE:
                asked[str(self.process[row])] = f
            elif f is None:
                functions[row] = asked.get(str(self.process[row]))  # a completion need not repeat it
        return functions

    def _sent(self) -> list[Any]:
        if "parts" in self.roles and "f" not in self.roles:
            return list(map(_micro_operations, self.column("parts")))
        columns = [self.columns[name] for name in self.use(self.roles.get("value", ()))]
        if len(columns) < 2:
            sent = list(columns[0]) if columns else [None] * len(self.lines)
        else:
            sent = [next((one for one in row if one is not None), None) for row in zip(*columns, strict=True)]
        for row, old in enumerate(self.column("expected")) if "expected" in self.roles else ():
            if self.f[row] in SWAPPING and not is_pair(sent[row]) and sent[row] is not None:
                sent[row] = [old, sent[row]]
            elif self.f[row] in _REMOVING and sent[row] is None and old != "":
                sent[row] = old
        return sent

    def _keys(self) -> list[Any]:
        """Return the keys, from one field, several fields, or the first argument of each function."""
        names, spaces = self.roles.get("key", [])[:1], self.roles.get("space", [])
        if names and spelled(names[0]).words[1] == "id" and not self._are_shared(names[0]):
            names = []  # it is the operation's
        names = [*(name for name in spaces if self._differ(name) and self._are_shared(name)), *names]
        if "key" in self._given:
            names = self._given["key"]
            self.use(spaces)
        self.key_names = self.use(names)
        columns = [self.columns[name] for name in names]
        if not names and any(spelled(name).words[0] in LISTED for name in self.roles.get("value", ())):
            return self._arguments()
        if len(columns) < 2:
            return columns[0] if columns else [None] * len(self.lines)
        return [None if all(one is None for one in row) else list(row) for row in zip(*columns, strict=True)]

    def _are_shared(self, name: str) -> bool:
        """Whether several operations have the same value in this field. Otherwise it identifies the operation."""
        begun = [one for row, one in enumerate(self.columns[name]) if self.kinds is None or self.kinds[row] == INVOKE]
        return len(set(map(repr, begun))) <= max(1, len(begun) // 2)

    def _arguments(self) -> list[Any]:
        """Return the first arguments as keys if every function has one argument more than it needs."""
        takes = [VOCABULARY[f].takes if f in VOCABULARY else None for f in self.f]
        pairs = list(zip(self.sent, takes, strict=True))
        keyed = {len(given) - count for given, count in pairs if isinstance(given, list) and count is not None} == {1}
        for row, (given, count) in enumerate(pairs):
            if count == 0 and isinstance(given, str) and any(str(one).startswith(f"{given}=") for one in self.sent):
                what = f"{self.f[row]} was given {given!r:.40}, which may be a key: give keys a column"
                self.events.complain(self.lines[row], what, READABLE)
        keys: list[Any] = []
        for row, given in enumerate(self.sent):
            listed = isinstance(given, list)
            keys.append(given[0] if keyed and listed and given else None)
            rest = given[1:] if keyed and listed else given
            alone = listed and len(rest) < 2 and not isinstance(next(iter(rest), None), list)
            self.sent[row] = next(iter(rest), None) if alone else rest
        return keys


def _command(value: Any) -> tuple[str, Any, Any] | None:
    words = value if isinstance(value, list) else str(value).split()
    f = function_named(str(words[0])) if words else ""
    sent = words[2:] if isinstance(value, list) else list(map(value_in, words[2:]))
    if len(words) < 2 or f not in VOCABULARY or len(sent) not in (VOCABULARY[f].takes, 0 if f in COUNTING else -1):
        return None
    return f, words[1], sent if len(sent) > 1 else next(iter(sent), None)


def _micro_operations(value: Any) -> Any:
    """Convert a transaction whose operations are objects to Elle's notation: ``[["w", key, value]]``."""
    if not isinstance(value, list) or not all(isinstance(part, dict) for part in value):
        return value
    made = []
    for part in value:
        roles = by_role(part)
        operations = {
            role: next((part[name] for name in names if part[name] is not None), None) for role, names in roles.items()
        }
        f = function_named(str(operations.get("f") or operations.get("type")))
        made.append(
            [
                _MICRO.get(f, f),
                operations.get("key"),
                operations["value"] if operations.get("value") is not None else operations.get("answer"),
            ]
        )
    return made
