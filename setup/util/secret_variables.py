"""Keeps secrets in the environment, from which raftmon's other processes inherit them.

Everywhere else, a reference such as ``$RAFTMON_PASSWORD`` stands for a secret. A reference can name no other variables
than raftmon's own, because it may come from the run of a stranger.
"""

from __future__ import annotations

import os
import re

PASSWORD_VARIABLE = "RAFTMON_PASSWORD"
SECRET_PREFIX = "RAFTMON_SECRET_"

_DISTINCT_CHARACTERS = 8  # a shorter secret may also be an ordinary word of a command
_VARIABLE = re.compile(rf"(?:{PASSWORD_VARIABLE}|{SECRET_PREFIX})\w*", re.ASCII)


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


def hide_in_argument(argument: str) -> str:
    """Return an argument of the user's program, which may be a shell's script, with references for its secrets."""
    for variable, secret in list_secrets().items():
        if secret:
            after_login = r"(?:(?<=:)|(?<=password[ =])|(?<=PASSWORD=))"
            place = after_login if len(secret) < _DISTINCT_CHARACTERS else r"(?<![^\s:='\"])"
            argument = re.sub(rf"{place}{re.escape(secret)}(?![^\s;'\"])", f"${variable}", argument)
    return argument


def reveal_in_argument(argument: str) -> str:
    """Return an argument with the secret of its reference. One with a blank is a script, whose shell does that."""
    reference = split_reference(argument)
    if reference is None or " " in argument or reference[1] not in os.environ:
        return argument
    before, variable = reference
    return before + os.environ[variable]
