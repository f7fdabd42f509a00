"""Search on nats-server."""

from __future__ import annotations

from raftmon.driver.testing.stepping.spliced_network import SplicedNetwork


class NatsNetwork(SplicedNetwork):
    """nats-server, whose leader sends a heartbeat every second. Without any for 4 to 9 s, a node starts an election."""

    naps_s = 0.0
    groups = "S-"  # those of streams; that of the cluster itself is left alone
