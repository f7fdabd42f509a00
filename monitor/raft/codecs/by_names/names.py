"""Recognises a Raft message and its fields by their names. Letter case and separators do not matter."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import orjson

from raftmon.monitor.raft.codecs.by_names.nesting import MAX_DEPTH, FieldPath, is_ballot, list_leaves
from raftmon.setup.plugins.raft_wire import IGNORE, WireSettings

VOTE = "RequestVote"
PRE_VOTE = "PreVote"
APPEND = "AppendEntries"
HEARTBEAT = "Heartbeat"
SNAPSHOT = "InstallSnapshot"
TIMEOUT_NOW = "TimeoutNow"
RESPONSE = "Response"
ENTRY = "entry"

_SPELLINGS = (("idx", "index"), ("previous", "prev"), ("committed", "commit"), ("commited", "commit"))
_TERM = r"(curr?|current|leaders?|candidates?|follower|voter|sender|my|reply|response|c)?(term|epoch)(id|num|number)?"
_COMMON = {
    "term": _TERM,
    "type": r"(msg|message|rpc|request)?(type|kind)|method|rpc|action|tag",
    "group": r"(raft)?(group|shard|partition|region)(id|name)?|gid",
    "requestId": r"(msg|message|req|request|rpc|call|correlation)id|seq",
    "inReplyTo": r"inreplyto",
}
_PRE_VOTE = r"(is)?pre(vote|election)?"
_YES = r"(is)?(success(ful)?|succeeded|ok|accept(ed)?|result|status)"
_NO = r"(is)?reject(ed)?"
_VOTE = {
    "lastLogIndex": r"last|(candidate)?(last(log|entry|logentry)?|log)index",
    "logLength": r"(c|candidate)?log(length|len|size)",
    "lastLogTerm": r"(c|candidate)?(last(log|entry|logentry)?|log)term",
    "preVote": _PRE_VOTE,
}
_VOTED = {"voteGranted": rf"(is)?(pre)?(vote)?grant(ed)?|voted?|{_YES}", "reject": _NO, "preVote": _PRE_VOTE}
_APPEND = {
    "prevLogIndex": r"prev|(leader)?prev?(log|entry)?index|prefixlen(gth)?|loglength|lastlogindex",
    "prevLogTerm": r"(leader)?prev?(log|entry)?term|prefixterm|(last)?logterm",
    "leaderCommit": r"(leaders?|last)?commit(index|length|id)?",
    "entries": r"(log|new)?entr(ies|y)|suffix|logs?",
}
_APPENDED = {"success": _YES, "reject": _NO, "matchIndex": r"match(ed)?(index)?|ack(ed)?(length|index)?"}
_PATTERNS: Mapping[str, Mapping[str, str]] = {
    VOTE: _VOTE,
    PRE_VOTE: _VOTE,
    VOTE + RESPONSE: _VOTED,
    PRE_VOTE + RESPONSE: _VOTED,
    APPEND: _APPEND,
    HEARTBEAT: _APPEND,
    APPEND + RESPONSE: _APPENDED,
    HEARTBEAT + RESPONSE: _APPENDED,
    SNAPSHOT: {
        "lastIncludedIndex": r"(last)?(included?|snapshot|log)?index",
        "lastIncludedTerm": r"(last(included?|snapshot|log)?|snapshot)term",
        "done": r"(is)?done",
    },
    SNAPSHOT + RESPONSE: _APPENDED,
    ENTRY: {
        "term": rf"{_TERM}|(log|entry|received)term|termreceived",
        "index": r"(log|entry)?index",
        IGNORE: r"(is)?(commit|applied|replicated|persisted)|acks?(count)?|votes",  # each node keeps its own
    },
}
_ADDRESSING = re.compile(
    r"(leader|candidate|follower|voter|node|server|peer|sender|source|src|from|to|target|dest|dst|cluster)?"
    r"(id|name|addr|address|url|host|port)?|(is)?heartbeat|jsonrpc|time(stamp)?|error"
)
_LABELS = (
    (SNAPSHOT, r"snapshot"),
    (TIMEOUT_NOW, r"timeoutnow"),
    (PRE_VOTE, r"pre(request)?vote"),
    (VOTE, r"vote|election"),
    (APPEND, r"append|replicate|^log(request|response)"),
    (HEARTBEAT, r"heartbeat"),
)
_RESPONSE_LABEL = re.compile(r"reply|respon|(res|resp|rsp|results?|ok|ack|voted|appended)$")
_ENVELOPES = frozenset({"payload", "body", "data", "args", "params", "msg", "message"})
_CONTENTS = frozenset({"data", "state", "store", "kv", "command"})
_LOG_ID = re.compile(r"(prev|last)(log|entry)(id)?")
_CACHED = 4096


@lru_cache(maxsize=_CACHED)
def normalise(name: str) -> str:
    """Return a name in lower case, without separators, and in the usual spelling."""
    name = re.sub(r"[^a-z0-9]", "", name.lower())
    for other, usual in _SPELLINGS:
        name = name.replace(other, usual)
    return name


@lru_cache(maxsize=_CACHED)
def _shorten_path(name: str) -> str:
    """Return the normalised ends of a path: ``prev_log_id.leader_id.term`` gives ``prevlogterm``."""
    first, *rest = map(normalise, name.split("."))
    return first.removesuffix("id") + rest[-1] if rest else first


@lru_cache(maxsize=_CACHED)
def _usual_role(rpc: str, name: str) -> str | None:
    """Return the usual meaning of a normalised field name in this kind of message, or None if it is unknown."""
    for role, pattern in {**_COMMON, **_PATTERNS.get(rpc, {})}.items():
        if re.fullmatch(pattern, name):
            return role
    return IGNORE if rpc != ENTRY and _ADDRESSING.fullmatch(name) else None


@dataclass(slots=True)
class Fields:
    """The fields of a message: ``values`` and ``names`` by role, and the values of ``unknown`` ones by name."""

    values: dict[str, Any] = field(default_factory=dict)
    names: dict[str, str] = field(default_factory=dict)
    unknown: dict[str, Any] = field(default_factory=dict)

    def number(self, role: str) -> int:
        """Return a numeric field, or 0 if it was left out. Raises ValueError if it is not a number."""
        value = self.values.get(role) or 0
        if isinstance(value, bool) or not isinstance(value, int | float | str):
            raise ValueError(f"the field {self.names[role]} is not a number")
        number = int(value)
        return -1 if number in (2**32 - 1, 2**64 - 1) else number  # an unsigned "length - 1" of an empty log


class Vocabulary:
    """The usual names, and a user's corrections."""

    def __init__(self, settings: WireSettings) -> None:
        self._fields = {normalise(name): role for name, role in settings.fields.items()}
        self._messages = {normalise(last_part(name)): rpc for name, rpc in settings.messages.items()}
        self.outcomes = {word.lower(): outcome == "success" for word, outcome in settings.outcomes.items()}
        self._paths_below: dict[str, list[FieldPath]] = {}  # the rest of the user's paths, by each object in them
        for name in settings.fields:
            path = tuple(name.split("."))
            for depth, parent in enumerate(path[:-1], 1):
                self._paths_below.setdefault(normalise(parent), []).append(path[depth:])

    def is_corrected(self, name: str) -> bool:
        """Whether the user gave the meaning of a field."""
        return normalise(name) in self._fields

    def role_of(self, rpc: str, name: str) -> str | None:
        """Return what a field means in a kind of message, or None."""
        role = self._fields.get(normalise(name))  # from the user's corrections
        name = _shorten_path(name)
        if role is None:
            return _usual_role(rpc, name)
        if role == IGNORE or role in _COMMON or role in _PATTERNS.get(rpc, ()):
            return role

        # The user's role is one of another kind of message. One name may serve requests for votes and appends alike,
        # so try its counterpart: lastLogIndex for prevLogIndex, success for voteGranted, and the reverse.
        for first, second in (("prevLog", "lastLog"), ("voteGranted", "success")):
            for counterpart in (role.replace(first, second), role.replace(second, first)):
                if counterpart in _PATTERNS.get(rpc, ()):
                    return counterpart
        return _usual_role(rpc, name)

    def assign(self, rpc: str, content: Mapping[str, Any]) -> Fields:
        """Return the fields of a flattened message by their roles. A role that several fit equally well has none."""
        fields = Fields()
        candidates: dict[str, list[str]] = {}
        for name, value in content.items():
            role = self.role_of(rpc, name)
            if role is None:
                fields.unknown[name] = value
            elif role != IGNORE:
                candidates.setdefault(role, []).append(name)

        # Among several fields for one role, prefer the user's choice, then the name in the Raft paper.
        for role, names in candidates.items():
            corrected = [name for name in names if self.is_corrected(name)]
            as_in_paper = [name for name in names if normalise(name) == normalise(role)]
            best = corrected or as_in_paper or names
            if len(best) == 1:
                fields.names[role] = best[0]
                fields.values[role] = content[best[0]]
            else:
                fields.unknown.update((name, content[name]) for name in best)
        return fields

    def flatten(self, content: Mapping[Any, Any], labels: list[str]) -> dict[str, Any]:
        """Return a message's fields with those of its envelopes. Names that may state its kind are added to labels.

        ``{"Vote": {"term": 3}}`` becomes ``{"term": 3}``, with the label ``Vote``. A field has a path as its name, such
        as ``prev.index``, if it is part of a position in the log, if the user gave that path, or if its name is taken.
        """
        leaves = list(self._walk(content, (), labels))
        if all(len(path) == 1 for _, path, _ in leaves):
            return {name: value for name, _, value in leaves}

        # The outermost field keeps the name. A term beside an index is probably not the message's own.
        positions = {path[:-1] for _, path, _ in leaves if len(path) > 1 and normalise(path[-1]) == "index"}
        flat: dict[str, Any] = {}
        for short, path, value in sorted(leaves, key=lambda item: (item[1][:-1] in positions, len(item[1]))):
            name = self._find_described(path) or short
            if name not in flat:
                flat[name] = value
            elif self._may_be_position(path):  # otherwise the envelope only repeats a field of its message
                flat[".".join(path)] = value
        return flat

    def flatten_entry(self, content: Mapping[Any, Any]) -> Mapping[str, Any]:
        """Return an entry's fields. Nested fields are included if its term is not among the outermost."""
        if any(self.role_of(ENTRY, str(name)) == "term" for name in content):
            return content
        leaves = (leaf for name, value in content.items() for leaf in list_leaves((str(name),), value))
        return {self._find_described(path) or ".".join(path): value for path, value in leaves}

    def _may_be_position(self, path: FieldPath) -> bool:
        return len(path) > 1 and normalise(path[-2]) not in _ENVELOPES and self.role_of("", path[-1]) in ("term", None)

    def _find_described(self, path: FieldPath) -> str | None:
        """Return the longest end of a path whose meaning the user gave, if it has at least two parts."""
        ends = (".".join(path[start:]) for start in range(len(path) - 1))
        return next(filter(self.is_corrected, ends), None)

    def _walk(
        self, content: Mapping[Any, Any], parents: FieldPath, labels: list[str]
    ) -> Iterator[tuple[str, FieldPath, Any]]:
        """Yield the usual name, the path and the value of each field in an object."""
        if is_ballot(content):
            leaves = list_leaves((*parents, "leader_id"), content["leader_id"])
            yield from (("term", path, value) for path, value in leaves if path[-1] == "term")
            return

        has_term = any(self.role_of("", str(name)) == "term" for name in content)
        for key, value in content.items():
            name = str(key)
            path = (*parents, name)
            plain = normalise(name)
            role = self.role_of(APPEND, name)
            nested = _open_envelope(value) if plain in _ENVELOPES and not has_term else value
            described = self._paths_below.get(plain, ())
            # The application's data stays nested.
            is_content = not described and (role == "entries" or (has_term and plain in _CONTENTS))

            if value is None and (described or _LOG_ID.fullmatch(plain)):  # the position of an empty log
                for rest in described or [("index",), ("term",)]:
                    yield ".".join((name, *rest)), (*path, *rest), None
            elif not isinstance(nested, dict) or is_content or len(path) >= MAX_DEPTH:
                yield name, path, value
                if role == "type" and isinstance(value, str | int):
                    labels.append(str(value))
            elif plain.startswith(("prev", "last")) or role == "leaderCommit":
                for leaf, number in list_leaves((name,), nested):
                    yield ".".join(leaf), (*parents, *leaf), number
            elif role != IGNORE or not self.is_corrected(name):
                if not is_ballot(nested):
                    labels.append(name)
                yield from self._walk(nested, path, labels)

    def find_outcome(self, word: object) -> bool | None:
        """Return whether a word or a code in a response accepts its request, according to the user. None if unknown."""
        return self.outcomes.get(str(word).lower())

    def recognise(self, labels: Iterable[str], content: Mapping[str, Any]) -> str | None:
        """Return the kind of a flattened message (one of ``MESSAGE_ROLES``), or None.

        ``labels`` are texts that may name the kind, such as a method or a path. The user's corrections decide first,
        then the usual words in labels, then the names of the fields.
        """
        names = [normalise(last_part(label)) for label in labels]
        for name in names:
            if name in self._messages:
                return self._messages[name]

        for name in names:
            for rpc, pattern in _LABELS:
                if re.search(pattern, name):
                    return self._choose_side(rpc, name, content)
        return self._recognise_fields(content)

    def _choose_side(self, rpc: str, label: str, content: Mapping[str, Any]) -> str | None:
        """Return whether a message is the request ``rpc`` or its response, as that kind. None if it is neither."""
        request_roles = self.assign(rpc, content).names.keys()
        response_roles = self.assign(rpc + RESPONSE, content).names.keys()
        has_request_fields = bool(request_roles - {*_COMMON, "preVote"})
        has_outcome = bool(response_roles & {"voteGranted", "success"})

        if _RESPONSE_LABEL.search(label) or (has_outcome and not has_request_fields):
            has_raft_fields = has_outcome or response_roles & {"term", "matchIndex"}
            return rpc + RESPONSE if has_raft_fields else None
        return rpc if "term" in request_roles or has_request_fields else None  # a client's "append" has neither

    def _recognise_fields(self, content: Mapping[str, Any]) -> str | None:
        """Return the kind of a message that has a term and the typical fields of exactly one kind, else None."""
        names = {_shorten_path(self._fields.get(normalise(name), name)) for name in content}  # with corrections
        typical_fields = {
            APPEND: {"prevlogindex", "leadercommit"},
            SNAPSHOT: {"lastincludedindex"},
            VOTE: {"candidateid", "lastlogterm"},
            VOTE + RESPONSE: {"votegranted"},
            APPEND + RESPONSE: {"success"},
        }
        fitting = [rpc for rpc, typical in typical_fields.items() if typical & names]
        return fitting[0] if len(fitting) == 1 and "term" in self.assign("", content).names else None


