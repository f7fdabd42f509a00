"""Makes the final check of a healed cluster under the oracle of progress, which may prove a cause of its failure."""

from __future__ import annotations

import time
from collections.abc import Callable

from raftmon.driver.run.final_check import FinalChecker
from raftmon.driver.testing.progress.period import FailedWrite
from raftmon.driver.testing.progress.replication import Reign, find_reign
from raftmon.driver.testing.progress.watch import NoProgress, ProgressWatch
from raftmon.driver.testing.steering.clients import is_connection_failure
from raftmon.driver.testing.steering.network import SteeredNetwork
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.waiting import until

_POLL_S = 0.05
_REQUEST_S = 3.0
_RETRY_S = 0.2
_LAST_CHANCE_S = 5.0


class Recovery:
    """The way of a steered cluster from a heal to a leader whose write all of the watched nodes have.

    ``require_alive`` raises if a node has ended by itself.
    """

    def __init__(self, raft: SteeredNetwork, watch: ProgressWatch, require_alive: Callable[[], None]) -> None:
        self._raft = raft
        self._watch = watch
        self._require_alive = require_alive
        self._missing = ""
        self._checkers: dict[int, FinalChecker] = {}  # by term, because each leader must commit a write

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
                self._record_final_check()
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

        if reign.term not in self._checkers:
            # A write may repair a follower that the leader has forgotten. Only a leader without an own entry needs one.
            if self._raft.variant.empty_first and not self._has_reached_all(reign):
                return None
            self._checkers[reign.term] = self._create_checker()

        checker = self._checkers[reign.term]
        if not checker.advance(first_writer=reign.leader):
            if error := checker.conclude().write_error:
                self._missing = f"{reign.leader} acknowledged no write ({error})"
            elif self._has_reached_all(reign):
                self._missing = f"{', '.join(checker.list_late())} did not serve"
            time.sleep(_RETRY_S)
            return None

        self._raft.catch_up()
        latest = self._find_reign()
        return latest if latest is not None and latest.term == reign.term and self._has_reached_all(latest) else None

    def _create_checker(self) -> FinalChecker:
        def note_failed_write(node: str, time_ns: int, error: Exception) -> None:
            if not is_connection_failure(error):
                self._watch.add_failed_write(FailedWrite(node, time_ns, str(error)))

        inner = self._raft.cluster.inner
        return FinalChecker(inner, _REQUEST_S, repeats_write=False, on_failed_write=note_failed_write)

    def _record_final_check(self) -> None:
        """Record what is still missing after the whole wait, for the verdict on the run."""
        checker = self._create_checker()
        until(checker.advance, _LAST_CHANCE_S, _RETRY_S)
        self._raft.cluster.run.note_final_check(checker.conclude(self._watch.period.began_ns))

    def _find_reign(self) -> Reign | None:
        return find_reign(self._raft.peek("message"), self._watch.period)

    def _has_reached_all(self, reign: Reign) -> bool:
        lagging = reign.list_lagging(reign.last_index)
        self._missing = f"{', '.join(lagging)} did not acknowledge entry {reign.last_index} to {reign.leader}"
        return not lagging
