"""Measures for how long the monitor kept packets and messages from their receivers. That is an injection's size."""

from __future__ import annotations

import itertools
import sqlite3
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.columns.series import Column, Delays, Series
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.visibility.timing import PROMPT_S, RETRY_S
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.monitor.raft.treatment import RuleEffect
from raftmon.setup.util.mechanisms import Mechanism

_HELD_BACK = """
    SELECT DISTINCT source, target, kind, action FROM messages
    WHERE action IN ('drop', 'hold', 'delay') AND source IS NOT NULL AND target IS NOT NULL
"""
_FATES = """
    SELECT time_ns, last_packet, action IS ?, COALESCE(action, '') NOT IN ('drop', 'hold', 'delay') FROM messages
    WHERE source = ? AND target = ? AND +kind = ? ORDER BY time_ns
"""


class HeldMessages(NamedTuple):
    """The messages of one kind and link that rules dropped, held or delayed."""

    link: Link
    kind: str
    action: str
    holds: Delays


def read_held_messages(
    database: sqlite3.Connection, zero_ns: int, injections: Sequence[FaultRecord]
) -> Iterator[HeldMessages]:
    """Yield the messages that rules held back. One counts for its rule's delay, or until the next of its kind."""
    for source, target, kind, action in database.execute(_HELD_BACK).fetchall():
        rows = database.execute(_FATES, (action, source, target, kind))
        time_ns, packet, is_held, has_passed = (
            np.fromiter(itertools.chain.from_iterable(rows), np.int64).reshape(-1, 4).T
        )
        sent = Series((time_ns - zero_ns) / 1e9, packet)
        lengths_s = sent[has_passed > 0].find_next_s(sent.time_s) - sent.time_s
        if action == RuleEffect.DELAY:
            stated_s = _find_stated_delays(time_ns, (source, target), injections)
            lengths_s = np.where(stated_s > 0, stated_s, lengths_s)
        yield HeldMessages((source, target), kind, action, Delays(sent.time_s, packet, lengths_s)[is_held > 0])


def _find_stated_delays(times_ns: Column, link: Link, injections: Sequence[FaultRecord]) -> Column:
    """Return for each time the longest delay of a rule on a link's messages, or 0."""
    delays_s = np.zeros(len(times_ns))
    for each in injections:
        if each.delay_s and Mechanism.MESSAGES in each.mechanisms and not each.spares(link):
            is_active = (times_ns >= each.start_ns) & (times_ns <= (each.stop_ns or np.inf))
            delays_s = np.maximum(delays_s, is_active * each.delay_s)
    return delays_s


def measure_packet_holds(sent: Segments) -> Delays:
    """Return for how long each of these dropped or delayed packets was missed."""
    # A copy may arrive first, and a queue may be released early. A dropped acknowledgement is soon replaced.
    has_data = sent.is_new | sent.is_repeat
    limit_s = np.where(has_data, np.minimum(sent.acked_s, sent.closed_s) - sent.time_s, 0)
    limit_s[np.isinf(limit_s)] = RETRY_S  # its sender has given up, as on a dial
    return Delays(sent.time_s, sent.packet, np.minimum(sent.held_s, np.fmax(limit_s, PROMPT_S)))
