"""Decides from recorded messages whether a cluster is provably stuck.

It counts election rounds and messages. Times only keep it from counting: a burst is one message, and a round with slow
responses is none. So a busy machine delays a finding, and does not cause one.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.progress.elections import Elections
from raftmon.driver.testing.progress.period import QuorumPeriod, Stall
from raftmon.driver.testing.progress.replication import find_reign


def find_stall(recording: Sequence[Message], period: QuorumPeriod) -> Stall | None:
    """Return the proof that the period's nodes are stuck, or None. ``recording`` has all messages of one Raft group."""
    reign = find_reign(recording, period)
    elections = Elections(period.select(recording), period)
    return next(itertools.chain(elections.find_stalls(), () if reign is None else reign.find_stalls()), None)
