"""Builds the commands that raftmon prints for users to paste into a shell."""

from __future__ import annotations

import shlex


def format_command(*words: object) -> str:
    """Return one line that a shell splits into exactly these words, and in which it expands nothing.

    In a sentence, put the result between backticks, or at the end after a colon. ``raftmon.driver.wrapping`` then
    breaks it so that it still runs.
    """
    return " ".join(_quote(str(word)) for word in words)


def _quote(word: str) -> str:
    if word.isprintable():
        return shlex.quote(word)
    # raftmon prints no control characters, so the shell has to make them from escapes.
    return "$'" + "".join(map(_escape, word)) + "'"


def _escape(character: str) -> str:
    if character.isprintable() and character not in "'\\":
        return character
    try:
        encoded = character.encode(errors="surrogateescape")  # a byte of a file's name that is not UTF-8
    except UnicodeEncodeError:
        encoded = character.encode(errors="surrogatepass")
    return "".join(f"\\{byte:03o}" for byte in encoded)
