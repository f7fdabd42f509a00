"""One connection between a client and a server, as a sequence of messages. Each protocol is a subclass.

A subclass cuts the bytes into messages (``message``), and pairs requests with responses (``take``). An operation begins
when the last byte of its request was captured, and ends with the first byte of its response. Its effect lies between
these times wherever the capture was made.
"""

from __future__ import annotations

import functools
import struct
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, ClassVar, Protocol

from raftmon.driver.tools.captures.effects import ALL_KEYS, FAIL, OK, UNKNOWN_IMPACTS, BroadEffect, Effect, Impact
from raftmon.driver.tools.captures.operations import Observed
from raftmon.monitor.packets.tcp_table import ByteBudget, Flow
from raftmon.monitor.raft.codecs.base import TapCounters
from raftmon.monitor.raft.codecs.protobuf import Malformed

CLIENT = 0
SERVER = 1
_MAX_MESSAGE_BYTES = 1 << 29
_SIZE_BYTES = 4
_UNREADABLE = (Malformed, ValueError, IndexError, KeyError, TypeError, AttributeError, RecursionError, struct.error)
ANY_EFFECT = BroadEffect(Impact.UNKNOWN, ALL_KEYS, all_spaces=True)


class NotUnderstood(ValueError):
    """Raised for a command, an option or a response that a reader does not know."""


class Incomplete(Exception):
    """Raised if a message needs more bytes. ``size`` is its length, or 0 if that is unknown."""

    def __init__(self, size: int = 0) -> None:
        super().__init__()
        self.size = size


Receiver = Callable[[bytes, Any], None]
"""Takes the next bytes of one side, and the packet that contained them (``Mark``)."""


class CaptureContext(Protocol):
    """The state that all conversations of a capture share. ``CapturedTraffic`` implements it."""

    observed: Observed
    taps: TapCounters
    buffers: ByteBudget
    counts: Counter[str]
    shared: dict[str, Any]
    servers: dict[str, set[str]]

    def time_ns(self, mark: Any) -> int:
        """Return when the packet was captured."""

    def acknowledges(self, response: Any, request: Any) -> bool:
        """Whether the packet ``response`` acknowledges all of the packet ``request``."""


