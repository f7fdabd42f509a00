"""The interface for writing a codec: ``from raftmon.codecs import Codec, RaftMessage`` (docs/reference/raft.md).

A codec reads the Raft messages of one protocol from the bytes of its connections. It uses one *tap* for each direction
of a connection: an object that receives the bytes and emits messages. Register your ``Codec`` in the entry point group
``raftmon.codecs``, or name it ``CODEC`` in a ``.py`` file and pass that file to ``--codec``.
"""

from __future__ import annotations

from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import MAX_SNIFFED, Codec, Output, PairTaps, TapCounters, UnitRewriter
from raftmon.monitor.raft.codecs.calls.http import HTTP_ROW
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap, Malformed
from raftmon.monitor.raft.codecs.framings import (
    CodecTap,
    JsonStreamTap,
    LengthPrefixedTap,
    MsgpackStreamTap,
    taps_of,
    unit_of,
)
from raftmon.monitor.raft.codecs.grpc_calls import GRPC_ROW, GrpcCalls, GrpcMessage, grpc_taps_of
from raftmon.monitor.raft.codecs.http import HttpCalls, Request, Response, http_taps_of
from raftmon.monitor.raft.codecs.net_rpc import NetRpcCall, NetRpcTap
from raftmon.monitor.raft.codecs.own_entries import with_entries
from raftmon.monitor.raft.message import KINDS, Channel, Entry, LoggedOperation, RaftMessage
from raftmon.monitor.raft.variant import Variant

__all__ = [
    "GRPC_ROW",
    "HTTP_ROW",
    "KINDS",
    "MAX_SNIFFED",
    "MORE",
    "Channel",
    "Codec",
    "CodecTap",
    "Consumer",
    "Entry",
    "Flow",
    "FramedTap",
    "GrpcCalls",
    "GrpcMessage",
    "HttpCalls",
    "JsonStreamTap",
    "LengthPrefixedTap",
    "LoggedOperation",
    "Malformed",
    "MsgpackStreamTap",
    "NetRpcCall",
    "NetRpcTap",
    "Output",
    "PairTaps",
    "RaftMessage",
    "Request",
    "Response",
    "TapCounters",
    "UnitRewriter",
    "Variant",
    "grpc_taps_of",
    "http_taps_of",
    "taps_of",
    "unit_of",
    "with_entries",
]
