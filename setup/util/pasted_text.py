"""Finds the spaces and quotes of web pages and word processors, which look like ASCII and are not."""

from __future__ import annotations

import re
import unicodedata

from raftmon.setup.errors import InputError

_SPACES = "\u00a0\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff"
_QUOTES = "\u2018-\u201f"
_DASHES = "\u2010-\u2015\u2212"
SPACE = re.compile(f"[{_SPACES}]")
PASTED = re.compile(f"[{_SPACES}{_QUOTES}{_DASHES}]")

_QUOTED = re.compile(r"""'[^']*'|"(?:[^"\\]|\\.)*"|\\.""", re.DOTALL)
# A quote or a dash inside a word may belong to a file's name. At its start, it was meant for the shell or an option.
_IN_COMMAND = re.compile(rf"[{_SPACES}]|(?<![^\s=])[{_QUOTES}{_DASHES}]")


def describe_character(character: str) -> str:
    """Return a character's name and number, such as ``no-break space (U+00A0)``."""
    return f"{unicodedata.name(character).lower()} (U+{ord(character):04X})"


def check_command(command: str) -> None:
    """Raise InputError if a pasted character, outside of quotes, changes how a command is split into words."""
    if pasted := _IN_COMMAND.search(_QUOTED.sub("x", command)):
        raise InputError(
            f"the command has the character {describe_character(pasted[0])}: replace it with plain ASCII, or put its "
            "word into quotes if you mean it"
        )
