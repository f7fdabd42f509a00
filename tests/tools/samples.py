"""Runs the commands of the README and the tutorial, and puts their output into these pages (``make samples``).

A sample is a ``text`` block below a comment that names its command. The comment may also give the expected exit status,
and regular expressions for the first row to show and for the first row to leave out:

    <!-- sample: command="raftmon explain", status=1, start="invalid", stop="on the wire" -->

The commands of a page run in order, on a terminal, in a new folder that has the page's Python files.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from raftmon.setup.util.temporary_folder import temporary_folder
from tests.support.terminal import Terminal

ROOT = Path(__file__).parents[2]
PAGES = (ROOT / "README.md", ROOT / "docs" / "tutorial.md")

_SAMPLE = re.compile(r"^(<!-- sample: (.+) -->\n```text\n)(?s:.*?)^```$", re.MULTILINE)
_SAVED_FILE = re.compile(r"as `([\w.]+\.py)`:\n\n```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_BOX_EDGES = re.compile(r"^│ ?| *│$|^[╭╰]─* ?| ?─*[╮╯]$")
_COLUMNS = 100
_TIMEOUT_S = 300


class SampleError(Exception):
    """A command did not end, or did not print, as its page says."""


@dataclass(frozen=True)
class Sample:
    """A command, and the part of its output that a page shows."""

    command: str
    status: int = 0
    start: str = ""
    stop: str | None = None

    @classmethod
    def parse(cls, comment: str) -> Sample:
        return cls(**tomllib.loads(f"sample = {{{comment}}}")["sample"])

    def select_rows(self, screen: Sequence[str]) -> list[str]:
        """Return the rows from ``start`` up to ``stop``, without the edges of boxes."""
        rows = [_BOX_EDGES.sub("", row) for row in screen]
        rows = rows[self._find_row(self.start, rows) :]
        return rows if self.stop is None else rows[: self._find_row(self.stop, rows)]

    def _find_row(self, pattern: str, rows: Sequence[str]) -> int:
        for number, row in enumerate(rows):
            if re.search(pattern, row):
                return number
        raise SampleError("\n".join([f"{self.command} printed no row that matches {pattern!r}:", *rows]))


def list_samples(page: str) -> list[Sample]:
    return [Sample.parse(comment) for _, comment in _SAMPLE.findall(page)]


def read_saved_files(page: str) -> dict[str, str]:
    """Return the text of each file that the page tells its reader to save."""
    return dict(_SAVED_FILE.findall(page))


def _run_sample(sample: Sample, folder: Path) -> str:
    print(sample.command, flush=True)
    environment = {"PAGER": "cat", "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    with Terminal(["sh", "-c", sample.command], columns=_COLUMNS, env=environment, cwd=folder) as terminal:
        status = terminal.wait(_TIMEOUT_S)
    if status != sample.status:
        raise SampleError(f"{sample.command} exited with {status}, not with {sample.status}:\n{terminal.text}")
    return "\n".join(sample.select_rows(terminal.lines)).rstrip()


def refresh_samples(page: str, folder: Path) -> str:
    """Run a page's commands in ``folder``, and return the page with their output. Raises SampleError."""
    for name, text in read_saved_files(page).items():
        (folder / name).write_text(text)
    return _SAMPLE.sub(lambda block: f"{block[1]}{_run_sample(Sample.parse(block[2]), folder)}\n```", page)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pages", nargs="*", type=Path, default=PAGES, help="default: the README and the tutorial")
    for page in parser.parse_args().pages:
        with temporary_folder("raftmon-samples-") as folder:
            try:
                page.write_text(refresh_samples(page.read_text(), folder))
            except SampleError as error:
                sys.exit(f"{page}: {error}")


if __name__ == "__main__":
    main()
