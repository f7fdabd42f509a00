"""Makes a history of the events that a reader found in a file, and reports a file that has none."""

from __future__ import annotations

from pathlib import Path

from raftmon.driver.histories.history import READABLE, History, Meta
from raftmon.driver.histories.readers.events import Events
from raftmon.driver.histories.readers.pairing import pair
from raftmon.setup.errors import InputError
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.file_names import FILES_OF_PROGRAMS

_EXAMPLES = (
    'A history has a line of JSON for each operation, like {"client": "a", "op": "read", "key": "x", "value": 5, '
    '"start": 10, "end": 12}, or a row of a table, like a,read,x,5,10,12 below client,op,key,value,start,end '
    f"({locate('docs/histories.md')})"
)


def build_history(
    events: Events, path: Path, folder: Path, format: str, damage: str | None, *, is_recorded: bool = False
) -> History:
    """Pair the events, and note the run's folder. Raises InputError if no line of the file is an event."""
    if damage:
        events.complain(None, damage)
    if events.marks and len(events):
        message = f"{len(events.marks)} lines have neither a client nor a function, and were skipped"
        events.note(events.marks[0], message)
    elif events.marks:
        events.complain(events.marks[0], "an event without a process", READABLE)

    meta = Meta(source=path, format=format, read_as=events.read_as, is_recorded=is_recorded)
    if (folder / "config.json").is_file():
        meta.folder = folder

    # The history of a user's program is rightly empty if it only watches.
    is_of_programs = meta.folder is not None and any((folder / name).exists() for name in FILES_OF_PROGRAMS)
    if not len(events) and (events.lines or not is_of_programs):
        _report_no_events(events, path, format)
    return pair(events, meta)


def _report_no_events(events: Events, path: Path, format: str) -> None:
    """Report a file without events of clients. Raises InputError if none of its lines was understood at all."""
    has_invalid_lines = any(problem.line is not None for problem in events.problems)
    if events.lines and has_invalid_lines and not events.others:
        message = f"{path}: it contains no history events (read as {format}); {events.problems[0]}"
        read_as = f" Its fields were read as {events.read_as}: --read corrects that." if events.read_as else ""
        raise InputError(f"{message}.{read_as} {_EXAMPLES}")
    events.complain(None, "the file is empty" if not events.lines else "it contains no client events")
