"""Templates with placeholders such as ``{key}``. Inserted text is escaped, and never expanded again."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from urllib.parse import quote

from raftmon.adapters.user_programs import locate_program, locate_server, split_command
from raftmon.setup.errors import InputError, suggestion
from raftmon.setup.process.environment import read_variable
from raftmon.setup.topology import Host
from raftmon.setup.util.secret_rule import Secret, find_secrets

Words = Mapping[str, object]

MEMBER_WORDS = ("name", "host", "i", "i0")
CLUSTER_WORDS = (*MEMBER_WORDS, "all", "others", "n", "here")
NODE_WORDS = (*CLUSTER_WORDS, "data")
JOIN_WORDS = (*NODE_WORDS, "leader", "joined")
LIST_WORDS = ("all", "others", "joined")
GET_WORDS = (*CLUSTER_WORDS, "key", "key_base64", "client", "seq")
PUT_WORDS = (*GET_WORDS, "value", "value_base64")
CAS_WORDS = (*PUT_WORDS, "expected", "expected_base64")

_PLACEHOLDER = re.compile(r"(?<!\$)\{([A-Za-z_]\w*)\}")
_VARIABLE = re.compile(r"\$(?:\$|([A-Z_][A-Z0-9_]*)|\{(\w+)\})")
_JSON_START = re.compile(r"""\s*(\[|\{\s*(["'}]|\w+\s*:))""")
_NUMBERED_PORT = re.compile(r"\d+(?:\{i0?\}\d*)+|\{i0?\}\d+")
_PORTS = range(1000, 1 << 16)
_FORM_START = re.compile(r"(\w+|\{key\})=")


def check_placeholders(template: str, known: Collection[str], required: Collection[str] = ()) -> None:
    """Raise InputError if the template has an unknown placeholder, or lacks a required one."""
    used = _PLACEHOLDER.findall(template)
    for name in used:
        if name not in known:
            raise InputError(
                f"unknown placeholder {{{name}}}; {suggestion(name, known)}(available: {', '.join(known)})"
            )
    for name in required:
        if name not in used and f"{name}_base64" not in used:
            raise InputError(f"the template lacks {{{name}}}: add it")


def fill(template: str, words: Words, escape: Callable[[str], str] = str) -> str:
    """Return the template with its placeholders replaced. Those that ``words`` lacks stay."""
    return _PLACEHOLDER.sub(lambda match: escape(str(words[match[1]])) if match[1] in words else match[0], template)


def fill_arguments(templates: Sequence[str], words: Words, separator: str) -> list[str]:
    """Return the filled words of a command. A list of members that spaces separate becomes several arguments."""
    arguments = []
    for template in templates:
        argument = fill(template, words)
        is_list = separator == " " and any(template == f"{{{name}}}" for name in LIST_WORDS)
        arguments += argument.split() if is_list else [argument]
    return arguments


def fill_url(template: str, words: Words) -> str:
    """Return a filled URL or form."""
    return fill(template, words, lambda text: quote(text, safe=""))


def fill_line(template: str, words: Words) -> str:
    """Return a filled header or plain line. These have no quoting, so all but base64 is escaped as in a URL."""
    in_base64 = {name: word for name, word in words.items() if name.endswith("_base64")}
    escaped = {name: quote(str(word), safe="") for name, word in words.items()}
    return fill(template, escaped | in_base64)


def fill_text(template: str, words: Words) -> str:
    """Return a filled body or argument, escaped as JSON or as a URL if the template is one."""
    if is_json(template):
        return fill(template, words, lambda text: json.dumps(text)[1:-1])
    if template.startswith(("http://", "https://")):
        return fill_url(template, words)
    return fill(template, words)


def find_own_ports(template: str, words: Words) -> set[int]:
    """Return the ports that a template makes from a node's number, as ``900{i}`` does."""
    numbers = (int(fill(port, words)) for port in _NUMBERED_PORT.findall(template))
    return {number for number in numbers if number in _PORTS}


def is_json(template: str) -> bool:
    """Whether a template begins like a JSON object or array."""
    return _JSON_START.match(template) is not None


def is_form(template: str) -> bool:
    """Whether a template begins like ``name=value``."""
    return _FORM_START.match(template) is not None


def expand_variables(text: str) -> str:
    """Replace ``$NAME`` from the environment, and ``$$`` by ``$``. Raises InputError if a variable is not set."""

    def look_up(match: re.Match[str]) -> str:
        plain_name, name_in_braces = match.groups()
        name = plain_name or name_in_braces
        if name is None:  # the match is $$
            return "$"
        value = read_variable(name)
        if not value:
            advice = "give --server PROGRAM" if name == "SERVER" else "export it, or write $$ for a dollar sign"
            raise InputError(f"${name} is not set: {advice}")
        return value

    return _VARIABLE.sub(look_up, text)


def list_template_secrets(template: str, *, name: str = "", only_variables: bool = False) -> list[Secret]:
    """Return the secrets among a template's variables and words. ``name`` is that of a header.

    With ``only_variables``, the file's own text has none, because a request may well name a key.
    """
    names = (match[1] or match[2] for match in _VARIABLE.finditer(template))
    variables = {each: value for each in filter(None, names) if (value := read_variable(each))}

    def expand(word: str) -> str:  # a missing variable is reported where the template is used
        return _VARIABLE.sub(lambda match: variables.get(match[1] or match[2], match[0]), word)

    words = [template]
    if not name:
        with contextlib.suppress(ValueError):  # the body of a request may have a single quote
            words = shlex.split(template)
    found = [each for each in find_secrets(list(map(expand, words)), name) if not _PLACEHOLDER.search(each.text)]
    if only_variables:
        found = [each for each in found if any(value in each.text for value in variables.values())]
    return find_secrets(variables) + found


def parse_command(template: str, here: Path, server: str | None) -> list[str]:
    """Return the template of each word of a command. ``server`` replaces ``$SERVER``. Raises InputError."""
    words = []
    for word in split_command(template):
        if word in ("$SERVER", "${SERVER}"):
            words += locate_server(server or expand_variables(word), may_be_script=True)
        else:
            words.append(fill(expand_variables(word), {"here": here}))
    return locate_program(words, here)


def describe_members(nodes: Sequence[Host], peer: str, separator: str, here: Path) -> dict[Host, Words]:
    """Return the values of each node's placeholders, such as ``{name}``, ``{all}`` and ``{others}``.

    ``peer`` is the template of one member in the last two. ``i`` counts the nodes from 1, and ``i0`` from 0.
    """
    members: dict[Host, Words] = {
        node: {"name": node.name, "host": node.address, "i": index + 1, "i0": index} for index, node in enumerate(nodes)
    }
    peers = {node: fill(peer, words) for node, words in members.items()}
    shared = {"all": separator.join(peers.values()), "n": len(nodes), "here": here}

    for count, node in enumerate(nodes, 1):
        joined = separator.join(peers[member] for member in nodes[:count])
        others = separator.join(peers[other] for other in nodes if other != node)
        members[node] = {**members[node], **shared, "others": others, "joined": joined}
    return members
