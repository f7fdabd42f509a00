"""Changes fields of an encoded raftpb.Message, and the keys and values of the writes in its entries.

All other fields stay, also those that raftmon does not know. Field numbers: raft/raftpb/raft.proto,
api/etcdserverpb/raft_internal.proto and rpc.proto.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from raftmon.adapters.etcd.codec.raftpb import read_entry
from raftmon.monitor.message_rules.comments import FieldChange
from raftmon.monitor.raft.codecs.protobuf import fields, replace_fields, write_fields
from raftmon.monitor.raft.message import LoggedOperation

NESTED_REQUESTS: Mapping[str, Mapping[int, str]] = {
    "request": {4: "put", 5: "delete_range", 6: "txn"},
    "txn": {2: "operation", 3: "operation"},
    "operation": {2: "put", 3: "delete_range", 4: "txn"},
}
"""The way from an entry's data to its writes: for each type of message, the types in its fields."""

_MESSAGE_FIELDS = {"term": 4, "log_term": 5, "index": 6, "commit": 8, "reject": 10, "reject_hint": 11, "context": 12}
_WRITE_FIELDS = {"put": {"key": 1, "value": 2}, "delete_range": {"key": 1}}
_WRITES = frozenset({"put", "delete_range", "txn_put", "txn_delete_range"})
_ENTRIES = 7
_ENTRY_DATA = 4
_READ_KINDS = ("MsgReadIndex", "MsgReadIndexResp")  # their context is the data of an entry

SelectsWrite = Callable[[list[LoggedOperation]], bool]
"""Whether a write is to be changed, given the transaction that contains it, if any, and the write itself."""


class MessageRewriter:
    """Sets the fields in ``values`` in one message of this kind. ``changes`` lists those that had another value."""

    def __init__(self, kind: str, values: Mapping[str, int | bytes], selects: SelectsWrite) -> None:
        self.changes: list[FieldChange] = []
        self._is_read = kind in _READ_KINDS
        self._new_values = values
        self._selects = selects
        self._selected: list[bool] = []  # for the remaining writes of the current entry

    def rewrite(self, raw: bytes) -> bytes:
        """Return the changed message. Raises Malformed."""
        numbers = dict(_MESSAGE_FIELDS)
        if self._is_read:  # its context is in an entry, and is changed there
            del numbers["context"]

        rewritten = []
        for number, value in fields(self._set_fields(raw, numbers)):
            if number == _ENTRIES and isinstance(value, bytes):
                value = self._rewrite_entry(value)
            rewritten.append((number, value))
        return write_fields(rewritten)

    def _set_fields(self, message: bytes, numbers: Mapping[str, int]) -> bytes:
        """Return the message with the new values, and record each change. ``numbers`` are its field numbers by name."""
        present = dict(fields(message))
        replacements: dict[int, int | bytes] = {}
        for name, new in self._new_values.items():
            if name not in numbers:
                continue
            old = present.get(numbers[name], b"" if isinstance(new, bytes) else 0)
            if old != new:
                replacements[numbers[name]] = new
                self.changes.append(FieldChange(name, old, new))
        return replace_fields(message, replacements) if replacements else message

    def _rewrite_entry(self, encoded: bytes) -> bytes:
        """Return an entry with the new key and value in the selected writes, or with the new context of a read."""
        if self._is_read:
            return self._set_fields(encoded, {"context": _ENTRY_DATA})
        if "key" not in self._new_values and "value" not in self._new_values:
            return encoded

        entry = read_entry(encoded, 0, len(encoded))
        operations = entry.operations
        # A rule may select a write by its transaction, which is the first operation of the entry.
        transaction = [operations[0]] if operations[0].name == "txn" else []
        self._selected = [self._selects([*transaction, write]) for write in operations if write.name in _WRITES]
        if not any(self._selected):
            return encoded
        return replace_fields(encoded, {_ENTRY_DATA: self._rewrite_request(entry.data, "request")})

    def _rewrite_request(self, message: bytes, message_type: str) -> bytes:
        """Return a request with its selected writes changed, also those inside transactions.

        ``_selected`` has one flag per write, in the order in which this recursion meets them.
        """
        if message_type in _WRITE_FIELDS:
            selected = bool(self._selected) and self._selected.pop(0)
            return self._set_fields(message, _WRITE_FIELDS[message_type]) if selected else message

        rewritten = []
        for number, value in fields(message):
            nested_type = NESTED_REQUESTS[message_type].get(number)
            if nested_type is not None and isinstance(value, bytes):
                value = self._rewrite_request(value, nested_type)
            rewritten.append((number, value))
        return write_fields(rewritten)
