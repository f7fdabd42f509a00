"""Base class of codecs for framed protocols: it splits a direction into messages, and handles holes and joins.

A codec defines where a message ends and what it means. ``FramedTap`` buffers unfinished messages (within the capture's
budget), and finds the next message after a hole or when it joins in mid-stream. It counts every byte that is not
decoded.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Output, PairTaps
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.message import Channel, RaftMessage

__all__ = ["MORE", "FramedTap", "Malformed", "pairs"]

MORE = -1
"""Returned by ``end_of`` if a message is unfinished."""


class FramedTap:
    """One direction of a connection with consecutive messages. Subclasses define three methods:

    - ``end_of(data, place)``: returns the offset at which the message at ``place`` ends, or ``MORE`` if that is
      unknown. It is called again with more bytes. ``self.resume`` can keep intermediate results: it is None for a new
      message, and its offsets should be relative to the message's start. Raises Malformed if the bytes are not a
      message.
    - ``start_of(data, place)``: returns the first offset from ``place`` on at which a message may begin, or -1. It is
      called after a hole, and if the capture begins in mid-stream.
    - ``take(raw, first, mark)``: handles a complete message. It returns the number of following bytes to skip because
      they are not a message (the content of a snapshot). Raises Malformed if the message is not understood: it is then
      counted, and decoding continues with the next message.

    ``max_message`` is the maximum size of a message. ``peer`` is the tap of the other direction.
    """

    max_message = 64 << 20
    peer: Any

    def __init__(self, out: Output, channel: Channel, *, joined: bool) -> None:
        self.out = out
        self.channel = channel
        self.peer = self
        self.joining = joined
        self.resume: object = None
        self._held = bytearray()
        self._first = 0
        self._passing = 0

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """See the class."""
        raise NotImplementedError

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """See the class."""
        raise NotImplementedError

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """See the class."""
        raise NotImplementedError

    def message(self, kind: str, term: int, first: int, mark: int, raw: bytes) -> RaftMessage:
        """Return a message of this channel with its kind, term and position. All other fields are empty."""
        return RaftMessage(
            self.out.now_ns,
            kind,
            self.channel.source,
            self.channel.target,
            term,
            0,
            0,
            0,
            (),
            False,
            0,
            b"",
            self.channel,
            first,
            mark,
            len(raw),
            raw,
        )

    def lost(self) -> None:
        """Discard what was remembered of earlier messages, because bytes were lost."""

    def data(self, payload: bytes, mark: int) -> None:
        if self._passing:
            passed = min(self._passing, len(payload))
            self._passing -= passed
            payload = payload[passed:]
            if not payload:
                return
        first = mark
        buffer: bytes | bytearray = payload
        if self._held:
            self._held += payload
            self.out.buffers.used += len(payload)
            buffer, first = self._held, self._first
        place = 0
        while place < len(buffer):
            if self.joining and self.resume is None:
                found = self.start_of(buffer, place)
                if found < 0:
                    self.out.taps.skipped += len(buffer) - place
                    place = len(buffer)
                    break
                self.out.taps.skipped += found - place
                place = found
            try:
                stop = self.end_of(buffer, place)
            except Malformed:
                self._give_up(len(buffer) - place)
                place = len(buffer)
                break
            if stop == MORE:
                break
            raw = bytes(buffer[place:stop])
            self.resume = None
            try:
                follows = self.take(raw, first, mark)
                self.joining = False
            except Malformed as error:
                if self.joining:
                    self.out.taps.skipped += len(raw)
                else:
                    self.out.taps.not_understood(len(raw), error)
                follows = 0
            place, first = stop, mark
            if follows:
                self._passing = max(0, follows - (len(buffer) - place))
                place = min(len(buffer), place + follows)
        self._keep(buffer, place, first)

    def hole(self, size: int) -> None:
        if self._passing >= size:
            self._passing -= size
            return
        self.out.taps.skipped += len(self._held)
        self._forget()
        self._passing = 0
        self.joining = True
        self.lost()

    def end(self) -> None:
        self._forget()

    def _give_up(self, size: int) -> None:
        if self.joining:
            self.out.taps.skipped += size
        else:
            self.out.taps.unparsed += size
        self.joining = True
        self.resume = None
        self.lost()

    def _keep(self, buffer: bytes | bytearray, place: int, first: int) -> None:
        rest = len(buffer) - place
        if buffer is self._held:
            del self._held[:place]
            self.out.buffers.used -= place
        elif rest:
            self._held += buffer[place:]
            self.out.buffers.used += rest
        self._first = first
        if rest > self.max_message or self.out.buffers.used > self.out.buffers.limit:
            size = len(self._held)
            self._forget()
            self._give_up(size)

    def _forget(self) -> None:
        self.out.buffers.used -= len(self._held)
        self._held.clear()
        self.resume = None


_Tap = TypeVar("_Tap", bound=FramedTap)


def pairs(
    out: Output, make: Callable[[Flow, bool, bool], _Tap], listens: Callable[[_Tap, str], None] = lambda _tap, _at: None
) -> PairTaps:
    """Return a function that creates the two taps of a connection, with ``make(flow, dials, joined)``.

    If the capture has the start of the connection, the listening side is named by its address, and ``listens(tap,
    address)`` is called. The dialling side usually identifies itself.
    """

    def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
        one, two = make(client, True, joined), make(server, False, joined)
        one.peer, two.peer = two, one
        if not joined:
            address = f"{server.source}:{server.source_port}"
            two.channel.source = one.channel.target = out.directory.party(address)
            listens(two, address)
        return one, two

    return pair
