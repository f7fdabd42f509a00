"""Says which Raft group "the leader" refers to during a block, so that each fault and test need not pass it on."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass(slots=True)
class GroupChoice:
    """``group`` is empty for the busiest one. ``found`` names the latest leader, if there are several groups."""

    group: str = ""
    found: str = ""


GROUP_CHOICE: ContextVar[GroupChoice] = ContextVar("group_choice")


@contextlib.contextmanager
def choose_group(group: object) -> Iterator[GroupChoice]:
    """Let this thread look for the leader of a group. With None or an empty name, an enclosing choice stays."""
    choice = GroupChoice(GROUP_CHOICE.get(GroupChoice()).group if group in (None, "") else str(group))
    token = GROUP_CHOICE.set(choice)
    try:
        yield choice
    finally:
        GROUP_CHOICE.reset(token)
