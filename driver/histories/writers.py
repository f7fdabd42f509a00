"""Writes histories: raftmon's JSONL, Jepsen's EDN or its text log, Porcupine's key-value lines.

EDN is as Jepsen, Elle and Knossos read it. Functions are keywords, including those in transactions. Keys are in the
values (``[key value]``, as ``jepsen.independent`` writes them). After an unknown outcome a process continues under
another number. Invocations of reads have no value. A failed operation completes with the value of its invocation.
"""

from __future__ import annotations

import gzip
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np

from raftmon.driver.histories.exact_json import encode_json
from raftmon.driver.histories.functions import READING
from raftmon.driver.histories.history import NEVER, OUTCOME_INFO, Columns, History
from raftmon.driver.histories.operation import Operation
from raftmon.driver.histories.readers.events import INHERITED
from raftmon.driver.histories.readers.irregular_events import assign_processes
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import written_whole

Event = dict[str, Any]
_MAX_PROBLEMS = 20
_WITHOUT_ARGUMENT = READING | {"drain", "generate"}
"""Functions that are called without a value."""
_WITH_MICRO_OPERATIONS = frozenset(("txn", "send", "poll"))


def events_of(history: History) -> Iterator[Event]:
    """Yield the events in order of time. At equal times, invocations come first, because intervals are closed.

    A process that continues after an unknown outcome gets a new number, as in Jepsen. Problems of the history's own
    file that may change the verdict are in a last event without a client.
    """
    # Each entry: time, 0 for a call or 1 for a return, number of the operation, event.
    timed_events: list[tuple[int, int, int, Event]] = []
    processes = _assign_processes(history.columns)
    for number, operation in enumerate(history.operations):
        common = {"process": processes[number], "f": operation.f, "key": operation.key}
        call: Event = {**common, "type": "invoke", "value": _argument_of(operation), "time_ns": operation.call_ns}
        for name in ("node", "host"):
            if getattr(operation, name) is not None:
                call[name] = getattr(operation, name)
        timed_events.append((operation.call_ns, 0, number, call))

        if operation.return_ns is not None:
            timed_events.append((operation.return_ns, 1, number, _completion(operation, common, operation.return_ns)))
        elif operation.error is not None or operation.extra:
            # The operation never returned, but only a completion can carry these fields.
            timed_events.append((operation.call_ns, 1, number, _completion(operation, common, operation.call_ns)))

    timed_events.sort(key=lambda entry: entry[:3])
    index = -1
    for index, (*_, event) in enumerate(timed_events):
        # Readers recognize a recorded history by the order of its fields.
        yield {"index": index, **({"time_ns": event["time_ns"]} if history.meta.is_recorded else {}), **event}

    problems = [[str(problem), problem.breaks] for problem in history.problems if problem.breaks][:_MAX_PROBLEMS]
    if problems:
        marker = {"process": "nemesis", "type": "info", "f": "convert", "key": None, "value": None}
        yield {"index": index + 1, **marker, "time_ns": timed_events[-1][0] if timed_events else 0, INHERITED: problems}


def _assign_processes(columns: Columns) -> list[int]:
    """Return the process of each operation for writing. None is negative, and each has one operation at a time."""
    ended = (columns.outcome != OUTCOME_INFO) & (columns.return_ns != NEVER)
    end = np.where(ended, columns.return_ns, columns.call_ns) + 1  # at equal times, invocations are written first
    process, _ = assign_processes(columns.process, columns.call_ns, end, open_ended=~ended)

    # Named clients have the numbers -1, -2, …, which become highest + 1, highest + 2, …
    highest = process.max(initial=-1)
    written: list[int] = np.where(process < 0, highest - process, process).tolist()
    return written


def _argument_of(operation: Operation) -> Any:
    """Return the argument of an operation, without results."""
    if operation.f in _WITHOUT_ARGUMENT:
        return None
    value = operation.value
    if operation.f in _WITH_MICRO_OPERATIONS and isinstance(value, list | tuple):
        return [_without_result(part) for part in value]
    return value


def _without_result(part: Any) -> Any:
    """Return a part of a transaction without its results: values read, polled records, a record's offset."""
    match part:
        case [f, key, _] if isinstance(f, str) and f in READING:
            return [f, key, None]
        case ["poll", _]:
            return ["poll"]
        case ["send", key, [int() | None, sent]]:
            return ["send", key, sent]
    return part


