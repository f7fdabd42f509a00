"""Compares a test's transcript with the expected one: a text in the test, or a golden file beside it.

The snapshot plugins of pytest write their files when the session ends, from memory that a forked test does not share.
"""

from __future__ import annotations

import difflib
import textwrap
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import pytest

from raftmon.adapters.registry import read_server_version
from raftmon.driver.testing.options import REWRITE_OPTION
from raftmon.driver.testing.outcomes import note
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.shell_commands import shorten_path

_FOLDER = "transcripts"
_HEADER = "# written with "
_HAS_USED_FILE = pytest.StashKey[bool]()


class TranscriptMismatch(AssertionError):
    """A transcript is not the expected one. The message shows it, so a report does not repeat the test's steps."""


def name_release(system: str, server: str | None) -> str:
    """Return the release line of a server, such as ``etcd-3.5``, or only the system if its version is not known."""
    line = ".".join(read_server_version(system, server).split(".")[:2])
    return "-".join(filter(None, (Path(system).stem, line)))


def compare_with_text(transcript: str, expected: str) -> None:
    """Raise TranscriptMismatch with a diff, unless the lines are equal. ``expected`` may be indented."""
    __tracebackhide__ = True
    _require_equal(textwrap.dedent(transcript), textwrap.dedent(expected).lstrip("\n"), "expected")


def compare_with_file(transcript: str, test: pytest.Item, release: str) -> None:
    """Raise TranscriptMismatch with a diff, unless the test's golden file has these lines, or is to be rewritten.

    Raises InputError if the test has already compared a transcript with its file.
    """
    __tracebackhide__ = True
    if test.stash.get(_HAS_USED_FILE, False):
        raise InputError(f"{test.name} has one golden file: compare with it once, and give the other calls a text")
    test.stash[_HAS_USED_FILE] = True

    files = GoldenFiles(_locate_stem(test), release)
    if test.config.getoption(REWRITE_OPTION) and (changed := files.rewrite(transcript)):
        note(f"rewrote {shorten_path(changed)}")
    files.compare(transcript)


def _locate_stem(test: pytest.Item) -> Path:
    """Return the path of a test's golden file, without its suffix. Different tests have different paths."""
    names = [node.name for node in test.listchain() if isinstance(node, pytest.Class | pytest.Item)]
    return test.path.parent / _FOLDER / test.path.stem / quote(".".join(names), safe="[]=,")


@dataclass(frozen=True)
class GoldenFiles:
    """The golden files of one test: ``STEM.txt``, and ``STEM@RELEASE.txt`` for each release that differs from it.

    The first line of a file names the release that wrote it, so that no other release overwrites it.
    """

    stem: Path
    release: str

    @property
    def _common(self) -> Path:
        return Path(f"{self.stem}.txt")

    @property
    def _own(self) -> Path:
        return Path(f"{self.stem}@{self.release}.txt")

    def compare(self, transcript: str) -> None:
        """Raise TranscriptMismatch if this release has no file, or if that has other lines."""
        __tracebackhide__ = True
        path = self._own if self._own.exists() else self._common
        if not path.exists():
            advice = f"if this transcript is right, run pytest {REWRITE_OPTION}:"
            raise TranscriptMismatch(f"a golden file is missing:\n{shorten_path(path)}\n{advice}\n{transcript}")

        advice = f"\nif {self.release} is right, run pytest {REWRITE_OPTION}"
        _require_equal(transcript, _read_golden(path)[1], shorten_path(path), advice)

    def rewrite(self, transcript: str) -> Path | None:
        """Make ``transcript`` the expected one of this release. Return the file that has changed, if one has."""
        path = self._common
        if path.exists():
            writer, common_text = _read_golden(path)
            if _split_lines(common_text) == _split_lines(transcript):
                return self._remove_own()
            if writer not in ("", self.release):
                path = self._own

        content = "".join(f"{line}\n" for line in (_HEADER + self.release, *_split_lines(transcript)))
        if path.exists() and path.read_bytes() == content.encode():
            return None
        path.parent.mkdir(parents=True, exist_ok=True)
        write_whole(path, content)
        if path == self._common:
            self._remove_own()
        return path

    def _remove_own(self) -> Path | None:
        if not self._own.exists():
            return None
        self._own.unlink()
        return self._own


def _read_golden(path: Path) -> tuple[str, str]:
    """Return the release that wrote a file, which is empty if a person did, and the file's transcript."""
    text = path.read_text(encoding="utf-8", errors="backslashreplace")
    first_line, _, rest = text.partition("\n")
    return (first_line.removeprefix(_HEADER), rest) if first_line.startswith(_HEADER) else ("", text)


def _split_lines(text: str) -> list[str]:
    """Return the lines without the white space at their ends, which editors remove."""
    return [line.rstrip() for line in text.rstrip().splitlines()]


def _require_equal(transcript: str, expected: str, source: str, advice: str = "") -> None:
    __tracebackhide__ = True
    diff = difflib.unified_diff(_split_lines(expected), _split_lines(transcript), source, "this run", lineterm="")
    if lines := list(diff):
        raise TranscriptMismatch("\n".join(["the transcript differs:", *lines]) + advice)
