"""Keeps the secrets among a system's options out of files, screens and commands.

These are the options that the adapter declares in ``secret_options``, and whatever ``secret_rule`` finds.

Where options enter raftmon, ``hide_secrets`` moves each secret into the environment, and leaves a reference:
``user=root:$RAFTMON_PASSWORD``. Such options can be recorded, printed and passed on like any others. Only the
adapter gets the secrets back, from ``reveal_secrets``.
"""

from __future__ import annotations

import contextlib
import getpass
import os
import sys
from collections.abc import Mapping
from typing import Any

from raftmon.adapters.options import format_system_option, system_option
from raftmon.setup.errors import InputError
from raftmon.setup.redaction import PASSWORD_VARIABLE
from raftmon.setup.util.secret_rule import is_secret
from raftmon.setup.util.secret_variables import (
    hide_value,
    keep_secret,
    list_references,
    name_variable,
    reveal_in_argument,
    split_reference,
)

_LOGIN_SUFFIX = ":password"


def hide_secrets(adapter: object, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options with references in place of their secrets. ``adapter`` may be its class."""
    declared = getattr(adapter, "secret_options", ())
    hidden = {}
    for name, value in options.items():
        is_example = f"{name}={value}" == getattr(adapter, "login_option", None)  # raftmon's own tests create that user
        try:
            if value is None or is_example or split_reference(value):
                hidden[name] = value
            elif name + _LOGIN_SUFFIX in declared and not list_references(str(value)):
                hidden[name] = _hide_password(value)
            elif (name in declared and not list_references(str(value))) or is_secret(name, value):
                hidden[name] = _hide_whole(name, value)
            else:
                hidden[name] = hide_value(value, name)
        except (TypeError, ValueError):
            raise InputError(f"the option {name} is secret, so it must be a text without a NUL character") from None
    return hidden


def _hide_password(login: str) -> str:
    user, colon, password = str.partition(login, ":")
    if not colon:
        return f"{user}:${PASSWORD_VARIABLE}"
    return f"{user}:{keep_secret(password, PASSWORD_VARIABLE)}"


def _hide_whole(name: str, value: Any) -> str:
    """Keep a value as it is written on the command line, so that it comes back with its type."""
    text = format_system_option(name, value).removeprefix(f"{name}=")
    return keep_secret(text, name_variable(name))


def reveal_secrets(adapter: object, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options with their secrets. On a terminal, a missing one is asked for. Raises InputError."""
    revealed = hide_secrets(adapter, options)  # a user without a password gets a reference
    for name, value in revealed.items():
        if (reference := split_reference(value)) is None:
            revealed[name] = _reveal_value(value, f"the option {name!r}")
            continue
        before, variable = reference
        if variable not in os.environ:
            what = f"the password of {before.removesuffix(':')!r}" if before else f"the secret option {name!r}"
            os.environ[variable] = _ask_for(what, variable)
        secret = os.environ[variable]
        revealed[name] = before + secret if before else system_option(f"{name}={secret}")[1]
    return revealed


def _reveal_value(value: Any, where: str) -> Any:
    if isinstance(value, Mapping):
        return {key: _reveal_value(item, where) for key, item in value.items()}
    if isinstance(value, list | tuple):
        items = [_reveal_value(item, where) for item in value]
        return tuple(items) if isinstance(value, tuple) else items
    if not isinstance(value, str):
        return value
    require_secrets(value, where)
    return reveal_in_argument(value)


def require_secrets(text: str, where: str) -> None:
    """Set the missing variables of the references in a text, by asking on a terminal. Raises InputError."""
    for variable in list_references(text):
        if variable not in os.environ:
            os.environ[variable] = _ask_for(f"the secret {variable} in {where}", variable)


def _ask_for(what: str, variable: str) -> str:
    if all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr)):
        with contextlib.suppress(EOFError):
            return getpass.getpass(f"Enter {what}: ")
    raise InputError(f"{what} is needed, and raftmon never records it: set the environment variable {variable}")
