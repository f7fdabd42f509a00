"""``raftmon step`` on a real cluster, with commands that are known."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from tests.support.command_line import raftmon


def session(store: Path, *words: str, typed: Iterable[str]) -> str:
    """What ``raftmon step`` says until it judges the run; it must not fail."""
    done = raftmon("step", *words, "--store", store, input="\n".join(typed))
    assert done.returncode in (0, 2), done.stdout + done.stderr  # on a busy machine the verdict may be unknown
    return done.stdout[: done.stdout.rfind("          judging")]
