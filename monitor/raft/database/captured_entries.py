"""Finds the whole entries of recorded messages in the capture from which they were decoded."""

from __future__ import annotations

import sqlite3
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.message import Entry, RaftMessage

_MAX_PACKETS = 256  # whose entries are kept
_PLACE = """
    SELECT last_packet, (
        SELECT COUNT(*) FROM messages WHERE entries > 0 AND id < m.id AND id > COALESCE(
            (SELECT id FROM messages WHERE id < m.id AND last_packet != m.last_packet ORDER BY id DESC LIMIT 1), 0
        )
    ) FROM messages m WHERE id = ?
"""
"""A message's last packet, and how many messages with entries have ended in that packet before it."""


class CapturedEntries:
    """Decodes a capture no further than it is asked, so the capture and its database may still grow.

    Ask for messages in the order of their ids. For a much earlier one, it has to begin again.
    """

    def __init__(self, database: sqlite3.Connection, capture: Path | None, codecs: Sequence[Codec]) -> None:
        self._database = database
        self._capture = capture
        self._codecs = codecs
        self._rewind()

    def _rewind(self) -> None:
        self._steps = iter(()) if self._capture is None else _decode(self._capture, self._codecs)
        self._entries: OrderedDict[int, list[tuple[Entry, ...]]] = OrderedDict()  # of messages, by their last packet
        self._decoded_packet = 0
        self._decoded_messages = 0
        self._last_asked = 0

    def find_entries(self, message: int) -> tuple[Entry, ...]:
        """Return the entries of the message with this id, which must have some. Empty if the capture lacks it."""
        packet, ordinal = map(int, self._database.execute(_PLACE, (message,)).fetchone())
        if message < self._last_asked and packet not in self._entries:
            self._rewind()
        self._last_asked = message

        while len(self._entries.get(packet, ())) <= ordinal:
            # Behind a gap in its stream, a message is decoded long after its last packet. But ids count in this order.
            is_past = self._decoded_packet >= packet and self._decoded_messages >= message
            if is_past or not self._advance():
                return ()
        return self._entries[packet][ordinal]

    def _advance(self) -> bool:
        """Decode the next packet. Return False at the end of the capture."""
        step = next(self._steps, None)
        if step is None:
            return False
        while len(self._entries) > _MAX_PACKETS:
            self._entries.popitem(last=False)
        self._decoded_packet, messages = step
        self._decoded_messages += len(messages)
        for message in messages:
            if message.entries:
                self._entries.setdefault(message.last_packet, []).append(message.entries)
        return True


def _decode(capture: Path, codecs: Sequence[Codec]) -> Iterator[tuple[int, Sequence[RaftMessage]]]:
    """Yield the number of each packet, and the messages that it completes."""
    from raftmon.monitor.raft.decoder import Decoder

    decoder = Decoder(codecs=codecs, forgiving=True)
    number = 0
    for packet in read_capture(capture):
        number = packet.number
        yield number, decoder.add_captured(packet)
    yield number, decoder.finish()
