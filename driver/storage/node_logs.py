"""Reads what the nodes of a run have logged, with times on the run's clock."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice
from pathlib import Path

from raftmon.driver.quantities import counted
from raftmon.driver.storage.log_clock import LogClock, Moment
from raftmon.driver.storage.log_formats import SECOND_NS, LogLine, parse_line
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, json_lines
from raftmon.setup.process.node import MAIN_LOG, START_MARKER
from raftmon.setup.util.events import ClockShifted, MonitorStarted, NodeDied, NodeStarted
from raftmon.setup.util.numeric_order import sort_numerically

_MAX_BYTES = 64_000_000  # of one file
_AFTER_LAST_EVENT_NS = 120 * SECOND_NS  # the nodes outlive the last event of a test, or of a run that was aborted
_FIRST_EVENTS = 10
_START = re.compile(rf"{START_MARKER}\d+ of \S+: .*")


@dataclass
class LogEntry:
    """A ``line`` of a node's log, and the ``further`` lines without a time that follow it, such as a stack trace.

    ``program`` is the name of the file, or empty for the server's own output.
    """

    node: str
    program: str
    moment: Moment
    line: LogLine
    further: list[str] = field(default_factory=list)


@dataclass
class _LoggedLife:
    """The lines of one start of a program, by their positions. ``crashed_ns`` is when it ended by itself."""

    start_ns: int
    lines: dict[int, LogLine]
    crashed_ns: int | None


class NodeLogs:
    """The files ``nodes/NODE/*.log`` of a run. ``warn`` gets a path, and what is missing of that file."""

    def __init__(self, recording: Recording, warn: Callable[[Path, str], None]) -> None:
        folder = recording.folder
        self._home = folder.path / "nodes"
        self._warn = warn
        self._log = recording.log
        self._shifts = self._log.select(ClockShifted)
        self._utc_ahead_ns = _measure_utc_ahead_ns(folder)
        self._host_zone_ns = (recording.config.utc_offset_s or 0) * SECOND_NS

        times_ns = [event.time_ns for event in self._log.events] or [0]
        end_ns = time.monotonic_ns() if folder.is_held else times_ns[-1]
        self._period = range(times_ns[0], end_ns + _AFTER_LAST_EVENT_NS)
        self._first_start_ns = next((event.time_ns for event in self._log.select(MonitorStarted)), times_ns[0])
        self.nodes = sort_numerically({path.parent.name for path in self._list_files()})

    def _list_files(self) -> Iterator[Path]:
        """Yield the logs, without those of raftmon's disks, and without links, which may lead out of the run."""
        for path in sorted(self._home.glob("*/*.log")):
            is_linked = path.is_symlink() or path.parent.is_symlink()
            if path.is_file() and not is_linked and not path.name.endswith(".disk.log"):
                yield path

    def read(self, node: str) -> Iterator[LogEntry]:
        """Yield a node's entries, file by file."""
        shifts = [shift for shift in self._shifts if node in shift.nodes]
        clock = LogClock(self._period, self._utc_ahead_ns, shifts, self._host_zone_ns)
        for path in self._list_files():
            if path.parent.name == node:
                yield from self._read_entries(path, clock)

    def _read_entries(self, path: Path, clock: LogClock) -> Iterator[LogEntry]:
        lives = self._split_lives(path)
        stamps = {position: line.stamp for life in lives for position, line in life.lines.items() if line.stamp}
        times_of_day = {position: stamp for position, stamp in stamps.items() if not stamp.is_elapsed}
        moments = clock.convert(f"{path.parent.name}/{path.name}", times_of_day)
        for life in lives:
            for position, line in life.lines.items():
                if line.stamp and line.stamp.is_elapsed:
                    moments[position] = Moment(life.start_ns + line.stamp.ns, False)
            yield from _group_lines(path, life, moments)

        if not moments and any(life.lines for life in lives):
            self._warn(
                path, "the times cannot be read, so the lines are put at the start or the crash of their process"
            )
        elif misfits := len(stamps) - len(moments):
            self._warn(path, f"the time of {counted(misfits, 'line')} lies outside the run, and was ignored")

    def _split_lives(self, path: Path) -> list[_LoggedLife]:
        node = path.parent.name
        unmarked, *parts = _split_at_marks(self._read_bytes(path))
        if unmarked:  # a file that the server writes itself
            parts.insert(0, unmarked)

        # The start of the cluster is no event, but that of a spare node is.
        starts_ns = [event.time_ns for event in self._log.select(NodeStarted) if event.node == node]
        if unmarked or len(parts) != len(starts_ns):
            starts_ns.insert(0, self._first_start_ns)
        starts_ns += starts_ns[-1:] * (len(parts) - len(starts_ns))
        deaths = self._log.select(NodeDied) if path.name == MAIN_LOG else []

        lives = []
        for lines, start_ns, stop_ns in zip(parts, starts_ns, [*starts_ns[1:], self._period.stop], strict=False):
            crashes_ns = (each.time_ns for each in deaths if each.node == node and start_ns <= each.time_ns < stop_ns)
            lives.append(_LoggedLife(start_ns, lines, next(crashes_ns, None)))
        return lives

    def _read_bytes(self, path: Path) -> bytes:
        try:
            with path.open("rb") as file:
                content = file.read(_MAX_BYTES)
        except OSError as error:
            self._warn(path, f"cannot be read ({error.strerror})")
            return b""
        if b"\0" in content and not content.startswith(START_MARKER.encode()):
            return b""  # a server's data, such as its Raft log
        if len(content) == _MAX_BYTES:
            self._warn(path, f"only the first {_MAX_BYTES // 10**6} MB were read")
        return content


def _split_at_marks(content: bytes) -> list[dict[int, LogLine]]:
    """Return the lines before the first mark of a start, and those after each, by their positions."""
    parts: list[dict[int, LogLine]] = [{}]
    for match in re.finditer(rb".+", content):
        text, marks = _START.subn("", match[0].decode(errors="replace"))  # a kill may have cut the line before a mark
        if (line := parse_line(text)).text:
            parts[-1][match.start()] = line
        if marks:
            parts.append({})
    return parts


def _group_lines(path: Path, life: _LoggedLife, moments: Mapping[int, Moment]) -> list[LogEntry]:
    """Return an entry for each line with a time. What a crashed process printed after the last one is its report."""
    program = "" if path.name == MAIN_LOG else path.stem
    last_stamped = max((position for position in life.lines if position in moments), default=-1)
    first_of_report = next((position for position in life.lines if position > last_stamped), None)
    entries: list[LogEntry] = []
    for position, line in life.lines.items():
        stamped = moments.get(position)
        if stamped and stamped.is_exact:
            moment = stamped
        elif stamped:
            moment = Moment(max(stamped.time_ns, entries[-1].moment.time_ns if entries else life.start_ns), False)
        elif position == first_of_report and life.crashed_ns is not None:
            moment = Moment(life.crashed_ns, False)
        elif not entries:
            moment = Moment(life.start_ns, False)
        else:
            entries[-1].further.append(line.text)
            continue
        entries.append(LogEntry(path.parent.name, program, moment, line))
    return entries


def _measure_utc_ahead_ns(folder: RunFolder) -> int:
    """Return how far UTC was ahead of CLOCK_MONOTONIC, from the two times of the first events. Some are late."""
    differences_ns: list[int] = []
    for event in islice(json_lines(folder.events), _FIRST_EVENTS):
        with contextlib.suppress(KeyError, TypeError, ValueError):
            differences_ns.append(round(datetime.fromisoformat(event["wall"]).timestamp() * 1e9) - event["time_ns"])
    return min(differences_ns, default=0)
