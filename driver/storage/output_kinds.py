"""The kinds of files that commands replace. A file of another kind is the user's, and is never overwritten."""

from __future__ import annotations

import contextlib
import os
import re
import zlib
from dataclasses import dataclass
from pathlib import Path

from raftmon.setup.errors import InputError

_HEAD_BYTES = 2 << 20  # more than the first line of a history
_GZIP_MAGIC = b"\x1f\x8b"


def has_content(path: Path) -> bool:
    """Whether writing to a path would lose something. It would not for an empty file, a pipe or a terminal."""
    return os.path.isfile(path) and path.stat().st_size > 0


@dataclass(frozen=True)
class OutputKind:
    """A kind of file, with a pattern for its ``beginning``. As an option's type, it is checked before the command."""

    name: str
    beginning: bytes

    def __call__(self, text: str) -> Path:
        """Return the value of an option."""
        return Path(text)

    def refuse_foreign(self, target: Path) -> None:
        """Raise InputError if ``target`` has content of another kind, or content that cannot be read."""
        if not has_content(target):
            return
        with contextlib.suppress(OSError, zlib.error), target.open("rb") as file:
            head = file.read(_HEAD_BYTES)
            if head.startswith(_GZIP_MAGIC):
                head = zlib.decompressobj(wbits=31).decompress(head, _HEAD_BYTES)
            if re.match(self.beginning, head, re.DOTALL):
                return
        raise InputError(f"{target} is there already and is no {self.name}: name another file, or remove it")


PAGE = OutputKind("page of raftmon", rb"<!doctype html>")
JUNIT = OutputKind("JUnit report", rb"(<\?xml[^>]*>)?\s*<testsuite")
PARQUET = OutputKind("Parquet file", rb"PAR1")
FIGURE = OutputKind("figure of raftmon", rb'<svg xmlns="[^"]*" viewBox="[^"]*" role="img"')
HISTORY = OutputKind("history", rb'\[?\s*\{[^\n]*(:process |"process":)|INFO  jepsen\.util|\Z')
SWEEP_TABLE = OutputKind("table of a sweep", rb"number,system,workload,")
COMPARISON_TABLE = OutputKind("table of a comparison", rb"experiment,system,seed,")
RECKON_RESULTS = OutputKind("result file of reckon", rb'\[\s*(\]|\{.*"t_submitted")')
ATLAS_TABLES = OutputKind("atlas", rb"## (Known bugs of|Systems under faults)")
BUG_TABLE = OutputKind("table of reproduced bugs", rb"# (Bugs that raftmon reproduces|Known bugs, reproduced)")
BUG_REPORT = OutputKind("report of a bug", rb"# .*\n### Observed behavior")
CHANGE_COMMENT = OutputKind("comment of change-check", rb"\*\*raftmon: ")
