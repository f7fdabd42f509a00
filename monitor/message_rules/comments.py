"""Describes edits of single messages in packets' comments. ``monitor/raft/treatment.py`` parses them.

The comments of older captures lack the messages' positions, so ``EditLog`` guesses which message an edit refers to.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from raftmon.monitor.raft.treatment import RuleEffect, Treatment, TreatmentStep, name_rule

_MAX_OPEN = 256  # per kind; a message that was removed permanently never completes
_MAX_CHANGES_SHOWN = 8
_MAX_BYTES_SHOWN = 40
_ESCAPED = re.compile(rb'[^ -~]|[,)"\\]')  # a comma or a parenthesis would end the edit's comment


class FieldChange(NamedTuple):
    """A field of a rewritten message, with its value before and after."""

    name: str
    old: int | bytes
    new: int | bytes

    def __str__(self) -> str:
        return f"{self.name} {self._format(self.old)} -> {self._format(self.new)}"

    def _format(self, value: int | bytes) -> str:
        """Format a field's value for a comment. Bytes are quoted, escaped as in Python, and shortened."""
        if self.name == "reject":
            return "true" if value else "false"
        if isinstance(value, int):
            return str(value)
        escaped = _ESCAPED.sub(lambda match: b"\\x%02x" % ord(match.group()), value[:_MAX_BYTES_SHOWN])
        text = escaped.decode()
        return f'"{text}"' if len(value) <= _MAX_BYTES_SHOWN else f'"{text}..." of {len(value)} B'


def describe(action: str, head: MessageHead, changes: Sequence[FieldChange] = (), rule: str = "") -> str:
    """Return the comment for one edit, such as ``drop MsgApp term 3 index 17``. ``?`` is a field missing in the header.

    ``changes`` of a rewrite follow the index, as in ``(commit 17 -> 0)``. Then come the ``rule`` and the position.
    """
    term = "?" if head.term is None else head.term
    index = "?" if head.index is None else head.index
    text = f"{action} {head.kind} term {term} index {index}"
    if changes:
        shown = [str(change) for change in changes[:_MAX_CHANGES_SHOWN]]
        if len(changes) > len(shown):
            shown.append(f"{len(changes) - len(shown)} more")
        text += f" ({'; '.join(shown)})"
    text += name_rule(rule)
    return text if head.position is None else f"{text} at {head.position}"


class _Place(NamedTuple):
    """A byte of a TCP stream."""

    flow: bytes
    sequence: int


def _locate(data: bytes) -> tuple[_Place, _Place]:
    """Return the places of a packet's first byte of payload, and of the byte after its last."""
    view = PacketView(data)
    start = view.seq or 0
    return _Place(view.flow, start), _Place(view.flow, (start + view.payload_size) % (1 << 32))


@dataclass(slots=True)
class _Edit:
    packet: int
    step: TreatmentStep
    left: int  # the number of such messages up to the edited one
    held_before: tuple[int, ...]  # the held packets that this one continues

    def may_be_of(self, message: RaftMessage, *, was_gathered: bool) -> bool:
        """Whether this edit may refer to the message. A term or index of None matches any."""
        # Unless the message was gathered, an edit is noted on the packet that completes its header.
        return (
            (was_gathered or message.first_packet in (self.packet, *self.held_before))
            and message.first_packet <= self.packet <= message.last_packet
            and message.kind == self.step.kind
            and self.step.term in (None, message.term)
            and self.step.index in (None, message.index)
        )


class EditLog:
    """Edits without a position whose messages are not complete yet.

    Kind, term and index distinguish the messages of a packet. If these are equal, the edit's ordinal decides.
    """

    def __init__(self) -> None:
        self.open: dict[str, deque[_Edit]] = {}
        # Packets that ended within a header, by the places at which they are continued or retransmitted.
        self._held: dict[_Place, tuple[int, ...]] = {}
        self._gathered: deque[int] = deque(maxlen=_MAX_OPEN)  # first packets of messages that are decided when complete

    def note(self, packet: int, treatment: Treatment, data: bytes = b"") -> Treatment | None:
        """Store a packet's steps on single messages until these are complete. ``data`` is the IP packet.

        Returns the rest, which applies to all messages of the packet, or None if there is no rest.
        """
        packet_steps = []
        held_before = self._held.get(_locate(data)[0], ()) if self._held and treatment.steps else ()
        for step in treatment.steps:
            if step.position is not None:
                continue
            if step.kind:
                same_kind = self.open.setdefault(step.kind, deque(maxlen=_MAX_OPEN))
                same_kind.append(_Edit(packet, step, step.ordinal, held_before))
                continue
            packet_steps.append(step)
            if step.awaits_header:
                self._held.update(dict.fromkeys(_locate(data), (*held_before, packet)))
                while len(self._held) > 2 * _MAX_OPEN:
                    del self._held[next(iter(self._held))]
            elif step.effect is RuleEffect.HOLD_PACKET:
                self._gathered.extend((*held_before, packet))

        if not packet_steps and not treatment.user_comment:
            return None
        return Treatment(tuple(packet_steps), treatment.user_comment)

    def take_steps(self, message: RaftMessage) -> list[TreatmentStep]:
        """Return the stored steps that probably refer to a message."""
        same_kind = self.open.get(message.kind)
        if not same_kind:
            return []

        own_edits: list[_Edit] = []
        was_gathered = message.first_packet < message.last_packet and message.first_packet in self._gathered
        for edit in same_kind:
            if edit.may_be_of(message, was_gathered=was_gathered):
                # Several messages may look the same, and the edit is of the one with its ordinal number.
                edit.left -= 1
                if edit.left == 0:
                    own_edits.append(edit)
        for edit in own_edits:
            same_kind.remove(edit)
        return [edit.step for edit in own_edits]
