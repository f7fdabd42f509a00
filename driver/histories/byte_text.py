"""The text of values that are bytes. Clients' traffic and the Raft log are compared in this form."""

from __future__ import annotations

import hashlib
import re

_LONGEST_VALUE = 64
_SHOWN_BYTES = 16
RECORDED_BYTES = 256
"""How much of a value the message database keeps."""
_LONG_TEXT = re.compile(r"(.{16}…[0-9a-f]{16}\+\d+):[0-9a-f]{16}", re.DOTALL)


def _digest(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=8).hexdigest()


def text(value: bytes | None) -> str | None:
    """Return a value as text, or None. Long values become their first bytes and a digest, so they can be compared."""
    if value is None:
        return None
    if len(value) > RECORDED_BYTES:
        # The message database keeps only the beginning, so the rest gets a separate digest that can be cut off.
        return f"{recorded_text(value[:RECORDED_BYTES], len(value))}:{_digest(value[RECORDED_BYTES:])}"
    if len(value) > _LONGEST_VALUE:
        return f"{value[:_SHOWN_BYTES].decode('latin-1')}…{_digest(value)}"
    try:
        return value.decode()
    except UnicodeDecodeError:
        return f"0x{value.hex()}"


def recorded_text(beginning: bytes, size: int) -> str | None:
    """Return the text of a value of ``size`` bytes, as far as its recorded beginning determines it."""
    return text(beginning) if len(beginning) == size else f"{text(beginning)}+{size}"


def without_unrecorded(value: str) -> str:
    """Return what ``recorded_text`` returns for the value with this text."""
    long_text = _LONG_TEXT.fullmatch(value)
    return value if long_text is None else long_text[1]
