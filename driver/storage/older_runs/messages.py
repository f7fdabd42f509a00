"""The violations in the ``messages.sqlite`` of earlier releases."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

_WITNESS = re.compile(r"Msg\w+ (\S+)->\S+ term (\d+)")


def read_sender_and_term(witness: Mapping[str, Any]) -> tuple[str | None, int]:
    """Return who sent a message of a violation in ``messages.sqlite``, and its term. (None, 0) if that is unknown."""
    if witness.get("source") is not None:
        return witness["source"], witness.get("term", 0)
    match = _WITNESS.match(witness["sentence"])
    return (match[1], int(match[2])) if match else (None, 0)


def read_offender(violation_sentence: str) -> str:
    """Return the node that a violation is about, if its messages have no sender. The sentence begins with the node."""
    return violation_sentence.partition(" ")[0].removesuffix("'s")
