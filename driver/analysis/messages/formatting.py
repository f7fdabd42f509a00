"""Describes the content of a message in one line. Messages are the objects of ``MessageReader``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from operator import itemgetter
from typing import Any

from raftmon.driver.analysis.messages.snapshots import format_snapshot
from raftmon.monitor.raft.entry_detail import parse_detail
from raftmon.monitor.raft.fields import LISTED_FIELDS
from raftmon.monitor.raft.treatment import Fate

_FIRST_CSV_COLUMNS = (
    "id", "at_s", "kind", "from", "to", "term", "log_term", "index", "commit", "entries", "operations", "reject",
    "reject_hint", "context", "group", "channel", "first_packet", "last_packet", "size", "verdict", "delivered",
    "arrival", "late_ms", "description", "action",
)  # fmt: skip
CSV_COLUMNS = tuple(dict.fromkeys((*_FIRST_CSV_COLUMNS, *LISTED_FIELDS)))
"""A new field comes last, so that no column moves."""
_read_cells = itemgetter(*CSV_COLUMNS)
_SHOWN_OPERATIONS = 3
_SHOWN_VALUE = 32
_ESCAPES = str.maketrans({"\n": r"\n", "\r": r"\r", "\t": r"\t"})


def shorten(text: str, limit: int) -> str:
    """Return the first ``limit`` characters of the text, with an ellipsis if there are more."""
    return text if len(text) <= limit else text[:limit] + "…"


def _spell_lines(value: str) -> str:
    """Return a value in hexadecimal as text with escapes, if only its line breaks and tabs are not printable."""
    if not value.startswith("0x"):
        return value
    try:
        text = bytes.fromhex(value[2:]).decode()
    except ValueError:
        return value
    escaped = text.translate(_ESCAPES)
    return escaped if escaped != text and escaped.isprintable() and text.strip() else value


def format_operation(operation: dict[str, Any]) -> str:
    """Return an operation of an entry as text, such as ``then txn_put k1 = 5 (lease 7b)``."""
    detail = operation["detail"] or ""
    if operation["op"] == "conf_change":
        return f"conf_change {detail} {operation['member'] or ''}".strip()
    if operation["op"] == "read_id" and operation.get("request"):  # heartbeats have the same id as their context
        return f"read_id {format_context(operation['request'].zfill(16))}"

    parts = parse_detail(detail)
    words = [*parts.branches, operation["op"]]
    if operation["key"]:
        words.append(operation["key"])
    if operation["value"]:
        words.append(f"= {shorten(_spell_lines(operation['value']), _SHOWN_VALUE)}")
    if parts.rest:
        words.append(f"({parts.rest})" if operation["key"] else parts.rest)
    return " ".join(words)


def format_operations(operations: Sequence[dict[str, Any]], *, complete: bool) -> str:
    """Return the operations as text: all of them if ``complete``, else the first ones and the number of the others."""
    shown = operations if complete else operations[:_SHOWN_OPERATIONS]
    texts = [format_operation(operation) for operation in shown]
    if len(operations) > len(shown):
        texts.append(f"{len(operations) - len(shown)} more")
    return "; ".join(texts)


@lru_cache(maxsize=256)  # the heartbeats and responses of one round share their context
def format_context(context: str) -> str:
    """Format a message's context, which is given in hex: as text, as a number, or else as ``0x…``.

    ``CampaignTransfer`` is such a text. The number is the counter of raft 3.7: 8 bytes, little-endian.
    """
    data = bytes.fromhex(context)
    text = data.decode("ascii", "replace")
    if text.isprintable() and text.isascii():
        return text
    is_small_counter = len(data) == 8 and data.endswith(b"\0\0\0")
    if is_small_counter:
        return str(int.from_bytes(data, "little"))
    return f"0x{context[:32]}"


def format_copies(copies_ms: Sequence[float]) -> str:
    """Say when the copies of a message arrived. Empty if there are none."""
    if not copies_ms:
        return ""
    first, last = f"{copies_ms[0]:,.0f}", f"{copies_ms[-1]:,.0f}"
    subject = "a copy" if len(copies_ms) == 1 else f"{len(copies_ms):,} copies"
    span = first if first == last else f"{first} to {last}"
    return f"{subject} arrived {span} ms later"


def format_rejection(message: Mapping[str, Any]) -> str:
    """Return the grounds of a rejected append. In etcd, the log term is that of the entry at the hint."""
    log_term = f", log term {message['log_term']}" if message["log_term"] else ""
    return f"rejected, hint {message['reject_hint']}{log_term}"


def format_detail(message: dict[str, Any], *, complete: bool = False) -> str:
    """Return what the columns of a listing do not show. If ``complete``, no operation is left out."""
    parts = []
    if "step" in message:
        parts.append(message["step"])
    elif message["operations"]:
        parts.append(format_operations(message["operations"], complete=complete))

    if message["kind"] in ("MsgVote", "MsgPreVote"):
        parts.append(f"last log term {message['log_term']}")
    elif message["kind"] in ("MsgVoteResp", "MsgPreVoteResp"):
        parts.append("refused" if message["reject"] else "granted")
    elif message["reject"]:
        parts.append(format_rejection(message))
    if message["snapshot_index"]:
        parts.append(format_snapshot(message["snapshot_index"], message["snapshot"]))
    if message["context"] and (complete or "step" not in message):
        parts.append("context " + format_context(message["context"]))
    if message["group"]:
        parts.append(f"group {message['group']}")
    if message["verdict"]:
        rules = f", rule {message['rule'].replace('+', ' and ')}" if message["rule"] else ""
        parts.append(f"[{message['verdict']}{rules}]")

    if message["arrival"] == Fate.LOST:
        parts.append("lost")
    elif message["arrival"] == Fate.LATE and message["late_ms"] >= 1:  # a message that waited in TCP is seen late too
        parts.append(f"arrived {message['late_ms']:,.0f} ms later")
    if message["copies_ms"]:
        parts.append(format_copies(message["copies_ms"]))
    if "would" in message:
        return f"{', '.join(parts)} => {', '.join(message['would'])}".lstrip()
    return ", ".join(parts)


def format_row(message: dict[str, Any]) -> list[Any]:
    """Return a message's values for ``CSV_COLUMNS``."""
    operations = ";".join(f"{item['op']} {item['key'] or ''}".strip() for item in message["operations"])
    flat = message | {"operations": operations}
    flat["description"] = format_detail(message, complete=True)
    return list(_read_cells(flat))
