"""Keeps what damages or erases a node's data inside that node's folder, so that it never reaches a user's files."""

from __future__ import annotations

import os
from pathlib import Path

from raftmon.setup.errors import InputError


def require_inside(data: Path, folder: Path, system: str) -> None:
    """Raise InputError unless a node's ``data`` lies in its ``folder``, once all symbolic links are followed."""
    real_data = Path(os.path.realpath(data))
    if not real_data.is_relative_to(os.path.realpath(folder)):
        raise InputError(
            f"the adapter {system} keeps the data of {folder.name} in {real_data}, which faults would damage or erase: "
            'keep them below the folder that command() gets, as in folder / "data"'
        )
