"""Decides which values are secret. This is the one rule for options, flags, variables and the words of commands.

A value is secret if its name says so, unless it is a boolean. A number or a path is secret only if the name ends in
*password* or *token*. The password of a login or a URL is secret too. Lists, tables and commands are judged item by
item. The arguments of a user's program are not judged: they are always private.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

EXAMPLE_LOGIN = "root:secret"
"""raftmon's own tests create this user."""
LOGIN = ":password"
"""The name of the secret in a login or a URL."""

_SECRET_NAME = re.compile(
    r"""(?! (no|enable|disable|skip)[_-] | .*(file|path|dir|folder|name|type|mode|method|policy|ttl|timeout)$ )
    .*( passw | passphrase | secret | token(?!iz) | credential
      | ( (?<!by)pass | pwd | auth | authorization | key | encrypt | cookie | jwt )$ )""",
    re.IGNORECASE | re.VERBOSE,
)
_LOGIN_NAME = re.compile(r"u|.*(user|username|login)", re.IGNORECASE)
_USER_AND_PASSWORD = re.compile(r"(?!\d+:)[^\s:]+:(.+)", re.DOTALL)  # 1000:1000 is a user with a group
_CERTAIN_NAME = re.compile(r".*(password|passwd|passphrase|token)", re.IGNORECASE)
_NUMBER_OR_PATH = re.compile(
    r"""[+-]?\d{1,19}(\.\d+)?([mun]?s|[mhd]|[KMG]i?B)?      # a number, with its unit
    | (~|\.\.?|/[a-z_.-]+\d*)(/.*)?                         # a path; Base64 can begin with a slash too
    | \S+\.(pem|key|crt|p12|jks|txt|json|ya?ml|toml|conf|env)""",
    re.DOTALL | re.VERBOSE,
)
_PUBLIC_VALUE = re.compile(
    r"""( (?i:true|false|yes|no|on|off|none|null)
    | simple | basic | jwt(,.*)?                            # a kind of token
    | \(set\ aside\) | …                                    # as a run records what it has not used, or a heading has it
    | \$[A-Z_][A-Z\d_]* | \$\{\w+\} | .*\$<?RAFTMON_.*      # a variable, or a reference
    )?""",
    re.DOTALL | re.VERBOSE,
)
_FLAG = re.compile(r"--.*|-[a-z_.-]+|-\w|-[\w.-]+=.*", re.DOTALL)
_BARE_FLAG = re.compile(r"-+([\w.-]+)")
_WHOLE_SETTING = re.compile(r"-*(?P<name>\w[\w.-]*)(=|:?\s+(?!-))(?P<value>.+?)(?=[,\s]+--\w|\Z)", re.DOTALL)
"""A text such as ``--password=a b``, ``requirepass a`` or ``Authorization: Bearer a``."""
_INNER_SETTING = re.compile(
    r"""(?<![\w.-]) (?= (?P<dashes>-+)? (?P<name>\w[\w.-]*) ( = | ["']:\s* | :\s+ | (?(dashes)\s+(?!-)|(?!)) )
    (?P<quote>["'])? (?!["'$])
    (?P<value> (?(quote) .*?(?=(?P=quote)) | (\(.*?\) | \S+?(?=[\s&;"']|,-*[\w-]+=|,--|\Z)) ) ) )""",
    re.DOTALL | re.VERBOSE,
)
"""A setting in a script, a URL or JSON, unless a shell fills it in. It looks ahead, because settings may be nested."""
_URL_PASSWORD = re.compile(r"://[^\s:/@\[]*:(?!\d+[/,])((?:(?!://)\S)+)@")  # digits before a slash are a port


class Secret(NamedTuple):
    """A secret, and the name of the option, flag or variable that has it."""

    name: str
    text: str


def is_secret(name: str, value: object) -> bool:
    """Whether the whole value of an option, a flag or a variable is secret."""
    if not isinstance(value, str | int | float) or not _SECRET_NAME.match(name) or _PUBLIC_VALUE.fullmatch(str(value)):
        return False
    return _CERTAIN_NAME.fullmatch(name) is not None or not _is_number_or_path(str(value))


def _is_number_or_path(value: str) -> bool:
    return _NUMBER_OR_PATH.fullmatch(value) is not None or ("/" in value and os.path.lexists(value))


def find_secrets(value: object, name: str = "") -> list[Secret]:
    """Return the secrets in a text, a list of flags or words, or a table of options."""
    found = []

    def collect(secret: Secret) -> str:
        found.append(secret)
        return secret.text

    replace_secrets(value, collect, name)
    return found


def replace_secrets(value: Any, substitute: Callable[[Secret], str], name: str = "") -> Any:
    """Return a value as for ``find_secrets``, with the result of ``substitute`` in place of each secret."""
    if isinstance(value, str):
        return _replace_in_text(value, substitute, name)
    if isinstance(value, Mapping):
        inherits = _SECRET_NAME.match(name) is not None
        names = {key: name if inherits and not isinstance(item, int) else str(key) for key, item in value.items()}
        return {key: replace_secrets(item, substitute, names[key]) for key, item in value.items()}
    if isinstance(value, list | tuple):
        named_items = zip(_name_items(value, name), value, strict=True)
        items = [replace_secrets(item, substitute, own_name) for own_name, item in named_items]
        return tuple(items) if isinstance(value, tuple) else items
    return substitute(Secret(name, str(value))) if is_secret(name, value) else value


def _name_items(items: Sequence[object], name: str) -> Iterator[str]:
    """Yield the name by which each item is judged: that of the flag before it, or else that of the list."""
    for previous, item in pairwise(["", *map(str, items)]):
        flag = _BARE_FLAG.fullmatch(previous)
        yield flag[1] if flag and not _FLAG.fullmatch(item) else name


def _replace_in_text(text: str, substitute: Callable[[Secret], str], name: str) -> str:
    parts = []
    position = 0
    for start, end, own_name in sorted(_locate_secrets(text, name), key=lambda span: (span[0], -span[1])):
        if start >= position:  # else it is a part of the previous secret
            parts += [text[position:start], substitute(Secret(own_name, text[start:end]))]
            position = end
    return "".join([*parts, text[position:]])


def _locate_secrets(text: str, name: str) -> Iterator[tuple[int, int, str]]:
    """Yield the start, the end and the name of each secret in a text. They may overlap."""
    matches = filter(None, [_WHOLE_SETTING.match(text), *_INNER_SETTING.finditer(text)])
    for start, own_name, value in [(0, name, text), *((m.start("value"), m["name"], m["value"]) for m in matches)]:
        if is_secret(own_name, value):
            yield start, start + len(value), own_name
        elif _LOGIN_NAME.fullmatch(own_name) and value != EXAMPLE_LOGIN:
            login = _USER_AND_PASSWORD.fullmatch(value)
            if login and _is_password(login[1]):
                yield start + login.start(1), start + len(value), LOGIN

    for url in _URL_PASSWORD.finditer(text):
        if _is_password(url[1]):
            yield *url.span(1), LOGIN


def _is_password(text: str) -> bool:
    """A login as a whole is no number or path, so its password may be one."""
    return _PUBLIC_VALUE.fullmatch(text) is None
