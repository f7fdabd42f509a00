"""Where a recording keeps its message database. Unlike ``reading.py``, this module imports no codec."""

from __future__ import annotations

from pathlib import Path

MESSAGES_FILE = "messages.sqlite"
WAL_FILE = f"{MESSAGES_FILE}-wal"
SHARED_MEMORY_FILE = f"{MESSAGES_FILE}-shm"


def locate_messages(folder: Path) -> Path:
    """Return the path of the message database in a recording's folder. The file need not exist."""
    return folder / MESSAGES_FILE
