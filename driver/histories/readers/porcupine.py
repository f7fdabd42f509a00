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
from raftmon.driver.histories.readers.etcd_robustness import add_reported, is_described_by_etcd, parse_etcd_description
from raftmon.driver.histories.readers.events import FAIL, INFO, OK, Events
from raftmon.driver.histories.readers.field_names import role_of
from raftmon.driver.histories.readers.json_records import read_rows
from raftmon.driver.histories.readers.porcupine_labels import ParsedLabel, QuotedText, parse_description
from raftmon.driver.histories.readers.records import Records, read_records
from raftmon.driver.histories.readers.timestamps import INTEGER_LIMIT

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
        is_read = self.f in TAKING
        return_time = None if self.back is None or self.back >= INTEGER_LIMIT else self.back
        return self.number, {
            "process": self.client,
            "f": self.f,
            "key": self.key,
            "value": None if is_read else self.value,
            "answer": self.value if is_read else self.answer,
            "outcome": _OUTCOMES[INFO if return_time is None and self.kind == OK else self.kind],
            "call": self.call,
            "return": return_time,
            **self.extra,
        }


def read_porcupine(text: str) -> Events:
    """Return the operations of all partitions. Problems have the number of the operation, from 1."""
    events = Events(answered=True, quoted=True)
    rows = list(_rows(_extract_json(text, events)))
    if any(isinstance(row, Mapping) and is_described_by_etcd(str(row.get("Description"))) for row, _ in rows):
        add_reported(events, _convert_etcd_rows(rows, events))
        events.lines = len(rows)
        return events

    named_rows = [row for row, _ in rows if isinstance(row, Mapping) and _names_function(row)]
    if named_rows:
        events = read_rows(named_rows)
        rows = [(row, partition) for row, partition in rows if row not in named_rows]

    operations: list[PageOperation] = []
    for events.lines, (row, partition) in enumerate(rows, 1):
        try:
            operations.append(_parse_operation(row, partition, events.lines))
        except ValueError as error:
            events.complain(events.lines, str(error), READABLE)

    _restore_types(operations)
    by_key: dict[str, list[PageOperation]] = defaultdict(list)
    for operation in operations:
        by_key[repr(operation.key)].append(operation)
    for group in by_key.values():
        _convert_versioned_puts(group)

    records = Records.of(operation.record() for operation in operations)
    records.given |= {
        role: [role] for role in _ROLES if any(cell is not None for cell in records.columns.get(role, ()))
    }
    read_records(records, events)
    events.read_as = events.read_as if named_rows else ""  # the descriptions have no fields to name
    return events


def _convert_versioned_puts(group: Sequence[PageOperation]) -> None:
    """Convert the puts of a key to compare-and-sets in place, if they and all successful gets have versions."""
    puts = [operation for operation in group if operation.version is not None and operation.f not in TAKING]
    if not puts or not all(
        operation.version is not None or (operation.f in TAKING and operation.kind != OK) for operation in group
    ):
        return

    possible_values: dict[int, set[Any]] = defaultdict(set)  # by version
    for put in puts:
        if put.kind != FAIL:
            possible_values[(put.version or 0) + 1].add(put.value)
    gets = [operation for operation in group if operation.f in TAKING and operation.kind == OK]
    for get in reversed(gets):
        possible_values[get.version or 0] = {get.value}

    for get in gets:
        get.value = _label_version(get.version or 0, {get.value})
    for put in puts:
        version = put.version or 0
        new_values = possible_values[version + 1] if len(possible_values[version + 1]) > 1 else {put.value}
        put.f = "cas"
        put.value = [_label_version(version, possible_values[version]), _label_version(version + 1, new_values)]
        if put.kind == FAIL:
            put.extra = {"mismatch": True}


def _label_version(version: int, possible_values: set[Any]) -> str | None:
    """Return the value that represents a version of a key in the history. Version 0 is a missing key."""
    if version == 0:
        return None
    if len(possible_values) == 1:
        return f"{next(iter(possible_values))} (version {version})"
    return f"version {version}"


def _convert_etcd_rows(
    rows: list[tuple[Any, int | None]], events: Events
) -> Iterator[tuple[int, dict[str, Any], Any, str]]:
    for number, (row, _) in enumerate(rows, 1):
        try:
            call_time, return_time = _times(row)
            item = {**parse_etcd_description(str(row.get("Description"))), "Call": call_time, "Return": return_time}
        except ValueError as error:
            events.complain(number, str(error), READABLE)
        else:
            yield number, item, row.get("ClientId", 0), f"operation {number}"


