"""Prints messages on stderr: progress of slow steps, and notes that stop nothing."""

from __future__ import annotations

import sys

_said: set[str] = set()


def announce(words: str) -> None:
    """Print a line about a slow step before it begins. Errors are ignored, because stderr may be closed."""
    try:
        print(f"raftmon: {words}", file=sys.stderr, flush=True)
    except (OSError, ValueError):
        return


def notify_once(sentence: str) -> None:
    """Print a note, unless this process, or the one that it was forked from, has printed it before."""
    if sentence and sentence not in _said and sys.stderr is not None:
        _said.add(sentence)
        announce(sentence)
