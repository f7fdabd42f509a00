"""Finds words in a valid rule that probably do not mean what their author thinks."""

from __future__ import annotations

import re

from raftmon.monitor.rules.language.cursor import TC_RATES

_BYTES_PER_SECOND = re.compile(r"\brate\s+(?P<number>\d+(?:\.\d+)?)\s*(?P<prefix>[A-Za-z]*)bps\b")


def describe_doubts(rules: object) -> list[str]:
    """Return warnings about a rule as a line or an object of JSON, or about a list of rules."""
    warnings = []
    for match in _BYTES_PER_SECOND.finditer(str(rules)):
        number, prefix = match.group("number", "prefix")
        if f"{prefix.lower()}bps" in TC_RATES:
            warnings.append(
                f"{match[0]} counts bytes, as in tc, so it is {8 * float(number):.12g}{prefix}bit: "
                f"write that, or {number}{prefix}bit if you mean bits"
            )
    return warnings
