"""Reads histories of Jepsen, Knossos and Porcupine.

EDN has one map per line (``history.edn``, Porcupine's key-value files) or one vector of maps. Text has the lines that
Jepsen logs (``INFO jepsen.util - 3<tab>:invoke<tab>:write<tab>4``) or its ``history.txt``. If every value is a pair
``[key value]``, as ``jepsen.independent`` writes them, the key is extracted.

The last line of a truncated log may contain only a part of its value: ``:ok :read 1`` may have been ``12``. If a client
never wrote the value, but wrote one that begins with it, the outcome of the operation is unknown.
"""

from __future__ import annotations

import re
from typing import Any

import numpy as np

from raftmon.driver.histories.functions import MUTATING, READING, SWAPPING
from raftmon.driver.histories.history import READABLE, is_pair
from raftmon.driver.histories.readers.cells import plain_quotes
from raftmon.driver.histories.readers.edn import IN_EDN, EdnError, first_form, forms, value_end
from raftmon.driver.histories.readers.encodings import decode_leniently
from raftmon.driver.histories.readers.events import INFO, INHERITED, INVOKE, NESTED, OK, Events, items_of, shape_of
from raftmon.driver.histories.readers.scanning import EDN, Scanner


def check_last_line(events: Events) -> None:
    """Report the last event if its value may be truncated. Call this if the file does not end with a newline."""
    row = len(events) - 1
    if row < 0 or events.type[row] != OK or events.f_names.objects[events.f[row]] not in READING:
        return
    value = events.value[row]
    names = events.f_names.objects
    if isinstance(value, list | dict):
        return

    text = "" if value is None else str(value)
    written = {
        str(part)
        for other_row, argument in enumerate(events.value)
        if names[events.f[other_row]] in MUTATING
        for part in items_of(argument)
        if part is not None
    } | {"nil"}
    longer = next((candidate for candidate in written if candidate.startswith(text) and candidate != text), None)
    if longer is None or value is None:
        return

    if text in written:
        problem = f"the last line has no line end: if it was cut off, its value {text} may have been {longer}"
    else:
        problem = f"the last line is cut off: its value {text} is the beginning of {longer}"
        events.type[row] = INFO
        events.value[row] = None
    events.complain(events.line[row], problem)


_OPENING = re.compile(rb"(?:[\s,]|;[^\n]*\n)*[\[(]")
_VALUE = re.compile(rb"[^\s,]")
_LOG_LINE = re.compile(r"(?:^|\s)(:?[\w.-]+)\s+:(invoke|ok|fail|info)\s+:(\S+)(?:\s+(.*?))?\s*$")
_MAX_EVENT_BYTES = 1 << 16  # bytes of an event that is printed over several lines


def read_edn(data: bytes) -> Events:
    """Return the events in EDN, either one map per line (or over several lines) or one vector of maps."""
    events = Events()
    events.lines = data.count(b"\n") + (not data.endswith(b"\n") and bool(data))
    scanner = Scanner(events, EDN)
    opening = _OPENING.match(data)
    position, line = (0, 1) if opening is None else (opening.end(), 1 + opening[0].count(b"\n"))
    while True:
        # The compiled scanner reads regular events. The rest of the loop parses the one at which it stopped.
        scan = scanner.scan if opening is None else scanner.scan_values
        position, line = scan(data, position, line)
        value = _VALUE.search(data, position)
        if value is None:
            break

        line += data.count(b"\n", position, value.start())
        position = value.start()
        line_end = data.find(b"\n", position)
        line_end = len(data) if line_end < 0 else line_end

        end = value_end(data, position, IN_EDN, line_end if opening is None else len(data))
        if end is None and opening is None and (error := _error_in(data[position:line_end])) and error.cut:
            # The event may continue on the following lines.
            end = value_end(data, position, IN_EDN, position + _MAX_EVENT_BYTES)
            end = None if end is None or _error_in(data[position:end]) else end
        end = end or position
        if end == position and opening is not None and data[position : position + 1] in (b"]", b")"):
            opening, position = None, position + 1  # the rest is read like lines
            continue
        if end == position:  # it never ends, or a bracket closes nothing
            end = line_end if opening is None else len(data)

        text = events.text(data[position:end], line)
        is_read = text.startswith("```") or _read_forms(
            events, _straighten_quotes(text), line, last=end + 1 >= len(data)
        )
        end = end if is_read or opening is not None else max(end, line_end)
        line += data.count(b"\n", position, end)
        position = end
    extract_keys(events)
    return events


def _error_in(data: bytes) -> EdnError | None:
    try:
        first_form(decode_leniently(data)[0])
    except EdnError as error:
        return error
    return None


