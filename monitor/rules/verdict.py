"""The result of evaluating the rules for one packet, which the queue loop carries out. Pure data."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True)
class Copy:
    """A copy of the packet to send at ``due_ns`` (CLOCK_MONOTONIC; 0 sends it immediately).

    ``data`` is the complete IP packet with its *arrival* addresses. Lengths and checksums are valid, unless a rule
    corrupts them on purpose. None means the unchanged bytes. The loop replaces the addresses with the presented ones
    afterwards.
    """

    due_ns: int = 0
    data: bytes | None = None


@dataclass(frozen=True, slots=True)
class Verdict:
    """Everything that the monitor does in response to one packet.

    ``copies`` is empty for a dropped packet and has several entries for a duplicated one. ``rule`` names the rule or
    rules that decided, joined by ``+``. ``comment`` is stored with the packet in packets.pcapng, and is empty for a
    plain accept. ``inject`` contains additional complete IP packets (a reset, an ICMP error, a forged message). They
    have *delivery* addresses (source presented, destination real), and the router sends them without passing the queue.
    ``record`` is whether the recorder keeps the packet: True always, False never, None as configured for the run.

    ``task`` is expensive work for a worker thread. The loop starts it unless it is already running. ``copies`` leave
    when it has ended or was abandoned. Without copies, the packet is dropped immediately. To hold or drop later packets
    too, a rule returns the same Task until ``task.ended``.

    The monitor sets these fields itself:

    - ``steps``: its own description of what a function's verdict does. Checks rely on it, never on ``comment``
    - ``later``: like ``inject``, but with the packets that message rules derive from a held packet
    - ``absorbed``: whether the packet was meant for the monitor
    - ``waits``: set if the packet waits for the rest of a message. It takes the function that ends this wait
    - ``packet_rules``: the packet rules that acted, as the recording shows them
    """

    copies: tuple[Copy, ...]
    rule: str | None = None
    comment: str = ""
    inject: tuple[bytes, ...] = ()
    record: bool | None = None
    task: Task | None = None
    steps: str | None = field(default=None, compare=False, repr=False, kw_only=True)
    later: tuple[Copy, ...] = field(default=(), repr=False, kw_only=True)
    absorbed: bool = field(default=False, repr=False, kw_only=True)
    waits: Callable[[Callable[[bool, int], None]], None] | None = field(default=None, repr=False, kw_only=True)
    packet_rules: str = field(default="", compare=False, repr=False, kw_only=True)


class PlainWait(Verdict):
    """The verdict on a packet to which nothing happens, except that it ``waits``."""

    __slots__ = ()


def drop_at_once(finish: Callable[[bool, int], None]) -> None:
    """End the wait of a packet whose bytes a splicer has taken. It is dropped without being lost."""
    finish(False, 0)


Skim = Callable[[bytes, int, int], Verdict | None]
"""Given an IP packet, the time, and when packet rules let it leave: ACCEPT, ABSORB, a PlainWait, or else None."""

ACCEPT = Verdict((Copy(),))
DROP = Verdict((), comment="drop")
ABSORB = Verdict((), comment="spliced: acknowledges only inserted bytes", absorbed=True)


class Task:
    """Work for a worker thread: ``run()``, abandoned after ``limit_s`` seconds (None: the monitor's limit).

    ``ended`` is true once ``run`` has returned or raised, or if the task was refused or abandoned. ``result`` or
    ``error`` then has the outcome.
    """

    def __init__(self, name: str, run: Callable[[], Any], limit_s: float | None = None) -> None:
        self.name = name
        self.run = run
        self.limit_s = limit_s
        self.rule = ""  # the name of the rule that first returned it
        self.started = False
        self.ended = False
        self.result: Any = None
        self.error: str | None = None
        self.deadline_ns: int | None = None
