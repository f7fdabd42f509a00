"""Values that carry their key, so that a write is found in a response or a log entry of any format."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator

_MARKED = re.compile(rb"rm((?:[0-9a-f]{2})*)x((?:[0-9a-f]{2})+)z")
_BROKEN_MARK = re.compile(r"\brm[0-9a-f]+x[0-9a-f]+z\b")
_BASE64 = re.compile(rb"[A-Za-z0-9+/_-]{10,}")
_HEX = re.compile(rb"(?:[0-9a-fA-F]{2}){8,}")
_BYTE_LIST = re.compile(rb"\[\d{1,3}(?:, ?\d{1,3}){7,}\]")
_MAX_ENCODINGS = 2  # Go's JSON encodes a value as base64, and then the command that contains it


def mark_value(key: str, value: object) -> str:
    """Return a text of letters and digits that contains the key and the value's JSON."""
    return f"rm{key.encode().hex()}x{json.dumps(value).encode().hex()}z"


def find_marked(data: bytes, encodings: int = _MAX_ENCODINGS) -> list[tuple[bytes, bytes]]:
    """Return the key and the value's JSON of each marked value in the data, in their order.

    If there is none, parts in base64, in hexadecimal or as lists of bytes are searched, ``encodings`` levels deep.
    """
    pairs = [(bytes.fromhex(key.decode()), bytes.fromhex(value.decode())) for key, value in _MARKED.findall(data)]
    if pairs or not encodings:
        return pairs
    return [pair for part in _decode_parts(data) for pair in find_marked(part, encodings - 1)]


def find_broken_mark(text: str) -> str:
    """Return a word with the shape of a marked value, or "". Ask only if ``find_marked`` has found none."""
    match = _BROKEN_MARK.search(text)
    return "" if match is None else match[0]


def _decode_parts(data: bytes) -> Iterator[bytes]:
    """Yield the decoded bytes of each part that looks like base64, hexadecimal, or a list such as [114, 109, …]."""
    for text in _BASE64.findall(data):
        if len(text) % 4 != 1:  # base64 cannot have such a length
            yield base64.urlsafe_b64decode(text + b"==")
    for text in _HEX.findall(data):
        yield bytes.fromhex(text.decode())
    for text in _BYTE_LIST.findall(data):
        yield bytes(int(number) & 0xFF for number in text[1:-1].split(b","))
