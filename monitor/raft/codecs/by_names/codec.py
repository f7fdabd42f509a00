"""The row of the codec ``raft``. The first bytes of each connection show its transport."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache, partial
from typing import Any

from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import MAX_SNIFFED, Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.by_names import transports
from raftmon.monitor.raft.codecs.by_names.reader import NamedReader
from raftmon.monitor.raft.codecs.call_editor import CallEditor
from raftmon.monitor.raft.codecs.calls.grpc import GrpcEditor
from raftmon.monitor.raft.codecs.calls.http import REQUEST_START, HttpEditor
from raftmon.monitor.raft.codecs.calls.json_stream import Habits, JsonEditor
from raftmon.monitor.raft.codecs.calls.net_rpc import NetRpcEditor
from raftmon.monitor.raft.codecs.framings import JsonStreamTap, LengthPrefixedTap, taps_of, unit_of
from raftmon.monitor.raft.codecs.grpc_calls import grpc_taps_of, list_streaming_methods
from raftmon.monitor.raft.codecs.http import http_taps_of
from raftmon.monitor.raft.variant import Variant
from raftmon.setup.plugins.raft_wire import NAME, WireSettings, parse_settings

_CLIENT = 0
_SERVER = 1
_BEGINNINGS = {
    transports.GRPC: re.compile(rb"PRI \* HT"),
    transports.NET_RPC: re.compile(rb"CONNECT |.{2,3}\x03\x01\x01\x07R", re.DOTALL),  # gob defines the type Request
    transports.HTTP: REQUEST_START,
    transports.JSON_LINES: re.compile(rb'\{\s*"'),
    transports.PREFIXED_JSON: re.compile(rb'\x00...\{\s*"', re.DOTALL),
}


def find_transport(start: bytes) -> str | None:
    """Return the transport of a connection whose opener begins with these bytes, or None. Eight bytes suffice."""
    return next((transport for transport, pattern in _BEGINNINGS.items() if pattern.match(start)), None)


@lru_cache(maxsize=16)
def named_codec(text: str, signatures: tuple[bytes, ...] = ()) -> Codec:
    """Return the codec for ``raft``, or for a result of ``raft_by_names``. Raises InputError for wrong settings.

    ``signatures`` are those of the built-in codecs (``Codec.signature``).
    """
    settings = parse_settings(text)
    grpc_taps_of(_configure(transports.NamedGrpc, descriptor=settings.descriptor))  # checks the descriptor
    return Codec(
        name=NAME,
        summary="any Raft, by the names of its fields: over gRPC, net/rpc, HTTP with JSON, or JSON lines",
        begins=partial(_begins, () if settings.codec else signatures),
        taps=partial(_create_taps, settings),
        why_not="its messages are cut out of their streams, not changed in place",
        # No channel is ``ordered``: servers handle calls concurrently, so their order on a connection proves nothing.
        variant=Variant(
            acks_match=True,
            heartbeats_commit=True,
            asks_voters=True,
            founding_term=0,
            restores_by_snapshot=True,  # the library may be hashicorp/raft
            sends_connected=(transports.RESULTS,),
        ),
        settings=text,
        group=settings.group,
        calls=lambda: partial(_choose_editor, Habits(), list_streaming_methods(settings.descriptor)),
    )


def _begins(signatures: tuple[bytes, ...], start: bytes, from_start: bool) -> bool:
    """Whether a connection has a known transport, and none of the libraries' ``signatures``."""
    if not from_start or find_transport(start) is None:
        return False
    return not any(re.search(signature, start) for signature in signatures)


def _choose_editor(habits: Habits, streaming_methods: Mapping[str, bool], start: bytes) -> CallEditor | None:
    """Return the editor for the transport that a connection's first bytes show, or None."""
    match find_transport(start):
        case transports.GRPC:
            return GrpcEditor(streaming_methods)
        case transports.NET_RPC:
            return NetRpcEditor()
        case transports.HTTP:
            return HttpEditor()
        case transports.JSON_LINES:
            return JsonEditor(unit_of(JsonStreamTap), habits)
        case transports.PREFIXED_JSON:
            return JsonEditor(unit_of(LengthPrefixedTap), habits)
    return None


def _configure(base: type, **attributes: object) -> Any:
    """Return a subclass of ``base`` with these class attributes."""
    return type(base.__name__, (base,), attributes)


def _create_taps(settings: WireSettings, output: Output) -> PairTaps:
    """Return the factory of each connection's two parsers. All transports of a capture share one ``NamedReader``."""
    configure = partial(_configure, reader=NamedReader(settings, output.taps.inferences, output.groups))
    by_transport = {
        transports.GRPC: grpc_taps_of(configure(transports.NamedGrpc, descriptor=settings.descriptor))(output),
        transports.NET_RPC: taps_of(configure(transports.NamedNetRpc))(output),
        transports.HTTP: http_taps_of(configure(transports.NamedHttp))(output),
        transports.JSON_LINES: taps_of(configure(transports.NamedLines))(output),
        transports.PREFIXED_JSON: taps_of(configure(transports.NamedPrefixed))(output),
    }

    def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
        connection = _Connection(output, by_transport, client, server)
        return _Side(connection, _CLIENT), _Side(connection, _SERVER)

    return pair


class _Connection:
    """Keeps the first bytes of a connection until they show its transport. Side 0 is the opener."""

    def __init__(self, output: Output, by_transport: dict[str, PairTaps], client: Flow, server: Flow) -> None:
        self.taps: tuple[Consumer, ...] = ()  # the parser of each side, once the transport is known
        self._output = output
        self._by_transport = by_transport
        self._flows = (client, server)
        self._early: list[tuple[int, bytes, int]] = []  # (side, payload, packet number) until then
        self._size = 0

    def begin(self, side: int, payload: bytes, mark: int) -> None:
        """Keep early bytes.

        Once the client's show the transport, create its parsers and pass them all that was kept.
        """
        if self._size > MAX_SNIFFED:
            self._output.taps.foreign += len(payload)
            return

        self._size += len(payload)
        self._early.append((side, payload, mark))
        client_bytes = b"".join(data for sender, data, _ in self._early if sender == _CLIENT)
        transport = find_transport(client_bytes)
        if transport is not None:
            self.taps = self._by_transport[transport](*self._flows, joined=False)
            for sender, data, packet in self._early:
                self.taps[sender].data(data, packet)
            self._early.clear()


class _Side:
    def __init__(self, connection: _Connection, side: int) -> None:
        self._connection = connection
        self._side = side

    def data(self, payload: bytes, mark: int) -> None:
        if self._connection.taps:
            self._connection.taps[self._side].data(payload, mark)
        else:
            self._connection.begin(self._side, payload, mark)

    def hole(self, size: int) -> None:
        if self._connection.taps:
            self._connection.taps[self._side].hole(size)

    def end(self) -> None:
        if self._connection.taps:
            self._connection.taps[self._side].end()