def _straighten_quotes(text: str) -> str:
    """Replace curly quotes by straight ones, if the text has no straight ones."""
    return text if '"' in text else plain_quotes(text)


def _read_forms(events: Events, text: str, first: int, *, last: bool) -> bool:
    """Add the events in ``text``, which begins in line ``first``. Return whether all of it is EDN."""
    line = first
    counted_to = 0
    try:
        for position, value in forms(text, flatten=True):
            line = line + text.count("\n", counted_to, position)
            counted_to = position
            if not isinstance(value, dict):
                events.complain(line, f"{value!r:.40} where an event should be", READABLE)
                continue
            if value.get("error", "") is None:  # an error without a text is none
                del value["error"]
            events.add(line, value)
    except EdnError as error:
        events.unreadable(
            line + text.count("\n", counted_to, error.position), f"no EDN: {error}", cut=error.cut and last
        )
        return False
    return True


def read_text_log(text: str) -> Events:
    """Return the events in a text log. Other lines are skipped."""
    events = Events()
    lines = text.replace("\r\n", "\n").replace("\r", "\n").split("\n")
    events.lines = len(lines) - (not lines[-1])
    sent: dict[str, tuple[str, Any]] = {}
    for number, line in enumerate(lines, 1):
        match = _LOG_LINE.search(line)
        is_last = number == len(lines)
        if match is None:
            if "jepsen.util" in line and re.search(r"\s:\w*", line):
                events.unreadable(number, f"no event: {line.strip()!r:.60}", cut=is_last)
            elif line.strip():
                events.others += 1
            continue

        process, kind, f, rest = match.groups()
        if is_last and kind != "invoke" and (rest is None or f != sent.get(process, (f, None))[0]):
            events.complain(number, "the last line is cut off")
            continue
        try:
            _add_logged(events, number, sent, process, kind, f, rest)
        except EdnError as error:
            events.unreadable(number, f"no EDN: {error}", cut=is_last and error.cut)

    extract_keys(events)
    if lines[-1]:
        check_last_line(events)
    return events


def _add_logged(
    events: Events, number: int, sent: dict[str, tuple[str, Any]], process: str, kind: str, f: str, rest: str | None
) -> None:
    """Add the event in a line of a log. ``sent`` maps each process to its last argument. Raises EdnError.

    The function is followed by the value, and then by the error as free text. For a failed operation, the error may
    replace the value, as a keyword that differs from the argument.
    """
    event: dict[str, Any] = {"process": process.lstrip(":"), "type": kind, "f": f, "value": None}
    if process.isdecimal():
        event["process"] = int(process)

    text = _straighten_quotes((rest or "").strip())
    if text:
        event["value"], error = first_form(text)
        if kind in ("fail", "info"):
            if text.startswith(":") and not error and event["value"] != sent.get(process, (f, None))[1]:
                event["value"] = None
                error = text[1:]
            if error:
                event["error"] = error

    if kind == "invoke":
        sent[process] = (f, event["value"])
    else:
        sent.pop(process, None)
    if process == ":nemesis" and f == "convert":
        event[INHERITED] = [event["value"]]
    events.add(number, event)


def extract_keys(events: Events) -> None:
    """Split the values ``[key value]`` of ``jepsen.independent`` into keys and values, for any function.

    This is decided for the complete history. Every invocation must have a pair with a plain key, and successful
    completions must have the same key. The value of a ``cas`` is a pair itself, so it must be a pair in a pair if there
    are only cas.
    """
    if any(events.key):
        return

    values = events.value
    names = events.f_names.objects
    calls = np.flatnonzero(np.frombuffer(events.type, np.int8) == INVOKE)
    shapes = np.frombuffer(events.shape, np.int8)
    if not len(calls) or (shapes[calls] != NESTED).any() or not all(_is_keyed(values[row]) for row in calls.tolist()):
        return
    del shapes  # an array that is looked at cannot grow

    swaps = [row for row in calls.tolist() if names[events.f[row]] in SWAPPING]
    if len(swaps) == len(calls) and not all(is_pair(values[row][1]) for row in swaps):
        return

    invoked_keys: dict[int, Any] = {}
    for row, value in enumerate(values):
        process = events.process[row]
        if events.type[row] == INVOKE:
            invoked_keys[process] = value[0]
        elif events.type[row] != OK:
            continue  # the value of a failed completion may be an error
        elif (
            value is not None
            and process in invoked_keys
            and not (_is_keyed(value) and value[0] == invoked_keys[process])
        ):
            return

    for row, value in enumerate(values):
        if _is_keyed(value):
            events.key[row] = events.keys.code(value[0])
            values[row] = value[1]
            events.shape[row] = shape_of(value[1])


def _is_keyed(value: Any) -> bool:
    return is_pair(value) and not isinstance(value[0], list | dict) and value[0] is not None
