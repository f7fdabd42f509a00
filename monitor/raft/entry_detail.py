"""Parses the ``detail`` of an operation in the log, which users also match in filters (docs/reference/filters.md)."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

_BRANCHES = re.compile(r"(?:(?:then|else)(?:, |$))*")
_LEASE = re.compile(r"(?:(?P<ttl>ttl [^,]*), )?\b(?P<lease>lease [0-9a-f]+)$")


class EntryDetail(NamedTuple):
    """The parts of a detail such as ``then, lease 7b`` or ``ttl 2 s, lease 7b``. Missing ones are empty.

    ``branches`` lead to the operation inside a transaction, and ``rest`` is all that follows them. ``lease`` names the
    lease that the operation grants, revokes or attaches its key to. Only a grant has ``ttl``.
    """

    branches: tuple[str, ...]
    rest: str
    lease: str
    ttl: str


@lru_cache(maxsize=256)
def parse_detail(detail: str | None) -> EntryDetail:
    """Return the parts of an operation's detail."""
    detail = detail or ""
    branches = _BRANCHES.match(detail)
    assert branches is not None  # it also matches the empty text
    rest = detail[branches.end() :]
    lease = _LEASE.search(rest)
    return EntryDetail(
        branches=tuple(branches[0].replace(",", "").split()),
        rest=rest,
        lease=lease["lease"] if lease else "",
        ttl=(lease["ttl"] or "") if lease else "",
    )
