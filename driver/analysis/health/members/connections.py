"""Lists the TCP connections of a capture."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.columns.headers import HeaderReader, Headers, TcpEndpoint
from raftmon.driver.analysis.health.columns.series import Column
from raftmon.driver.analysis.health.columns.tcp import find_first_times
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN


class PeerConnection(NamedTuple):
    """A TCP connection. The flow of its server is ``client_flow ^ 1``."""

    client: TcpEndpoint
    server: TcpEndpoint
    client_flow: int
    start_s: float
    end_s: float  # of its last packet
    asked: int  # the client's segments with data
    served: int  # the server's
    is_port_check: bool  # the client opened it, and closed it without a byte, as ``nc -z`` does


def list_connections(reader: HeaderReader, headers: Headers, flow: Column) -> list[PeerConnection]:
    """Return the connections. Without a handshake, the server is the end with more connections or the lower port."""
    first = np.unique(flow // 2, return_index=True)[1]
    sources = headers.source[first].tolist()
    targets = headers.target[first].tolist()
    uses = Counter(sources + targets)
    endpoints = {code: reader.to_endpoint(code) for code in uses}

    dialling = set(flow[headers.flags & (SYN | ACK) == SYN].tolist())
    acknowledging = set(flow[headers.flags & ACK != 0].tolist())
    closed_s = find_first_times(headers, flow, headers.flags & (FIN | RST) != 0)
    segments = np.bincount(flow[headers.size > 0], minlength=len(closed_s)).tolist()
    ends_s = np.full(len(closed_s), -np.inf)
    np.maximum.at(ends_s, flow // 2, headers.time_s)

    connections = []
    starts_s = headers.time_s[first].tolist()
    for source, target, number, start_s in zip(sources, targets, flow[first].tolist(), starts_s, strict=True):
        forward = (number in dialling, uses[target], endpoints[source].port)
        backward = (number ^ 1 in dialling, uses[source], endpoints[target].port)
        client, server, client_flow = source, target, number
        if forward <= backward:
            client, server, client_flow = target, source, number ^ 1

        asked, served = segments[client_flow], segments[client_flow ^ 1]
        was_opened = client_flow in dialling and client_flow in acknowledging
        has_hung_up = bool(closed_s[client_flow] < closed_s[client_flow ^ 1])
        connections.append(
            PeerConnection(
                client=endpoints[client],
                server=endpoints[server],
                client_flow=client_flow,
                start_s=start_s,
                end_s=float(ends_s[number // 2]),
                asked=asked,
                served=served,
                is_port_check=was_opened and has_hung_up and not asked,
            )
        )
    return connections
