"""Converts files to UTF-8: byte order marks, UTF-16 and UTF-32, code pages, line ends of old Macs."""

from __future__ import annotations

import codecs
from collections.abc import Iterator

_BOM = codecs.BOM_UTF8
_MARKS = (  # the longer ones first: UTF-32's little-endian mark begins with UTF-16's
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_LOOKED_AT = 4096


def _wide(head: bytes) -> str | None:
    """Return the encoding if characters have 2 or 4 bytes, by the byte order mark or the zeros of ASCII letters."""
    for mark, name in _MARKS:
        if head.startswith(mark):
            return name
    part = head[: min(len(head), _LOOKED_AT) & ~3]
    if len(part) < 8 or part.count(0) * 3 < len(part):
        return None
    first, last = part[::4].count(0), part[3::4].count(0)
    if part.count(0) * 8 > len(part) * 5:
        return "utf-32-be" if first > last else "utf-32-le"
    return "utf-16-be" if part[::2].count(0) > part[1::2].count(0) else "utf-16-le"


def as_utf8(blocks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a file as UTF-8, without a byte order mark, with newlines as line ends. ``decoded`` handles the rest."""
    head = next(blocks, b"")
    encoding = _wide(head)
    decoder = None if encoding is None else codecs.getincrementaldecoder(encoding)(errors="replace")
    head = head.removeprefix(_BOM) if decoder is None else decoder.decode(head).encode()
    returns = b"\r" in head and b"\n" not in head  # lines as Macs ended them once, and spreadsheets on Macs do
    while head:
        yield head.replace(b"\r", b"\n") if returns else head
        head = next(blocks, b"")
        if decoder is not None:
            head = decoder.decode(head, final=not head).encode("utf-8", "replace")


def utf8_of(data: bytes) -> bytes:
    """Return ``data`` as ``as_utf8`` yields it."""
    return b"".join(as_utf8(iter((data,))))


def decoded(data: bytes) -> tuple[str, int | None]:
    """Return ``data`` as text, and the offset of the first byte that is not UTF-8 but windows-1252, or None."""
    try:
        return data.decode(), None
    except UnicodeDecodeError as error:
        return data.decode("utf-8", _AS_WINDOWS), error.start


def text_of(data: bytes) -> str:
    """Return ``data`` as text, whatever its encoding."""
    return decoded(utf8_of(data))[0]


def _windows(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    bad = error.object[error.start : error.end]
    return "".join(_CHARACTERS[byte] for byte in bad), error.end


_AS_WINDOWS = "raftmon-windows-1252"
_CHARACTERS = [bytes((byte,)).decode("cp1252", "ignore") or chr(byte) for byte in range(256)]
codecs.register_error(_AS_WINDOWS, _windows)
