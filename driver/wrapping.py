"""Fits lines to the terminal: they break between words, with a hanging indent. Pipes and files get whole lines.

Whatever a command prints is wrapped by ``raftmon.driver.cli.output``, which infers the indent from the line. Call
``print_wrapped`` to choose the indent yourself, or to print from a process that is not the command's.
"""

from __future__ import annotations

import os
import re
import sys
import threading
from collections.abc import Iterator, Sequence
from typing import NamedTuple, TextIO

from raftmon.driver.escaping import neutral

ERASE_ROW = "\r\x1b[K"
has_progress_row = threading.Event()
"""Set while the cursor's row shows progress. Other output then erases that row, and its next update draws it again."""

_DEFAULT_COLUMNS = 80  # of a terminal that does not know its size
_HANGING_INDENT = 2
_MAX_INDENT_SHARE = 0.6
_GAP = "  "
_FILLERS = frozenset(" =.")
_COLUMN_GAP = re.compile(r"(?<=\S) {2,}(?=\S)")
_WORD = re.compile(r"( *)([^ ]+)")
_PHRASE = re.compile(
    r"""([ ]*) (
        [(\[]? `[^`]+` [^ ]*                                 # code
        | \[ [^\]]+ \] [^ ]*                                 # a reference, such as [packet 135]
        | [^ ]* \d [ ] (?: [mµun]?s | [kMG]?B | min ) \b [^ ]*  # a number and its unit
        | [^ ]+ [ ] = [ ] [^ ]+                              # a key and its value
        | [^ ]+
    )""",
    re.VERBOSE,
)
"""Spaces, and then the words that stay in one row if they fit."""
_CARET = re.compile(r" *\^+")

_CONTINUATION = " \\"
_SUBCOMMANDS = (
    "run|test|monitor|exec|ctl|top|list|servers|doctor|explain|timeline|messages|export|serve|runs|clean|search|explore|"
    "sweep|step|reproduce|scenario|shrink|replay|bisect|upgrade-check|change-check|atlas|compare|reckon|check|convert|"
    "decode"
)
_PROGRAMS = "raftmon|pytest|make|sudo|cp|etcdctl|etcdutl|tshark|tcpdump|ping|ip|iptables|nft|openssl"
_ARGUMENT = r"""(?: '[^']*' | "[^"]*" | [^ '"`;()] )+"""
_COMMAND = re.compile(
    rf"""
    [(\[]? ` (?: (?:{_PROGRAMS}) | [\w./-]+ (?=[^`]* [ ]--?[a-zA-Z]) ) (?: [ ] {_ARGUMENT} )+ ` [^ ]*  # in a sentence
    | (?: ^ | (?<=[: ][ ]) ) raftmon [ ] (?:{_SUBCOMMANDS}) (?: [ ] {_ARGUMENT} (?<![,:]) )* (?<!\w\.) $  # at its end
    | (?<=:[ ]) pytest (?=[ ][^ ]+\.py) (?: [ ] {_ARGUMENT} )+ $
    """,
    re.VERBOSE,
)
"""A command to paste, as ``format_command`` builds it."""
_SHELL_WORD = re.compile(r"""( *)((?:'[^']*'|"[^"]*"|[^ ])+)""")
_QUOTED_WORDS = re.compile(r"'[\w-]+( [\w-]+)+'")


class _Piece(NamedTuple):
    """Text that stays in one row, after ``spaces``. If the row ends after it, it ends with ``continuation``."""

    spaces: str
    text: str
    continuation: str = ""


def terminal_columns(stream: TextIO | None = None) -> int | None:
    """Return the width of the terminal behind a stream (default: standard output), or None if it is not a terminal.

    The environment variable COLUMNS takes precedence over the terminal's own width.
    """
    stream = stream or sys.stdout
    try:
        if not stream.isatty():
            return None
        columns = os.get_terminal_size(stream.fileno()).columns
    except (OSError, ValueError):
        return None
    given = os.environ.get("COLUMNS", "")
    return (int(given) if given.isdecimal() else 0) or columns or _DEFAULT_COLUMNS


def print_wrapped(text: str, *, indent: int | None = None, file: TextIO | None = None, flush: bool = False) -> None:
    """Print a text with its control characters escaped. On a terminal, wrap its lines as ``wrap_line`` does."""
    print(wrap_text(neutral(text), terminal_columns(file), indent), file=file, flush=flush)


def print_columns(rows: Sequence[Sequence[str]], alignments: str, *, margin: int = 0) -> None:
    """Print rows of cells as a table. ``alignments`` has ``<`` or ``>`` per column. A text in the last one wraps."""
    from rich.cells import cell_len

    escaped_rows = [[neutral(cell) for cell in row] for row in rows]
    widths = [max(map(cell_len, column)) for column in zip(*escaped_rows, strict=True)]
    last_start = margin + sum(width + len(_GAP) for width in widths[:-1])
    columns = terminal_columns()
    has_room = alignments.endswith("<") and columns is not None and last_start <= columns * _MAX_INDENT_SHARE
    for row in escaped_rows:
        cells = []
        for cell, width, alignment in zip(row, widths, alignments, strict=True):
            padding = " " * (width - cell_len(cell))
            cells.append(cell + padding if alignment == "<" else padding + cell)
        line = " " * margin + _GAP.join(cells).rstrip()
        print_wrapped(line, indent=last_start if has_room else margin + 2 * _HANGING_INDENT)


