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
from raftmon.driver.histories.readers.events import FAIL, INFO, OK, Events, items_of
from raftmon.driver.histories.readers.field_names import role_of
from raftmon.driver.histories.readers.json_records import read_rows
from raftmon.driver.histories.readers.porcupine_labels import ParsedLabel, QuotedText, parse_description
from raftmon.driver.histories.readers.records import Records, read_records
from raftmon.driver.histories.readers.timestamps import INTEGER_LIMIT
from raftmon.setup.util.grouping import group_pairs

_JSON_START = re.compile(r'\{\s*"Partitions"\s*:|\[\s*\{\s*"History"\s*:|\[?\s*\{\s*"ClientI[dD]"\s*:')
_IN_A_PAGE = re.compile(r'"(?:Partitions"\s*:\s*\[|PartialLinearizations"\s*:)')
_FUNCTION_FIELDS = ("op", "f", "kind", "type", "method")
_VALUE_FIELDS = ("value", "val", "v")
_EXPIRY_FIELDS = frozenset(("ttl", "ex", "px", "expire", "expires", "expiry", "expiration", "lease"))
_KEYED = WRITES | READS | {"append"}
_ROLES = ("process", "f", "key", "value", "answer", "outcome", "found", "changed", "call", "return")
_OUTCOMES = {OK: "ok", FAIL: "fail", INFO: "info"}


def is_porcupine(head: str) -> bool:
    """Whether a file with this beginning is a visualisation of Porcupine, or its operations as JSON."""
    if "<title>Porcupine" in head or ("<html" in head and _IN_A_PAGE.search(head) is not None):
        return True
    return _JSON_START.match(head.lstrip()) is not None and ('"Description"' in head or '"Input"' in head)


@dataclass(slots=True)
class PageOperation:
    """An operation on a page. ``value`` is its argument, or what a read returned. ``answer`` is any other result.

    ``version`` is the one that a put expects, or that a get returned.
    """

    number: int
    client: Any
    call: int
    end: int | None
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
        return_time = None if self.end is None or self.end >= INTEGER_LIMIT else self.end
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
        # The page comes from etcd's robustness tests, which have their own reader.
        add_reported(events, _convert_etcd_rows(rows, events))
        events.lines = len(rows)
        return events

    # Operations whose input names the function are ordinary JSON records. The others need parsing.
    named_rows = [row for row, _ in rows if isinstance(row, Mapping) and _names_function(row)]
    if named_rows:
        events = read_rows(named_rows)
        rows = [(row, partition) for row, partition in rows if row not in named_rows]

    operations: list[PageOperation] = []
    for number, (row, partition) in enumerate(rows, 1):
        events.lines = number
        try:
            operations.append(_parse_operation(row, partition, number))
        except ValueError as error:
            events.complain(number, str(error), READABLE)

    _restore_types(operations)
    _clear_empty_texts(operations)
    _normalize_removals(operations)
    by_key = group_pairs((repr(operation.key), operation) for operation in operations)
    for group in by_key.values():
        _convert_versioned_puts(group)

    records = Records.of(operation.record() for operation in operations)
    for role in _ROLES:
        if any(cell is not None for cell in records.columns.get(role, ())):
            records.given[role] = [role]  # each field is named after its role, so nothing is guessed
    read_records(records, events)
    events.read_as = events.read_as if named_rows else ""  # the descriptions have no fields to name
    return events


def _convert_versioned_puts(group: Sequence[PageOperation]) -> None:
    """Convert the puts of a key to compare-and-sets in place, if they and all successful gets have versions.

    A put succeeds only at the version that it names, and increments it. A put of "b" at version 1 thus becomes a cas
    from "a (version 1)" to "b (version 2)".
    """
    puts = [operation for operation in group if operation.version is not None and operation.f not in TAKING]
    unversioned = [operation for operation in group if operation.version is None]
    only_failed_gets_lack_one = all(operation.f in TAKING and operation.kind != OK for operation in unversioned)
    if not puts or not only_failed_gets_lack_one:
        return

    # A version has the value of any put that may have created it, unless a get shows which one.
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
    """Yield (number, object as in etcd's JSON reports, client, location) for each operation on a page of etcd's."""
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
    begin = _JSON_START.search(text)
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
        # A plain list of operations, without partitions.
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
    """Return the times of call and return. ``Start`` and ``End`` of a page are only ranks, so originals come first."""
    try:
        return int(row["OriginalStart"]), int(row["OriginalEnd"])
    except (KeyError, TypeError, ValueError):
        start = row.get("Start", row.get("Call"))
        end = row.get("End", row.get("Return"))
    if type(start) is not int or (end is not None and type(end) is not int):
        raise ValueError(f"a start or end that is not a whole number: {start!r:.20}, {end!r:.20}")
    return start, end


def _apply_description(operation: PageOperation, description: ParsedLabel) -> None:
    """Set the key, value, outcome and result of an operation from its parsed description."""
    operation.key = _first_present(description.named, ("key", "k"))
    if description.f in TAKING:
        _apply_read(operation, description)
    else:
        operation.kind = description.kind()
        _apply_write_arguments(operation, description)
        _apply_write_result(operation, description)


