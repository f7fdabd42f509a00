"""Overwrites the secrets in a run's recordings, which have every login that passed the router, and in nodes' logs."""

from __future__ import annotations

import contextlib
import mmap
import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from raftmon.monitor.raft.database.location import MESSAGES_FILE
from raftmon.setup.redaction import list_secrets

_RECORDINGS = ("packets.pcapng", "clients.pcapng", MESSAGES_FILE)
_SHORTEST_LOGGED_SECRET = 8
"""A shorter one may be a part of any word or time in a log."""


def mask_logins(folder: Path, masks: Mapping[bytes, bytes]) -> None:
    """Replace each key of ``masks`` by its value, which is as long. Call it when nothing is recorded any more."""
    _overwrite((folder / name for name in _RECORDINGS), masks)


def mask_logged_secrets(folder: Path) -> None:
    """Replace this process's secrets by asterisks in the logs of the stopped nodes. Many servers log their flags."""
    secrets = sorted(map(os.fsencode, list_secrets().values()), key=len, reverse=True)
    masks = {secret: b"*" * len(secret) for secret in secrets if len(secret) >= _SHORTEST_LOGGED_SECRET}
    _overwrite(folder.glob("nodes/*/*.log"), masks)


def _overwrite(paths: Iterable[Path], masks: Mapping[bytes, bytes]) -> None:
    if not masks:
        return
    for path in paths:
        with (
            contextlib.suppress(FileNotFoundError, ValueError),  # an empty file cannot be mapped
            path.open("r+b") as file,
            mmap.mmap(file.fileno(), 0) as content,
        ):
            for login, mask in masks.items():
                offset = -1
                while (offset := content.find(login, offset + 1)) >= 0:
                    content[offset : offset + len(mask)] = mask
