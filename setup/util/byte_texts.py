"""Spells the bytes of keys and values as text, such that different bytes give different texts."""

from __future__ import annotations

import re

_ESCAPE = re.compile(rb"\\x([0-9a-f]{2})")


def spell_bytes(data: bytes) -> str:
    r"""Decode UTF-8. Other bytes become ``\xNN``, as does a backslash that would begin such an escape."""
    if b"\\x" in data:
        data = _ESCAPE.sub(rb"\\x5cx\1", data)
    return data.decode(errors="backslashreplace")


def parse_bytes(text: str) -> bytes:
    """Return the bytes that ``spell_bytes`` has spelled. A store sorts its keys by them."""
    return _ESCAPE.sub(lambda escape: bytes([int(escape[1], 16)]), text.encode(errors="surrogatepass"))
