"""Checks leases: no key disappears while its lease is kept alive, and none remains long after its lease.

Operations, with leases identified by id:

- ``f="grant"``, ``key`` the lease, ``value`` its time to live in seconds, ``extra`` ``{"election_timeout_s": s}``
  if that is known;
- ``f="keepalive"``, ``key`` the lease, ``value`` the new time to live in seconds (0: the lease does not exist); one
  that failed with etcd's "no leader" may have reached a former leader, and renewed the lease;
- ``f="left"``, ``key`` the lease, ``value`` the remaining seconds (negative: the lease does not exist);
- ``f="revoke"``, ``key`` the lease;
- ``f="attach"``, ``key`` a key, ``value`` the value written, ``extra`` ``{"lease": id}``;
- ``f="read"``, ``key`` a key, ``value`` the value found, or null if the key does not exist;
- any of them, ``extra`` ``{"term": t}``: the Raft term of the response;
- ``f="write"`` or ``f="delete"`` of a key detaches it from its lease, so the key is not checked after that.
  If the key never had a lease, a run's final read of it must find its last write.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings, milliseconds
from raftmon.driver.histories.history import NEVER, History, freeze, is_number
from raftmon.driver.histories.operation import LAST_READS, Operation

SECOND_NS = 1_000_000_000
_ELECTION_TIMEOUT_S = 2.0  # assumed unless a grant states a longer one
_GRACE_S = 5
_GRACE_WITH_TERMS_S = 3
_RETRY_NS = SECOND_NS  # added to the grace after an outage: etcd repeats a lost revocation after 3 to 3.5 s
_PROMPT_NS = SECOND_NS  # a slower response, or a longer time without an acknowledged write, may show an outage
_WRITES = frozenset({"grant", "revoke", "attach", "write", "put", "delete", "cas"})


@dataclass(slots=True)
class _Lease:
    """The times until which a lease was certainly alive, and after which it was certainly expired.

    A server that confirms a renewal processed it after the call, so the lease lives at least until the call + its time
    to live. The server processed it before the return, so the lease ends at the latest at the return + its time to
    live. A renewal without a response may be processed at any time, so then the end is unknown.
    """

    grant: Operation
    renewal: Operation  # the last one
    alive_until_ns: int = 0
    dead_after_ns: int = 0
    revokes: list[Operation] = field(default_factory=list)

    def renew(self, operation: Operation) -> None:
        """Apply a grant or keepalive. Its time to live (the value) began between its call and its return."""
        span_ns = int(float(operation.value) * SECOND_NS)
        if operation.call_ns + span_ns > self.alive_until_ns:
            self.alive_until_ns = operation.call_ns + span_ns
            self.renewal = operation
        self.dead_after_ns = max(self.dead_after_ns, operation.last_ns + span_ns)

    @property
    def revoked_ns(self) -> int:
        """The time at which it was certainly revoked."""
        return min((revoke.return_ns for revoke in self.revokes if revoke.return_ns is not None), default=NEVER)

    @property
    def longest_s(self) -> float:
        """The most time that it may have left. A new leader of etcd grants its time to live and an election timeout."""
        stated_s: Any = (self.grant.extra or {}).get("election_timeout_s")
        return float(self.grant.value) + max(_ELECTION_TIMEOUT_S, float(stated_s) if is_number(stated_s) else 0.0)

    def left_at(self, time_ns: int) -> str | None:
        """Return the time to live that was still promised then. None if it may have ended."""
        if time_ns >= min(self.alive_until_ns, *(revoke.call_ns for revoke in self.revokes), NEVER):
            return None
        return milliseconds(self.alive_until_ns - time_ns)


class _Commits:
    """When the cluster could commit, according to the clients. A lease ends only by a commit.

    ``outages`` are the periods without a promptly acknowledged write, in which some operation failed or was slow.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        writes = [operation for operation in operations if operation.f in _WRITES]
        self._acknowledged = sorted((write.call_ns, write.end_ns) for write in writes if write.ok)
        self._last_call_ns = max((write.call_ns for write in writes), default=-1)

        troubles_ns = sorted(operation.call_ns for operation in operations if not _is_prompt(operation))
        prompt_ns = sorted(write.call_ns for write in writes if _is_prompt(write))
        self.outages = [
            (start_ns, stop_ns)
            for start_ns, stop_ns in pairwise([*prompt_ns, NEVER] if prompt_ns else [0, NEVER])
            if stop_ns - start_ns > _PROMPT_NS
            and bisect_left(troubles_ns, start_ns - _PROMPT_NS) < bisect_left(troubles_ns, stop_ns)
        ]

    def has_commit(self, after_ns: int, before_ns: int) -> bool:
        """Whether a write began and was acknowledged between two times."""
        for position in range(bisect_right(self._acknowledged, (after_ns, NEVER)), len(self._acknowledged)):
            call_ns, return_ns = self._acknowledged[position]
            if return_ns < before_ns or call_ns >= before_ns:
                return return_ns < before_ns
        return False

    def was_tried(self, after_ns: int) -> bool:
        """Whether a write began after this time."""
        return self._last_call_ns > after_ns


