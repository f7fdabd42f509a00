"""The ways in which a fault or a rule acts. A run records them, so that a finding names only its possible causes."""

from __future__ import annotations

from enum import StrEnum
from typing import Literal, cast, get_args

from raftmon.setup.errors import InputError

Peers = Literal["silence", "resets"]
"""What the other nodes see of a kill: resets as after ``kill -9``, or silence as when a host fails."""
DEFAULT_PEERS: Peers = "resets"


def check_peers(where: str, peers: object) -> Peers:
    """Return the value of a kill's option ``peers``. Raises InputError, which begins with ``where``."""
    if peers not in get_args(Peers):
        raise InputError(f"{where}: peers={peers} is not known: use silence or resets")
    return cast(Peers, peers)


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
