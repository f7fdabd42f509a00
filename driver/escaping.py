r"""Text from runs, servers and users in places that would obey parts of it: a terminal, a Markdown page.

Control characters (C0 except tab and newline, DEL, C1), characters that turn the direction of text, and lone surrogates
are written as ``\uXXXX``, which in JSON is the same text.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

_DIRECTION_MARKS = "\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"
TURNS_DIRECTION = re.compile(f"[{_DIRECTION_MARKS}]")
_UNSAFE = re.compile(f"[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff{_DIRECTION_MARKS}](?<!\r(?=\n))")
"""CR is safe before LF. A pattern that begins with one character class is searched several times as fast."""
_JOINER = "&#8288;"
"""A word joiner (U+2060): it has no width, and ends what a forge takes for the name of a person or of an issue."""
_MARKS = re.compile(
    r"""
    (?P<mention> (?<!\w) (?: @ (?=\w) | GH- (?=\d) ) | \# (?=\d) )
    | (?P<element> [<&] )
    | (?P<escape> [\\`*\[\]~|]                                    # code, emphasis, links, images, cells
                | (?<![^\W_]) _ | _ (?![^\W_])                    # emphasis; a_b has none
                | ^ (?: [#>] | [+=:-] (?=[\s=:-]|$) | \d+ (?=[.)](?:\s|$)) )  # headings, quotations, lists, tables
    )
    """,
    re.VERBOSE | re.IGNORECASE,
)


def neutral(text: str) -> str:
    r"""Return ``text`` with everything that a terminal might obey as ``\uXXXX``."""
    return _UNSAFE.sub(lambda match: f"\\u{ord(match.group()):04x}", text)


def one_line(text: str) -> str:
    """Return ``text`` as ``neutral`` does, with one space in place of each run of white space."""
    return neutral(" ".join(text.split()))


def markdown_text(text: str) -> str:
    """Return Markdown that shows ``text`` as it is, in one line: in a paragraph, a list, a heading or a table's cell.

    Nothing in it becomes an element, a picture, a link with another text, a mention of a person or of an issue.
    """
    return _MARKS.sub(_as_text, one_line(text))


def markdown_code(text: str) -> str:
    """Return ``text`` as code in Markdown, in one line; as plain text if a table's cell could not hold the code."""
    line = one_line(text)
    return markdown_text(text) if set(line) & {"`", "|"} or not line else f"`{line}`"


def markdown_link(address: str, text: str) -> str:
    """Return a link in Markdown, or nothing if the address is not one of the web (``javascript:``)."""
    if not is_web_address(address):
        return ""
    target = re.sub(r"[<>()\\]", lambda sign: f"%{ord(sign.group()):02X}", neutral(address))
    return f"[{markdown_text(text)}]({target})"


def markdown_table(columns: Sequence[str], rows: Iterable[Iterable[str]]) -> list[str]:
    """Return the lines of a table in Markdown. The texts of its cells are Markdown already."""
    head, *lines = (f"| {' | '.join(cells)} |" for cells in (columns, *rows))
    return [head, "|---" * len(columns) + "|", *lines]


def is_web_address(address: object) -> bool:
    """Whether it is a text that begins with http:// or https:// and has no white space."""
    return isinstance(address, str) and re.fullmatch(r"https?://\S+", address) is not None


def _as_text(match: re.Match[str]) -> str:
    found = match.group()
    if match["element"]:
        return {"<": "&lt;", "&": "&amp;"}[found]
    if match["mention"]:
        return found + _JOINER
    return f"{found}\\" if found.isdecimal() else f"\\{found}"


def in_short(sentence: str, most: int = 200) -> str:
    """Return the sentence, shortened to ``most`` characters."""
    return sentence if len(sentence) <= most else sentence[: most - 1] + "…"
