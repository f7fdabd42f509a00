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
_MIN_SAMPLE_BYTES = 8
_SAMPLE_BYTES = 4096


def _detect_wide_encoding(head: bytes) -> str | None:
    """Return the encoding if characters have 2 or 4 bytes, by the byte order mark or the zeros of ASCII letters."""
    for mark, name in _MARKS:
        if head.startswith(mark):
            return name

    # In ASCII text, half of the bytes of UTF-16 are zero, and three quarters of those of UTF-32.
    size = min(len(head), _SAMPLE_BYTES) // 4 * 4  # complete characters only
    if size < _MIN_SAMPLE_BYTES:
        return None
    sample = head[:size]
    share_of_zeros = sample.count(0) / size
    if share_of_zeros < 1 / 3:
        return None

    width = 4 if share_of_zeros > 5 / 8 else 2
    zeros_in_first_bytes = sample[::width].count(0)
    zeros_in_last_bytes = sample[width - 1 :: width].count(0)
    byte_order = "be" if zeros_in_first_bytes > zeros_in_last_bytes else "le"
    return f"utf-{8 * width}-{byte_order}"


def as_utf8(blocks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a file as UTF-8, without a byte order mark, with newlines as line ends. Invalid bytes stay as they are."""
    block = next(blocks, b"")
    encoding = _detect_wide_encoding(block)
    decoder = None if encoding is None else codecs.getincrementaldecoder(encoding)(errors="replace")
    block = block.removeprefix(_BOM) if decoder is None else decoder.decode(block).encode()
    has_mac_line_ends = b"\r" in block and b"\n" not in block  # spreadsheets on Macs still write them

    while block:
        yield block.replace(b"\r", b"\n") if has_mac_line_ends else block
        block = next(blocks, b"")
        if decoder is not None:
            block = decoder.decode(block, final=not block).encode("utf-8", "replace")


def utf8_of(data: bytes) -> bytes:
    """Return ``data`` as ``as_utf8`` yields it."""
    return b"".join(as_utf8(iter((data,))))


def decode_leniently(data: bytes) -> tuple[str, int | None]:
    """Return ``data`` as text, and the offset of the first byte that is not UTF-8 but windows-1252, or None."""
    try:
        return data.decode(), None
    except UnicodeDecodeError as error:
        return data.decode("utf-8", _AS_WINDOWS), error.start


def text_of(data: bytes) -> str:
    """Return ``data`` as text, whatever its encoding."""
    return decode_leniently(utf8_of(data))[0]


def _decode_as_windows(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    bad = error.object[error.start : error.end]
    return "".join(_CHARACTERS[byte] for byte in bad), error.end


_AS_WINDOWS = "raftmon-windows-1252"
_CHARACTERS = [bytes((byte,)).decode("cp1252", "ignore") or chr(byte) for byte in range(256)]
codecs.register_error(_AS_WINDOWS, _decode_as_windows)
