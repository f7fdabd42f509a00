"""Recognizes from a sample of packets whether nodes talk TLS, also on connections whose handshake was not seen."""

from __future__ import annotations

from collections import deque

from raftmon.monitor.packets.view import TCP, PacketView

ENCRYPTED = "the nodes use TLS, so raftmon cannot read their messages"
"""The reason for refusing everything that needs messages."""

_HEADER_BYTES = 5
_CONTENT_TYPES = range(20, 24)  # RFC 8446, section 5.1
_VERSIONS = (b"\x03\x01", b"\x03\x02", b"\x03\x03")

_SHORT_BYTES = 500
"""Longer segments are not sampled, because many of them begin in the middle of a record."""
_SAMPLE_SIZE = 200
_SMALLEST_SAMPLE = 10
_TLS_SHARE = 0.9


def begins_tls_record(payload: bytes) -> bool:
    """Whether the bytes begin with the header of a TLS record."""
    return len(payload) >= _HEADER_BYTES and payload[0] in _CONTENT_TYPES and payload[1:3] in _VERSIONS


class TlsShare:
    """The share of TLS records among the latest short TCP segments, such as heartbeats."""

    def __init__(self) -> None:
        self._is_record: deque[bool] = deque(maxlen=_SAMPLE_SIZE)
        self.dominates = False
        """Whether nearly all of the sample is TLS. Any thread may read it."""

    def sample(self, packet: bytes) -> None:
        """Add an IP packet to the sample."""
        view = PacketView(packet)
        if view.protocol != TCP or not 0 < view.payload_size <= _SHORT_BYTES:
            return

        self._is_record.append(begins_tls_record(view.payload))
        size = len(self._is_record)
        self.dominates = size >= _SMALLEST_SAMPLE and self._is_record.count(True) >= _TLS_SHARE * size
