"""What a recording shows. A detector declares what it needs, and does not run without it."""

from __future__ import annotations

from collections.abc import Collection
from enum import Flag, auto

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, merge_series
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.visibility.timing import PROMPT_S, STALL_S


class Sight(Flag):
    """A property of a recording or of its system's protocol."""

    ANY = 0
    ETCD = auto()  # its streams, keepalives and probes, and the order in which it syncs and sends
    BOTH_DIRECTIONS = auto()  # otherwise every peer seems silent
    PAIRED = auto()  # the connections that each member dials and those that it accepts are known to be its own
    MESSAGES = auto()  # appends or heartbeats are decoded
    RESPONSE_TERMS = auto()  # responses state their term, so that they can be matched with requests
    ONE_GROUP = auto()  # of Raft
    TLS = auto()  # it hides the messages
    TCPDUMP = auto()  # the recording is not the monitor's, which has a packet even if a rule drops it
    PROCESS_LOG = auto()  # a run noted when each node was down or paused


def find_capture_gaps(links: Collection[Segments], period: Interval) -> list[Interval]:
    """Return the periods that the capture missed: it has no packet, but TCP went on without a retransmission."""
    jumps = merge_series(sent[(sent.missing_bytes > 0) & (sent.wait_s < PROMPT_S)] for sent in links)
    if not jumps:
        return []

    repeats = merge_series(sent[sent.is_repeat & np.isfinite(sent.acked_s)] for sent in links)
    gaps = []
    for gap in merge_series(links).find_gaps(period, PROMPT_S):
        afterwards = Interval(gap.end_s, gap.end_s + STALL_S / 2)
        if jumps.during(afterwards) and not repeats.during(afterwards):
            gaps.append(gap)
    return gaps
