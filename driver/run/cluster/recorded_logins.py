"""Overwrites the passwords in a run's recordings, which have every login that passed the router."""

from __future__ import annotations

import contextlib
import mmap
from collections.abc import Mapping
from pathlib import Path

from raftmon.monitor.raft.database.location import MESSAGES_FILE

_RECORDINGS = ("packets.pcapng", "clients.pcapng", MESSAGES_FILE)


def mask_logins(folder: Path, masks: Mapping[bytes, bytes]) -> None:
    """Replace each key of ``masks`` by its value, which is as long. Call it when nothing is recorded any more."""
    if not masks:
        return
    for name in _RECORDINGS:
        with (
            contextlib.suppress(FileNotFoundError, ValueError),  # an empty file cannot be mapped
            (folder / name).open("r+b") as file,
            mmap.mmap(file.fileno(), 0) as content,
        ):
            for login, mask in masks.items():
                offset = -1
                while (offset := content.find(login, offset + 1)) >= 0:
                    content[offset : offset + len(mask)] = mask
