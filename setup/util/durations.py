"""Parses the durations that users write: in options, faults, rules, filters, TOML files and histories."""

from __future__ import annotations

import re
from decimal import Decimal

_SPELLINGS = {
    "0.000000001": "ns",
    "0.000001": "us µs μs usec usecs",  # the micro sign and the Greek letter; the long names are those of tc(8)
    "0.001": "ms msec msecs",
    "1": "s sec secs",
    "60": "m min",
    "3600": "h",
}
SECONDS_PER_UNIT = {unit: Decimal(seconds) for seconds, units in _SPELLINGS.items() for unit in units.split()}
"""The units in lower case. Users may write them in any case."""
MAIN_UNITS = ("us", "ms", "s", "m", "h")
"""The units that an error message suggests."""
_DURATION = re.compile(r"([-+]?(?:\d{1,30}(?:\.\d*)?|\.\d+)(?:e[-+]?\d{1,2})?)\s*([a-zµμ]*)")


def parse_duration(text: str, unit: str, *, bare_unit: str | None = None) -> Decimal | None:
    """Return a text such as ``500ms``, ``1.5 s`` or ``-2m`` as a number of ``unit``, or None if it is no duration.

    A number without a unit counts in ``bare_unit``. If that is None, it is no duration.
    """
    match = _DURATION.fullmatch(text.strip().lower())
    if match is None or (given_unit := match[2] or bare_unit) not in SECONDS_PER_UNIT:
        return None
    return Decimal(match[1]) * SECONDS_PER_UNIT[given_unit] / SECONDS_PER_UNIT[unit]