def _extract_json(text: str, events: Events) -> Any:
    """Return the JSON in a page, or the sequence of values in a file of operations."""
    begin = _BEGIN.search(text)
    if begin is None:
        if text.strip():
            events.lines = 1
            events.complain(1, "no JSON of Porcupine's in it (Partitions, History or ClientId)", READABLE)
        return None

    decoder = json.JSONDecoder()
    offset = begin.start()
    operations = []
    try:
        while offset < len(text) and text[offset] in "[{":
            value, offset = decoder.raw_decode(text, offset)
            if isinstance(value, Mapping) and "Partitions" in value:
                return value
            operations += value if isinstance(value, list) else [value]
            while offset < len(text) and text[offset] in " \t\r\n,":
                offset += 1
    except (ValueError, RecursionError) as error:
        events.lines = 1
        events.complain(None, f"its JSON ends behind {len(operations)} operations: {error}", READABLE)
    return operations


def _rows(document: Any) -> Iterator[tuple[Any, int | None]]:
    """Yield each operation with the number of its partition, which is None if there is only one."""
    if isinstance(document, Mapping):
        document = document.get("Partitions")
    items = document if isinstance(document, list) else []
    if items and isinstance(items[0], Mapping) and "History" not in items[0]:
        yield from ((row, None) for row in items)
        return

    for number, partition in enumerate(items):
        history = partition.get("History") if isinstance(partition, Mapping) else None
        for row in history if isinstance(history, list) else ():
            yield row, number if len(items) > 1 else None


def _parse_operation(row: Any, partition: int | None, number: int) -> PageOperation:
    """Return an operation. Raises ValueError with what cannot be parsed."""
    if not isinstance(row, Mapping):
        raise ValueError(f"{row!r:.40} where an operation should be")

    call_time, return_time = _times(row)
    client = row.get("ClientId", row.get("ClientID", 0))
    if "Description" in row:
        text = str(row["Description"])
        description = parse_description(text)
        if description is None:
            raise ValueError(
                f"the description {text!r:.60} cannot be read: let the Go model's DescribeOperation give "
                "name(arguments) -> result, as in get('x') -> 'y' or put('x', 'y')"
            )
    else:
        description = _parse_lab_operation(row.get("Input"), row.get("Output"))

    operation = PageOperation(number, client, call_time, return_time, description.f)
    _apply_description(operation, description)
    if operation.key is None and partition is not None:
        operation.key = f"partition {partition}"
    return operation


def _times(row: Mapping[str, Any]) -> tuple[int, int | None]:
    """Return the original times. ``Start`` and ``End`` are only their ranks."""
    try:
        return int(row["OriginalStart"]), int(row["OriginalEnd"])
    except (KeyError, TypeError, ValueError):
        start = row.get("Start", row.get("Call"))
        end = row.get("End", row.get("Return"))
    if type(start) is not int or (end is not None and type(end) is not int):
        raise ValueError(f"a start or end that is no whole number: {start!r:.20}, {end!r:.20}")
    return start, end


def _apply_description(operation: PageOperation, description: ParsedLabel) -> None:
    """Set the key, value, outcome and result of an operation from its parsed description."""
    arguments = list(description.arguments)
    named = description.named
    f = description.f
    operation.key = _first_present(named, ("key", "k"))
    value = _first_present(named, _VALUES)
    operation.kind = description.kind()

    if f in TAKING:
        operation.key = arguments[0] if arguments else operation.key
        silent = not description.answers and not description.fields  # nothing says what was read
        operation.kind = INFO if not description.empty and (description.doubtful or silent) else OK
        if not description.empty and operation.kind == OK and not description.absent:
            answers = description.answers
            operation.value = answers[0] if answers else _first_present(description.fields, _VALUES)
        if len(description.answers) == 3:
            operation.version = _parse_version(description.answers[1])
        return

    if f == "insert" and len(arguments) == 2:
        operation.f = "put"
    if operation.f in WRITES and len(arguments) == 3 and (version := _parse_version(arguments[2])) is not None:
        arguments.pop()
        operation.version = version
        operation.kind = FAIL if description.error in ("ErrVersion", "ErrNoKey") else operation.kind

    arity = 0 if operation.f == "put" else None
    if f in VOCABULARY:
        arity = VOCABULARY[f].takes
    if (arity is not None and len(arguments) == arity + 1) or (f in ("delete", "del") and len(arguments) == 2):
        operation.key = arguments.pop(0)
    elif f in COUNTING and len(arguments) == 1 and isinstance(arguments[0], str):
        operation.key = arguments.pop()
    elif operation.f in WRITES and not arguments and named.keys().isdisjoint(_VALUES):
        raise ValueError(f"a {f} that names no value: let DescribeOperation give {f}('x', 'y')")
    if arguments:
        value = arguments[0] if len(arguments) == 1 else arguments
    operation.value = value

    operation.extra = {name: content for name, content in named.items() if name in _EXPIRING}
    operation.extra |= {
        role: content for name, content in description.fields.items() if (role := role_of(name)) in ("found", "changed")
    }
    if f in SWAPPING and description.fields.get("ok") is False:
        operation.kind = FAIL
    if operation.kind == OK and operation.version is None and description.answers:
        operation.answer = description.answers[0]


