"""The final check: collects, after the last heal, the evidence that every voter works.

The obvious check asks each node whether it is ready. But a follower whose Raft thread has died still redirects its
clients, and a cluster that refuses all writes still answers reads. So a new write must be committed, and each voter
must serve, return that write to a read, and show that it has the write *itself*: in its own store, by its own
acknowledgement on the wire, or by its hash.

Which of these a system offers differs, even between its versions and settings. So a kind of evidence is required only
once some node has given it. If no node gives any, the record says that the nodes were not checked.

This module judges nothing. ``analysis/verdict/node_failures.py`` does that, from the record.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from raftmon.adapters.capabilities import Hash, Inspect
from raftmon.adapters.hooks import has_local_reads, hooks
from raftmon.adapters.registry import has_registers
from raftmon.driver.histories.event_writer import describe_error
from raftmon.driver.run.clients.worker import is_refusal
from raftmon.driver.run.cluster.acknowledgements import Acknowledgements
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.health import allow_for_elections, serves
from raftmon.driver.run.cluster.members import VOTER
from raftmon.driver.run.cluster.probe import Probe
from raftmon.driver.storage.final_check import Duty, Evidence, FinalCheck, VoterCheck
from raftmon.driver.storage.recording import Recording, list_faults
from raftmon.setup.util.waiting import attempt

_RETRY_S = 0.2
_USUAL_WAIT_S = 1.0
_REWRITE_S = 2.0
"""A system may lose the write as its documentation allows, or acknowledge nothing until the next one."""
_MAX_ERROR_CHARACTERS = 200

OnFailedWrite = Callable[[str, int, Exception], None]
"""Gets the node, the time of the call, and the error."""


@dataclass(slots=True)
class _Voter:
    """What a voter has shown so far."""

    serves: bool = False
    has_read: bool = False
    is_refusing: bool = False
    refuses_local_reads: bool = False
    evidence: Evidence | None = None
    error: str = ""


class FinalChecker:
    """Asks the voters in rounds (``advance``). No fault or rule may be in force. Each request has ``timeout_s``.

    Without ``repeats_write``, the write is committed only once, so that no later one repairs a forgotten follower.
    """

    def __init__(
        self,
        cluster: Cluster,
        timeout_s: float,
        *,
        repeats_write: bool = True,
        on_failed_write: OnFailedWrite = lambda _node, _time_ns, _error: None,
    ) -> None:
        self.committed_s: float | None = None  # when the first write was acknowledged or waived
        self._cluster = cluster
        self._timeout_s = timeout_s
        self._repeats_write = repeats_write
        self._on_failed_write = on_failed_write
        self._began_ns = time.monotonic_ns()
        self._probe = Probe(cluster, timeout_s)
        self._has_registers = has_registers(cluster.system)

        self._voters = {node: _Voter() for node in cluster.list_voting_members()}
        self._non_voters: list[str] = []
        self._ask_each(self._add_if_voter, [node for node in cluster.alive() if node not in self._voters])
        self._write_count = 0
        self._next_write_s = 0.0
        self._write_error = ""
        self._waiver = ""
        self._acknowledgements: Acknowledgements | None = None
        self._target_position: int | None = None

    def advance(self, first_writer: str | None = None) -> bool:
        """Ask once for all that is missing. Return whether there is nothing left to wait for."""
        if not self._has_majority():
            self._forget_non_voters(self._list_absent())
            if not self._has_majority():
                return True

        self._ask_each(self._ask_service, [node for node in self._list_running() if not self._voters[node].serves])
        if self._has_registers and not self._waiver and time.monotonic() >= self._next_write_s:
            self._write(first_writer)
        if self.committed_s is not None:
            if not self._waiver:
                self._ask_each(self._ask_for_probe, self.list_late())
            self._consult_wire()
            self._compare_positions()
            if time.monotonic() - self.committed_s > _USUAL_WAIT_S:
                self._forget_non_voters(self.list_late())
        return not self.list_late() and (self.committed_s is not None or not self._has_registers)

    def list_late(self) -> list[str]:
        """Return the running voters that have something left to show."""
        is_writing = self._has_registers and self.committed_s is None
        return [node for node in self._list_running() if is_writing or self._list_unmet(node)]

    def conclude(self, began_ns: int | None = None) -> FinalCheck:
        """Return the record of what was shown so far. The wait may have begun before this checker."""
        began_ns = began_ns or self._began_ns
        running = self._list_running() if self._has_majority() else []
        return FinalCheck(
            began_ns=began_ns,
            waited_s=round((time.monotonic_ns() - began_ns) / 1e9, 1),
            voters={node: self._conclude_voter(node) for node in running},
            absent=self._list_absent(),
            non_voters=sorted(self._non_voters),
            write_error=self._write_error if running and self.committed_s is None else "",
            has_read=self.committed_s is not None and not self._waiver,
            waiver=self._waiver,
            was_recorder_late=self._acknowledgements is not None and self._acknowledgements.is_recorder_late,
        )

    def _conclude_voter(self, node: str) -> VoterCheck:
        voter = self._voters[node]
        unmet = self._list_unmet(node)
        is_asked = self.committed_s is not None or not self._has_registers
        return VoterCheck(
            unmet=unmet,
            evidence=voter.evidence or (self._find_reason_not_to_ask(node) if is_asked else None),
            refuses_reads=not voter.has_read and self._may_refuse_reads(node),
            error=voter.error if Duty.READ in unmet else "",
        )

    # Who is asked.

    def _list_running(self) -> list[str]:
        running = set(self._cluster.alive()) - self._cluster.gone
        return [node for node in self._voters if node in running]

    def _list_absent(self) -> list[str]:
        running = self._list_running()
        return [node for node in self._voters if node not in running]

    def _has_majority(self) -> bool:
        return 2 * len(self._voters.keys() & self._cluster.alive()) > len(self._voters)

    # A test may have changed the members with the system's own tools, which only the other nodes know.

    def _add_if_voter(self, node: str) -> None:
        if set(self._cluster.list_reported_roles(node)) == {VOTER}:
            self._voters[node] = _Voter()

    def _forget_non_voters(self, nodes: Sequence[str]) -> None:
        def forget_unless_voter(node: str) -> None:
            roles = self._cluster.list_reported_roles(node)
            if roles and VOTER not in roles:
                del self._voters[node]
                self._non_voters.append(node)

        if not self._has_standbys:  # these are no members either, and must serve all the same
            self._ask_each(forget_unless_voter, nodes)

    def _ask_each(self, ask: Callable[[str], None], nodes: Sequence[str]) -> None:
        with ThreadPoolExecutor(max(len(nodes), 1)) as pool:
            list(pool.map(ask, nodes))

    # What is required.

    def _list_unmet(self, node: str) -> tuple[Duty, ...]:
        voter = self._voters[node]
        # A node may prove that it is ready by the very write or read that is waived.
        unmet = [] if voter.serves or (self._waiver and voter.evidence) else [Duty.SERVE]
        if self.committed_s is not None:
            if not (voter.evidence or self._find_reason_not_to_ask(node)):
                unmet.append(Duty.HOLD_WRITE)
            if not (voter.has_read or self._waiver or self._may_refuse_reads(node)):
                unmet.append(Duty.READ)
        return tuple(unmet)

    def _find_reason_not_to_ask(self, node: str) -> Evidence | None:
        """Return why a voter need not show that it has the write, or None if it must."""
        if len(self._voters) == 1 and self._has_registers:
            return Evidence.ONLY_VOTER

        wire = self._acknowledgements
        if wire is not None and wire.nodes:
            return None if wire.replicas is None or node in wire.replicas else Evidence.NO_REPLICA
        if wire is not None and wire.are_due:
            return None

        # If the ordinary read of a TOML file is local, only the leader may answer it.
        is_refused = self._voters[node].refuses_local_reads and has_local_reads(self._cluster.adapter)
        is_offered = any(voter.evidence for voter in self._voters.values())
        return None if is_offered and not (is_refused or self._has_standbys) else Evidence.UNAVAILABLE

    @property
    def _has_standbys(self) -> bool:
        """Whether the cluster is so large that the system lets only some of its nodes replicate."""
        return len(self._voters) > (hooks(self._cluster.adapter).most_voters or len(self._voters))

    def _may_refuse_reads(self, node: str) -> bool:
        """Whether a node refuses reads that it is not meant to serve, such as a follower that does not forward them."""
        readers = sum(voter.has_read for voter in self._voters.values())
        if not (self._voters[node].is_refusing and readers):
            return False
        if self._cluster.has_refusing_nodes is not None:
            return self._cluster.has_refusing_nodes
        # No workload has shown it. The clients of raftmon's own adapters and of TOML files work through every node.
        return readers == 1 and not type(self._cluster.adapter).__module__.startswith("raftmon.adapters.")

    # The requests.

    def _ask_service(self, node: str) -> None:
        self._voters[node].serves = serves(self._cluster, node, self._timeout_s)

    def _write(self, first_writer: str | None) -> None:
        """Write the probe through the next node, if possible one that serves.

        Restarted nodes come first. One that came back unable to take writes may still apply those of its peers.
        """
        processes = self._cluster.node_processes
        running = sorted(self._list_running(), key=lambda node: processes[node].restarts, reverse=True)
        writers = [node for node in running if self._voters[node].serves] or running
        if not writers:
            return
        node = first_writer or writers[self._write_count % len(writers)]
        self._write_count += 1

        call_ns = time.monotonic_ns()
        has_registers, error = attempt(partial(self._probe.write, node), ())
        if error is not None:
            self._write_error = _shorten(error)
            self._waiver = self._cluster.find_waiver(str(error), self._timeout_s)
            if not self._waiver:
                self._on_failed_write(node, call_ns, error)
                return
        elif not has_registers:
            self._has_registers = False
            return

        self._next_write_s = time.monotonic() + _REWRITE_S if self._repeats_write else float("inf")
        if self.committed_s is None:
            self.committed_s = time.monotonic()
            self._acknowledgements = Acknowledgements(
                self._cluster, call_ns, is_waived=bool(self._waiver), has_standbys=self._has_standbys
            )

    def _ask_for_probe(self, node: str) -> None:
        voter = self._voters[node]
        if not voter.has_read:
            began_s = time.monotonic()
            is_returned, error = attempt(partial(self._probe.is_returned_by, node), ())
            voter.has_read = bool(is_returned)
            voter.is_refusing = error is not None and is_refusal(error, time.monotonic() - began_s)
            voter.error = "it returned another value" if error is None else _shorten(error)
        if voter.evidence is None:
            began_s = time.monotonic()
            is_stored, error = attempt(partial(self._probe.is_stored_by, node), ())
            voter.evidence = Evidence.LOCAL_READ if is_stored else None
            voter.refuses_local_reads = error is not None and is_refusal(error, time.monotonic() - began_s)

    def _consult_wire(self) -> None:
        assert self._acknowledgements is not None
        lacking = [node for node in self._list_running() if self._voters[node].evidence is None]
        if lacking and len(self._voters) > 1:
            self._acknowledgements.update()
            for node in self._acknowledgements.nodes.intersection(lacking):
                self._voters[node].evidence = Evidence.COMMIT_INDEX if self._waiver else Evidence.ACKNOWLEDGEMENT

    def _compare_positions(self) -> None:
        """Accept the word of a voter that it has come as far as the most advanced one had after the write."""
        lacking = [node for node in self._list_running() if self._voters[node].evidence is None]
        if not lacking:
            return
        if self._target_position is None:
            self._target_position = max(map(self._ask_position, self._list_running()), default=0) or None
        for node in lacking:
            if self._target_position and self._ask_position(node) >= self._target_position:
                self._voters[node].evidence = Evidence.COMMIT_INDEX if self._waiver else Evidence.HASH

    def _ask_position(self, node: str) -> int:
        """Return a node's applied index if the write is waived, or else the revision of its hash. 0 if unknown."""
        adapter, host = self._cluster.adapter, self._cluster.topology.host(node)
        if isinstance(adapter, Inspect):  # a write shows in its contents
            return (self._waiver and adapter.applied_index(host, self._timeout_s)) or 0
        if isinstance(adapter, Hash):
            return attempt(lambda: adapter.hash_at(host, 0, self._timeout_s)[1], ())[0] or 0
        return 0


