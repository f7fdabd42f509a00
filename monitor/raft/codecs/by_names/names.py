"""Recognises a Raft message and its fields by their names. Letter case and separators do not matter."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, NamedTuple

import orjson

from raftmon.monitor.raft.codecs.by_names import outcomes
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
VOTES = (VOTE, PRE_VOTE)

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
    "prevLogIndex": r"prev(logentry)?|(leader)?prev?(log|entry)?index|prefixlen(gth)?|loglength|lastlogindex",
    "prevLogTerm": r"(leader)?prev?(log|entry)?term|prefixterm|(last)?logterm",
    "leaderCommit": r"(leaders?|last)?commit(index|length|id)?",
    "entries": r"(log|new)?entr(ies|y)|suffix|logs?",
}
_APPENDED = {
    "success": _YES,
    "reject": _NO,
    "matchIndex": r"match(ed)?(index)?|ack(ed)?(length|index)?",
    "nextIndex": r"(?!)",  # only by a correction, because such a field may be filled in for refusals alone
}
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
    r"(id|name|addr|address|url|host|port)?|(is)?heartbeat|jsonrpc|time(stamp)?|error|leadershiptransfer"
)
_LABELS = (
    (SNAPSHOT, r"snapshot|^msgsnap$"),
    (TIMEOUT_NOW, r"timeoutnow|trigger(leader)?election"),
    (PRE_VOTE, r"pre(request)?(vote|election)"),
    (VOTE, r"vote|election"),
    (APPEND, r"append|replicate|^log(request|response)|^msgapp(resp)?$"),
    (HEARTBEAT, r"heartbeat"),
)
_RESPONSE_LABEL = re.compile(r"reply|respon|(res|resp|rsp|results?|ok|ack|voted|appended)$")
_ENVELOPES = frozenset({"payload", "body", "data", "args", "params", "msg", "message"})
_CONTENTS = frozenset({"data", "state", "store", "kv", "command"})
_LOG_ID = re.compile(r"(prev|last)(log|entry)(id)?")
_POSITION = re.compile(r"prev(?!ot)|last")  # but not "prevote"
_ROLES_OF_INDEX = {
    VOTE: "lastLogIndex",
    PRE_VOTE: "lastLogIndex",
    APPEND: "prevLogIndex",
    APPEND + RESPONSE: "matchIndex",
}
"""The meaning of ``index`` beside ``logTerm``: etcd-io/raft and raft-rs have one structure for all kinds."""
_ETCD_TYPES = {
    2: "MsgProp", 3: "MsgApp", 4: "MsgAppResp", 5: "MsgVote", 6: "MsgVoteResp", 7: "MsgSnap", 8: "MsgHeartbeat",
    9: "MsgHeartbeatResp", 13: "MsgTransferLeader", 14: "MsgTimeoutNow", 15: "MsgReadIndex", 16: "MsgReadIndexResp",
    17: "MsgPreVote", 18: "MsgPreVoteResp",
}  # fmt: skip
"""The types of that structure, for servers that send it themselves."""
_ETCD_FIELDS = {"logterm", "index", "rejecthint"}
_SIDE_KINDS = {
    "msgpropose": "MsgProp",
    **{kind.lower(): kind for kind in ("MsgProp", "MsgTransferLeader", "MsgReadIndex", "MsgReadIndexResp")},
}
_COUNTERPARTS = (("prevLog", "lastLog"), ("voteGranted", "success"))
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


def list_counterparts(role: str) -> list[str]:
    """Return a role, and those that the same field has in other kinds: ``lastLogIndex`` for ``prevLogIndex``."""
    return [role, *(role.replace(*pair) for both in _COUNTERPARTS for pair in (both, both[::-1]))]


@lru_cache(maxsize=_CACHED)
def _find_usual_kind(label: str) -> str | None:
    """Return the kind of request that the words in a label name, or None."""
    name = normalise(last_part(label))
    return next((rpc for rpc, pattern in _LABELS if re.search(pattern, name)), None)


def name_etcd_type(number: int, content: Mapping[str, Any]) -> str | None:
    """Return the name of a numeric type, or None unless the message has the structure of etcd-io/raft."""
    return _ETCD_TYPES.get(number) if has_etcd_structure(content) else None


def has_etcd_structure(content: Mapping[str, Any]) -> bool:
    """Whether a message has the fields of the one structure that etcd-io/raft and raft-rs use for all kinds."""
    return set(map(normalise, content)) >= _ETCD_FIELDS


def find_side_kind(labels: Iterable[str]) -> str | None:
    """Return the kind of a message that passes on a client's request or its result, or None for any other."""
    return next((_SIDE_KINDS[name] for name in map(normalise, labels) if name in _SIDE_KINDS), None)


