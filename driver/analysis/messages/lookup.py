"""Finds the operation of the history, or the write in the log, that a user names."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable

from raftmon.driver.analysis.messages import writes
from raftmon.driver.analysis.messages.source import MessageSource, timed_lines
from raftmon.driver.checkers.wire.checker import written_value
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.monitor.raft.database.query import Filter
from raftmon.setup.errors import InputError

_NUMBERED = re.compile(r"(?P<what>op|index):(?P<number>\d{1,18})")


def read_operation(source: MessageSource, index: int, option: str) -> tuple[Operation, int]:
    """Return the operation that event ``index`` of the history invokes, and when its client stopped waiting.

    Times are on the recording's clock. Raises InputError, which names ``option``, if there is no such operation.
    """
    history = source.folder / "history.jsonl" if source.folder is not None else None
    if history is None or not history.exists():
        raise InputError(f"{option} needs a run with a history: name a run's folder")

    operation = None
    time_ns = 0
    for event in timed_lines(history):
        time_ns = event["time_ns"] + source.run_offset_ns
        process = event.get("process", 0)
        if event.get("index") == index:
            if event.get("type") != "invoke":
                raise InputError(f"event {index} of {history} is not an invocation: give the index of an invocation")
            function = str(event.get("f"))
            operation = Operation(process, function, event.get("key"), event.get("value"), time_ns, None, Outcome.INFO)
        elif operation is not None and process == operation.process and event.get("type") != "invoke":
            if event.get("type") in ("ok", "fail"):
                operation = dataclasses.replace(operation, return_ns=time_ns, outcome=Outcome[event["type"].upper()])
            break

    if operation is None:
        raise InputError(f"there is no operation {index} in {history}")
    return operation, time_ns


def find_write(source: MessageSource, text: str, wanted: Filter, note: Callable[[str], None]) -> writes.LoggedWrite:
    """Return the first write that ``text`` names within the times and term of ``wanted``. Raises InputError if none."""
    matches = [
        write
        for write in _find_candidates(source, text)
        if (wanted.since_ns is None or write.time_ns >= wanted.since_ns)
        and (wanted.until_ns is None or write.time_ns <= wanted.until_ns)
        and wanted.term in (None, write.term)
    ]
    if not matches:
        raise InputError(
            f"--trace {text}: no recorded message carries such a write. Give KEY, KEY=VALUE, index:N of the log or "
            "op:N of the history; --where 'entries > 0' lists the writes that were sent"
        )
    if len(matches) > 1:
        advice = "select another one with KEY=VALUE, --since or --term"
        note(f"this is the first of {len(matches):,} such writes; {advice}")
    return matches[0]


def _find_candidates(source: MessageSource, text: str) -> list[writes.LoggedWrite]:
    connection = source.connection
    numbered = _NUMBERED.fullmatch(text)
    if numbered and numbered["what"] == "index":
        return writes.find_by_index(connection, int(numbered["number"]))
    if numbered:
        return _find_writes_of_operation(source, int(numbered["number"]))

    # A key may contain "=" itself, so each one is tried as the separator.
    readings: list[tuple[str, str | None]] = [(text, None)]
    readings += [(text[: sign.start()], text[sign.end() :]) for sign in re.finditer("=", text)]
    for key, value in readings:
        matches = writes.find_by_key(connection, key, value) + writes.find_proposals(connection, key, value)
        if key and matches:
            return sorted(matches)
    return []


def _find_writes_of_operation(source: MessageSource, index: int) -> list[writes.LoggedWrite]:
    operation, _ = read_operation(source, index, f"--trace op:{index}")
    if operation.f == "read":
        raise InputError(f"operation {index} is a read: --around {index} shows the messages that were sent meanwhile")

    matches = writes.find_by_operation(source.connection, operation)
    matches += writes.find_proposals(source.connection, str(operation.key), str(written_value(operation)))
    return [
        write
        for write in sorted(matches)
        if write.time_ns >= operation.call_ns and not (operation.failed and write.time_ns > operation.last_ns)
    ]