def check_voters(cluster: Cluster, timeout_s: float, say: Callable[[str], None]) -> FinalCheck:
    """Make the final check, and wait for what is missing.

    The write has as long as the cluster had for its start, from when the faults and TCP's backoff after them are over.
    Each voter then has that time again.
    """
    checker = FinalChecker(cluster, timeout_s)
    began_s = time.monotonic()
    patience_s = allow_for_elections(cluster, cluster.start_limit_s)
    free_s = None  # when nothing hinders the nodes any more

    while not checker.advance():
        cluster.check_alive()
        if free_s is None and time.monotonic() - began_s > _USUAL_WAIT_S:
            free_s = max(began_s, _find_backoff_end_s(cluster))
            left_s = free_s + patience_s - began_s
            say(f"waiting for {', '.join(checker.list_late())} to serve, for at most {left_s:.0f} s")
        if free_s is not None and time.monotonic() >= max(free_s, checker.committed_s or 0.0) + patience_s:
            break
        time.sleep(_RETRY_S)
    return checker.conclude()


def _find_backoff_end_s(cluster: Cluster) -> float:
    from raftmon.driver.analysis.verdict.exits import list_hindrances  # it loads numpy, which would delay every start

    faults = list_faults([], Recording(cluster.folder).log, cluster.read_counters())
    return max((end_ns / 1e9 for _, end_ns in list_hindrances(faults) if end_ns is not None), default=0.0)


def _shorten(error: Exception) -> str:
    return " ".join(describe_error(error).split())[:_MAX_ERROR_CHARACTERS]
