"""Finds the triggers of known bugs in the steps of a schedule of messages (docs/reference/formats.md)."""

from __future__ import annotations

import re
from collections.abc import Sequence

_COPIED_READ = re.compile(r"again \S+ \S+ MsgReadIndex ")
_LEADER_MESSAGE = re.compile(r"(?:give|again) (\S+ \S+) (?:MsgHeartbeat|MsgApp) t(-?\d+)(?: i(-?\d+))?(?: e(\d+))?")


def has_copied_read(steps: Sequence[str]) -> bool:
    """Whether a node received a request for a read index twice."""
    return any(_COPIED_READ.match(step) for step in steps)


def has_wait_without_copy(steps: Sequence[str]) -> bool:
    """Whether the nodes' timers could expire, and no copied request explains a wrong read."""
    return "wait" in steps and not has_copied_read(steps)


def has_overtaken_message(steps: Sequence[str]) -> bool:
    """Whether a node received a leader's message of an older term or a shorter log after a newer one."""
    newest_on_link: dict[str, tuple[int, int]] = {}
    for step in steps:
        match = _LEADER_MESSAGE.match(step)
        if match is None:
            continue

        link, term, index, entries = match.groups(default="0")
        position = (int(term), int(index) + int(entries))
        if position < newest_on_link.get(link, position):
            return True
        newest_on_link[link] = position
    return False
