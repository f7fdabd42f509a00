"""The kinds of errors that end a command, and the exit statuses.

Exceptions of other libraries are translated into these where raftmon calls them.
"""

from __future__ import annotations

import errno
from collections.abc import Iterable

from raftmon.setup.redaction import RedactedError
from raftmon.setup.shipped_files import locate

EXIT_VALID = 0
EXIT_INVALID = 1
EXIT_UNKNOWN = 2
EXIT_USAGE = 64
EXIT_INTERNAL = 70
EXIT_BROKEN_PIPE = 141  # 128 + SIGPIPE; not 0, because the remaining tests have not run

NEEDS_LINUX = (
    f"this needs Linux: open the checkout in its dev container ({locate('docs/install.md')}), or try `make demo`"
)
NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
"""The errnos of a full disk or of an exceeded limit of the user (a quota, `ulimit -f`)."""
_MIN_SIMILARITY = 0.75
_EQUALLY_SIMILAR = 0.05
_LETTERS_PER_TYPO = 4
_SHORTEST_PART = 3


class RaftmonError(RedactedError):
    """A failure of raftmon or of this machine. Exit status 70; the run's folder is kept."""

    exit_status = EXIT_INTERNAL


class InputError(RaftmonError):
    """Invalid input of the user. Exit status 64. The message says what is wrong, where, and what to do."""

    exit_status = EXIT_USAGE


class NotFormed(RaftmonError):
    """The nodes run, but did not become one cluster. Nothing can be tested, so the verdict is *unknown*."""

    exit_status = EXIT_UNKNOWN


class FileMistake(NotFormed):
    """The system's file does not fit the server's responses. Nothing can be tested, so the verdict is *unknown*."""


def is_full(error: BaseException) -> bool:
    """Whether the operating system or SQLite reports that the disk is full, or the user's quota used up."""
    of_sqlite = error.args == ("database or disk is full",)  # the errors of our compiled connection have no code
    return of_sqlite or (isinstance(error, OSError) and error.errno in NO_ROOM)


def find_near_misses(word: str, known: Iterable[str]) -> list[str]:
    """Return up to three known words that ``word`` nearly is, best first.

    A near miss has at most one typo per four letters. Failing that, ``word`` may begin a part of a known word, as
    ``latency`` does in ``link-latency``.
    """
    from difflib import SequenceMatcher

    def simplify(text: str) -> str:
        return text.lower().replace("_", "-").strip("-")

    typed = simplify(word)
    similarities = {}
    longer = []
    for name in known:
        plain = simplify(name)
        matcher = SequenceMatcher(None, plain, typed)
        length = max(len(plain), len(typed))
        typos = length - sum(block.size for block in matcher.get_matching_blocks())
        if matcher.ratio() >= _MIN_SIMILARITY and typos <= max(1, length // _LETTERS_PER_TYPO):
            similarities[name] = matcher.ratio()
        elif len(typed) >= _SHORTEST_PART and f"-{typed}" in f"-{plain}":
            longer.append(name)
    ranked = sorted(similarities, key=lambda name: -similarities[name])
    close = [name for name in ranked if similarities[name] >= similarities[ranked[0]] - _EQUALLY_SIMILAR]
    return (close or sorted(longer, key=len))[:3]


def suggestion(word: str, known: Iterable[str]) -> str:
    """Return ``did you mean kill-leader or kill-node? ``, or an empty text if no known word is similar."""
    close = find_near_misses(word, known)
    return f"did you mean {' or '.join(close)}? " if close else ""
