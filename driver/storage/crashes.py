"""Describes the crashes of a run, each with the server's own last error and the path of its log."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.events import NodeDied, NodeStopped, ProgramDied
from raftmon.setup.util.shell_commands import shorten_path

KNOWN_CRASH = "known bug"
"""The topic of the note that names the bug behind a crash."""


def describe_crash(program: str, exit_code: int | None, last_word: str, log: Path) -> str:
    """Return the sentence with which every command and page shows a crash."""
    return f"{program} ended with exit code {exit_code}: {last_word} (log: {shorten_path(log)})"


def describe_logged_crash(recording: Recording, event: NodeDied | NodeStopped | ProgramDied) -> str:
    """Return ``describe_crash`` for an event that has a ``log``."""
    program = f"{event.program} of {event.node}" if isinstance(event, ProgramDied) else event.node
    return describe_crash(program, event.exit_code, event.last_word, recording.folder.path / "nodes" / event.log)


def list_crashes(recording: Recording, deaths: Sequence[str] = ()) -> list[str]:
    """Return a sentence for each program that ended by itself, or crashed in a stop. Equal ends count once.

    ``deaths`` are those of ``results.json``, which stand in if no event names a log.
    """
    nodes = recording.folder.path / "nodes"
    sentences = []
    for event in recording.log.written:  # a node that fails to start again dies while it counts as down
        if isinstance(event, NodeDied) and event.was_removed:
            continue
        if isinstance(event, NodeDied | NodeStopped | ProgramDied) and event.log:
            sentences.append(describe_logged_crash(recording, event))
    return list(dict.fromkeys(sentences)) or [f"{death} (logs: {shorten_path(nodes)})" for death in deaths]
