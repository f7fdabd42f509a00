"""The names that rules files import: ``from raftmon.monitor.rules.api import delay, drop``.

A rule's ``packet(view)`` returns one of these actions, a scapy packet, a list of them, a ``Verdict``, or None::

    from raftmon.monitor.rules.api import drop

    def packet(view):
        if view.source == "n1" and view.payload_size > 300:
            return drop()

``message(view)`` returns accept, drop, delay, duplicate, hold, rewrite, release, replay, forge, kill or pause, a list
of them, or None. docs/rules.md is the guide.
"""

from __future__ import annotations

from collections.abc import Callable

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.message import KINDS, kinds_named
from raftmon.monitor.rules.actions import kinds
from raftmon.monitor.rules.actions.kinds import Action
from raftmon.monitor.rules.message_view import MessageView, TextBytes
from raftmon.monitor.rules.scripts import Context
from raftmon.monitor.rules.verdict import Copy, Task, Verdict
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

__all__ = [
    "Action",
    "Context",
    "Copy",
    "Link",
    "MessageView",
    "PacketView",
    "Task",
    "TextBytes",
    "Verdict",
    "accept",
    "corrupt",
    "delay",
    "drop",
    "duplicate",
    "forge",
    "freeze",
    "hold",
    "kill",
    "loss",
    "loss_bursts",
    "mirror",
    "pause",
    "rate",
    "reject",
    "release",
    "reorder",
    "replay",
    "rewrite",
    "unrecorded",
    "work",
]

accept = kinds.Accept
drop = kinds.Drop
reject = kinds.Reject
delay = kinds.Delay
loss = kinds.Loss
loss_bursts = kinds.LossBursts
duplicate = kinds.Duplicate
reorder = kinds.Reorder
corrupt = kinds.Corrupt
rate = kinds.Rate
kill = kinds.Kill
pause = kinds.Pause
freeze = kinds.Freeze
mirror = kinds.Mirror
unrecorded = kinds.Unrecorded
hold = kinds.Hold
release = kinds.Release
replay = kinds.Replay


def rewrite(
    payload: bytes | bytearray | Callable[[bytes], bytes | None] | None = None, **fields: int | str | bytes
) -> Action:
    """Change the payload of a packet, or the fields of a message. Raises InputError for an unknown field.

    In ``packet(view)``, give the new bytes or a function of the old ones. Lengths and checksums are updated. On TCP,
    keep the length unless you want to break the stream: sequence numbers are not changed. Bytes that begin with the
    packet's IP header, as for NetfilterQueue's ``set_payload``, replace the whole packet.

    In ``message(view)``, give fields: ``rewrite(commit=0)``, ``rewrite(value="other")``. Their length may change.
    """
    if payload is None:
        return kinds.RewriteMessage.of(**fields)
    if fields:
        raise InputError("rewrite takes a payload in packet(view), or fields in message(view), but not both")
    return kinds.Rewrite(payload) if callable(payload) else kinds.Payload(bytes(payload))


def forge(
    kind: str, *, term: int = 0, index: int = 0, log_term: int = 0, commit: int = 0, reject: bool = False
) -> Action:
    """In ``message(view)``: send an extra message on the link. Raises InputError unless raftpb has this kind."""
    matching = [name for name in kinds_named(kind) if name in KINDS]
    if not matching:
        raise InputError(f"there is no message kind {kind!r}; the kinds are {', '.join(KINDS)}")
    return kinds.Forge(matching[0], term, index, log_term, commit, reject)


def work(task: Task, *, hold: bool = False) -> Verdict:
    """Run ``task`` on a worker thread. The packet is dropped, or held until the task has ended (``hold``).

    Return the same Task for later packets until ``task.ended``: they are then treated like the first one.
    """
    return Verdict((Copy(),) if hold else (), comment=f"task {task.name}", task=task)
