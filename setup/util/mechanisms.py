"""The ways in which a fault or a rule acts. A run records them, so that a finding names only its possible causes."""

from __future__ import annotations

from enum import StrEnum


class Mechanism(StrEnum):
    """What a fault or a rule does. A record without any may have done anything."""

    KILL = "kill"
    PAUSE = "pause"  # also for a share of the time
    DISK = "disk"
    CLOCK = "clock"
    LOSS = "loss"
    REJECT = "reject"
    DELAY = "delay"
    RATE = "rate"
    DUPLICATE = "duplicate"
    MESSAGES = "messages"  # single Raft messages are dropped, held, delayed or repeated
    MAINTENANCE = "maintenance"
    TRANSFER = "transfer"
    MEMBERS = "members"
