"""Keeps secrets in the environment, from which raftmon's other processes inherit them.

Everywhere else, a reference such as ``$RAFTMON_PASSWORD`` stands for a secret. A reference can name no other variables
than raftmon's own, because it may come from the run of a stranger.
"""

from __future__ import annotations

import base64
import json
import os
import re
import shlex
from collections.abc import Callable, Sequence
from urllib.parse import quote, quote_plus, unquote

PASSWORD_VARIABLE = "RAFTMON_PASSWORD"
SECRET_PREFIX = "RAFTMON_SECRET_"

_VARIABLE = re.compile(rf"(?:{PASSWORD_VARIABLE}|{SECRET_PREFIX})\w*", re.ASCII)
_SPELLINGS: dict[str, Callable[[str], str]] = {
    "": str,
    ":url": lambda secret: quote(os.fsencode(secret), safe=""),
    ":userinfo": lambda secret: quote(os.fsencode(secret), safe="!$&'()*+,;="),
    ":form": lambda secret: quote_plus(os.fsencode(secret)),
    ":json": lambda secret: json.dumps(secret)[1:-1],
    ":shell": shlex.quote,
}
"""How an argument may spell a secret, by the suffix of the reference."""
_INNER_REFERENCE = re.compile(rf"\$<({_VARIABLE.pattern})({'|'.join(_SPELLINGS)})>", re.ASCII)
"""Stands anywhere in an argument. It differs from a shell's syntax, so the variables of a script stay the shell's."""
_BASE64_WORD = re.compile(r"[A-Za-z0-9+/]{4,}={0,2}")
_BASE64_REFERENCE = re.compile(rf"\$<({_VARIABLE.pattern}):base64,([\w%.~:,-]*)>", re.ASCII)
"""Stands for a text in Base64. It lists the parts around the secret: ``$<RAFTMON_PASSWORD:base64,root:,>``."""
_ORDINARY_WORD = re.compile(r"[a-z]{1,7}|\w{1,3}")
_BEFORE_PASSWORD = re.compile(r"([:=]\s*|\s-[pwa]\s*|(pass|pw|secret|token|auth)[\w-]*\s+)['\"]?\Z", re.IGNORECASE)


def keep_secret(secret: str, variable: str) -> str:
    """Put a secret into a variable, and return the reference. If the variable has another secret, it gets a number."""
    name = variable
    number = 1
    while os.environ.setdefault(name, secret) != secret:
        number += 1
        name = f"{variable}_{number}"
    return f"${name}"


def split_reference(value: object) -> tuple[str, str] | None:
    """Return the text before the reference with which a value ends, and the reference's variable. None without one."""
    if not isinstance(value, str):
        return None
    before, dollar, variable = value.rpartition("$")
    return (before, variable) if dollar and _VARIABLE.fullmatch(variable) else None


def list_secrets() -> dict[str, str]:
    """Return the secrets of this process by their variables."""
    return {name: os.environ[name] for name in sorted(os.environ) if _VARIABLE.fullmatch(name)}


def refer_to_secret(option: str) -> str:
    """Return ``NAME=SECRET`` or ``NAME=USER:SECRET`` with a reference in place of a secret of this process."""
    for variable, secret in list_secrets().items():
        separator = ":" if variable.startswith(PASSWORD_VARIABLE) else "="
        if secret and option.endswith(separator + secret):
            return f"{option.removesuffix(secret)}${variable}"
    return option


def hide_in_arguments(arguments: Sequence[str]) -> list[str]:
    """Return the arguments of a program with references for their secrets. ``reveal_in_argument`` is the inverse."""
    return [hide_in_argument(argument, after) for argument, after in zip(arguments, ["", *arguments], strict=False)]


def hide_in_argument(argument: str, previous: str = "") -> str:
    """Return an argument, which follows ``previous``, with references for its secrets."""
    references = _list_references()
    if not references:
        return argument

    def hide(match: re.Match[str]) -> str:
        text = match[0]
        # Where a secret such as "get" is another word of the command, a reference would give it away.
        if _ORDINARY_WORD.fullmatch(text) and not _is_in_place_of_password(match, previous):
            return text
        return references.get(text, text)

    longest_first = map(re.escape, sorted(references, key=len, reverse=True))
    already_hidden = (_INNER_REFERENCE.pattern, _BASE64_REFERENCE.pattern, _VARIABLE.pattern)
    hidden = _BASE64_WORD.sub(_hide_in_base64, argument)
    hidden = re.sub("|".join([*already_hidden, *longest_first]), hide, hidden)
    plain = _INNER_REFERENCE.sub(r"$\1", hidden)
    return plain if reveal_in_argument(plain) == argument else hidden


def _hide_in_base64(match: re.Match[str]) -> str:
    """Return a reference for a word that encodes a text with a secret, as HTTP's Basic login does, or else the word."""
    word = match[0]
    try:
        text = base64.b64decode(word).decode()
    except ValueError:
        return word

    if _encode_base64(text) == word:
        for variable, secret in list_secrets().items():
            if secret and secret in text:
                parts = ",".join(quote(part, safe=":") for part in text.split(secret))
                return f"$<{variable}:base64,{parts}>"
    return word


def _reveal_in_base64(match: re.Match[str]) -> str:
    variable, parts = match.groups()
    if variable not in os.environ:
        return match[0]
    return _encode_base64(os.environ[variable].join(map(unquote, parts.split(","))))


def _encode_base64(text: str) -> str:
    return base64.b64encode(text.encode(errors="surrogateescape")).decode()


def _list_references() -> dict[str, str]:
    """Return the reference for each spelling of each secret."""
    references: dict[str, str] = {}
    for variable, secret in list_secrets().items():
        if secret:
            for suffix, spell in _SPELLINGS.items():
                references.setdefault(spell(secret), f"$<{variable}{suffix}>")
    return references


def _is_in_place_of_password(match: re.Match[str], previous: str) -> bool:
    before = f" {previous} {match.string[: match.start()]}"
    after = match.string[match.end() :]
    return _BEFORE_PASSWORD.search(before) is not None and not after[:1].isalnum()


def reveal_in_argument(argument: str) -> str:
    """Return an argument with the secrets of its references.

    A plain ``$NAME`` counts only at the end. An argument with a blank is a script, whose shell expands that.
    """

    def reveal(match: re.Match[str]) -> str:
        variable, suffix = match.groups()
        return _SPELLINGS[suffix](os.environ[variable]) if variable in os.environ else match[0]

    reference = split_reference(argument)
    if reference is not None and " " not in argument and reference[1] in os.environ:
        before, variable = reference
        argument = f"{before}$<{variable}>"
    return _INNER_REFERENCE.sub(reveal, _BASE64_REFERENCE.sub(_reveal_in_base64, argument))


def hide_in_program(command: str) -> str:
    """Return a command line with references for its secrets."""
    try:
        words = shlex.split(command)
    except ValueError:  # it is refused before it runs
        return hide_in_argument(command)
    hidden = hide_in_arguments(words)
    return command if hidden == words else shlex.join(hidden)
