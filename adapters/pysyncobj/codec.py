"""Codec for pysyncobj 0.3: ``int32 length, zlib(pickle(dict))``, little-endian. The first message names its sender."""

from __future__ import annotations

import pickle
import pickletools
import zlib
from collections.abc import Callable, Mapping
from typing import Any

from raftmon.monitor.raft.codecs.base import Codec, UnitRewriter
from raftmon.monitor.raft.codecs.framing import Malformed
from raftmon.monitor.raft.codecs.framings import LengthPrefixedTap, taps_of, unit_of
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import Entry, LoggedOperation

_CODEC = "pysyncobj"
_MAX_FRAME = 64 << 20
_MAX_PLAIN = 64 << 20
_PICKLES = tuple(bytes((0x80, version)) for version in range(2, 6))
_COMMANDS = {0: "command", 1: "noop", 2: "membership", 3: "version"}


_CONSTANTS = {"NONE": None, "NEWTRUE": True, "NEWFALSE": False}
_EMPTY: dict[str, type] = {"EMPTY_LIST": list, "EMPTY_TUPLE": tuple, "EMPTY_DICT": dict}
_OPERAND_COUNTS = {"APPEND": 1, "SETITEM": 2, "TUPLE1": 1, "TUPLE2": 2, "TUPLE3": 3}
_TAKES_FROM_MARK = ("APPENDS", "SETITEMS", "TUPLE")
_ENCODE = "_codecs encode"
_BYTES = ("__builtin__ bytes", "builtins bytes")
"""How protocol 2 writes bytes: as a call of one of these."""


def _load_pickle(data: bytes) -> Any:
    """Return the value of a pickle of plain values, lists, tuples and dicts. No class is ever looked up.

    Keys are texts, and tuples have plain values only: a pickle of 130 bytes can contain a tuple of tuples whose hash
    takes years. Raises Malformed for all other pickles. (``pickletools`` documents the opcodes.)
    """
    stack: list[Any] = []
    marks: list[int] = []
    memo: dict[int | None, Any] = {}

    for opcode, argument, _ in pickletools.genops(data):
        name = opcode.name
        if "GET" in name:
            # GET and PUT load and store the values that a pickle refers to again.
            stack.append(memo[argument])
        elif "PUT" in name or name == "MEMOIZE":
            memo[len(memo) if argument is None else argument] = stack[-1]
        elif name.startswith(("BIN", "SHORT_BIN", "LONG")) and argument is not None:
            stack.append(argument)  # a number, a text or bytes
        elif name in _CONSTANTS:
            stack.append(_CONSTANTS[name])
        elif name in _EMPTY:
            stack.append(_EMPTY[name]())
        elif name == "MARK":
            marks.append(len(stack))
        elif name in _OPERAND_COUNTS or name in _TAKES_FROM_MARK:
            # The operands are a fixed number of values, or all since the last MARK.
            first_operand = len(stack) - _OPERAND_COUNTS[name] if name in _OPERAND_COUNTS else marks.pop()
            parts = stack[first_operand:]
            del stack[first_operand:]
            _fill_container(stack, name, parts)
        elif name == "GLOBAL" and (argument == _ENCODE or argument in _BYTES):
            # Protocol 2 writes bytes as a call (REDUCE) of ``encode(text, "latin1")``, and empty ones as ``bytes()``.
            stack.append(argument)
        elif name == "REDUCE" and stack[-2] == _ENCODE:
            text, _encoding = stack.pop()
            stack[-1] = text.encode("latin-1")
        elif name == "REDUCE" and stack[-2:] in ([function, ()] for function in _BYTES):
            stack[-2:] = [b""]
        elif name not in ("PROTO", "FRAME", "STOP"):
            raise Malformed(f"a pickle with {name} {argument or ''}")
    return stack[-1]


def _fill_container(stack: list[Any], name: str, parts: list[Any]) -> None:
    """Make a tuple of ``parts``, or add them to the list or dict on the stack."""
    if name.startswith("TUPLE"):
        if any(isinstance(part, (tuple, list, dict)) for part in parts):
            raise Malformed("a pickle with a tuple of containers")
        stack.append(tuple(parts))
    elif name.startswith("APPEND"):
        stack[-1].extend(parts)
    else:  # SETITEM or SETITEMS
        keys = parts[::2]
        values = parts[1::2]
        if not all(isinstance(key, str) for key in keys):
            raise Malformed("a pickle with a key that is no text")
        stack[-1].update(zip(keys, values, strict=True))


