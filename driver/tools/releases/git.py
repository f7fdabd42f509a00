"""Reads the history of a Git repository."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.python_child import end_with_parent

# Git sets these for its hooks. They would redirect our commands to that repository.
_REPOSITORY_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")


def git(folder: Path, *words: str) -> str:
    """Run git in a folder, and return its output. Raises RaftmonError with git's error message."""
    command = ["git", "-C", str(folder), *words]
    environment = {name: value for name, value in os.environ.items() if name not in _REPOSITORY_VARIABLES}
    try:
        process = subprocess.run(
            command,
            capture_output=True,
            text=True,
            errors="replace",
            stdin=subprocess.DEVNULL,
            env=environment,
            check=False,
            preexec_fn=end_with_parent,
        )
    except OSError as error:
        raise RaftmonError(f"git cannot be run: {error.strerror}") from error

    if process.returncode != 0:
        lines = process.stderr.strip().splitlines() or [f"it ended with {process.returncode}"]
        raise RaftmonError(f"git {words[0]} in {folder}: {lines[-1]}")
    return process.stdout.strip()


class Repository:
    """The history in a folder. Raises InputError if the folder is in no repository."""

    def __init__(self, folder: Path) -> None:
        try:
            self.folder = Path(git(folder, "rev-parse", "--absolute-git-dir"))
        except RaftmonError as error:
            raise InputError(f"--git {folder}: {error}") from error

    def resolve(self, revision: str, option: str) -> str:
        """Return the commit that a revision names. Raises InputError that names ``option``."""
        try:
            return git(self.folder, "rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}")
        except RaftmonError as error:
            raise InputError(f"{option} {revision}: there is no such commit in {self.folder}") from error

    def list_commits(self, first: str, second: str) -> list[str]:
        """Return two commits and those between them, oldest first, without the commits that merges brought in.

        Raises InputError if neither is an ancestor of the other.
        """
        base = git(self.folder, "merge-base", first, second)
        if base not in (first, second):
            raise InputError(
                f"neither of {first[:12]} and {second[:12]} comes before the other: give one of them and {base[:12]}, "
                "from which both were made"
            )
        newest = second if base == first else first
        return [base, *self._between(base, newest)]

    def expand_merge(self, before: str, merge: str) -> list[str]:
        """Return ``before``, the commits that a merge brought in, and the merge. Empty if it is not a merge."""
        parents = git(self.folder, "rev-list", "--parents", "-n", "1", merge).split()[1:]
        if len(parents) != 2:
            return []
        brought = self._between(parents[0], parents[1])
        return [before, *brought, merge] if brought else []

    def _between(self, older: str, newer: str) -> list[str]:
        return git(self.folder, "rev-list", "--first-parent", "--reverse", f"{older}..{newer}").split()

    def describe(self, commit: str) -> str:
        """Return a commit's short hash and subject."""
        return git(self.folder, "log", "-1", "--format=%h %s", "--abbrev=12", commit)

    def describe_range(self, row: Sequence[str]) -> str:
        """Describe a list of commits by its first one, its last one and their number."""
        return f"{row[0][:12]} to {row[-1][:12]}, {len(row)} commits"