class ClientConversation:
    """Base class of all protocols. ``name`` is that of the system."""

    name: ClassVar[str]
    is_certain: ClassVar[bool] = True
    """Whether ``recognises`` proves the system. If not, the subclass calls ``confirm``."""

    def __init__(self, capture: CaptureContext, client: Flow, server: Flow, *, joined: bool) -> None:
        """With ``joined``, the connection began before the capture."""
        self.capture = capture
        self.observed = capture.observed
        self.server = address(server)
        self.address = address(client)
        self.clients: dict[str, int] = {}  # this client's number in each database that it has used
        self.use_space("")

        # The incomplete message of each side, indexed by CLIENT or SERVER.
        self._buffers = (bytearray(), bytearray())
        self._needed_bytes = [0, 0]
        self._first_packet: list[Any] = [None, None]
        self._out_of_sync = [joined, joined]

        self._is_confirmed = False
        if self.is_certain:
            self.confirm()

    def confirm(self) -> None:
        """Count the connection and its server as this system's."""
        if not self._is_confirmed:
            self._is_confirmed = True
            self.capture.counts[f"{self.name} connections"] += 1
            self.capture.servers.setdefault(self.name, set()).add(self.server)

    def use_space(self, space: str) -> None:
        """Record further operations in another database, datacenter or account (see ``DataSet``)."""
        if space not in self.clients:
            self.clients[space] = self.observed.client(self.address, self.server, self.name, space)
        self.client = self.clients[space]

    def record(self, name: str, effects: Iterable[Effect], call_ns: int, end_ns: int, outcome: int = OK) -> None:
        """Record the effects of the request ``name``.

        If ``effects`` is a generator that fails, none of its effects counts. The request may then have changed any key.
        """
        try:
            effects = list(effects)
        except _UNREADABLE:
            effects = [ANY_EFFECT]

        is_unknown = False
        for effect in effects:
            if isinstance(effect, BroadEffect):
                is_unknown |= effect.impact in UNKNOWN_IMPACTS
                self.observed.add_broad(self.client, effect, call_ns, end_ns, outcome).request = name
            else:
                self.observed.add(self.client, effect, call_ns, end_ns, outcome)
        if is_unknown and outcome != FAIL:
            self.observed.count_unknown(name)

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """Whether a client of this protocol sent ``payload``, as its first data if ``from_start``."""
        raise NotImplementedError

    def resumes(self, side: int, payload: bytes) -> bool:
        """Whether a message begins with this packet, after bytes were lost."""
        raise NotImplementedError

    def message(self, side: int, data: bytes, offset: int) -> tuple[Any, int]:
        """Return the message at ``offset``, and the offset after it. Raises Incomplete, or Malformed if invalid."""
        raise NotImplementedError

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        """Process a message. Its bytes were in the packets ``first`` to ``last``."""
        raise NotImplementedError

    def lose(self) -> None:
        """Handle a gap: messages of either side may be missing."""

    def close(self) -> None:
        """Handle the end of the connection."""

    def receiver(self, side: int) -> Receiver:
        """Return the function that takes the bytes of one side. By default, it is ``data``."""
        return functools.partial(self.data, side)

    def data(self, side: int, payload: bytes, mark: Any) -> None:
        """Parse the next bytes of one side into messages, and buffer an incomplete one. ``mark`` is their packet."""
        # After a gap, skip packets until one begins with a message.
        if self._out_of_sync[side]:
            if not self.resumes(side, payload):
                return
            self._out_of_sync[side] = False

        buffer = self._buffers[side]
        if buffer:
            buffer += payload
            if len(buffer) < self._needed_bytes[side]:
                return
            payload = bytes(buffer)
            buffer.clear()
        else:
            self._first_packet[side] = mark

        offset = 0
        size = len(payload)
        self._needed_bytes[side] = 0
        try:
            while offset < size:
                message, offset = self.message(side, payload, offset)
                self.take(side, message, self._first_packet[side], mark)
                self._first_packet[side] = mark
        except Incomplete as incomplete:
            if incomplete.size > _MAX_MESSAGE_BYTES:
                self.hole(side)
                return
            self._needed_bytes[side] = incomplete.size
            buffer += payload[offset:]
        except _UNREADABLE as error:
            self.capture.taps.not_understood(size - offset, error)
            self.hole(side)

    def hole(self, side: int) -> None:
        """Continue after missing bytes, at the next packet that begins with a message."""
        self.capture.counts["gaps"] += 1
        self._buffers[side].clear()
        self._out_of_sync[side] = True
        self.lose()

    def unanswered(self) -> None:
        """Count a request whose response is not in the capture."""
        self.capture.counts["requests without a response"] += 1


class SizedConversation(ClientConversation):
    """Base class of protocols whose messages follow their size, which has 4 bytes."""

    max_message: ClassVar[int]

    def message(self, side: int, data: bytes, offset: int) -> tuple[Any, int]:
        """Return the size-prefixed message at ``offset``, and the offset after it."""
        start = offset + _SIZE_BYTES
        size = int.from_bytes(data[offset:start], "big")
        if len(data) < start:
            raise Incomplete
        if not 4 <= size <= self.max_message:
            raise Malformed("no size of a message")
        if start + size > len(data):
            raise Incomplete(_SIZE_BYTES + size)
        return data[start : start + size], start + size


class TappedConversation(ClientConversation):
    """Base class of protocols that the monitor's taps parse, one for each side."""

    _taps: tuple[Any, ...]

    def receiver(self, side: int) -> Receiver:
        data: Receiver = self._taps[side].data
        return data

    def data(self, side: int, payload: bytes, mark: Any) -> None:
        self._taps[side].data(payload, mark)

    def hole(self, side: int) -> None:
        self._taps[side].hole(0)


def address(flow: Flow) -> str:
    """Return the address of a flow's sender as ``HOST:PORT``."""
    host = f"[{flow.source}]" if ":" in flow.source else flow.source
    return f"{host}:{flow.source_port}"
