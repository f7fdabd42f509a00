"""Codec for Consul's servers: hashicorp/raft's messages, and what their entries do to keys (``agent/structs``).

An entry is one byte for its type and a MessagePack map. The highest bit of the type says that old servers may skip it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmon.monitor.raft.codecs.framings import load
from raftmon.monitor.raft.codecs.own_entries import with_entries
from raftmon.monitor.raft.message import LoggedOperation
from raftmon.setup.plugins.names import by_name

_COMMAND = 0  # any other entry is hashicorp/raft's own
_TYPE_MASK = 0x7F
_KEYS = 2
_TRANSACTION = 8
_OTHERS = {0: "register", 1: "deregister", 3: "session", 5: "tombstone", 6: "coordinates", 9: "autopilot"}
_EFFECTS = {
    "set": "write",
    "delete": "conditional",
    "cas": "conditional",
    "lock": "conditional",
    "unlock": "conditional",
    "delete-cas": "conditional",
    "delete-tree": "conditional",
}


def _parse_change(content: dict[bytes, Any], verb: bytes, *, alone: bool) -> LoggedOperation:
    """Return the operation in a request on one key. ``verb`` is the name of the field that says what is done.

    ``alone`` is false inside a transaction, where every change depends on the transaction's conditions.
    """
    entry = content[b"DirEnt"]
    name = content[verb].decode()
    effect = _EFFECTS.get(name, "none")
    return LoggedOperation(
        "put" if name == "set" else name,
        entry.get(b"Key") or b"",
        entry.get(b"Value") or b"",
        effect=effect if alone or effect == "none" else "conditional",
    )


def operations(kind: int, data: bytes) -> Sequence[LoggedOperation] | None:
    """Return the operations of an entry, or None for hashicorp/raft's own entries; see ``with_entries``."""
    if kind != _COMMAND or not data:
        return None
    message_type = data[0] & _TYPE_MASK
    if message_type not in (_KEYS, _TRANSACTION):
        return [LoggedOperation(_OTHERS.get(message_type, f"consul_{message_type}"), effect="none")]

    content, _ = load(data, 1)  # MessagePack, after the byte with the type
    if message_type == _KEYS:
        return [_parse_change(content, b"Op", alone=True)]
    return [
        _parse_change(operation[b"KV"], b"Verb", alone=False) for operation in content[b"Ops"] if operation.get(b"KV")
    ]


CODEC = with_entries(
    by_name("raftmon.adapters.hashicorp.codec:CODEC"),
    operations,
    name="consul",
    summary="Consul's servers (not over TLS)",
)