def read_frame(body: bytes) -> Any:
    """Return the object in one frame (without its length). Raises Malformed."""
    inflate = zlib.decompressobj()
    try:
        plain = inflate.decompress(body, _MAX_PLAIN)
    except zlib.error as error:
        raise Malformed(f"no zlib stream: {error}") from error
    if not inflate.eof or inflate.unused_data:
        raise Malformed("a zlib stream that does not end with its frame")

    try:
        return _load_pickle(plain)
    except (ValueError, KeyError, IndexError, TypeError, AttributeError, OverflowError) as error:
        raise Malformed(f"no pickle: {error}") from error


def _read_operations(_kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    return (LoggedOperation(_COMMANDS.get(data[0], "command") if data else "noop", value=data[1:]),)


class PySyncObjTap(LengthPrefixedTap):
    """One direction of a connection between two peers."""

    codec = _CODEC
    byteorder = "little"
    decode = staticmethod(read_frame)
    _parts: bytes = b""  # of the entry that is being sent in parts

    def lost(self) -> None:
        self._parts = b""

    def read(self, content: Any, raw: bytes, first: int, mark: int) -> None:
        """Handle a decoded frame. A text is the sender's greeting with its address, and a dict is a Raft message.

        Lists are skipped: they are commands of the syncobj_admin tool (add, remove, status).
        """
        if isinstance(content, str):
            if content != "readonly":
                self.speaks(content[:200])
        elif not isinstance(content, (list, tuple)):
            fields = _READERS[content["type"]](content)
            if "transmission" in content:
                fields["entries"] = self._add_part(content["transmission"], content.get("data"))
            self.emit(fields.pop("kind"), raw, first, mark, **fields)

    def _add_part(self, position: object, part: object) -> list[Entry]:
        """Keep a part of a pickled entry that is too large for one message. Return the entry with its last part."""
        if position == "start":
            self._parts = _command_bytes(part)
        elif self._parts:  # otherwise the recording lacks the first part
            self._parts += _command_bytes(part)
        if position != "finish" and len(self._parts) <= _MAX_PLAIN:
            return []

        pickled = self._parts
        self._parts = b""
        return [_read_entry(*_load_pickle(pickled))] if pickled else []


def _read_entry(command: Any, index: Any, term: Any) -> Entry:
    return Entry(int(term), int(index), _command_bytes(command), 0, _read_operations)


def _command_bytes(value: Any) -> bytes:
    """Return a command as it was sent. Other types are not converted, because they could be infinitely nested."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode("latin-1", "replace")
    raise TypeError("a command of bytes")


def _read_append(message: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of the RaftMessage for ``append_entries``, which also carries snapshots and heartbeats."""
    fields: dict[str, Any] = {
        "kind": "MsgApp",
        "term": int(message["term"]),
        "commit": int(message.get("commit_index", 0)),
        "index": int(message.get("prevLogIdx") or 0),
        "log_term": int(message.get("prevLogTerm") or 0),
    }
    if "serialized" in message:
        return {**fields, "kind": "MsgSnap"}
    if "transmission" in message:  # one part of an entry that is too large for a message
        part = message["transmission"]
        return {**fields, "extra": {"transmission": str(part)[:100] if isinstance(part, _PLAIN) else "?"}}

    entries = [_read_entry(*entry) for entry in message.get("entries") or ()]
    return {**fields, "kind": "MsgApp" if entries else "MsgHeartbeat", "entries": entries}


_PLAIN = (str, int, float, bool, type(None))
_READERS: dict[str, Callable[[dict[str, Any]], dict[str, Any]]] = {
    "request_vote": lambda of: {
        "kind": "MsgVote",
        "term": int(of["term"]),
        "index": int(of["last_log_index"]),
        "log_term": int(of["last_log_term"]),
    },
    "response_vote": lambda of: {"kind": "MsgVoteResp", "term": int(of["term"])},
    "append_entries": _read_append,
    "next_node_idx": lambda of: {
        "kind": "MsgAppResp",
        "index": int(of["next_node_idx"]) - 1,
        "reject": not of.get("success", True),
    },
    "apply_command": lambda of: {
        "kind": "MsgProp",
        "entries": (Entry(0, 0, _command_bytes(of["command"]), 0, _read_operations),),
    },
    "apply_command_response": lambda of: {
        "kind": "MsgPropResp",
        "index": int(of.get("log_idx") or 0),
        "log_term": int(of.get("log_term") or 0),
        "reject": "error" in of,
    },
    "timeout_now": lambda of: {"kind": "MsgTimeoutNow", "term": int(of.get("term") or 0)},
}
"""By the type of a message: the fields of RaftMessage."""


def _begins(start: bytes, from_start: bool) -> bool | None:
    """Whether a connection begins with a little-endian length and a zlib stream (RFC 1950) that contains a pickle.

    None means that more bytes are needed to decide.
    """
    frame_size = int.from_bytes(start[:4], "little")
    body = start[4:]
    may_be_zlib = not body or body[0] == 0x78
    if not 8 <= frame_size <= _MAX_FRAME or not may_be_zlib:
        return False

    try:
        pickle_header = zlib.decompressobj().decompress(body, max_length=2)
    except zlib.error:
        return False
    return pickle_header in _PICKLES if len(pickle_header) == 2 else None


_FORGED: dict[str, Callable[[Mapping[str, int]], dict[str, Any]]] = {
    "MsgVote": lambda of: {"type": "request_vote", "last_log_index": of["index"], "last_log_term": of["log_term"]},
    "MsgVoteResp": lambda of: {"type": "response_vote"},
    "MsgHeartbeat": lambda of: {
        "type": "append_entries",
        "commit_index": of["commit"],
        "entries": [],
        "prevLogIdx": of["index"],
        "prevLogTerm": of["log_term"],
    },
    "MsgAppResp": lambda of: {
        "type": "next_node_idx",
        "next_node_idx": of["index"] + 1,
        "reset": False,
        "success": not of["reject"],
    },
}


def _forge(kind: str, fields: Mapping[str, int], _like: bytes) -> bytes:
    """See ``Codec.forge``. A vote of PySyncObj is always granted."""
    if kind not in _FORGED or (kind == "MsgVoteResp" and fields["reject"]):
        raise Malformed(f"of PySyncObj {', '.join(_FORGED)} can be forged")
    return _write_frame({**_FORGED[kind](fields), "term": fields["term"]})


_APPEND_KEYS = {"term": "term", "commit": "commit_index", "index": "prevLogIdx", "log_term": "prevLogTerm"}
_WRITABLE = {
    "MsgApp": _APPEND_KEYS,
    "MsgHeartbeat": _APPEND_KEYS,
    "MsgAppResp": {"index": "next_node_idx", "reject": "success"},
    "MsgVote": {"term": "term", "index": "last_log_index", "log_term": "last_log_term"},
    "MsgVoteResp": {"term": "term"},
}


def _write_fields(unit: bytes, values: Mapping[str, int]) -> bytes:
    """Return the frame ``unit`` with these fields replaced."""
    content = {**read_frame(unit[4:]), **values}  # the first four bytes are the length
    if "next_node_idx" in values:
        content["next_node_idx"] += 1  # a rule gives the acknowledged index, and the message has the next one
    return _write_frame(content)


def _write_frame(content: dict[str, Any]) -> bytes:
    body = zlib.compress(pickle.dumps(content, 2))
    return len(body).to_bytes(4, "little") + body


CODEC = Codec(
    _CODEC,
    "pysyncobj 0.3: pickled messages, compressed",
    _begins,
    taps_of(PySyncObjTap),
    systems=("pysyncobj",),
    why_not="pysyncobj's messages are compressed (zlib), so none can be changed in place",
    ordered=frozenset({"peer"}),
    unit=unit_of(PySyncObjTap),
    rewriter=UnitRewriter(_WRITABLE, _write_fields),
    forge=_forge,
    forges=frozenset(_FORGED),
    variant=Variant(
        heartbeats_commit=True,
        acks_indexed=True,
        sends_connected=("peer",),
        change_types=frozenset({2}),
        not_asked="answers to appends carry no term: properties of acknowledgements are not checked",
    ),
)
