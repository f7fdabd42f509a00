"""What all clients of etcd on ``grpcio`` share: channels that never retry, and the parts of requests."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable, Iterator
from typing import Any

import grpc
from etcd3.etcdrpc import rpc_pb2

from raftmon.adapters.tls_identity import NODE_NAME, TlsIdentity

# gRPC's fork handlers would delay a process that starts others. Nothing here forks without exec.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

CONNECT_S = 0.5
CHANNEL_OPTIONS = (
    ("grpc.enable_retries", 0),  # no retry policy, and none of gRPC's "transparent" retries
    ("grpc.use_local_subchannel_pool", 1),  # a new client gets a new TCP connection instead of sharing an old one
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", round(CONNECT_S * 1000)),  # also the time limit for one attempt to connect
    ("grpc.max_reconnect_backoff_ms", 500),  # reconnects within a second after a node's restart
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
)


def open_channel(target: str, tls: TlsIdentity | None, *more_options: tuple[str, Any]) -> grpc.Channel:
    """Return a channel to ``address:port``, with mutual TLS if there is an identity."""
    options = list(dict([*CHANNEL_OPTIONS, *more_options]).items())  # of two equal names, gRPC would take the first
    if tls is None:
        return grpc.insecure_channel(target, options=options)

    credentials = grpc.ssl_channel_credentials(
        root_certificates=tls.authority.read_bytes(),
        private_key=tls.key.read_bytes(),
        certificate_chain=tls.certificate.read_bytes(),
    )
    return grpc.secure_channel(target, credentials, options=[*options, ("grpc.ssl_target_name_override", NODE_NAME)])


def connect_channel(target: str, tls: TlsIdentity | None, limit_s: float) -> grpc.Channel:
    """Return a channel once its first attempt to connect has ended. Each attempt may take ``limit_s``."""
    channel = open_channel(target, tls, ("grpc.min_reconnect_backoff_ms", round(limit_s * 1000)))
    has_ended = threading.Event()

    def note_state(state: grpc.ChannelConnectivity) -> None:
        if state in (grpc.ChannelConnectivity.READY, grpc.ChannelConnectivity.TRANSIENT_FAILURE):
            has_ended.set()

    channel.subscribe(note_state, try_to_connect=True)
    has_ended.wait(limit_s)
    channel.unsubscribe(note_state)
    return channel


def range_end(prefix: bytes) -> bytes:
    """Return the first key after all keys with ``prefix``. One zero byte means the end of the store."""
    # Increment the last byte that can be incremented: b"ab" gives b"ac".
    for index in range(len(prefix) - 1, -1, -1):
        if prefix[index] < 0xFF:
            return prefix[:index] + bytes([prefix[index] + 1])
    return b"\0"


def watch_requests(
    creates: Iterable[Any], over: threading.Event, progress_s: float | None = None, *, at_once: bool = False
) -> Iterator[Any]:
    """Yield the client's half of a watch stream: a request for each of ``creates``, then requests for progress.

    Progress is requested immediately with ``at_once``, and every ``progress_s`` (None: never). The generator keeps the
    stream open until ``over`` is set.
    """
    progress = rpc_pb2.WatchRequest(progress_request=rpc_pb2.WatchProgressRequest())
    for create in creates:
        yield rpc_pb2.WatchRequest(create_request=create)
    if at_once:
        yield progress
    while not over.wait(progress_s):
        yield progress
