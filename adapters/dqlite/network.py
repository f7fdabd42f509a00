"""How ``raftmon search`` controls dqlite."""

from __future__ import annotations

from raftmon.driver.testing.stepping.spliced_network import SplicedNetwork


class DqliteNetwork(SplicedNetwork):
    """dqlite's timers cannot be set. A node starts an election after 1 to 2 s without a leader."""

    lasts_s = 0.8