def _completion(operation: Operation, common: Event, time_ns: int) -> Event:
    """Return the event that ends an operation. ``common`` has the fields that it shares with the invocation."""
    value = operation.value if operation.ok else _argument_of(operation)
    event: Event = {**common, "type": operation.outcome.value, "value": value, "time_ns": time_ns}
    if operation.has_seen:
        event["seen"] = operation.seen
    if operation.error is not None:
        event["error"] = operation.error
    return {**event, **(operation.extra or {})}


_KEYWORD = re.compile(r"[A-Za-z*!_?<>=+-][\w*!?<>=.+/-]*")
_NUMBER = re.compile(r"-?\d{1,18}")
_NOT_IN_KEYWORDS = re.compile(r"[^\w*!?<>=.+-]+")
_SHORT_NAMES = {"read": "r", "write": "w"}
_LOG_FUNCTIONS = frozenset(("send", "poll"))
_LEADING_FIELDS = ("index", "time", "process", "type", "f", "value")
_PORCUPINE_NAMES = {"read": "get", "write": "put", "set": "put"}
_PORCUPINE_FUNCTIONS = {"get", "put", "append", *_PORCUPINE_NAMES}


def edn(value: Any) -> str:
    """Return a value as EDN. The keys of a map are keywords or integers."""
    if value is None:
        return "nil"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return encode_json(value).decode()
    if isinstance(value, list | tuple):
        return "[" + " ".join(map(edn, value)) + "]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_format_map_key(name)} {edn(item)}" for name, item in value.items()) + "}"
    return repr(value) if isinstance(value, int | float) else edn(str(value))


def _format_map_key(name: Any) -> str:
    text = str(name)
    if _NUMBER.fullmatch(text):
        return str(int(text))
    return f":{text}" if _KEYWORD.fullmatch(text) else edn(text)


def _format_function(name: str) -> str:
    return f":{name}" if _KEYWORD.fullmatch(name) else f":{_NOT_IN_KEYWORDS.sub('-', name).strip('-') or 'unnamed'}"


def write_edn(history: History, file: BinaryIO) -> None:
    """Write all events to ``file`` as EDN, one per line."""
    keyed = keys_in_values(history)
    functions = history.functions()
    is_set = "add" in functions and functions <= {"add", "remove", "read"}
    for event in events_of(history):
        event["time"] = event.pop("time_ns")
        value = event["value"]
        key = event.pop("key")
        text = value_text(event["f"], value)
        reads_set = is_set and event["f"] == "read" and isinstance(value, list)
        if reads_set and len(set(map(repr, value))) == len(value):  # a set of EDN must not have duplicates
            text = "#{" + " ".join(map(edn, value)) + "}"
        if keyed and key is not None:
            text = f"[{edn(key)} {text}]"
        elif key is not None:
            event["key"] = key
        file.write(_format_edn_line(event, text).encode())


def _format_edn_line(event: Event, formatted_value: str) -> str:
    """Return an event as a line with an EDN map, the usual fields first: ``{:index 0, :time 5, …}``."""
    special = {"type": f":{event['type']}", "f": _format_function(event["f"]), "value": formatted_value}
    if event["process"] == "nemesis":
        special["process"] = ":nemesis"
    others = {_NOT_IN_KEYWORDS.sub("-", name): edn(content) for name, content in event.items() if name not in special}

    fields = special | others
    ordered = {name: fields[name] for name in _LEADING_FIELDS} | others
    return "{" + ", ".join(f":{name} {text}" for name, text in ordered.items()) + "}\n"


def keys_in_values(history: History) -> bool:
    """Whether every operation has a plain key, which can then be written in its value."""
    columns = history.columns
    return len(columns) > 0 and all(
        isinstance(columns.keys.objects[code], str | int | float) for code in set(columns.key.tolist())
    )


def value_text(f: str, parts: Any) -> str:
    """Return the value of an operation as EDN. Functions in transactions and logs are keywords."""
    if f not in ("txn", *_LOG_FUNCTIONS) or not isinstance(parts, list | tuple):
        return edn(parts)
    all_begin_with_function = all(
        isinstance(part, list | tuple) and part and isinstance(part[0], str) for part in parts
    )
    if not all_begin_with_function:
        return edn(parts)
    if f != "txn" and any(part[0] not in _LOG_FUNCTIONS for part in parts):
        return edn(parts)
    return "[" + " ".join(map(_format_micro_operation, parts)) + "]"


