"""Base class of codecs for framed protocols: it splits a direction into messages, and handles holes and joins.

A codec defines where a message ends and what it means. ``FramedTap`` buffers unfinished messages (within the capture's
budget), and finds the next message after a hole or when it joins in mid-stream. It counts every byte that is not
decoded.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, TypeVar

from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Output, PairTaps
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.message import Channel, RaftMessage

__all__ = ["MORE", "FramedTap", "Malformed", "pairs"]

CONTENT_ERRORS = (
    KeyError,
    IndexError,
    TypeError,
    ValueError,
    AttributeError,
    OverflowError,
    RecursionError,
    struct.error,
)
"""What a codec raises for content of an unexpected form. It costs that message, and the connection is still decoded."""
MORE = -1
"""Returned by ``end_of`` if a message is unfinished."""


class FramedTap:
    """One direction of a connection with consecutive messages. Subclasses define three methods:

    - ``end_of(data, place)``: returns the offset at which the message at ``place`` ends, or ``MORE`` if that is
      unknown. Until the message is complete, it is called again with more bytes. ``self.resume`` can keep intermediate
      results: it is None for a new message, and its offsets should be relative to the message's start. Raises Malformed
      if the bytes are not a message.
    - ``start_of(data, place)``: returns the first offset from ``place`` on at which a message may begin, or -1. It is
      called after a hole, and if the capture begins in mid-stream.
    - ``take(raw, first, mark)``: handles a complete message. It returns the number of following bytes to skip because
      they are not a message (the content of a snapshot). Raises Malformed if the message is not understood: it is then
      counted, and decoding continues with the next message.

    ``max_message`` is the maximum size of a message, by default 64 MiB. ``peer`` is the tap of the other direction.
    """

    max_message = 64 << 20
    peer: Any
    _is_nested = False  # whether it reads the content of another tap's frames

    def __init__(self, out: Output, channel: Channel, *, joined: bool) -> None:
        self.out = out
        self.channel = channel
        self.peer = self  # the caller replaces it by the tap of the other direction
        self.joining = joined  # whether the start of the next message has to be searched for
        self.resume: object = None  # the progress of ``end_of`` in an unfinished message
        self._held = bytearray()  # that message's bytes
        self._first_packet = 0  # the packet in which it began
        self._bytes_to_skip = 0  # of a snapshot's content, for example

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the offset at which the message at ``place`` ends, or ``MORE`` (see ``FramedTap``)."""
        raise NotImplementedError

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the first offset at or after ``place`` at which a message may begin, or -1."""
        raise NotImplementedError

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """Handle a complete message, and return how many of the following bytes to skip (see ``FramedTap``)."""
        raise NotImplementedError

    def message(self, kind: str, term: int, first: int, mark: int, raw: bytes) -> RaftMessage:
        """Return a message of this channel with its kind, term and position. All other fields are empty."""
        return RaftMessage(
            time_ns=self.out.now_ns,
            kind=kind,
            source=self.channel.source,
            target=self.channel.target,
            term=term,
            log_term=0,
            index=0,
            commit=0,
            entries=(),
            reject=False,
            reject_hint=0,
            context=b"",
            channel=self.channel,
            first_packet=first,
            last_packet=mark,
            size=len(raw),
            raw=raw,
        )

    def lost(self) -> None:
        """Discard what was remembered of earlier messages, because bytes were lost."""

    def data(self, payload: bytes, mark: int) -> None:
        """Split the next bytes of the stream into messages, and ``take`` each. ``mark`` is their packet's number."""
        if self._bytes_to_skip:
            skipped = min(self._bytes_to_skip, len(payload))
            self._bytes_to_skip -= skipped
            payload = payload[skipped:]
            if not payload:
                return

        # Continue an unfinished message of earlier packets.
        first_packet = mark
        buffer: bytes | bytearray = payload
        if self._held:
            self._held += payload
            self.out.buffers.used += len(payload)
            buffer = self._held
            first_packet = self._first_packet

        offset = 0
        while offset < len(buffer):
            # After a gap, skip to an offset at which a message may begin.
            if self.joining and self.resume is None:
                start = self.start_of(buffer, offset)
                if start < 0:
                    self.out.taps.skipped += len(buffer) - offset
                    offset = len(buffer)
                    break
                self.out.taps.skipped += start - offset
                offset = start

            try:
                stop = self.end_of(buffer, offset)
            except Malformed as error:
                self._resynchronise(len(buffer) - offset, error)
                offset = len(buffer)
                break
            if stop == MORE or stop > len(buffer):
                break

            raw = bytes(buffer[offset:stop])
            self.resume = None
            try:
                trailing_bytes = self.take(raw, first_packet, mark)
                self.joining = False
            except Malformed as error:
                if self.joining:  # the guessed start may have been wrong
                    self.out.taps.skipped += len(raw)
                else:
                    self.out.taps.not_understood(len(raw), error)
                trailing_bytes = 0

            if self.out.taps.on_frame is not None and not self._is_nested:
                self.out.taps.on_frame(len(buffer) - stop)
            offset = stop
            first_packet = mark
            if trailing_bytes:  # data after the message, which may extend into later packets
                self._bytes_to_skip = max(0, trailing_bytes - (len(buffer) - offset))
                offset = min(len(buffer), offset + trailing_bytes)
        self._buffer_rest(buffer, offset, first_packet)

    def hole(self, size: int) -> None:
        """Handle ``size`` missing bytes. Unless they were to be skipped anyway, search for the next message."""
        if self._bytes_to_skip >= size:
            self._bytes_to_skip -= size
            return
        self.out.taps.skipped += len(self._held)
        self._clear_buffer()
        self._bytes_to_skip = 0
        self.joining = True
        self.lost()

    def end(self) -> None:
        self._clear_buffer()

    def _resynchronise(self, size: int, error: Malformed | None = None) -> None:
        """Count ``size`` bytes as not decoded, and search for the start of the next message."""
        if self.joining:
            self.out.taps.skipped += size
        elif error is not None:
            self.out.taps.not_understood(size, error)
        else:
            self.out.taps.unparsed += size
        self.joining = True
        self.resume = None
        self.lost()

    def _buffer_rest(self, buffer: bytes | bytearray, offset: int, first: int) -> None:
        """Keep the unfinished message at ``offset``, which began in the packet ``first``, if the budget allows it."""
        rest = len(buffer) - offset
        if buffer is self._held:
            del self._held[:offset]
            self.out.buffers.used -= offset
        elif rest:
            self._held += buffer[offset:]
            self.out.buffers.used += rest
        self._first_packet = first

        if rest > self.max_message or self.out.buffers.used > self.out.buffers.limit:
            size = len(self._held)
            self._clear_buffer()
            self._resynchronise(size)

    def _clear_buffer(self) -> None:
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
        """Create and link the taps of both directions. ``joined`` means that the connection's start was not seen."""
        client_tap = make(client, True, joined)
        server_tap = make(server, False, joined)
        client_tap.peer = server_tap
        server_tap.peer = client_tap
        if not joined:
            address = f"{server.source}:{server.source_port}"
            server_tap.channel.source = client_tap.channel.target = out.directory.party(address)
            listens(server_tap, address)
        return client_tap, server_tap

    return pair
