"""Rules of the scenario kafka-late-commit: now and then a connection stands still once a client commits.

The client gives the request up, says the same on a new connection, is answered, and goes on; the old request arrives
later. A network may do that.
"""

from __future__ import annotations

from raftmon.rules import Action, Context, PacketView, delay

LATE = "a commit is late"
_END_TXN = b"\0\x1a\0"  # the request's number, and the upper half of its version
_FLEXIBLE = 3  # from that version on, tagged fields stand at the end
_STALL_NS = 3_000_000_000
_STALL_PROBABILITY = 0.3


class LateCommits:
    """Delays all that a connection sends for 3 s from such a request on."""

    match = "target port 9092"

    def configure(self, context: Context) -> None:
        """Called before the first packet."""
        self._random = context.random
        self._note = context.note
        self._stalled_until_ns: dict[object, int] = {}
        self._seen_commits: set[tuple[object, object]] = set()

    def packet(self, view: PacketView) -> Action | None:
        """Stall a connection at a randomly chosen commit. A retransmitted commit gets no second chance."""
        connection = view.connection
        if _is_commit(view.payload) and (connection, view.seq) not in self._seen_commits:
            self._seen_commits.add((connection, view.seq))
            if connection not in self._stalled_until_ns and self._random.random() < _STALL_PROBABILITY:
                self._stalled_until_ns[connection] = view.now_ns + _STALL_NS
                self._note(f"{view.source}->{view.target}: {LATE}")
        left_ns = self._stalled_until_ns.get(connection, 0) - view.now_ns
        return delay(left_ns / 1e6) if left_ns > 0 else None


def _is_commit(payload: bytes) -> bool:
    """Whether a packet is a whole request that ends a transaction, and commits it."""
    if payload[4:7] != _END_TXN:  # after four bytes of size
        return False
    version = payload[7]
    commit_flag = payload[-2] if version >= _FLEXIBLE else payload[-1]  # newer versions end with a count of tags
    return commit_flag == 1
