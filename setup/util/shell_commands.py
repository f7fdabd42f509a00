"""Builds the commands that raftmon prints for users to paste into a shell."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from raftmon.setup.redaction import list_secrets
from raftmon.setup.util.secret_rule import replace_secrets
from raftmon.setup.util.secret_variables import name_program, refer_to, refer_to_secret


def format_command(*words: object) -> str:
    """Return one line that a shell splits into exactly these words, and in which it expands nothing.

    In a sentence, put the result between backticks, or at the end after a colon. ``raftmon.driver.wrapping`` then
    breaks it so that it still runs. A secret in an option or a flag is replaced by its reference, which raftmon
    resolves. The program of ``--client`` lacks its arguments.
    """
    texts = replace_in_settings([str(word) for word in words], lambda values: replace_secrets(values, refer_to))
    for index, before, option in find_option_values(texts, "system-option"):
        texts[index] = before + replace_secrets(refer_to_secret(option), refer_to)
    for index, before, command in find_option_values(texts, "client"):
        if command != name_program(command):
            texts[index] = f"{before}{name_program(command)} ARGUMENTS"
    return " ".join(map(_quote, texts))


def describe_command(words: Sequence[str]) -> str:
    """Return a node's command for a log or a message. It lacks its arguments if this process has a secret."""
    return f"{name_program(words)} (its arguments are private)" if list_secrets() else format_command(*words)


def find_option_values(words: Sequence[str], name: str) -> Iterator[tuple[int, str, str]]:
    """Yield (index of the word, its text before the value, value) for each ``--NAME`` and ``--raftmon-NAME``."""
    flags = (f"--{name}", f"--raftmon-{name}")
    for index, word in enumerate(words):
        flag, equals, value = word.partition("=")
        if index and words[index - 1] in flags:
            yield index, "", word
        elif equals and flag in flags:
            yield index, flag + equals, value


def replace_in_settings(words: Sequence[str], replace: Callable[[list[str]], list[str]]) -> list[str]:
    """Return a command in which ``replace`` has changed the server, its flags, and the options of rules.

    It gets all flags at once, because one may be the value of the previous one.
    """
    replaced = list(words)
    for name in ("server", "server-flag", "rule-option"):
        found = list(find_option_values(words, name))
        for (index, before, _), value in zip(found, replace([value for _, _, value in found]), strict=True):
            replaced[index] = before + value
    return replaced


def shorten_path(path: Path) -> str:
    """Return a path for a command or a message: relative, if it is below the current folder."""
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)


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