def split_variant(message: object) -> tuple[str, object]:
    """Return the word by which a result states its outcome, or an empty text, and its other fields.

    That is a bare text, or the only key of an object, as an enum is written in Rust: ``{"Conflict": {"term": 3}}``.
    """
    if isinstance(message, str | int):
        return str(message), {}
    if isinstance(message, dict) and len(message) == 1:
        ((name, content),) = message.items()
        is_envelope = normalise(str(name)) in _ENVELOPES or _RESPONSE_LABEL.search(normalise(str(name)))
        if isinstance(content, dict) and str(name)[:1].isupper() and not is_envelope:
            return str(name), content
    return "", message


def last_part(label: str) -> str:
    """Return a method without its service, or a path without its folders and trailing ids.

    ``Raft.Vote`` gives ``Vote``, ``/raft/vote/n2`` gives ``vote``, and ``/raft/vote/reply`` gives ``vote/reply``.
    """
    parts = [part for part in re.split(r"[/.]", label) if part]
    while len(parts) > 1 and re.fullmatch(r"[a-z]{0,4}-?\d+", parts[-1]):
        parts.pop()
    if len(parts) > 1 and parts[-1].lower() in ("request", "response", "reply"):
        return "/".join(parts[-2:])
    return parts[-1] if parts else label


def _open_envelope(value: Any) -> Any:
    """Return the object in a list of one, or in a text with JSON or its base64. Other values are unchanged."""
    if isinstance(value, list) and len(value) == 1:
        return value[0]
    if not isinstance(value, str | bytes):
        return value
    try:
        # The base64 of '{"' begins so.
        return orjson.loads(base64.b64decode(value) if value[:2] == "ey" else value)
    except ValueError:
        return value
