"""Decides which files a command may replace: those that raftmon wrote for the same purpose, and JUnit files."""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import os
import re
import zlib
from dataclasses import dataclass
from pathlib import Path

from raftmon.setup.errors import InputError

_HEAD_BYTES = 2 << 20


def has_content(path: Path) -> bool:
    """Whether writing to a path would lose something. It would not for an empty file, a pipe or a terminal."""
    return os.path.isfile(path) and path.stat().st_size > 0


def refuse_existing(target: Path) -> None:
    """Raise InputError if ``target`` has content."""
    if has_content(target):
        raise InputError(f"{target} exists: name another file")


def refuse_source(target: Path, source: Path | None) -> None:
    """Raise InputError if ``target`` is the same file as ``source``, even by another name."""
    if source is not None and source.exists() and target.exists() and target.samefile(source):
        raise InputError(f"{target} is the file that is read: write to another one")


def refuse_different(target: Path, draft: Path) -> None:
    """Raise InputError if ``target`` has other content than ``draft``. Files that end in .gz are compared unpacked."""
    if not has_content(target):
        return
    with contextlib.suppress(OSError, EOFError, zlib.error):
        if _hash_content(target) == _hash_content(draft):
            return
    raise InputError(f"{target} is there already and has other content: name another file, or remove it")


def _hash_content(path: Path) -> bytes:
    with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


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
        with contextlib.suppress(OSError), target.open("rb") as file:
            if re.match(self.beginning, file.read(_HEAD_BYTES), re.DOTALL):
                return
        raise InputError(f"{target} is there already and is no {self.name}: name another file, or remove it")


# A format alone does not make a file raftmon's, so each pattern has words or values that only raftmon writes.
_PAGE_MARKS = (
    rb'<meta name="generator" content="raftmon">',
    # Stored pages without that tag:
    rb"<title>raftmon atlas</title>",
    rb'<meta name="viewport"[^>]*>\s*<meta http-equiv[^>]*>\s*<title>[^<]*</title>\s*<style>:root \{\s*--ink: #1c2024;',
)
PAGE = OutputKind(
    "page of raftmon",
    rb'<!doctype html>\s*<html lang="en">\s*<head>\s*<meta charset="utf-8">\s*(%b)' % b"|".join(_PAGE_MARKS),
)
JUNIT = OutputKind("JUnit report", rb"(<\?xml[^>]*>)?\s*<testsuite")
PARQUET = OutputKind("table of a sweep", rb"PAR1(?=.*topology)(?=.*exit_status).*outage_ms")
FIGURE = OutputKind(
    "figure of raftmon",
    rb'<svg xmlns="[^"]*" viewBox="[^"]*" role="img" font-family="Helvetica, Arial, sans-serif" font-size="12" '
    rb'fill="#222"><title>',
)
SWEEP_TABLE = OutputKind("table of a sweep", rb"number,system,workload,fault,topology,nodes,[^\n]*,verdict,")
COMPARISON_TABLE = OutputKind("table of a comparison", rb"experiment,system,seed,[^\n]*,call_p50_ms,call_p99_ms,")
RECKON_RESULTS = OutputKind("result file of raftmon reckon", rb'\[(\]\Z|\{"kind":"result","t_submitted":\d)')
ATLAS_TABLES = OutputKind("atlas", rb"## (Known bugs of [^\n]*, by release|Systems under faults, workload [^\n]*)\n")
BUG_TABLE = OutputKind("table of reproduced bugs", rb"# (Bugs that raftmon reproduces|Known bugs, reproduced)\n")
BUG_REPORT = OutputKind(
    "report of raftmon", rb"# .*\n### Observed behavior\n.*, all servers on one machine\.\n\n### Steps to reproduce\n"
)
CHANGE_COMMENT = OutputKind("comment of change-check", rb"\*\*raftmon: [^\n]* beside its base: ")
