"""Translates the filter of ``--where`` to one SQL condition. Every value is a parameter, so a filter can only read."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from raftmon.monitor.raft.database.schema import KEPT_VALUE, TABLES
from raftmon.monitor.raft.directory import MEMBER_ID
from raftmon.monitor.raft.fields import MESSAGE_FIELDS, FilterField, expand_values
from raftmon.monitor.raft.filters.parser import ROLES, FieldComparison, FilterParser, Hosts, decode_values
from raftmon.monitor.raft.filters.tokens import Token
from raftmon.setup.errors import InputError

FIELDS: tuple[str, ...] = tuple(MESSAGE_FIELDS)
"""The field names. ``time`` is in seconds, by default from the first message."""

_LEADER = (
    "(SELECT node FROM changes WHERE what = 'leader' AND grp = m.grp AND time_ns <= m.time_ns "
    "ORDER BY rowid DESC LIMIT 1)"
)
"""The newest leader at the time of a message, NULL before the first."""
_ANY_ENTRY = "EXISTS (SELECT 1 FROM entries e WHERE e.message = m.id AND {})".format
_IS_CUT = "e.value_size > COALESCE(LENGTH(e.value), 0)"
_LACKS_ENTRIES = "m.entries > (SELECT COUNT(*) FROM entries e WHERE e.message = m.id AND e.part = 0)"
_LONGEST_CHAIN = 50  # of AND or OR: to SQLite each is a level of a tree, which may have 1,000

NameCheck = Callable[[str, str], None]
"""Receives a field and a name that it is compared with. Raises InputError if the name is unknown."""


@dataclass(frozen=True, slots=True)
class SqlCondition:
    """An SQL condition on ``messages m JOIN channels c``, and its parameters except ``:start_ns``."""

    sql: str
    parameters: dict[str, Any]


@dataclass(frozen=True, slots=True)
class OpenCondition(SqlCondition):
    """A condition that is NULL for a message if the stored parts of its entries do not decide it.

    Each of the ``comparisons`` has a parameter of its name, which is None. Set to its result, it closes the gap.
    """

    comparisons: dict[str, FieldComparison]


def parse_where(
    text: str, columns: Mapping[str, tuple[str, str]] | None = None, *, check_name: NameCheck | None = None
) -> SqlCondition:
    """Translate a filter to SQL. Raises InputError that points at the column if it is invalid.

    ``columns`` are the fields of another table ``r``: name -> (SQL, ``text``, ``number`` or ``flag``). Its texts match
    in any letter case. ``check_name`` is called for each node and each other whole name in the filter.

    The condition compares what is stored of entries. A user's filter needs ``parse_open_condition`` too.
    """
    fields = MESSAGE_FIELDS
    if columns is not None:
        fields = {name: FilterField(kind, sql, ignores_case=kind == "text") for name, (sql, kind) in columns.items()}
    try:
        condition = _SqlTranslator(text, fields, check_name).translate()
    except InputError as error:
        raise InputError(f"--where, {error}") from error
    _check_sqlite_limits(condition.sql, tuple(condition.parameters), None if columns is None else tuple(columns))
    return condition


@lru_cache(maxsize=256)  # a test that waits for a message repeats its filter
def parse_open_condition(text: str, lacks_copies: bool) -> OpenCondition | None:
    """Translate a filter as ``parse_where`` does, or return None if that is right for every message.

    A database before format 5 ``lacks_copies`` of entries that were sent often.
    """
    parse_where(text)  # raises InputError
    translator = _OpenTranslator(text, lacks_copies=lacks_copies)
    condition = translator.translate()
    if not translator.comparisons:
        return None
    _check_sqlite_limits(condition.sql, tuple(condition.parameters), None)
    return OpenCondition(condition.sql, condition.parameters, translator.comparisons)


@lru_cache(maxsize=256)  # as above
def _check_sqlite_limits(sql: str, parameters: tuple[str, ...], columns: tuple[str, ...] | None) -> None:
    """Raise InputError if SQLite cannot compile the condition. Its limits depend on its version and build."""
    with closing(sqlite3.connect(":memory:")) as empty:
        empty.executescript(TABLES if columns is None else f"CREATE TABLE r ({', '.join(columns)})")
        tables = "messages m JOIN channels c" if columns is None else "r"
        # The parentheses leave room for what the real query adds.
        query = f"SELECT 1 FROM {tables} WHERE 1 AND (1 AND ({sql}))"
        try:
            empty.execute(query, dict.fromkeys(("start_ns", *parameters), 0))
        except sqlite3.OperationalError as error:
            advice = "nest it less deeply, and write alternatives as in (…) or between … and …"
            raise InputError(f"--where is too complex for SQLite ({error}): {advice}") from error


def _join_with(word: str) -> Callable[..., str]:
    def join(*parts: str) -> str:
        if len(parts) > _LONGEST_CHAIN:
            starts = range(0, len(parts), _LONGEST_CHAIN)
            return join(*(join(*parts[start : start + _LONGEST_CHAIN]) for start in starts))
        return parts[0] if len(parts) == 1 else f"({f' {word} '.join(parts)})"

    return join


class _SqlTranslator(FilterParser[str]):
    _either = staticmethod(_join_with("OR"))
    _both = staticmethod(_join_with("AND"))
    _negate = "(NOT COALESCE({}, 0))".format
    _deepest = 100
    _too_deep = "this nests deeper than 100"

    def __init__(self, text: str, fields: Mapping[str, FilterField], check_name: NameCheck | None) -> None:
        super().__init__(text, fields=fields)
        self._parameters: dict[str, Any] = {}
        self._name_check = check_name

    def translate(self) -> SqlCondition:
        sql = self.condition()
        if self.here.kind != "end":
            self.fail(f"expected and, or, a condition on {', '.join(self.fields)}, or the end, not {self.here}")
        return SqlCondition(sql, self._parameters)

    def _starts_host(self) -> bool:
        return self.here.kind == "address" or super()._starts_host()

    def _check_host(self, token: Token) -> None:
        if token.text not in ROLES:
            self._check_name("from", token.text, token)

    def _check_name(self, field: str, name: str, token: Token) -> None:
        if self._name_check is not None:
            try:
                self._name_check(field, name)
            except InputError as error:
                self.fail(str(error), token)

    def _build_link(self, sources: Hosts, targets: Hosts, *, both_ways: bool = False) -> str:
        forward = self._both(self._match_hosts("m.source", sources), self._match_hosts("m.target", targets))
        return self._either(forward, self._build_link(targets, sources)) if both_ways else forward

    def _match_hosts(self, column: str, hosts: Hosts) -> str:
        """Return SQL that tests whether the node in ``column`` is one of ``hosts``. None matches every node."""
        if hosts is None:
            return "1"
        tests = [f"{column} IN ({self._bind(sorted(hosts))})"]
        for member_id in filter(MEMBER_ID.fullmatch, sorted(hosts)):
            path = self._bind([f'$."{member_id}"'])
            tests.append(f"{column} IN (SELECT json_extract(value, {path}) FROM meta WHERE key = 'names')")
        # "leader" and "follower" mean roles at the time of the message, unless a host has that name.
        for role in sorted(hosts & ROLES):
            is_no_host = f"NOT EXISTS (SELECT 1 FROM channels WHERE source = {self._bind([role])})"
            operator = "=" if role == "leader" else "!="
            tests.append(self._both(is_no_host, f"{column} {operator} {_LEADER}"))
        return self._either(*tests)

    def _build_kinds(self, kinds: Sequence[str]) -> str:
        return f"m.kind IN ({self._bind(kinds)})"

    def _build_comparison(self, comparison: FieldComparison) -> str:
        """Return the SQL of a comparison. A field of log entries matches if any entry of the message does."""
        sql = self._compare(comparison, comparison.operator.removeprefix("!"))
        if comparison.operator.startswith("!"):
            sql = f"(NOT {sql})"  # false for NULL, unlike _negate: an entry without a key has no other key
        if self.fields[comparison.field].of_entries:
            return f"(m.entries > 0 AND {_ANY_ENTRY(sql)})"
        return sql

    def _compare(self, comparison: FieldComparison, operator: str) -> str:
        """Return the SQL of a comparison with an operator that is not negated. ``~`` searches for a part of a text."""
        field = self.fields[comparison.field]
        column = field.sql
        if comparison.field in ("from", "to") and operator == "=":
            return self._match_hosts(column, frozenset(decode_values(comparison.values)))

        values: Sequence[object] = comparison.values
        if field.type == "text":
            values = texts = decode_values(comparison.values)
            if (field.ignores_case or field.is_list) and operator == "=":
                for text in texts:
                    self._check_name(comparison.field, text, comparison.token)
        elif field.type == "bytes":
            column = f"CAST({column} AS BLOB)"
            meanings = expand_values(field, comparison.values)
            if comparison.field == "key":  # a key that is not printable is stored in hexadecimal
                meanings += [f"0x{key.hex()}".encode() for key in meanings]
            values = meanings

        if field.ignores_case or comparison.field in ("from", "to"):
            column = f"LOWER({column})"
            values = [value.lower().decode(errors="replace") for value in comparison.values if isinstance(value, bytes)]

        if operator == "~":
            return self._either(*(f"INSTR({column}, {self._bind([value])}) > 0" for value in values))
        if field.is_list:
            tests = (f"INSTR('+' || {column} || '+', {self._bind([f'+{value}+'])}) > 0" for value in values)
            return self._either(*tests)
        if operator == "=":
            return f"{column} IN ({self._bind(values)})"
        return f"{column} {operator} {self._bind(values)}"

    def _bind(self, values: Iterable[object]) -> str:
        """Add the values as parameters, and return their placeholders, separated by commas."""
        placeholders = []
        for value in values:
            name = f"p{len(self._parameters)}"
            self._parameters[name] = value
            placeholders.append(f":{name}")
        return ", ".join(placeholders)


class _OpenTranslator(_SqlTranslator):
    """Leaves NULL to mean "undecided", so that SQL's own logic of three values combines the comparisons."""

    _negate = "(NOT {})".format

    def __init__(self, text: str, *, lacks_copies: bool) -> None:
        super().__init__(text, MESSAGE_FIELDS, None)
        self._lacks_copies = lacks_copies
        self.comparisons: dict[str, FieldComparison] = {}

    def _build_link(self, sources: Hosts, targets: Hosts, *, both_ways: bool = False) -> str:
        return f"({super()._build_link(sources, targets, both_ways=both_ways)} IS TRUE)"

    def _build_comparison(self, comparison: FieldComparison) -> str:
        is_open = self._find_open_entries(comparison)
        if is_open is None and not (self._lacks_copies and self.fields[comparison.field].of_entries):
            return f"(({super()._build_comparison(comparison)}) IS TRUE)"

        operator = comparison.operator.removeprefix("!")
        holds = self._compare(comparison, operator)
        if comparison.field == "value" and operator == "=":
            holds = f"({holds} AND NOT {_IS_CUT})"
        doubts = [_LACKS_ENTRIES] if self._lacks_copies else []
        if is_open is not None:
            is_open = f"({is_open} AND ({holds}) IS NOT TRUE)"  # a value that an export has removed is NULL
            doubts.append(_ANY_ENTRY(is_open))
        if comparison.operator.startswith("!"):
            holds = f"NOT {holds} AND NOT {is_open or 0}"

        result = self._bind([None])
        self.comparisons[result.removeprefix(":")] = comparison
        cases = f"WHEN m.entries = 0 THEN 0 WHEN {_ANY_ENTRY(holds)} THEN 1 WHEN {self._either(*doubts)} THEN {result}"
        return f"(CASE {cases} ELSE 0 END)"

    def _find_open_entries(self, comparison: FieldComparison) -> str | None:
        """Return SQL for the entries that may have a text although their columns do not, or None if none may."""
        is_search = "~" in comparison.operator
        if comparison.field == "key" and is_search:  # a key that is not printable is stored in hexadecimal
            parts = expand_values(self.fields["key"], comparison.values)
            has_digits = self._either(*(f"INSTR(e.key, {self._bind([part.hex()])}) > 0" for part in parts))
            return f"e.key GLOB '0x*' AND {has_digits}"
        if comparison.field != "value":
            return None
        if is_search:
            return _IS_CUT
        values = expand_values(self.fields["value"], comparison.values)
        has_size = f"e.value_size IN ({self._bind(map(len, values))})"
        has_start = f"e.value IN ({self._bind(value[:KEPT_VALUE] for value in values)})"
        return f"{_IS_CUT} AND {has_size} AND (e.value IS NULL OR {has_start})"