class Leaf(NamedTuple):
    """A field of a message at any depth. ``name`` is its usual name, which is mostly the end of its ``path``."""

    name: str
    path: FieldPath
    value: Any


@dataclass(slots=True)
class RoleFields:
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

    def is_corrected(self, name: str, rpc: str = "") -> bool:
        """Whether the user gave the meaning of a field, for all kinds of messages or for ``rpc``."""
        return self._find_correction(rpc, name) is not None

    def _find_correction(self, rpc: str, name: str) -> str | None:
        if not self._fields:
            return None
        return self._fields.get(normalise(rpc + name)) or self._fields.get(normalise(name))

    def is_named(self, label: str) -> bool:
        """Whether the user gave the kind of a method, a path or a type."""
        return normalise(last_part(label)) in self._messages

    def role_of(self, rpc: str, name: str) -> str | None:
        """Return what a field means in a kind of message, or None."""
        role = self._find_correction(rpc, name)
        name = _shorten_path(name)
        if role is None:
            return _usual_role(rpc, name)
        if role == IGNORE or role in _COMMON or role in _PATTERNS.get(rpc, ()):
            return role

        # The user's role is one of another kind of message. One name may serve requests for votes and appends alike.
        for counterpart in list_counterparts(role):
            if counterpart in _PATTERNS.get(rpc, ()):
                return counterpart
        return _usual_role(rpc, name)

    def assign(self, rpc: str, content: Mapping[str, Any]) -> RoleFields:
        """Return the fields of a flattened message by their roles. A role that several fit equally well has none."""
        fields = RoleFields()
        candidates: dict[str, list[str]] = {}
        for name, value in content.items():
            role = self.role_of(rpc, name)
            if role is None:
                fields.unknown[name] = value
            elif role != IGNORE:
                candidates.setdefault(role, []).append(name)

        role = _ROLES_OF_INDEX.get(rpc)
        if role and role not in candidates and "logterm" in map(normalise, content):
            for name in [name for name in fields.unknown if normalise(name) == "index"]:
                candidates[role] = [name]
                del fields.unknown[name]

        # Among several fields for one role, prefer the user's choice, then the name in the Raft paper.
        for role, names in candidates.items():
            corrected = [name for name in names if self.is_corrected(name, rpc)]
            as_in_paper = [name for name in names if normalise(name) == normalise(role)]
            specific = [name for name in names if normalise(name) != "index"]
            best = corrected or as_in_paper or specific or names
            if len(best) == 1:
                fields.names[role] = best[0]
                fields.values[role] = content[best[0]]
            else:
                fields.unknown.update((name, content[name]) for name in best)
        self._prefer_reject(rpc, fields)
        return fields

    def _prefer_reject(self, rpc: str, fields: RoleFields) -> None:
        """Let ``reject`` decide if the opposite field is only a guess. In etcd-io/raft, ``vote`` is a node's id."""
        if "reject" not in fields.names:
            return
        for role in fields.names.keys() & {"voteGranted", "success"}:
            name = fields.names[role]
            value = fields.values[role]
            if self.is_corrected(name, rpc) or self.find_outcome(value) is not None:
                continue
            if self.is_corrected(fields.names["reject"], rpc) or not isinstance(value, bool):
                fields.unknown[fields.names.pop(role)] = fields.values.pop(role)

    def list_fields(self, content: Mapping[Any, Any], labels: list[str]) -> list[Leaf]:
        """Return a message's fields with those of its envelopes. Names that may state its kind are added to labels.

        ``{"Vote": {"term": 3}}`` has the field ``term``, and the label ``Vote``.
        """
        return list(self._walk(content, (), labels))

    def flatten(self, leaves: Sequence[Leaf]) -> dict[str, Any]:
        """Return the values of a message's fields by their names.

        A field has a path as its name, such as ``prev.index``, if it is part of a position in the log, if the user gave
        that path, or if its name is taken.
        """
        if all(len(path) == 1 for _, path, _ in leaves):
            return {name: value for name, _, value in leaves}

        # The outermost field keeps the name. A term beside an index is probably not the message's own.
        positions = {path[:-1] for _, path, _ in leaves if len(path) > 1 and normalise(path[-1]) == "index"}
        flat: dict[str, Any] = {}
        spellings: dict[str, str] = {}  # an envelope may have "term", and its content "Term"
        for short, path, value in sorted(leaves, key=lambda item: (item[1][:-1] in positions, len(item[1]))):
            name = self._find_described(path) or short
            name = spellings.setdefault(normalise(name), name)
            if name not in flat:
                flat[name] = value
            elif self._may_be_position(path):  # otherwise the envelope only repeats a field of its message
                flat[".".join(path)] = value
            elif not flat[name] and self.role_of("", name) == "term":  # a sender need not fill in that copy
                flat[name] = value
        return flat

    def flatten_entry(self, content: Mapping[Any, Any]) -> Mapping[str, Any]:
        """Return an entry's fields. Nested fields are included if its term is not among the outermost."""
        if self._has_role(ENTRY, "term", content):
            return content
        leaves = (leaf for name, value in content.items() for leaf in list_leaves((str(name),), value))
        return {self._find_described(path) or ".".join(path): value for path, value in leaves}

    def _has_role(self, rpc: str, role: str, content: Mapping[Any, Any]) -> bool:
        return any(self.role_of(rpc, str(name)) == role for name in content)

    def _open_beside_term(self, name: str, value: Any, outer: Mapping[Any, Any]) -> dict[Any, Any] | None:
        """Return the message in a field of an envelope that has a term, or None if that field holds something else."""
        is_text = isinstance(value, str | bytes)
        inner = _open_envelope(value) if is_text or name in _ENVELOPES else None
        if not isinstance(inner, dict) or isinstance(value, list) or self.role_of(APPEND, name) == "entries":
            return None
        if name in self._paths_below:
            return inner
        if self._has_role(SNAPSHOT, "lastIncludedIndex", outer):
            return None  # the state machine's data may have any keys
        return inner if name in _ENVELOPES - _CONTENTS or self._has_role("", "term", inner) else None

    def _may_be_position(self, path: FieldPath) -> bool:
        return len(path) > 1 and normalise(path[-2]) not in _ENVELOPES and self.role_of("", path[-1]) in ("term", None)

    def _find_described(self, path: FieldPath) -> str | None:
        """Return the longest end of a path whose meaning the user gave, if it has at least two parts."""
        ends = (".".join(path[start:]) for start in range(len(path) - 1))
        return next(filter(self.is_corrected, ends), None)

    def _walk(self, content: Mapping[Any, Any], parents: FieldPath, labels: list[str]) -> Iterator[Leaf]:
        """Yield each field in an object."""
        if is_ballot(content):
            leaves = list_leaves((*parents, "leader_id"), content["leader_id"])
            yield from (Leaf("term", path, value) for path, value in leaves if path[-1] == "term")
            return

        has_term = self._has_role("", "term", content)
        for key, value in content.items():
            name = str(key)
            path = (*parents, name)
            plain = normalise(name)
            role = self.role_of(APPEND, name)
            described = self._paths_below.get(plain, ())
            nested = _open_envelope(value) if (plain in _ENVELOPES or described) and not has_term else value
            # The application's data stays nested.
            is_content = not described and (role == "entries" or (has_term and plain in _CONTENTS))
            if has_term and (inner := self._open_beside_term(plain, value, content)):
                nested = inner
                is_content = False

            if value is None and (described or _LOG_ID.fullmatch(plain)):  # the position of an empty log
                for rest in described or [("index",), ("term",)]:
                    yield Leaf(".".join((name, *rest)), (*path, *rest), None)
            elif value is None and not has_term and _find_usual_kind(name):
                continue  # an envelope has a field for each kind, and only one is set
            elif not isinstance(nested, dict) or is_content or len(path) >= MAX_DEPTH:
                yield Leaf(name, path, value)
                if role == "type" and isinstance(value, str | int):
                    labels.append(str(value))
            elif (_POSITION.match(plain) and plain not in self._messages) or role == "leaderCommit":
                for leaf, number in list_leaves((name,), nested):
                    yield Leaf(".".join(leaf), (*parents, *leaf), number)
            elif role != IGNORE or not self.is_corrected(name):
                if not is_ballot(nested):
                    labels.append(name)
                yield from self._walk(nested, path, labels)

    def find_outcome(self, word: object) -> bool | None:
        """Return whether a word or a code in a response accepts its request, according to the user. None if unknown."""
        return self.outcomes.get(str(word).lower())

    def find_type_outcome(self, label: str) -> bool | None:
        """Return whether the messages of a type accept their request, or None if the type does not say."""
        name = last_part(label)
        described = self.find_outcome(name)
        return outcomes.read_type_name(name) if described is None else described

    def find_inner_outcome(self, labels: Iterable[str]) -> bool | None:
        """Return the outcome that a label states as a whole, such as the key in ``{"Conflict": {…}}``. Else None."""
        for label in labels:
            described = self.find_outcome(label)
            if (outcome := outcomes.TRUTHS.get(normalise(label)) if described is None else described) is not None:
                return outcome
        return None

    def choose_label(self, labels: Sequence[str], stated_type: object) -> str:
        """Return the label that names a message's kind, or an empty text.

        ``labels`` are texts that may do so, such as a method or a path. The user's corrections decide first, then the
        usual words. ``stated_type`` is the value of the message's field for its type, or None.
        """
        if named := next(filter(self.is_named, labels), None):
            return named
        usual = [label for label in labels if _find_usual_kind(label)]
        if not usual:
            return ""

        # A method may serve several types, and a nested object may be part of every type.
        stated = str(stated_type)
        first, kind = usual[0], _find_usual_kind(usual[0])
        if stated in usual and (first != labels[0] or _find_usual_kind(stated) == kind):
            return stated
        pre_votes = (label for label in usual if _find_usual_kind(label) == PRE_VOTE)
        return next(pre_votes, first) if kind == VOTE else first

    def recognise(self, label: str, content: Mapping[str, Any], others: Sequence[str] = ()) -> str | None:
        """Return the kind of a flattened message (one of ``MESSAGE_ROLES``), or None.

        ``label`` is the result of ``choose_label``, and ``others`` are all labels. Without a label, the names of the
        fields decide.
        """
        name = normalise(last_part(label))
        if name in self._messages:
            return self._messages[name]
        rpc = _find_usual_kind(label)
        if rpc is None:
            return self._recognise_fields(content)

        request_roles = self.assign(rpc, content).names.keys()
        response_roles = self.assign(rpc + RESPONSE, content).names.keys()
        has_request_fields = bool(request_roles - {*_COMMON, "preVote"})
        has_outcome = bool(response_roles & {"voteGranted", "success"})
        is_named_as_response = (
            _RESPONSE_LABEL.search(name)
            or self.find_type_outcome(label) is not None
            or self.find_inner_outcome(others) is not None
            or any(normalise(other) in ("response", "reply") for other in others)
        )

        if is_named_as_response or (has_outcome and not has_request_fields):
            has_raft_fields = has_outcome or response_roles & {"term", "matchIndex"}
            return rpc + RESPONSE if has_raft_fields else None
        return rpc if "term" in request_roles or has_request_fields else None  # a client's "append" has neither

    def find_term_path(self, message: object) -> FieldPath | None:
        """Return the path of the outermost term that is not zero, also inside lists. None if there is none."""
        level: list[tuple[FieldPath, object]] = [((), message)]
        for _ in range(MAX_DEPTH):
            deeper: list[tuple[FieldPath, object]] = []
            for path, value in level:
                if isinstance(value, dict):
                    for key, part in value.items():
                        nested = _open_envelope(part) if normalise(str(key)) in _ENVELOPES else part
                        deeper.append(((*path, str(key)), nested))
                elif isinstance(value, list):
                    deeper += ((path, part) for part in value if isinstance(part, dict))
                elif value and path and self.role_of("", path[-1]) == "term":
                    return path
            level = deeper
        return None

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
        is_wrapper = is_envelope(str(name)) or _RESPONSE_LABEL.search(normalise(str(name)))
        if isinstance(content, dict) and str(name)[:1].isupper() and not is_wrapper:
            return str(name), content
    return "", message


def is_envelope(name: str) -> bool:
    """Whether a key such as ``payload``, or the place of an argument, may hold any type of message."""
    return normalise(name) in _ENVELOPES or name.isdecimal()


@lru_cache(maxsize=_CACHED)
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
