"""The settings of the codec ``raft``, which reads messages by the names of their fields.

An adapter passes them to the monitor as text. They are data only, so a recorded run can be decoded without trust.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from raftmon.setup.errors import InputError, suggestion
from raftmon.setup.shipped_files import locate

NAME = "raft"
IGNORE = "ignore"
INFER = "auto"
ONE_GROUP = "none"
PORT = "port"
_CLUE = rf"({PORT}( [%/] [1-9][0-9]{{0,4}})?|path [1-9][0-9]?|(field|parameter) \S+|header [^\sA-Z]+)"
_GROUP = re.compile(rf"{INFER}|{ONE_GROUP}|{_CLUE}( and {_CLUE})*")

FIELD_ROLES = (
    "term",
    "lastLogIndex",
    "logLength",
    "lastLogTerm",
    "voteGranted",
    "prevLogIndex",
    "prevLogTerm",
    "entries",
    "index",
    "leaderCommit",
    "success",
    "reject",
    "matchIndex",
    "nextIndex",
    "lastIncludedIndex",
    "lastIncludedTerm",
    "done",
    "preVote",
    "group",
    "type",
    "requestId",
    "inReplyTo",
    IGNORE,
)
"""What a field can mean. Most names are those of figures 2 and 13 in the Raft paper."""

_REQUESTS = ("RequestVote", "PreVote", "AppendEntries", "Heartbeat", "InstallSnapshot", "TimeoutNow")
MESSAGE_ROLES = (*_REQUESTS, *(f"{request}Response" for request in _REQUESTS), IGNORE)
"""What a method, a path or a type of message can mean."""


@dataclass(frozen=True, slots=True)
class WireSettings:
    """The arguments of ``raft_by_names``."""

    descriptor: bytes = b""
    fields: Mapping[str, str] = field(default_factory=dict)
    messages: Mapping[str, str] = field(default_factory=dict)
    first_index: int | None = None
    codec: str = ""
    outcomes: Mapping[str, str] = field(default_factory=dict)
    commits_with_half: bool = False
    group: str = INFER

    def __post_init__(self) -> None:
        if not isinstance(self.descriptor, bytes):
            raise InputError(f"descriptor is {self.descriptor!r}: give the bytes that compile_proto returns")
        _check_roles("fields", self.fields, FIELD_ROLES)
        _check_roles("messages", self.messages, MESSAGE_ROLES)
        _check_roles("outcomes", self.outcomes, ("success", "reject"))
        if self.first_index is not None and (type(self.first_index) is not int or self.first_index < 0):
            raise InputError(f"first_index is {self.first_index!r}: give the index of a log's first entry, such as 1")
        if not isinstance(self.group, str) or not _GROUP.fullmatch(self.group):
            raise InputError(
                f'group is {self.group!r}: say where a message names its Raft group, as in "port", "port % 10", '
                f'"path 2", "field range_id", "parameter shard" or "header x-shard", or write "{ONE_GROUP}"'
            )


def _check_roles(table: str, corrections: Mapping[str, str], roles: Sequence[str]) -> None:
    """Raise InputError unless the setting ``table`` is a mapping whose values are all among ``roles``."""
    if not isinstance(corrections, Mapping):
        raise InputError(f'{table} is {corrections!r}: give a table, such as {table}.myName = "{roles[0]}"')
    for name, role in corrections.items():
        if role not in roles:
            raise InputError(
                f"{table}.{name} is {role!r}; {suggestion(str(role), roles)}(available: {', '.join(roles)})"
            )


def _join_paths(table: Any) -> Any:
    """Return a table whose nested keys are joined by dots, because TOML reads ``fields.a.b`` as a table in a table."""
    if not isinstance(table, Mapping):
        return table

    joined: dict[str, Any] = {}
    for name, value in table.items():
        if value and isinstance(value, Mapping):
            joined.update((f"{name}.{rest}", role) for rest, role in _join_paths(value).items())
        else:
            joined[name] = value
    return joined


def raft_by_names(
    *,
    descriptor: bytes = b"",
    fields: Mapping[str, str] | None = None,
    messages: Mapping[str, str] | None = None,
    first_index: int | None = None,
    codec: str = "",
    outcomes: Mapping[str, str] | None = None,
    commits_with_half: bool = False,
    group: str = INFER,
) -> str:
    """Return the value of an adapter's ``speaks`` for the codec ``raft`` (docs/reference/raft-by-names.md).

    ``descriptor`` is the compiled .proto of nodes that use gRPC. The other arguments correct what the codec infers:
    ``fields`` maps names of fields to their meanings, ``messages`` maps methods, paths or types to their kinds,
    and ``first_index`` is the index of a log's first entry. ``codec`` is the name or the file of the codec that reads
    the messages. By default, a known library is recognized by its first bytes. ``outcomes`` maps words or codes in
    responses to ``success`` or ``reject``. ``commits_with_half`` is the trait of that name. ``group`` says where
    a message names its Raft group, such as ``port``. Raises InputError for a wrong setting.
    """
    field_paths = _join_paths(fields or {})
    message_paths = _join_paths(messages or {})
    settings = WireSettings(descriptor, field_paths, message_paths, first_index, codec, outcomes or {}, group=group)
    content = {
        "descriptor": base64.b64encode(settings.descriptor).decode(),
        "fields": dict(settings.fields),
        "messages": dict(settings.messages),
        "first_index": settings.first_index,
        "codec": settings.codec,
        "outcomes": dict(settings.outcomes),
        **({"commits_with_half": True} if commits_with_half else {}),
        **({} if group == INFER else {"group": group}),
    }
    return f"{NAME}:{json.dumps(content)}"


def with_codec(text: str, codec: str) -> str:
    """Return the settings in ``text`` with another ``codec``."""
    return raft_by_names(**{**asdict(parse_settings(text)), "codec": codec})


def with_half_commits(text: str) -> str:
    """Return the settings in ``text`` for a system with the trait ``commits_with_half``."""
    return raft_by_names(**{**asdict(parse_settings(text)), "commits_with_half": True})


def names_raft_codec(text: object) -> bool:
    """Whether a value selects the codec ``raft``, with or without settings."""
    return isinstance(text, str) and (text == NAME or text.startswith(f"{NAME}:{{"))


def parse_settings(text: str) -> WireSettings:
    """Return the settings in ``raft`` or in a result of ``raft_by_names``. Raises InputError if they are invalid."""
    if text == NAME:
        return WireSettings(codec=NAME)
    try:
        content = json.loads(text.partition(":")[2])
        descriptor = base64.b64decode(content.pop("descriptor", ""))
        return WireSettings(descriptor, **content)
    except (ValueError, TypeError) as error:
        raise InputError(
            f"the settings of the codec raft are invalid ({error}): see {locate('docs/reference/raft-by-names.md')}"
        ) from error
