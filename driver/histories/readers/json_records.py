"""Reads records that are objects: in JSON, in the lines of a log, or in one value that contains all of them.

Programs write an operation or event as an object, with the arguments in ``input`` and the result in ``output``, or as
an enum of Rust. pandas writes a frame in six ways. Other programs put the list next to further data (``{"seed": 3,
"history": [{…}]}``), or write one list per client.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any

from raftmon.driver.histories.functions import SWAPPING, doing, function_named, words
from raftmon.driver.histories.history import READABLE
from raftmon.driver.histories.operation import FOUND
from raftmon.driver.histories.readers.cells import mended_json, plainly_json, value_of
from raftmon.driver.histories.readers.edn import EdnError, first_form, forms
from raftmon.driver.histories.readers.events import Events, type_code
from raftmon.driver.histories.readers.field_names import by_role, lacking, role_of
from raftmon.driver.histories.readers.field_overrides import are_fields, correction
from raftmon.driver.histories.readers.jepsen import take_keys_apart
from raftmon.driver.histories.readers.memory_limit import LOOKS, check_memory
from raftmon.driver.histories.readers.records import Records, read_records

_BETWEEN = re.compile(r"[\s,\[\]\ufeff]*")
_ASKED = words("input request req op operation invocation invoke call args arguments arg command params")
_ANSWERED = words("output response resp result res reply ret returned answer outcome")
_LOGGED = frozenset(("fields", "attributes", "attrs"))
"""Objects in which loggers put a program's fields."""
_VARIANTS = frozenset(("Ok", "Some"))
_BESIDE = frozenset(("revision", "version", "rev", "type", "deleted"))
"""Fields that any result may have in addition to its value."""
_PERHAPS = frozenset(("count", "previous", "prev", "current"))
"""The same, if the result has a value or says whether anything changed. Otherwise they may be the result."""
_PAIR = re.compile(r'(?<![^\s{])([A-Za-z_][\w.-]*)[=:]("[^"\\]*(?:\\.[^"\\]*)*"|\[[^\]]*\]|[^\s}]*)')
_STRUCTURED = re.compile(r"\s*(?:\{|\((?!\d)|\[(?![\d:., TZ+-]+\]))")
"""The beginning of a list or an object, unless it is a logger's time in brackets."""
_NO_VALUE = re.compile(r"[\s{}&,]*")
_TIMELESS = "one list per client, without times: the order of their operations is unknown; add begin and end to each"