def print_diagram(text: str, *, margin: int = 0) -> None:
    """Print a diagram of bars, such as ``|=====|``. Bars and gaps shrink, in all rows alike, until it fits."""
    rows = [" " * margin + row for row in neutral(text).splitlines()]
    width = max(map(len, rows), default=0)
    columns = terminal_columns() or width
    slices = list(zip(*(row.ljust(width) for row in rows), strict=True))

    # A vertical slice can go if it repeats the two before it. Those that repeat most go first.
    repeats = [0] * width
    for position in range(margin + 1, width):
        if slices[position] == slices[position - 1] and set(slices[position]) <= _FILLERS:
            repeats[position] = repeats[position - 1] + 1
    spare = sorted((position for position in range(width) if repeats[position] > 1), key=lambda at: -repeats[at])
    removed = set(spare[: max(0, width - columns)])
    for row in rows:
        shrunk = "".join(character for position, character in enumerate(row) if position not in removed)
        print_wrapped(shrunk, indent=margin + 2 * _HANGING_INDENT)


def wrap_text(text: str, columns: int | None, indent: int | None = None) -> str:
    """Return a text with ``wrap_line`` applied to each line. A caret stays below the character that it points at."""
    if columns is None:
        return text
    rows: list[str] = []
    previous = ""
    previous_start = 0
    for line in text.split("\n"):
        if _CARET.fullmatch(line) and len(previous) > columns:
            rows[previous_start:] = _crop_around_caret(previous, line, columns)
            continue
        previous, previous_start = line, len(rows)
        rows += wrap_line(line, columns, indent)
    return "\n".join(rows)


def wrap_line(line: str, columns: int | None, indent: int | None = None) -> list[str]:
    """Break a line into rows of at most ``columns`` cells. With None for ``columns``, the line stays whole.

    Rows after the first begin with ``indent`` spaces. By default they align with the line's last column, where columns
    are separated by two or more spaces. A word is never split: one that is wider than the terminal, such as a long
    path, gets its own row, so that it can be copied. A command is broken with backslashes, so that it still runs.
    """
    if columns is None:
        return [line]

    from rich.cells import cell_len

    if cell_len(line.expandtabs()) <= columns:
        return [line]
    line = line.expandtabs()
    if indent is None:
        indent = _infer_indent(line, columns)

    rows = [""]
    previous = _Piece("", "")
    for piece in _split_pieces(line, columns):
        room = columns - cell_len(piece.text + piece.continuation)
        margin = " " * (indent if indent <= room else min(_HANGING_INDENT, room))
        if cell_len(rows[-1] + piece.spaces) <= room:
            rows[-1] += piece.spaces + piece.text
        elif rows[-1]:
            rows[-1] += previous.continuation
            is_inside_argument = previous.continuation and not piece.spaces
            rows.append(f"'{piece.text}" if is_inside_argument else margin + piece.text)
        else:
            rows[-1] = margin + piece.text
        previous = piece
    return rows


def _infer_indent(line: str, columns: int) -> int:
    """Return where the last column in the left half of the terminal begins, or else a little more than the margin."""
    from rich.cells import cell_len

    starts = [cell_len(line[: gap.end()]) for gap in _COLUMN_GAP.finditer(line, 0, columns)]
    margin = len(line) - len(line.lstrip(" "))
    return max((start for start in starts if start <= columns // 2), default=margin + _HANGING_INDENT)


def _split_pieces(line: str, columns: int) -> Iterator[_Piece]:
    """Yield the pieces between which a line may break."""
    start = 0
    for command in _COMMAND.finditer(line):
        prose = line[start : command.start()].rstrip(" ")
        yield from _split_prose(prose, columns)
        yield from _split_command(line[start + len(prose) : command.end()], columns)
        start = command.end()
    yield from _split_prose(line[start:], columns)


def _split_prose(text: str, columns: int) -> Iterator[_Piece]:
    from rich.cells import cell_len

    for spaces, phrase in _PHRASE.findall(text):
        if cell_len(phrase) <= columns // 2:
            yield _Piece(spaces, phrase)
        else:
            yield from (_Piece(*word) for word in _WORD.findall(spaces + phrase))


def _split_command(text: str, columns: int) -> Iterator[_Piece]:
    """Yield a command whole if it fits in a row, and else its arguments. One that is a long phrase is split, too."""
    from rich.cells import cell_len

    command = text.lstrip(" ")
    if cell_len(command) <= columns:
        yield _Piece(text.removesuffix(command), command)
        return

    pieces = []
    for spaces, argument in _SHELL_WORD.findall(text):
        if cell_len(argument + _CONTINUATION) > columns and _QUOTED_WORDS.fullmatch(argument):
            # A row that ends here closes the quotes, and the next opens them again without an indent.
            first, *middle, last = argument.split(" ")
            pieces.append(_Piece(spaces, f"{first} ", "'\\"))
            pieces += [_Piece("", f"{word} ", "'\\") for word in middle]
            pieces.append(_Piece("", last, _CONTINUATION))
        else:
            pieces.append(_Piece(spaces, argument, _CONTINUATION))
    yield from pieces[:-1]
    yield pieces[-1]._replace(continuation="")


def _crop_around_caret(line: str, carets: str, columns: int) -> list[str]:
    """Return as much of a line as fits around its first caret, and the same part of the line of carets below it."""
    start = max(0, min(carets.index("^") - columns // 2, len(line) - columns + 1))
    shown = "…" + line[start + 1 :] if start else line
    if len(shown) > columns:
        shown = shown[: columns - 1] + "…"
    return [shown, carets[start : start + columns]]
