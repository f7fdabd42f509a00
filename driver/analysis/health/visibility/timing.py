"""The times that the steps share. ``PeerTraffic.stall_s`` and ``silence_s`` adapt them to the measured heartbeat."""

from __future__ import annotations

STALL_S = 1.0
"""A shorter interruption is not reported. This is etcd's default election timeout."""
KEEPALIVE_S = 2.5
"""A running etcd writes to each peer more often than this: every 1.67 s, even while Raft is blocked."""
RETRY_S = 6.0
"""etcd replaces a silent connection after 5 s, so the signs of a lasting problem recur within this time."""
START_S = 10.0
"""The time that a member may take to start or to restart."""
CATCH_UP_S = 5.0
"""The time that a member may take after its start to answer its leader and to get its entries."""
RELAPSE_S = 20.0
"""The stalls of a member belong together if they follow each other within this time."""
RECURRENCE_S = 120.0
"""Rare events, such as resets and snapshots, belong together if they follow each other within this time."""
DEFAULT_HEARTBEAT_S = 0.1
"""etcd's default. It is used only if the recording does not show the interval."""
MOMENT_S = 0.1
"""Packets within this time are one event: what a member sends to all its peers, or a message and its reply."""
DRAIN_S = 0.2
"""A process that stops or resumes may send on some connections this much longer or earlier than on others."""
PROMPT_S = 0.25
"""A host in order has acknowledged a packet by then. Linux delays an acknowledgement by at most 200 ms."""
NOTICEABLE_WAIT_S = 0.04
"""Longer than a process waits for its turn on a busy CPU."""
BURST_S = 0.015
"""The packets of one batch of messages follow each other this closely."""
HANDOVER_SHARE = 0.8
"""A member that leads or campaigns within this share of an election timeout has not waited for its timer."""
