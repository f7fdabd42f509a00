"""The result of steering a cluster into an awkward state."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from raftmon.driver.testing.fixtures.message_log import Message


@dataclass(frozen=True, slots=True)
class Reached:
    """A state in words, the messages that prove it, and the nodes that were killed for good.

    Only the recovery can prove that an entry was compacted: the node ``needs_snapshot`` must then get one.
    """

    description: str
    evidence: Sequence[Message]
    gone: Sequence[str] = ()
    needs_snapshot: str | None = None