def _is_prompt(operation: Operation) -> bool:
    return operation.ok and operation.end_ns - operation.call_ns <= _PROMPT_NS


class _Lateness:
    """How long after its end a lease may still exist: ``grace_ns``, and longer after an election or an outage.

    ``unproven`` are the very late reads after whose deadline no client tried to write.
    """

    def __init__(self, operations: Sequence[Operation], grace_s: float | None) -> None:
        """Find when each election became known, by the Raft terms in the responses."""
        self._commits = _Commits(operations)
        self.unproven: list[Operation] = []
        terms = []
        for operation in operations:
            term = (operation.extra or {}).get("term")
            if term and operation.return_ns is not None:
                terms.append((operation.return_ns, int(term)))

        if grace_s is None:
            grace_s = _GRACE_WITH_TERMS_S if terms else _GRACE_S
        self.grace_ns = int(grace_s * SECOND_NS)

        self._elected: dict[int, int] = {}  # term -> when it was first reported
        highest_term = min((term for _, term in terms), default=0)  # the oldest term is not due to a new election
        for return_ns, term in sorted(terms):
            if term > highest_term:
                highest_term = term
                self._elected[term] = return_ns

    def end_ns(self, lease: _Lease, read: Operation) -> int:
        """Return when the lease had certainly ended, without the grace, given the elections known to ``read``.

        A new leader of etcd renews every lease, for its time to live plus an election timeout.
        """
        term = (read.extra or {}).get("term")
        if term:
            elections_ns = [time_ns for new_term, time_ns in self._elected.items() if new_term <= term]
        else:
            elections_ns = [time_ns for time_ns in self._elected.values() if time_ns <= read.end_ns]
        elected_ns = max(elections_ns, default=-1)
        if lease.dead_after_ns == NEVER or elected_ns < lease.grant.call_ns:
            return lease.dead_after_ns

        # It does so when it has committed its first entry.
        outages = self._commits.outages
        renewed_ns = next((stop_ns for start_ns, stop_ns in outages if start_ns <= elected_ns < stop_ns), elected_ns)
        return min(NEVER, max(lease.dead_after_ns, renewed_ns + int(lease.longest_s * SECOND_NS)))

    def is_overdue(self, end_ns: int, read: Operation) -> bool:
        """Whether the cluster could commit for the grace after a lease's end, and again before ``read`` began."""
        deadline_ns = end_ns + self.grace_ns
        if deadline_ns >= read.call_ns:
            return False
        for start_ns, stop_ns in self._commits.outages:
            if start_ns < deadline_ns and stop_ns > end_ns:
                deadline_ns = stop_ns + self.grace_ns + _RETRY_NS

        # Clients that stop just after a deadline had no time to try.
        if deadline_ns + self.grace_ns < read.call_ns and not self._commits.was_tried(deadline_ns):
            self.unproven.append(read)
        return self._commits.has_commit(deadline_ns, read.call_ns)