def _apply_read(operation: PageOperation, description: ParsedLabel) -> None:
    """Fill in a read or a dequeue from a description such as ``get('x') -> 'y'``."""
    answers = description.answers
    if description.arguments:
        operation.key = description.arguments[0]
    if len(answers) == 3:  # value, version, error
        operation.version = _parse_version(answers[1])

    if description.empty:
        return  # a dequeue that found nothing
    has_result = answers or description.fields
    if description.doubtful or not has_result:
        operation.kind = INFO
    elif not description.absent:
        operation.value = answers[0] if answers else _first_present(description.fields, _VALUE_FIELDS)


def _apply_write_arguments(operation: PageOperation, description: ParsedLabel) -> None:
    """Set the key, value and version from a description such as ``put('x', 'y')``. Raises ValueError if no value."""
    f = description.f
    arguments = list(description.arguments)
    if f == "insert" and len(arguments) == 2:  # into a map, not into a heap
        operation.f = "put"
    if operation.f in WRITES and len(arguments) == 3:  # key, value, version
        operation.version = _parse_version(arguments[2])
        if operation.version is not None:
            arguments.pop()

    if _begins_with_key(f, arguments):
        operation.key = arguments.pop(0)
    elif operation.f in WRITES and not arguments and description.named.keys().isdisjoint(_VALUE_FIELDS):
        raise ValueError(f"a {f} that names no value: let DescribeOperation give {f}('x', 'y')")

    if arguments:
        operation.value = arguments[0] if len(arguments) == 1 else arguments
    else:
        operation.value = _first_present(description.named, _VALUE_FIELDS)


def _begins_with_key(f: str, arguments: list[Any]) -> bool:
    """Whether the first argument of the function ``f`` is a key."""
    has_surplus_argument = f in VOCABULARY and len(arguments) == VOCABULARY[f].takes + 1
    is_delete_with_value = f in ("delete", "del") and len(arguments) == 2
    names_counter = f in COUNTING and len(arguments) == 1 and isinstance(arguments[0], str)
    return has_surplus_argument or is_delete_with_value or names_counter


def _apply_write_result(operation: PageOperation, description: ParsedLabel) -> None:
    """Copy a write's result, expiry and flags from its description, and mark it as failed if it was refused."""
    operation.extra = {name: content for name, content in description.named.items() if name in _EXPIRY_FIELDS}
    for name, content in description.fields.items():
        role = role_of(name)
        if role in ("found", "changed"):
            operation.extra[role] = content

    wrong_version = operation.version is not None and description.error in ("ErrVersion", "ErrNoKey")
    wrong_value = description.f in SWAPPING and description.fields.get("ok") is False
    if wrong_version or wrong_value:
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
    values = [part for operation in operations for part in items_of(operation.value)]
    values_are_texts = any(isinstance(value, QuotedText) for value in values)
    keys_are_texts = any(isinstance(operation.key, QuotedText) for operation in operations)

    for operation in operations:
        if keys_are_texts:
            operation.key = _as_text(operation.key)
        if not values_are_texts:
            continue

        if isinstance(operation.value, list):
            operation.value = list(map(_as_text, operation.value))
        else:
            operation.value = _as_text(operation.value)
        if operation.f in VOCABULARY and operation.f not in COUNTING:  # counters return numbers
            operation.answer = _as_text(operation.answer)


def _clear_empty_texts(operations: list[PageOperation]) -> None:
    """Replace "" by None, because Go's maps return "" for a missing key, unless a read returned None itself."""
    if any(operation.f in READS and operation.kind == OK and operation.value is None for operation in operations):
        return
    for operation in operations:
        if operation.value == "" and operation.f in _KEYED:
            operation.value = None


def _normalize_removals(operations: list[PageOperation]) -> None:
    """Treat ``delete(x)`` and ``remove(x)`` alike: a set removes the element x, and a map deletes the key x."""
    is_set = any(operation.f in ("add", "contains") for operation in operations)
    for operation in operations:
        if is_set and operation.f in ("delete", "del") and operation.value is None:
            operation.f = "remove"
            operation.value = operation.key
            operation.key = None
        elif not is_set and operation.f == "remove" and operation.key is None:
            operation.f = "delete"
            operation.key = operation.value
            operation.value = None


def _as_text(value: Any) -> Any:
    return str(value) if isinstance(value, int | float | str) and not isinstance(value, bool) else value


def _names_function(row: Mapping[str, Any]) -> bool:
    """Whether the fields of ``Input`` name the operation in words."""
    request = row.get("Input")
    if "Description" in row or not isinstance(request, Mapping):
        return False
    return any(str(name).lower() in _FUNCTION_FIELDS and isinstance(value, str) for name, value in request.items())


def _lower_case_fields(value: Any) -> dict[str, Any]:
    return {str(name).lower(): item for name, item in value.items()} if isinstance(value, Mapping) else {}


def _parse_lab_operation(request: Any, output: Any) -> ParsedLabel:
    """Return an operation of the key/value labs of MIT's 6.5840 since 2025, in which 0 is a get and 1 a put."""
    fields = _lower_case_fields(request)
    results = _lower_case_fields(output)
    f = _first_present(fields, _FUNCTION_FIELDS)
    if f not in (0, 1) or "version" not in fields or "err" not in results:
        raise ValueError(
            f"the Input {request!r:.60} does not name its operation in words (a field Op: get, put, …): what a number "
            "means only the Go model knows"
        )

    key = fields.get("key")
    value = fields.get("value")
    error = results["err"]
    if f == 0:
        answers = [results.get("value"), results.get("version"), error]
        return ParsedLabel("get", arguments=[key], named={}, answers=answers, fields={})
    return ParsedLabel("put", arguments=[key, value, fields["version"]], named={}, answers=[error], fields={})
