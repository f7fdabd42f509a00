"""Keeps secrets in the environment, from which raftmon's other processes inherit them.

``secret_rule`` says what is secret.
Everywhere else, a reference such as ``$RAFTMON_PASSWORD`` stands for a secret. A reference can name no other variables
than raftmon's own, because it may come from the run of a stranger.

A program's arguments can spell a secret in any way, so they are not searched: only the program's name is recorded.
An error's text is needed, so ``setup/redaction.py`` takes the usual spellings out of it.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar
from urllib.parse import quote, quote_plus, unquote

from raftmon.setup.redaction import PASSWORD_VARIABLE, SECRET_PREFIX, SECRET_VARIABLE, list_secrets
from raftmon.setup.util.secret_rule import LOGIN, Secret, find_secrets, replace_secrets

Value = TypeVar("Value")

_SPELLINGS: dict[str, Callable[[str], str]] = {
    "": str,
    ":url": lambda secret: quote(os.fsencode(secret), safe=""),
    ":userinfo": lambda secret: quote(os.fsencode(secret), safe="!$&'()*+,;="),
    ":form": lambda secret: quote_plus(os.fsencode(secret)),
    ":json": lambda secret: json.dumps(secret)[1:-1],
    ":shell": shlex.quote,
}
"""By the suffix of a reference. Only earlier releases wrote a suffix, or a ``_BASE64_REFERENCE``."""
_INNER_REFERENCE = re.compile(rf"\$<({SECRET_VARIABLE.pattern})({'|'.join(_SPELLINGS)})>", re.ASCII)
"""Stands anywhere in an argument. It differs from a shell's syntax, so the variables of a script stay the shell's."""
_REFERENCE = re.compile(rf"{_INNER_REFERENCE.pattern}|\${SECRET_VARIABLE.pattern}", re.ASCII)
_BASE64_REFERENCE = re.compile(rf"\$<({SECRET_VARIABLE.pattern}):base64,([\w%.~:,-]*)>", re.ASCII)
"""Stands for a text in Base64. It lists the parts around the secret: ``$<RAFTMON_PASSWORD:base64,root:,>``."""


def keep_secret(secret: str, variable: str) -> str:
    """Put a secret into a variable, and return the reference. If the variable has another secret, it gets a number."""
    name = variable
    number = 1
    while os.environ.setdefault(name, secret) != secret:
        number += 1
        name = f"{variable}_{number}"
    return f"${name}"


def name_variable(name: str) -> str:
    """Return the variable for the secret of an option, a flag or a variable."""
    return PASSWORD_VARIABLE if name == LOGIN else SECRET_PREFIX + re.sub(r"[^A-Z0-9]", "_", name.upper())


def hide_value(value: Value, name: str = "") -> Value:
    """Keep the secrets of a text, a list of flags or a table of options. Return it with references in their place."""

    def keep(secret: Secret) -> str:
        return f"$<{keep_secret(secret.text, name_variable(secret.name)).removeprefix('$')}>"

    hidden: Value = replace_secrets(value, keep, name)
    return hidden


def keep_secrets(secrets: Sequence[Secret]) -> None:
    """Keep the secrets of a command that runs as it is, so that it is not recorded, and ``redact`` knows them."""
    for secret in secrets:
        if secret.text not in list_secrets().values():
            keep_secret(secret.text, name_variable(secret.name))


def refer_to(secret: Secret) -> str:
    """Return the reference to a secret, without keeping it: to the variable that has it, or else to the usual one."""
    holders = (variable for variable, text in list_secrets().items() if text == secret.text)
    return f"$<{next(holders, name_variable(secret.name))}>"


def has_secret(value: object) -> bool:
    """Whether a text, a list or a table has a secret, or a reference to one."""
    return _REFERENCE.search(str(value)) is not None or bool(find_secrets(value))


def list_references(text: str) -> list[str]:
    """Return the variables of the references such as ``$<RAFTMON_PASSWORD>`` in a text."""
    return [match[1] for match in _INNER_REFERENCE.finditer(text)]


def replace_references(text: str, replacement: str) -> str:
    """Return a text with ``replacement`` in place of each reference."""
    return _REFERENCE.sub(replacement, text)


def split_reference(value: object) -> tuple[str, str] | None:
    """Return the text before the reference with which a value ends, and the reference's variable. None without one."""
    if not isinstance(value, str):
        return None
    before, dollar, variable = value.rpartition("$")
    return (before, variable) if dollar and SECRET_VARIABLE.fullmatch(variable) else None


def refer_to_secret(option: str) -> str:
    """Return ``NAME=SECRET`` or ``NAME=USER:SECRET`` with a reference in place of a secret of this process."""
    for variable, secret in list_secrets().items():
        separator = ":" if variable.startswith(PASSWORD_VARIABLE) else "="
        if secret and option.endswith(separator + secret):
            return f"{option.removesuffix(secret)}${variable}"
    return option


def name_program(command: str | Sequence[str]) -> str:
    """Return the program of a command, without its arguments, and without the variables that precede it."""
    words: Iterable[str] = command
    if isinstance(command, str):
        words = lexer = shlex.shlex(command, posix=True)  # lazily, because a later quote may be open
        lexer.whitespace_split = True
    follows_env = False
    with contextlib.suppress(ValueError):
        for word in words:
            if word.startswith("-"):  # an option of env, whose value could follow
                break
            if os.path.basename(word) == "env":
                follows_env = True
            elif not follows_env or "=" not in word:
                return word.partition("=")[0]
    return "env" if follows_env else "a program"


def _reveal_in_base64(match: re.Match[str]) -> str:
    variable, parts = match.groups()
    if variable not in os.environ:
        return match[0]
    text = os.environ[variable].join(map(unquote, parts.split(",")))
    return base64.b64encode(text.encode(errors="surrogateescape")).decode()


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