class Lease:
    """Checks that keys exist as long as their leases.

    ``grace_s`` is how late a system may end a lease: by default 5 s, or 3 s if responses contain their term (etcd
    checks for expired leases twice per second, and revokes them through Raft). A new leader of etcd renews every lease
    for its full time to live plus an election timeout (server/lease/lessor.go, ``Promote``), as the terms show.
    The grace begins again after a period in which the cluster could not commit. A key is overdue only if a write that
    began after the grace was acknowledged before the read.

    Anomalies: *gone-while-alive*, *outlives* (read long after the lease's latest possible end), *survives-revoke*,
    *expired-early* (a response found no lease although it was alive), *alive-after-revoke*, *left-too-long* (more time
    remains than was granted), *resurrected* (a missing key reappeared without a write), *duplicate-lease*,
    *lost-write* (a final read misses a write of a key without a lease).
    """

    name = "lease"

    def __init__(self, grace_s: float | None = None) -> None:
        self._grace_s = grace_s

    def check(self, history: History) -> Result:
        """Check every lease of the history."""
        findings = Findings()
        leases = _replay_leases(history.operations, findings)
        lateness = _Lateness(history.operations, self._grace_s)
        reads = sum(_check_key(operations, leases, lateness, findings) for operations in history.by_key().values())
        for operations in history.by_key().values():
            _check_unleased_key(operations, findings)
        unknown = None if reads else "no key under a lease was read"
        if lateness.unproven:
            unknown = (
                f"{lateness.unproven[0].key} was there long after the end of its lease, but no later write shows "
                "whether the cluster could commit"
            )
        return findings.result(
            self.name,
            good=f"{reads:,} reads of keys under {len(leases):,} leases: each there while alive, and gone in time",
            details={"leases": len(leases), "reads": reads},
            unknown=unknown,
        )


def _replay_leases(operations: Sequence[Operation], findings: Findings) -> dict[Any, _Lease]:
    """Return the leases by id, and check the responses to grants, renewals and queries of the remaining time."""
    # A response may show a revocation that was called later than its own request.
    revokes: dict[Any, list[Operation]] = {}
    for operation in operations:
        if operation.f == "revoke" and not operation.failed:
            revokes.setdefault(freeze(operation.key), []).append(operation)

    leases: dict[Any, _Lease] = {}
    for operation in operations:
        name = freeze(operation.key)
        key = operation.key
        lease = leases.get(name)
        if operation.f == "grant" and operation.ok:
            if lease is not None:
                findings.add("duplicate-lease", f"the lease {key} was granted twice", [lease.grant, operation], key=key)
                continue
            own_revokes = [revoke for revoke in revokes.get(name, ()) if revoke.call_ns >= operation.call_ns]
            leases[name] = _Lease(grant=operation, renewal=operation, revokes=own_revokes)
            leases[name].renew(operation)
        if lease is None:
            continue

        if operation.f == "keepalive" and (operation.indefinite or "no leader" in (operation.error or "")):
            lease.dead_after_ns = NEVER  # the renewal may still be processed at any time
        elif operation.f in ("keepalive", "left") and operation.ok:
            _apply_response(lease, operation, findings)
    return leases


def _apply_response(lease: _Lease, operation: Operation, findings: Findings) -> None:
    """Check the response to a keepalive, which also renews the lease, or to a query of the remaining time."""
    key = operation.key
    seconds = operation.value
    if _found_no_lease(operation):
        left = lease.left_at(operation.last_ns)
        if left and lease.grant.end_ns <= operation.call_ns:  # else it may have been processed before the grant
            sentence = f"the lease {key} was reported as gone with {left} still promised"
            findings.add("expired-early", sentence, [lease.renewal, operation], key=key)
    elif operation.f == "keepalive":
        if lease.revoked_ns < operation.call_ns:
            sentence = f"the lease {key} was kept alive after it had been revoked"
            findings.add("alive-after-revoke", sentence, [*lease.revokes, operation], key=key)
        lease.renew(operation)
    elif is_number(seconds) and seconds > lease.longest_s:
        sentence = f"the lease {key} has {seconds:g} s left and was granted {lease.grant.value:g} s"
        findings.add("left-too-long", sentence, [lease.grant, operation], key=key)