def _format_micro_operation(part: Sequence[Any]) -> str:
    """Return a part of a transaction as EDN: ``[:r "x" 1]``."""
    f, *rest = part
    if f == "poll" and len(rest) == 1 and isinstance(rest[0], dict):
        entries = [f"{_format_log_name(log)} {edn(records)}" for log, records in rest[0].items()]
        return "[:poll {" + ", ".join(entries) + "}]"

    words = list(map(edn, rest))
    if f == "send" and rest:
        words[0] = _format_log_name(rest[0])  # sends and polls must spell a log's name alike
    return "[" + " ".join((f":{_SHORT_NAMES.get(f, f)}", *words)) + "]"


def _format_log_name(name: Any) -> str:
    """Return the name of a log, which is always a text as a key of a JSON map."""
    return str(int(name)) if isinstance(name, str) and _NUMBER.fullmatch(name) else edn(name)


def write_append_kv(history: History, file: BinaryIO) -> None:
    """Write the lines of Porcupine's key-value files, or EDN if these cannot hold the history. They have no times."""
    columns = history.columns
    value_types = {type(value) for value in columns.value} - {type(None)}
    has_supported_functions = history.functions() <= _PORCUPINE_FUNCTIONS
    has_uniform_values = value_types <= {str} or value_types <= {int}
    if not has_supported_functions or not has_uniform_values or history.problems:
        write_edn(history, file)
        return

    for event in events_of(history):
        f = _PORCUPINE_NAMES.get(event["f"], event["f"])
        fields = f":f :{f}, :key {edn(_integer_as_text(event['key']))}, :value {edn(_integer_as_text(event['value']))}"
        file.write(f"{{:process {event['process']}, :type :{event['type']}, {fields}}}\n".encode())


def _integer_as_text(value: Any) -> Any:
    return str(value) if isinstance(value, int) else value


def _write_text_log(history: History, file: BinaryIO) -> None:
    """Write the events as lines of Jepsen's log: process, type, function, and the value or the error."""
    keyed = any(operation.key is not None for operation in history.operations)
    for event in events_of(history):
        if event["process"] == "nemesis":
            # This last event carries the problems of the original file.
            for sentence, breaks in event[INHERITED]:
                file.write(f"INFO  jepsen.util - :nemesis\t:info\t:convert\t{edn([sentence, breaks])}\n".encode())
            continue

        text = value_text(event["f"], event["value"])
        key = event["key"] if isinstance(event["key"], str | int | float) else edn(event["key"])
        text = f"[{edn(key)} {text}]" if keyed else text
        if "error" in event:
            text = f":{str(event['error']).replace(' ', '-')}"
        if event["type"] == "info" and "error" not in event:
            text = ":info"
        file.write(f"INFO  jepsen.util - {event['process']}\t:{event['type']}\t:{event['f']}\t{text}\n".encode())


WRITERS: dict[str, Callable[[History, BinaryIO], None]] = {
    "jsonl": lambda history, file: file.writelines(encode_json(event) + b"\n" for event in events_of(history)),
    "edn": write_edn,
    "jepsen-log": _write_text_log,
    "append-kv": write_append_kv,
}
_ENDINGS = {".jsonl": "jsonl", ".json": "jsonl", ".edn": "edn", ".log": "jepsen-log", ".txt": "jepsen-log"}


def write_history(history: History, path: Path | str, format: str = "auto") -> str:
    """Write ``history`` to ``path``, compressed if its name ends in .gz. Return the name of the format.

    ``auto`` uses the extension: .jsonl, .edn, .log, .txt. Raises InputError if the format is unknown or the place is
    wrong, and OSError on a full disk. A text log has no times, and loses the value that a failed cas found.
    """
    path = Path(path)
    format = choose_format(path, format)
    with written_whole(path) as partial:
        dump_history(history, partial, format)
    return format


def choose_format(path: Path, format: str) -> str:
    """Return ``format``, or for ``auto`` the format of the file's extension. Raises InputError if it is unknown."""
    uncompressed = Path(path.stem) if path.suffix == ".gz" else path
    if format == "auto":
        if uncompressed.suffix not in _ENDINGS:
            raise InputError(
                f"{path}: the file extension does not identify a format; name one with --to: {', '.join(WRITERS)}"
            )
        return _ENDINGS[uncompressed.suffix]
    if format not in WRITERS:
        raise InputError(f"unknown format {format!r} (available: {', '.join(WRITERS)})")
    return format


def dump_history(history: History, draft: Path, format: str) -> None:
    """Write ``history`` to a path from ``written_whole``, compressed if its name ends in .gz."""
    with gzip.open(draft, "wb") if draft.suffix == ".gz" else draft.open("wb") as file:
        WRITERS[format](history, file)  # type: ignore[arg-type]  # GzipFile is a BinaryIO in all but name
