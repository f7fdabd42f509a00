"""Reads and expands the text of files of settings, within bounds."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from raftmon.adapters.etcd.flags import Setting
from raftmon.adapters.etcd.settings import NOT_READ
from raftmon.setup.errors import InputError
from raftmon.setup.util.user_text import read_user_text

WANTED = "give etcd's YAML file, an environment file, a unit of systemd, a pod's manifest or a Compose file"
_MAX_FILE_BYTES = 1 << 20
_MAX_EXPANDED = 4 << 20
_ITEM_COST = 8  # so that empty items use up the budget too
_REFERENCE = re.compile(r"\$(?:\{(\w+)\}|\((\w+)\)|(\w+))")


class TextBudget:
    """Counts the text that one file produces through its variables, its aliases and the files that it names."""

    def __init__(self) -> None:
        self._left = _MAX_EXPANDED

    def spend(self, text: str, place: str) -> str:
        """Count a text, and return it. Raises InputError if the budget is used up."""
        self._left -= len(text) + _ITEM_COST
        if self._left < 0:
            raise InputError(f"{place}: the settings expand to more than 4 MiB: use fewer variables or aliases")
        return text

    def expand(self, text: str, variables: Mapping[str, str], place: str) -> str:
        """Replace the references to these variables, and leave others as they are."""

        def look_up(match: re.Match[str]) -> str:
            return self.spend(variables.get(match[1] or match[2] or match[3], match[0]), place)

        return _REFERENCE.sub(look_up, text)


def name_unread(what: str) -> Setting:
    """Return the remark that a part of a file could hold settings, and was not read."""
    return Setting(NOT_READ, what)


def read_text(path: Path) -> str:
    """Return the text of a file of settings, without what editors add. Raises InputError."""
    try:
        if path.stat().st_size > _MAX_FILE_BYTES:
            raise InputError(f"{path} has more than 1 MiB: give only the part with etcd's settings")
        if not path.is_file():  # several processes read it, so no pipe will do
            raise InputError(f"{path} is not a file of settings: {WANTED}")
        text = read_user_text(path)
    except OSError as error:
        raise InputError(f"the settings in {path} cannot be read ({error.strerror}): {WANTED}") from error
    text = text.replace("\N{NO-BREAK SPACE}", " ").removesuffix("\x1a")
    return "\n".join(line.rstrip() for line in text.split("\n"))