def _reads_while_attached(operations: Sequence[Operation], attach: Operation) -> list[Operation]:
    """Return a key's successful reads after ``attach``, and before any change that may have detached its lease."""
    detached_ns = NEVER
    for operation in operations:
        is_change = operation.f in ("write", "delete", "attach", "cas") and not operation.failed
        if is_change and operation is not attach and operation.end_ns >= attach.call_ns:
            detached_ns = min(detached_ns, operation.call_ns)

    reads = [operation for operation in operations if operation.f == "read" and operation.ok]
    return [read for read in reads if read.call_ns > attach.end_ns and read.end_ns < detached_ns]


def _found_no_lease(response: Operation) -> bool:
    if response.f == "keepalive":
        return not response.value
    return is_number(response.value) and response.value < 0


def _check_key(
    operations: Sequence[Operation], leases: dict[Any, _Lease], lateness: _Lateness, findings: Findings
) -> int:
    """Check that a key exists while its lease is alive, and not long after. Return the number of reads checked."""
    attach = next((operation for operation in operations if operation.f == "attach" and operation.ok), None)
    lease = None if attach is None else leases.get(freeze((attach.extra or {}).get("lease")))
    if attach is None or lease is None:
        return 0

    reads = _reads_while_attached(operations, attach)
    first_miss: Operation | None = None
    for read in reads:
        key = read.key
        name = lease.grant.key
        if read.value is None:
            left = lease.left_at(read.end_ns)
            if left:
                sentence = f"{key} was gone with {left} still promised to its lease {name}"
                findings.add("gone-while-alive", sentence, [attach, lease.renewal, read], key=key, at_ns=read.return_ns)
            if first_miss is None or read.end_ns < first_miss.end_ns:
                first_miss = read
            continue

        if first_miss is not None and first_miss.end_ns < read.call_ns:
            findings.add(
                "resurrected", f"{key} was gone, and came back without a write", [attach, first_miss, read], key=key
            )
        end_ns = lateness.end_ns(lease, read)
        if lease.revoked_ns < read.call_ns:
            late = milliseconds(read.call_ns - lease.revoked_ns)
            sentence = f"{key} was there {late} after its lease {name} had been revoked"
            findings.add("survives-revoke", sentence, [attach, *lease.revokes, read], key=key)
        elif lateness.is_overdue(end_ns, read):
            late = milliseconds(read.call_ns - end_ns)
            sentence = f"{key} was there {late} after the last possible end of its lease {name}"
            findings.add("outlives", sentence, [attach, lease.renewal, read], key=key)
    return len(reads)


def _check_unleased_key(operations: Sequence[Operation], findings: Findings) -> None:
    """Check that the final reads of a key without a lease return a value that may be its last.

    Leases may have ended by then, so only these keys show that the last writes of a run are lost.
    """
    if any(operation.f not in ("read", "write") for operation in operations):
        return
    writes = [operation for operation in operations if operation.f == "write" and not operation.failed]
    for read in operations:
        if read.process not in LAST_READS or not read.ok:
            continue
        acknowledged = [write for write in writes if write.ok and write.end_ns < read.call_ns]
        if not acknowledged:
            continue
        last = max(acknowledged, key=lambda write: write.call_ns)
        possible = {freeze(write.value) for write in writes if write.end_ns >= last.call_ns}
        if freeze(read.value) not in possible:
            sentence = f"{read.key} was {read.value!r} at the end, although a write of {last.value!r} was acknowledged"
            findings.add("lost-write", sentence, [last, read], key=read.key)