def on_one_level(row: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of an event or operation, including those in nested objects."""
    nested = [name for name, value in row.items() if isinstance(value, dict) and _opens(name.lower(), value)]
    if not nested:
        return row
    flat = {name: value for name, value in row.items() if name not in nested}
    for name in nested:
        if name.lower() in _LOGGED:
            found = on_one_level(row[name])
        else:
            found = _asked(row[name]) if name.lower() in _ASKED else _answered(name, row[name])
        flat = found | flat
    functions = {function_named(str(flat[name])) for name in flat if role_of(name) == "f"}
    if functions & SWAPPING and any(row[name] == {} and name.lower() in _ANSWERED for name in nested):
        flat.setdefault("swapped", {})  # no, perhaps
    if FOUND in flat and FOUND not in row and not functions & doing("delete", "remove"):
        flat.pop(FOUND)  # reads show it by their value, and for writes it means nothing
    return flat


def _fields_of(row: dict[str, Any]) -> dict[str, Any]:
    """Return the fields on one level. An object stays whole if the user named a field inside of it."""
    given = correction()
    whole = set() if given is None else given.opened(row)
    return on_one_level({name: one for name, one in row.items() if name not in whole}) | {
        name: row[name] for name in row if name in whole
    }


def _opens(name: str, value: dict[str, Any]) -> bool:
    """Whether a nested object contains fields of its event, and is not a value."""
    return (
        name in _LOGGED
        or name in _ANSWERED
        or (name in _ASKED and (any(map(role_of, value)) or (len(value) == 1 and next(iter(value))[:1].isupper())))
    )


def _asked(given: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a request. The variant of an enum is the function, and its content the arguments."""
    (name, inner), *more = given.items()
    kinds = [inner for inner in given if inner.lower() in ("type", "kind")]
    if kinds and "f" not in map(role_of, given):  # an event's own type is not the function
        return {"f" if inner == kinds[0] else inner: value for inner, value in given.items()}
    if more or role_of(name) in ("f", "key", "value") or not name[:1].isupper():
        return given
    return {"f": name, **(inner if isinstance(inner, dict) else {} if inner is None else {"value": inner})}


def _answered(name: str, given: dict[str, Any]) -> dict[str, Any]:
    """Return the value, status and error of a response. An object without such fields is unchanged."""
    while len(given) == 1 and next(iter(given)) in _VARIANTS:
        inner = next(iter(given.values()))
        if not isinstance(inner, dict):
            return {name: inner, "status": True if isinstance(inner, bool) else "ok"}
        given = inner
    if given.keys() == {"Err"}:
        return {"error": given["Err"]}
    roles = {inner: _role_in_answer(inner) for inner in given}
    by = {role: inner for inner, role in reversed(roles.items())}
    if list(roles.values()).count("answer") > 1 or "" in by:
        return {name: given}
    found = {role: given[by[role]] for role in ("status", FOUND, "swapped") if role in by}
    if "error" in by:  # of several the one that says something
        found["error"] = next(filter(None, [given[inner] for inner, role in roles.items() if role == "error"]), None)
    found |= {inner: value for inner, value in given.items() if inner.lower() == "deleted"}
    if "answer" in by:
        return {**found, name: None if found.get(FOUND) is False else given[by["answer"]]}
    if "swapped" not in by and ("perhaps" in by or found.get(FOUND)):
        return {name: given}
    return {**found, name: None}


def _role_in_answer(name: str) -> str:
    plain, role = name.lower(), role_of(name)
    if plain in _BESIDE:
        return "more"
    if plain in _PERHAPS:
        return "perhaps"
    if role in ("value", "answer"):
        return "answer"
    return {"outcome": "status", "found": FOUND, "changed": "swapped", "error": "error"}.get(role, "")


def are_records(head: str) -> bool:
    """Whether the first object is an operation, or an event whose fields are not named as raftmon's."""
    first = next(_values_in(head), None)
    if not isinstance(first, dict):
        return False
    names = by_role(flat := on_one_level(first))
    if any(isinstance(flat[name], list | dict) for role in ("call", "process", "type") for name in names.get(role, ())):
        return False  # a frame by columns
    regular = {"process", "type", "f"} <= first.keys() and type_code(first["type"]) is not None and flat is first
    return are_fields(list(flat)) and not (regular and not {"call", "return"} <= names.keys())


def read_objects(text: str) -> Events:
    """Return the events or operations in JSON objects. Problems have the number of the object."""
    return read_rows(list(_values_in(text)))


def read_rows(rows: list[Any]) -> Events:
    """Return the events or operations in ``rows``, which are objects."""
    events = Events()
    records = [(number, _fields_of(row)) for number, row in enumerate(rows, 1) if isinstance(row, dict)]
    if not any(row.get(FOUND) is True for _, row in records):  # a field that only reads fill
        records = [(number, {**row, FOUND: None} if FOUND in row else row) for number, row in records]
    read_records(Records.of(records), events)
    events.lines = len(rows)
    strange = next((number for number, row in enumerate(rows, 1) if not isinstance(row, dict)), None)
    if strange is not None:
        events.complain(strange, "this is not an operation as a JSON object", READABLE)
    take_keys_apart(events)
    return events


def json_values(text: str) -> Iterator[Any]:
    """Yield the JSON values in ``text``, also those in lists. Raises ValueError, or RecursionError if too deep."""
    decoder, place = json.JSONDecoder(), 0
    for number in itertools.count(1):
        gap = _BETWEEN.match(text, place)
        if gap is None or gap.end() == len(text):
            return
        value, place = decoder.raw_decode(text, gap.end())
        if not number % LOOKS:
            check_memory()
        yield value


def _values_in(text: str) -> Iterator[Any]:
    """Yield the JSON values in ``text``, and None for anything else, which ends the iteration."""
    try:
        yield from json_values(text)
    except (ValueError, RecursionError):
        yield None


def why_none(head: str) -> str:
    """Return why the records in a text are not a history, by the names of their fields. It is empty if unclear."""
    line = next((line for line in head.splitlines() if line.strip()), "")
    found = next(_values_in(head), None)
    with contextlib.suppress(EdnError):
        found = found or first_form(head.lstrip("[( \n"))[0]
    found = found if isinstance(found, dict) else in_line(line)
    if not found or len(found) < 2:
        return "" if not line or _STRUCTURED.match(line) else "its lines are free text, without names for their fields"
    return lacking(on_one_level(found))


# One value that holds all objects.


def read_frame(text: str) -> Events:
    """Return the events or operations inside one value of JSON, JSON5 or EDN. Without any, ``lines`` is 0."""
    check_memory(4 * len(text))  # about what the objects take
    value = _value(text)
    rows = _rows(value)
    if rows is not None:
        return read_rows(rows)
    clients = list(value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ())
    if len(clients) > 1 and all(_tells(part) for _, part in clients):
        return _of_clients(clients)
    if any(_are(part, list) and _are(part[0], dict) for part in (value, *(part for _, part in clients))):
        return _refused(_TIMELESS)
    if isinstance(value, list) and len(value) > 1 and all(isinstance(row, list) for row in value):
        return _refused("rows without the names of their columns: write them as objects (pandas: orient='records')")
    return Events()


def _value(text: str) -> Any:
    for read in (json.loads, lambda text: json.loads(plainly_json(text))):
        try:
            return read(text)
        except (ValueError, RecursionError):
            continue
    try:
        values = [value for _, value in forms(text)]
    except EdnError:
        return None
    return values[0] if len(values) == 1 else values if _are(values, dict) else None


def _refused(what: str) -> Events:
    events = Events(lines=1)
    events.complain(1, what, READABLE)
    return events


def _of_clients(clients: Sequence[tuple[Any, list[dict[str, Any]]]]) -> Events:
    """Return the events or operations of one list per client. The client is added if its rows do not name it."""
    roles = by_role(clients[0][1][0])
    if not roles.keys() & {"time", "call", "return"}:
        return _refused(_TIMELESS)
    named = "process" in roles
    return read_rows([row if named else {"process": name, **row} for name, of_client in clients for row in of_client])


def _rows(value: Any) -> list[Any] | None:
    if _tells(value):
        rows: list[Any] = value
        return rows
    if not isinstance(value, dict) or not value:
        return None
    columns = value.get("columns") or []
    table = next((value[name] for name in ("data", "index") if _are(value.get(name), list)), None)
    if _are(columns, str) and table is not None and are_fields(columns):
        return [dict(zip(columns, row, strict=False)) for row in table]
    parts = list(value.values())
    if are_fields(list(value)):
        if all(isinstance(part, dict) for part in parts):
            return [{name: value[name].get(row) for name in value} for row in parts[0]]
        if all(isinstance(part, list) and len(part) == len(parts[0]) for part in parts):
            return [dict(zip(value, row, strict=True)) for row in zip(*parts, strict=True)]
        return None
    if _tells(parts):
        return parts
    inside = [part for part in parts if _tells(part)]
    return inside[0] if len(inside) == 1 else None


def _tells(value: Any) -> bool:
    """Whether a value is a list of events or operations."""
    return _are(value, dict) and are_fields(list(on_one_level(value[0])))


def _are(value: Any, kind: type) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(part, kind) for part in value)


