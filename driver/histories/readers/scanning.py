"""Reads lines into columns with compiled code (``_scan.pyx``), or leaves every line to Python if it was not compiled.

A scanner accepts regular lines, and stops before any other. The readers in ``jsonl`` and ``jepsen`` then parse that
line by the complete rules of the format, and continue the scanner behind it. Both give the same result
(tests/driver/histories/readers/test_scanning.py). ``RAFTMON_INTERPRETED=1`` disables the compiled code.

A general JSON parser does not help: the values of pyarrow or orjson would have to be converted to columns again, and a
value that is a number in one line and a list in another has no column type.
"""

from __future__ import annotations

from raftmon.driver.histories.readers.events import Events
from raftmon.setup.speedups.loader import twin

JSON, EDN = range(2)


class ScannerInPython:
    """A scanner that accepts no line, so that the readers in Python parse all of them."""

    def __init__(self, events: Events, syntax: int) -> None:
        pass

    def scan(self, data: bytes, position: int, line: int) -> tuple[int, int]:
        """Add events from ``position`` and ``line`` on. Return those of the first line that is not accepted."""
        return position, line

    def scan_values(self, data: bytes, position: int, line: int) -> tuple[int, int]:
        """Add events like ``scan``, but they need not be on separate lines, as inside a vector."""
        return position, line


_compiled = twin("raftmon.driver.histories.readers._scan")
Scanner: type[ScannerInPython] = ScannerInPython if _compiled is None else _compiled.Scanner
"""The compiled scanner if it is available, otherwise the interpreted one."""
