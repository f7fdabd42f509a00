"""Finds large messages that are still on their way although every process sleeps.

TCP paces such a message by the kernel's timers, and the monitor's report of it does not fit into one buffer.
"""

from __future__ import annotations

import time

import psutil

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.setup.network.host_power import read_send_queues

_USUAL_PACKET_BYTES = 150  # the mean of small messages and their acknowledgements
_MIN_BYTES = 1500  # TCP sends two full segments at once, however slow it is
_STALL_S = 2.0  # bytes for a dead host stay in their queue
_POLL_S = 0.01


class LargeTransfers:
    """Looks at the sockets only after a burst of large packets, because that takes longer than an ordinary step."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._traffic = psutil.net_io_counters(nowrap=False)
        self._progress_s = time.monotonic()
        self._has_seen_burst = False
        self._senders: set[int] = set()  # the inodes of sockets

    def may_be_unfinished(self) -> bool:
        """Whether the step must settle once more, and then ask again. Call it when all processes are idle."""
        assert self._cluster.monitor is not None
        if self._has_new_burst():
            self._has_seen_burst = True
        elif not self._has_seen_burst:
            return False
        elif not self._cluster.monitor.continue_reports():
            self._has_seen_burst = self._is_any_sending()
        return True

    def _has_new_burst(self) -> bool:
        """Whether large packets have passed the router, or left it, since the last call."""
        before = self._traffic
        self._traffic = now = psutil.net_io_counters(nowrap=False)
        assert before is not None  # the router has interfaces
        assert now is not None
        if now != before:
            self._progress_s = time.monotonic()
        received = now.bytes_recv - before.bytes_recv - _USUAL_PACKET_BYTES * (now.packets_recv - before.packets_recv)
        sent = now.bytes_sent - before.bytes_sent - _USUAL_PACKET_BYTES * (now.packets_sent - before.packets_sent)
        return max(received, sent) >= _MIN_BYTES

    def _is_any_sending(self) -> bool:
        """Whether a socket has a long queue, or the rest of one."""
        is_stalled = bool(self._senders) and time.monotonic() - self._progress_s > _STALL_S
        hosts = [None, *(host.name for host in self._cluster.topology.hosts())]
        queues = {inode: size for host in hosts for inode, size in read_send_queues(host).items() if size}
        self._senders = {inode for inode, size in queues.items() if size >= _MIN_BYTES or inode in self._senders}
        if is_stalled:
            self._senders.clear()
        if self._senders:
            time.sleep(_POLL_S)
        return bool(self._senders)
