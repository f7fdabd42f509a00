"""Remembers which host opened each connection, and when, for the conditions on diallers and ages."""

from __future__ import annotations

from collections.abc import Collection

from raftmon.monitor.packets.view import ACK, SYN, TCP, PacketView

_MAX_CONNECTIONS = 4096
_SYN_RETRY_NS = 10_000_000_000
_FIRST_EPHEMERAL = 32768  # Linux's net.ipv4.ip_local_port_range begins here


class ConnectionTable:
    """The data on connections that conditions can query.

    The side that sent the SYN opened the connection, the side that sent the SYN+ACK did not. If the connection is
    older, the side with a port in ``listening`` was dialled. If that does not decide it, the side whose port is below
    Linux's ephemeral range was dialled, provided that the other's port is inside the range. At most 4096 connections
    are kept; the oldest is removed first.

    If the table is told of all SYNs from ``watched_since_ns`` on, a TCP connection without one counts from that time.
    Other connections count from their first packet.
    """

    def __init__(self, listening: Collection[int] = ()) -> None:
        self.watched_since_ns: int | None = None
        self._listening = frozenset(listening)
        self._seen: dict[bytes, tuple[str | None, int]] = {}
        self._newest: tuple[PacketView | None, tuple[str | None, int] | None] = None, None

    def observe(self, view: PacketView) -> tuple[str | None, int] | None:
        """Register a packet. Return who opened its connection, and when that was first seen. None without ports."""
        if view is not self._newest[0]:  # several rules can query the same packet
            self._newest = view, None if view.source_port is None else self._look_up(view)
        return self._newest[1]

    def _look_up(self, view: PacketView) -> tuple[str | None, int]:
        """Return the opener of a packet's connection and when it was first seen. Adds a new connection to the table."""
        key = view.flow
        entry = self._seen.get(key)
        if entry is None or (view.flags or 0) & SYN:
            dialler = self._infer_dialler(view)
            if entry is not None:
                # A repeated SYN does not make the connection younger. A new one on the same ports starts a new
                # connection.
                known_dialler, first_seen_ns = entry
                is_assumed = first_seen_ns == self.watched_since_ns
                if known_dialler == dialler and not is_assumed and view.now_ns - first_seen_ns < _SYN_RETRY_NS:
                    return entry
                del self._seen[key]
            elif len(self._seen) >= _MAX_CONNECTIONS:
                del self._seen[next(iter(self._seen))]
            entry = self._seen[key] = (dialler, self._estimate_opening_ns(view))
        return entry

    def _estimate_opening_ns(self, first: PacketView) -> int:
        """Return when a connection was opened, given its first packet here."""
        is_older = first.protocol == TCP and not first.syn
        return self.watched_since_ns if is_older and self.watched_since_ns is not None else first.now_ns

    def _infer_dialler(self, view: PacketView) -> str | None:
        """Return the host that opened a packet's connection, by the handshake or by the ports. None if unclear."""
        flags = view.flags or 0
        if flags & SYN:
            return view.target if flags & ACK else view.source

        source_port = view.source_port or 0
        target_port = view.target_port or 0
        source_listens = source_port in self._listening
        target_listens = target_port in self._listening
        if source_listens == target_listens:  # the known ports do not decide it
            source_listens = source_port < _FIRST_EPHEMERAL
            target_listens = target_port < _FIRST_EPHEMERAL

        if source_listens == target_listens:
            return None
        return view.target if source_listens else view.source

    def dialler(self, view: PacketView) -> str | None:
        """Return the name of the host that opened the packet's connection, or None if it is unknown."""
        entry = self.observe(view)
        return entry[0] if entry is not None else None

    def age_ns(self, view: PacketView) -> int | None:
        """Return the time since the connection was opened. None for packets without ports.

        Without its SYN, that counts from the monitor's start, and for UDP from the first packet that was observed.
        """
        entry = self.observe(view)
        return view.now_ns - entry[1] if entry is not None else None