# The lines of a log.


def read_logged(text: str) -> Events:
    """Return the events or operations in the lines of a log. Without any, ``lines`` is 0.

    Examples are ``10:02:11 INFO {"process": 0, …}``, ``{ process: 0, type: 'invoke' }`` of JavaScript, ``{Process:0
    Type:invoke}`` of Go, and ``process=0 type=invoke`` (logfmt).
    """
    rows: list[tuple[int, dict[str, Any]]] = []
    strange: list[int] = []
    others = 0
    for number, line in enumerate(text.splitlines(), 1):
        row = in_line(line)
        row = None if row is None else on_one_level(row)
        if row is not None and _is_record(tuple(row)):
            rows.append((number, row))
        elif row is None and "{" in line:
            strange.append(number)  # it may be an event that was printed otherwise
        else:
            others += bool(line.strip())
    if not any(are_fields(list(row)) for _, row in rows):
        return Events()
    events = read_rows([row for _, row in rows])
    if others:
        events.note(None, f"{others} lines are not events, and were skipped")
    for number in strange:
        events.complain(number, "the text in braces cannot be parsed", READABLE)
    return events


def _is_record(names: tuple[str, ...]) -> bool:
    """Whether a line with these fields is a record, if others are. It may omit fields that are 0."""
    roles = by_role(names)
    timed = roles.keys() & {"type", "call", "return", "latency"}
    return bool(timed and roles.keys() & {"f", "parts", "process"}) or are_fields(names)


def in_line(line: str) -> dict[str, Any] | None:
    """Return the fields in a line: those of an object, or pairs such as ``process=0``. None if there are none."""
    begin, end = line.find("{"), line.rfind("}")
    if 0 <= begin < end:
        try:
            found = mended_json(line[begin : end + 1])
        except ValueError:
            pass
        else:
            return found if isinstance(found, dict) else None
    pairs = list(_PAIR.finditer(line))
    behind = "".join(_PAIR.split(line[pairs[0].start() :])[::3]) if pairs else ""
    if not pairs or not _NO_VALUE.fullmatch(behind):  # a value with blanks, of which only the first word would be taken
        return None
    return {pair[1]: value_of(pair[2]) for pair in pairs}
