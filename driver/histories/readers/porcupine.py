"""Reads Porcupine's visualisation (``VisualizePath``: an HTML page, or the JSON inside it) and its operations as JSON.

For each partition, the page has a ``History`` with ``ClientId``, ``Start``, ``End`` and ``Description``, a text by the
Go model's ``DescribeOperation``. ``descriptions`` parses the usual texts, and all others are reported as problems. JSON
of ``[]porcupine.Operation`` is read if its ``Input`` names the operation in words. ``etcd_descriptions`` parses the
pages of etcd's robustness tests.

The key/value labs of MIT's 6.5840 since 2025 have puts with versions: ``put(key, value, version) -> (error)`` and
``get(key) -> (value, version, error)``.
A put succeeds if the key has that version (0: it does not exist), and increments it. It is therefore a compare-and-set
from one version to the next, and each version exists once: ``red (version 1)``. ErrVersion means that another version
was found, and ErrMaybe that the outcome is unknown.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.histories.functions import COUNTING, READS, SWAPPING, TAKING, VOCABULARY, WRITES
from raftmon.driver.histories.history import READABLE
from raftmon.driver.histories.readers.etcd_robustness import add_reported, is_described_by_etcd, reported
from raftmon.driver.histories.readers.events import FAIL, INFO, OK, Events
from raftmon.driver.histories.readers.field_names import role_of
from raftmon.driver.histories.readers.json_records import read_rows
from raftmon.driver.histories.readers.porcupine_labels import Described, Text, described
from raftmon.driver.histories.readers.records import Records, read_records
from raftmon.driver.histories.readers.timestamps import MOST

_BEGIN = re.compile(r'\{\s*"Partitions"\s*:|\[\s*\{\s*"History"\s*:|\[?\s*\{\s*"ClientI[dD]"\s*:')
_IN_A_PAGE = re.compile(r'"(?:Partitions"\s*:\s*\[|PartialLinearizations"\s*:)')
_FUNCTIONS = ("op", "f", "kind", "type", "method")
_VALUES = ("value", "val", "v")
_EXPIRING = frozenset(("ttl", "ex", "px", "expire", "expires", "expiry", "expiration", "lease"))
_KEYED = WRITES | READS | {"append"}
_ROLES = ("process", "f", "key", "value", "answer", "outcome", "found", "changed", "call", "return")
_OUTCOMES = {OK: "ok", FAIL: "fail", INFO: "info"}


def is_porcupine(head: str) -> bool:
    """Whether a file with this beginning is a visualisation of Porcupine, or its operations as JSON."""
    if "<title>Porcupine" in head or ("<html" in head and _IN_A_PAGE.search(head) is not None):
        return True
    return _BEGIN.match(head.lstrip()) is not None and ('"Description"' in head or '"Input"' in head)


@dataclass(slots=True)
class PageOperation:
    """An operation on a page. ``value`` is its argument, or what a read returned. ``answer`` is any other result.

    ``version`` is the one that a put expects, or that a get returned.
    """

    number: int
    client: Any
    call: int
    back: int | None
    f: str
    key: Any = None
    value: Any = None
    kind: int = OK
    version: int | None = None
    answer: Any = None
    extra: dict[str, Any] = field(default_factory=dict)

    def record(self) -> tuple[int, dict[str, Any]]:
        """Return (line, fields) of the operation."""
        reads, back = self.f in TAKING, None if self.back is None or self.back >= MOST else self.back
        return self.number, {
            "process": self.client,
            "f": self.f,
            "key": self.key,
            "value": None if reads else self.value,
            "answer": self.value if reads else self.answer,
            "outcome": _OUTCOMES[INFO if back is None and self.kind == OK else self.kind],
            "call": self.call,
            "return": back,
            **self.extra,
        }


def read_porcupine(text: str) -> Events:
    """Return the operations of all partitions. Problems have the number of the operation, from 1."""
    events = Events(answered=True, quoted=True)
    rows = list(_rows(_json(text, events)))
    if any(isinstance(row, Mapping) and is_described_by_etcd(str(row.get("Description"))) for row, _ in rows):
        add_reported(events, _of_etcd(rows, events))
        events.lines = len(rows)
        return events
    in_words = [row for row, _ in rows if isinstance(row, Mapping) and _asks_in_words(row)]
    if in_words:
        events = read_rows(in_words)
        rows = [(row, partition) for row, partition in rows if row not in in_words]
    operations: list[PageOperation] = []
    for events.lines, (row, partition) in enumerate(rows, 1):
        try:
            operations.append(_operation(row, partition, events.lines))
        except ValueError as error:
            events.complain(events.lines, str(error), READABLE)
    _as_printed(operations)
    of_key: dict[str, list[PageOperation]] = defaultdict(list)
    for one in operations:
        of_key[repr(one.key)].append(one)
    for group in of_key.values():
        _name_versions(group)
    records = Records.of(one.record() for one in operations)
    records.given |= {role: [role] for role in _ROLES if any(one is not None for one in records.columns.get(role, ()))}
    read_records(records, events)
    events.read_as = events.read_as if in_words else ""  # the descriptions have no fields to name
    return events


def _name_versions(group: Sequence[PageOperation]) -> None:
    """Convert the puts of a key to compare-and-sets in place, if they and all successful gets have versions."""
    puts = [one for one in group if one.version is not None and one.f not in TAKING]
    if not puts or not all(one.version is not None or (one.f in TAKING and one.kind != OK) for one in group):
        return
    made: dict[int, set[Any]] = defaultdict(set)  # what each version may hold
    for one in puts:
        made[(one.version or 0) + 1] |= set() if one.kind == FAIL else {one.value}
    gets = [one for one in group if one.f in TAKING and one.kind == OK]
    for one in reversed(gets):
        made[one.version or 0] = {one.value}

    def name(version: int, values: set[Any]) -> str | None:
        text = f"version {version}"
        return None if version == 0 else f"{next(iter(values))} ({text})" if len(values) == 1 else text

    for one in gets:
        one.value = name(one.version or 0, {one.value})
    for one in puts:
        version = one.version or 0
        new = made[version + 1] if len(made[version + 1]) > 1 else {one.value}
        one.f, one.value = "cas", [name(version, made[version]), name(version + 1, new)]
        one.extra = {"mismatch": True} if one.kind == FAIL else one.extra


def _of_etcd(rows: list[tuple[Any, int | None]], events: Events) -> Iterator[tuple[int, dict[str, Any], Any, str]]:
    for number, (row, _) in enumerate(rows, 1):
        try:
            call, back = _times(row)
            item = {**reported(str(row.get("Description"))), "Call": call, "Return": back}
        except ValueError as error:
            events.complain(number, str(error), READABLE)
        else:
            yield number, item, row.get("ClientId", 0), f"operation {number}"


def _json(text: str, events: Events) -> Any:
    """Return the JSON in a page, or the sequence of values in a file of operations."""
    begin = _BEGIN.search(text)
    if begin is None:
        if text.strip():
            events.lines = 1
            events.complain(1, "no JSON of Porcupine's in it (Partitions, History or ClientId)", READABLE)
        return None
    decoder, place, found = json.JSONDecoder(), begin.start(), []
    try:
        while place < len(text) and text[place] in "[{":
            value, place = decoder.raw_decode(text, place)
            if isinstance(value, Mapping) and "Partitions" in value:
                return value
            found += value if isinstance(value, list) else [value]
            while place < len(text) and text[place] in " \t\r\n,":
                place += 1
    except (ValueError, RecursionError) as error:
        events.lines = 1
        events.complain(None, f"its JSON ends behind {len(found)} operations: {error}", READABLE)
    return found


def _rows(found: Any) -> Iterator[tuple[Any, int | None]]:
    """Yield each operation with the number of its partition, which is None if there is only one."""
    if isinstance(found, Mapping):
        found = found.get("Partitions")
    listed = found if isinstance(found, list) else []
    if listed and isinstance(listed[0], Mapping) and "History" not in listed[0]:
        yield from ((row, None) for row in listed)
        return
    for number, partition in enumerate(listed):
        history = partition.get("History") if isinstance(partition, Mapping) else None
        for row in history if isinstance(history, list) else ():
            yield row, number if len(listed) > 1 else None


def _operation(row: Any, partition: int | None, number: int) -> PageOperation:
    """Return an operation. Raises ValueError with what cannot be parsed."""
    if not isinstance(row, Mapping):
        raise ValueError(f"{row!r:.40} where an operation should be")
    call, back = _times(row)
    client = row.get("ClientId", row.get("ClientID", 0))
    if "Description" in row:
        text = str(row["Description"])
        description = described(text)
        if description is None:
            raise ValueError(
                f"the description {text!r:.60} cannot be read: let the Go model's DescribeOperation give "
                "name(arguments) -> result, as in get('x') -> 'y' or put('x', 'y')"
            )
    else:
        description = _of_a_lab(row.get("Input"), row.get("Output"))
    operation = PageOperation(number, client, call, back, description.f)
    _describe(operation, description)
    if operation.key is None and partition is not None:
        operation.key = f"partition {partition}"
    return operation


def _times(row: Mapping[str, Any]) -> tuple[int, int | None]:
    """Return the original times. ``Start`` and ``End`` are only their ranks."""
    try:
        return int(row["OriginalStart"]), int(row["OriginalEnd"])
    except (KeyError, TypeError, ValueError):
        call, back = row.get("Start", row.get("Call")), row.get("End", row.get("Return"))
    if type(call) is not int or (back is not None and type(back) is not int):
        raise ValueError(f"a start or end that is no whole number: {call!r:.20}, {back!r:.20}")
    return call, back


def _describe(operation: PageOperation, description: Described) -> None:
    arguments, named, f = list(description.arguments), description.named, description.f
    operation.key, value = _first(named, ("key", "k")), _first(named, _VALUES)
    operation.kind = description.kind()
    if f in TAKING:
        operation.key = arguments[0] if arguments else operation.key
        silent = not description.answers and not description.fields  # nothing says what was read
        operation.kind = INFO if not description.empty and (description.doubtful or silent) else OK
        if not description.empty and operation.kind == OK and not description.absent:
            answers = description.answers
            operation.value = answers[0] if answers else _first(description.fields, _VALUES)
        if len(description.answers) == 3:
            operation.version = _version(description.answers[1])
        return
    if f == "insert" and len(arguments) == 2:
        operation.f = "put"
    if operation.f in WRITES and len(arguments) == 3 and (version := _version(arguments[2])) is not None:
        arguments.pop()
        operation.version = version
        operation.kind = FAIL if description.error in ("ErrVersion", "ErrNoKey") else operation.kind
    takes = VOCABULARY[f].takes if f in VOCABULARY else 0 if operation.f == "put" else None
    if (takes is not None and len(arguments) == takes + 1) or (f in ("delete", "del") and len(arguments) == 2):
        operation.key = arguments.pop(0)
    elif f in COUNTING and len(arguments) == 1 and isinstance(arguments[0], str):
        operation.key = arguments.pop()
    elif operation.f in WRITES and not arguments and named.keys().isdisjoint(_VALUES):
        raise ValueError(f"a {f} that names no value: let DescribeOperation give {f}('x', 'y')")
    operation.value = value if not arguments else arguments[0] if len(arguments) == 1 else arguments
    operation.extra = {name: one for name, one in named.items() if name in _EXPIRING}
    operation.extra |= {
        role: one for name, one in description.fields.items() if (role := role_of(name)) in ("found", "changed")
    }
    if f in SWAPPING and description.fields.get("ok") is False:
        operation.kind = FAIL
    if operation.kind == OK and operation.version is None and description.answers:
        operation.answer = description.answers[0]


def _first(fields: Mapping[str, Any], names: Sequence[str]) -> Any:
    return next((fields[name] for name in names if name in fields), None)


def _version(part: Any) -> int | None:
    """Return the number in ``1``, ``'1'`` or ``v1``, or None."""
    found = re.fullmatch(r"v?(\d{1,18})", str(part)) if not isinstance(part, bool) else None
    return None if found is None else int(found[1])


def _as_printed(operations: list[PageOperation]) -> None:
    """Restore the types that descriptions lack. If some values or keys are quoted, all are texts."""
    values = [part for one in operations for part in (one.value if isinstance(one.value, list) else [one.value])]
    texts = any(isinstance(value, Text) for value in values)
    names = any(isinstance(one.key, Text) for one in operations)
    empty = not any(one.f in READS and one.kind == OK and one.value is None for one in operations)
    of_a_set = any(one.f in ("add", "contains") for one in operations)
    for one in operations:
        one.key = _text(one.key) if names else one.key
        if texts:
            one.value = list(map(_text, one.value)) if isinstance(one.value, list) else _text(one.value)
            one.answer = _text(one.answer) if one.f in VOCABULARY and one.f not in COUNTING else one.answer
        if empty and one.value == "" and one.f in _KEYED:
            one.value = None  # Go's map of texts returns "" for a missing key
        if of_a_set and one.f in ("delete", "del") and one.value is None:
            one.f, one.key, one.value = "remove", None, one.key
        elif not of_a_set and one.f == "remove" and one.key is None:
            one.f, one.key, one.value = "delete", one.value, None


def _text(value: Any) -> Any:
    return str(value) if isinstance(value, int | float | str) and not isinstance(value, bool) else value


def _asks_in_words(row: Mapping[str, Any]) -> bool:
    """Whether the fields of ``Input`` name the operation in words."""
    given = row.get("Input")
    named = [given[name] for name in given if str(name).lower() in _FUNCTIONS] if isinstance(given, Mapping) else []
    return "Description" not in row and any(isinstance(one, str) for one in named)


def _of_a_lab(given: Any, output: Any) -> Described:
    """Return an operation of the key/value labs of MIT's 6.5840 since 2025, in which 0 is a get and 1 a put."""
    fields, results = (
        {str(name).lower(): value for name, value in one.items()} if isinstance(one, Mapping) else {}
        for one in (given, output)
    )
    f = _first(fields, _FUNCTIONS)
    if f not in (0, 1) or "version" not in fields or "err" not in results:
        raise ValueError(
            f"the Input {given!r:.60} does not name its operation in words (a field Op: get, put, …): what a number "
            "means only the Go model knows"
        )
    key, value, error = fields.get("key"), fields.get("value"), results["err"]
    if f == 0:
        return Described("get", [key], {}, [results.get("value"), results.get("version"), error], {})
    return Described("put", [key, value, fields["version"]], {}, [error], {})
