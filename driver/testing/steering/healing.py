"""Waits under the oracle of progress until a healed cluster has a leader and equal logs."""

from __future__ import annotations

import time
from collections.abc import Callable

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.testing.steering.clients import NodeClient, is_connection_failure
from raftmon.driver.testing.steering.network import SteeredNetwork
from raftmon.driver.testing.steering.progress.period import FailedWrite
from raftmon.driver.testing.steering.progress.replication import Reign, find_reign
from raftmon.driver.testing.steering.progress.watch import NoProgress, ProgressWatch
from raftmon.setup.util.numeric_order import sort_numerically

_POLL_S = 0.05
_WRITE_S = 3.0
_RETRY_S = 0.2


class Recovery:
    """The way of a steered cluster from a heal to a leader whose write all of the watched nodes have.

    ``require_alive`` raises if a node has ended by itself. ``new_key`` returns a key that was never written.
    """

    def __init__(
        self, raft: SteeredNetwork, watch: ProgressWatch, require_alive: Callable[[], None], new_key: Callable[[], str]
    ) -> None:
        self._raft = raft
        self._watch = watch
        self._require_alive = require_alive
        self._new_key = new_key
        self._missing = ""
        self._written: tuple[int, int] | None = None  # the term and the index of an acknowledged write

    def await_end(self) -> Reign:
        """Return the reign of that leader. Raises Stuck, or NoProgress after the watch's patience."""
        group = self._raft.group
        began_s = time.monotonic()
        while (reign := self._advance()) is None:
            self._require_alive()
            self._watch.poll(group)
            waited_s = time.monotonic() - began_s
            if waited_s > self._watch.patience_s:
                self._watch.check(group)
                receiving = "".join(
                    f", {node} is still receiving a snapshot" for node in sort_numerically(self._watch.receiving)
                )
                raise NoProgress(f"{self._missing} within {waited_s:.0f} s{receiving}")
            time.sleep(_POLL_S)

        self._watch.check(group)  # progress that came only after a node's repeated lapses does not count
        return reign

    def _advance(self) -> Reign | None:
        """Take the next step. Return the leader's reign if none is left."""
        reign = self._find_reign()
        if reign is None:
            self._missing = f"none of {', '.join(sort_numerically(self._watch.period.nodes))} became the leader"
            return None

        if self._written is not None and self._written[0] == reign.term:
            return reign if self._has_reached_all(reign, self._written[1]) else None

        # A write may repair a follower that the leader has forgotten. Only a leader without an own entry needs one.
        if not self._raft.variant.empty_first or self._has_reached_all(reign, reign.last_index):
            self._write(reign)
        return None

    def _find_reign(self) -> Reign | None:
        return find_reign(self._raft.peek("term >= 0"), self._watch.period)

    def _has_reached_all(self, reign: Reign, index: int) -> bool:
        lagging = reign.list_lagging(index)
        self._missing = f"{', '.join(lagging)} did not acknowledge entry {index} to {reign.leader}"
        return not lagging

    def _write(self, reign: Reign) -> None:
        raft = self._raft
        began_ns = raft.now()
        try:
            NodeClient(raft.cluster, reign.leader, _WRITE_S).write(self._new_key(), 0)
        except (Definite, Indefinite) as error:
            self._missing = f"{reign.leader} acknowledged no write ({error})"
            if not is_connection_failure(error):
                self._watch.add_failed_write(FailedWrite(reign.leader, began_ns, str(error)))
            time.sleep(_RETRY_S)
            return

        raft.catch_up()
        if (current := self._find_reign()) is not None:
            self._written = (current.term, current.last_index)
