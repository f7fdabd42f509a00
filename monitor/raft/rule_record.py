"""The record that describes a property of Raft, which may be an invariant of the cluster."""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass

from raftmon.monitor.raft.message import Channel
from raftmon.monitor.raft.variant import Variant

ANY_KIND = "any"
"""Stands for all kinds of messages in ``Rule.relies_on_content``."""
APPENDS = ("MsgApp", "MsgSnap", "MsgHeartbeat")


class Part(enum.Enum):
    """A part of the messages that a codec may be unsure of."""

    VOTES = "the requests for votes, and their responses"
    LOG_ENDS = "the last entry in a request for a vote"
    ENTRIES = "the entries of an append, and their position"
    ACKS = "the index that a response acknowledges"
    COMMITS = "the commit index"


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """All that raftmon knows about a property, except its check. No field has a default.

    - ``statement``: what must hold.
    - ``unseen``: what the check cannot detect.
    - ``applies``: whether a system has the features that the check needs.
    - ``occasion``: when the property is at stake, which ``Stakes`` must count. None if that is whenever it is checked.
    - ``needs_whole_record``: the check concludes from a message that was *not* sent, so a gap in the recording ends it.
    - ``needs_same_disk``: the check holds a node to what its first witness shows, which a new disk makes it forget.
    - ``relies_on_parts``: the property is not checked if the codec is unsure of one of these.
    - ``relies_on_content``: kinds of messages. After a forged or rewritten one, a correct node may seem to break it.
    - ``relies_on_loss``: the same for a message that was recorded as dropped, and delivered later.
    """

    name: str
    statement: str
    unseen: str
    applies: Callable[[Variant, Channel], bool]
    occasion: str | None
    needs_whole_record: bool
    needs_same_disk: bool
    relies_on_parts: tuple[Part, ...]
    relies_on_content: tuple[str, ...]
    relies_on_loss: tuple[str, ...]


def always(_variant: Variant, _channel: Channel) -> bool:
    """``Rule.applies`` of a property that holds in every system."""
    return True