def _first_present(fields: Mapping[str, Any], names: Sequence[str]) -> Any:
    return next((fields[name] for name in names if name in fields), None)


def _parse_version(part: Any) -> int | None:
    """Return the number in ``1``, ``'1'`` or ``v1``, or None."""
    match = re.fullmatch(r"v?(\d{1,18})", str(part)) if not isinstance(part, bool) else None
    return None if match is None else int(match[1])


def _restore_types(operations: list[PageOperation]) -> None:
    """Restore the types that descriptions lack. If some values or keys are quoted, all are texts."""
    values = [
        part
        for operation in operations
        for part in (operation.value if isinstance(operation.value, list) else [operation.value])
    ]
    values_are_texts = any(isinstance(value, QuotedText) for value in values)
    keys_are_texts = any(isinstance(operation.key, QuotedText) for operation in operations)
    empty_means_missing = not any(
        operation.f in READS and operation.kind == OK and operation.value is None for operation in operations
    )
    is_set = any(operation.f in ("add", "contains") for operation in operations)

    for operation in operations:
        operation.key = _as_text(operation.key) if keys_are_texts else operation.key
        if values_are_texts:
            operation.value = (
                list(map(_as_text, operation.value)) if isinstance(operation.value, list) else _as_text(operation.value)
            )
            operation.answer = (
                _as_text(operation.answer)
                if operation.f in VOCABULARY and operation.f not in COUNTING
                else operation.answer
            )
        if empty_means_missing and operation.value == "" and operation.f in _KEYED:
            operation.value = None  # Go's map of texts returns "" for a missing key
        if is_set and operation.f in ("delete", "del") and operation.value is None:
            operation.f, operation.key, operation.value = "remove", None, operation.key
        elif not is_set and operation.f == "remove" and operation.key is None:
            operation.f = "delete"
            operation.key = operation.value
            operation.value = None


def _as_text(value: Any) -> Any:
    return str(value) if isinstance(value, int | float | str) and not isinstance(value, bool) else value


def _names_function(row: Mapping[str, Any]) -> bool:
    """Whether the fields of ``Input`` name the operation in words."""
    request = row.get("Input")
    functions = (
        [request[name] for name in request if str(name).lower() in _FUNCTIONS] if isinstance(request, Mapping) else []
    )
    return "Description" not in row and any(isinstance(function, str) for function in functions)


def _parse_lab_operation(request: Any, output: Any) -> ParsedLabel:
    """Return an operation of the key/value labs of MIT's 6.5840 since 2025, in which 0 is a get and 1 a put."""
    fields, results = (
        {str(name).lower(): value for name, value in part.items()} if isinstance(part, Mapping) else {}
        for part in (request, output)
    )
    f = _first_present(fields, _FUNCTIONS)
    if f not in (0, 1) or "version" not in fields or "err" not in results:
        raise ValueError(
            f"the Input {request!r:.60} does not name its operation in words (a field Op: get, put, …): what a number "
            "means only the Go model knows"
        )

    key = fields.get("key")
    value = fields.get("value")
    error = results["err"]
    if f == 0:
        return ParsedLabel("get", [key], {}, [results.get("value"), results.get("version"), error], {})
    return ParsedLabel("put", [key, value, fields["version"]], {}, [error], {})
