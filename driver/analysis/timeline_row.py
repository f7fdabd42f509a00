"""A row of ``raftmon timeline``, which the messages, a run's events, applications and logs all contribute to."""

from __future__ import annotations

from typing import NamedTuple


class TimelineRow(NamedTuple):
    """An event. ``origin`` is the second column, such as ``wire``. Further lines of ``text`` are indented."""

    time_ns: int
    origin: str
    text: str
    is_exact: bool = True  # False if the time is an estimate
