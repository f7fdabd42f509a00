"""Checks locks and semaphores: never more holders than allowed, by time and by fencing tokens.

Operations, with ``key`` the lock's name. A process holds one lock at a time.

- ``f="acquire"``, ``value`` the fencing token (in etcd the create revision of the lock's key), null if there is none,
  or a map with the token as ``fence`` (Hazelcast's tests; 0 is none);
- ``f="release"``, ``value`` the revision of the release, or null;
- ``f="guarded"``, ``value`` the token with which a protected resource accepted an action.

A later holder gets a higher token (Kleppmann, "How to do distributed locking", 2016). Other things are acquired and
released, too. If a wrong history would be right as a reentrant lock, as a semaphore (acquires without tokens), or with
values that name owners, the result says so (``ONLY_IF``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import ONLY_IF, Result, Valid
from raftmon.driver.checkers.findings import Findings, milliseconds
from raftmon.driver.checkers.sweep_line import with_highest_before
from raftmon.driver.histories.history import NEVER, History, freeze
from raftmon.driver.histories.operation import Operation
from raftmon.setup.errors import InputError


class Grant(NamedTuple):
    """A token, the operation that got it, and a time at which the operation certainly did not have it yet."""

    token: int
    operation: Operation
    not_before_ns: int


_TOKEN_FIELDS = ("fence", "token", "fencing_token", "fencing-token", "fencingToken")


def token_of(value: Any) -> int | None:
    """Return an operation's fencing token, or None: a number, digits, or a map's field (where 0 means none)."""
    if isinstance(value, Mapping):
        tokens = (token_of(value.get(name)) for name in _TOKEN_FIELDS)
        return next(filter(None, tokens), None)
    if isinstance(value, str):
        return int(value) if value.isdecimal() and value.isascii() else None
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def find_token_inversions(granted: Sequence[Grant]) -> list[tuple[Operation, Operation]]:
    """Return pairs of operations of which the later one got a lower token, after the earlier one had returned."""
    with_highest_earlier = with_highest_before(
        granted,
        granted,
        begin=lambda grant: grant.not_before_ns,
        end=lambda grant: grant.operation.last_ns,
        rank=lambda grant: grant.token,
    )
    return [
        (highest.operation, grant.operation)
        for grant, highest in with_highest_earlier
        if highest is not None and grant.token < highest.token
    ]


_KNOSSOS_FORMATS = ("edn", "jepsen-log")
"""Formats of histories that Knossos reads."""

_REENTRANT_WITH_OWNERS = "a reentrant lock and a lock whose values name owners"


@dataclass(slots=True)
class LockHold:
    """The time in which a process certainly held the lock: from the acquire's return to the release's call."""

    acquire: Operation
    release: Operation | None
    start_ns: int
    stop_ns: int
    depth: int = 1  # of a reentrant lock: how often its process acquired it

    @property
    def operations(self) -> tuple[Operation, ...]:
        """The acquire, and the release if there was one."""
        return (self.acquire,) if self.release is None else (self.acquire, self.release)

    @property
    def token(self) -> int:
        """The acquire's fencing token, or 0."""
        return token_of(self.acquire.value) or 0


class Lock:
    """Checks that locks provide mutual exclusion.

    Anomalies: *overlap* (two processes held it at the same time), *overlap-by-revision* (one got its token before the
    other's release, by revisions), *double-acquire*, *release-without-hold*, *duplicate-token*, *token-order* (a later
    acquire got a lower token: it was called after the other had returned, or had to wait for the other's release),
    *stale-token-accepted* (a resource took a token after a higher one).

    A lock that is never released is held forever. With ``expires`` (locks under a lease), it is held until the call of
    its process's last successful ``guarded`` or release. ``details``: ``acquires``, ``longest_overlap_ms``.
    """

    name = "lock"

    def __init__(self, *, expires: bool = False) -> None:
        self._expires = expires

    def check(self, history: History) -> Result:
        """Check the history as that of a mutex. If it is invalid, note which other kinds of lock would explain it."""
        result = self._check_as(history)
        if result.valid is Valid.NO:
            kinds = _other_kinds(history)
            fitting = [name for name, kind in kinds.items() if self._check_as(history, **kind).valid is Valid.YES]
            if fitting:
                # The combination is named only if no simpler kind fits.
                names = "; or ".join([name for name in fitting if name != _REENTRANT_WITH_OWNERS] or fitting)
                result.details[ONLY_IF] = (
                    f"this may be {names}. If it is a mutex (with tokens, where there are any) name the checker "
                    "(--checker lock)"
                )
            elif "overlap" in result.details["anomalies"]:
                result.text += " (as a mutex; --checker semaphore:permits=N judges a semaphore)"
        return result

    def _check_as(
        self, history: History, *, reentrant: bool = False, shared: bool = False, tokens: bool = True
    ) -> Result:
        """Check one kind of lock. ``shared`` allows several holders. ``tokens``: values are fencing tokens."""
        findings = Findings()
        acquires = longest_ns = 0
        for operations in history.by_key().values():
            holds = holds_of(operations, findings, expires=self._expires, reentrant=reentrant)
            acquires += len(holds)
            if not shared:
                longest_ns = max(longest_ns, _check_overlaps(holds, findings, self._expires))
            if tokens:
                _check_token_values(holds, findings)
                _check_token_order(holds, findings, expires=self._expires, exclusive=not shared)
            _check_guarded_resource(operations, findings)

        return findings.result(
            self.name,
            good=f"{acquires:,} acquires, and never two holders at once",
            details={"acquires": acquires, "longest_overlap_ms": longest_ns / 1e6},
            unknown=None if acquires else "no lock was ever acquired",
        )


def _check_guarded_resource(operations: Sequence[Operation], findings: Findings) -> None:
    """Check that the resource behind a lock never accepted a fencing token after a higher one."""
    accepted = []
    for operation in operations:
        token = token_of(operation.value) if operation.f == "guarded" and operation.ok else None
        if token is not None:
            accepted.append(Grant(token, operation, operation.call_ns))

    for earlier, later in find_token_inversions(accepted):
        sentence = f"the resource accepted token {token_of(later.value)} after token {token_of(earlier.value)}"
        findings.add("stale-token-accepted", sentence, [earlier, later], key=later.key)


def _other_kinds(history: History) -> dict[str, dict[str, bool]]:
    """Return the kinds of lock, besides a mutex, that the history may be of: description -> options of the check."""
    acquires = [acquire for acquire in history.operations if acquire.f == "acquire" and acquire.ok]
    kinds = {"a reentrant lock": {"reentrant": True}}

    def suggests_semaphore(acquire: Operation) -> bool:
        if acquire.value is None:
            return history.meta.format not in _KNOSSOS_FORMATS  # there, a mutex has no values either
        return isinstance(acquire.value, Mapping) and token_of(acquire.value) is None

    if acquires and all(map(suggests_semaphore, acquires)):
        semaphore = "a semaphore, since no acquire got a fencing token (--checker semaphore:permits=N)"
        kinds[semaphore] = {"reentrant": True, "shared": True}
    if _are_owners(acquires):
        kinds["a lock whose values name owners"] = {"tokens": False}
        kinds[_REENTRANT_WITH_OWNERS] = {"reentrant": True, "tokens": False}
    return kinds


def _are_owners(acquires: Sequence[Operation]) -> bool:
    """Whether the values of acquires look like names of owners, and not like fencing tokens.

    They do if they are the process numbers, or if each process has its own value and some value is used repeatedly.
    """
    if acquires and all(token_of(acquire.value) == acquire.process for acquire in acquires):
        return True

    uses = Counter((freeze(acquire.key), acquire.process, freeze(acquire.value)) for acquire in acquires)
    processes = {(key, process) for key, process, _ in uses}
    values = {(key, value) for key, _, value in uses}
    is_one_to_one = len(processes) == len(values) == len(uses)
    return is_one_to_one and max(uses.values(), default=0) > 1


def holds_of(
    operations: Sequence[Operation], findings: Findings, *, expires: bool = False, reentrant: bool = False
) -> list[LockHold]:
    """Return each acquire of one lock with its release, by process. Events that do not fit become ``findings``.

    A lock that is never released is held forever. If it ``expires``, it is only known to be held until the last
    successful operation of its process.
    """
    open_holds: dict[int, LockHold] = {}
    holds: list[LockHold] = []
    for operation in operations:
        process = operation.process
        held = open_holds.get(process)
        if operation.f == "acquire" and operation.ok:
            if held is not None and reentrant:
                held.depth += 1
            elif held is not None and not expires:
                sentence = f"process {process} acquired the lock that it held already"
                findings.add("double-acquire", sentence, [held.acquire, operation], key=operation.key)
            else:
                start_ns = operation.last_ns
                stop_ns = start_ns if expires else NEVER
                open_holds[process] = LockHold(operation, release=None, start_ns=start_ns, stop_ns=stop_ns)
                holds.append(open_holds[process])
        elif operation.f == "release" and held is None:
            if operation.ok:
                sentence = f"process {process} released a lock that it did not hold"
                findings.add("release-without-hold", sentence, [operation], key=operation.key)
        elif operation.f == "release" and held is not None and not operation.failed:
            held.depth -= 1
            if not held.depth:
                held.release = operation
                if operation.ok or not expires:  # a release without a response may have come after the lease's end
                    held.stop_ns = max(operation.call_ns, held.start_ns)
                del open_holds[process]
        elif held is not None and expires and operation.ok:
            held.stop_ns = max(held.stop_ns, operation.call_ns)
    return holds


def _check_overlaps(holds: Sequence[LockHold], findings: Findings, expires: bool) -> int:
    """Report each hold that starts within an earlier one. Return the longest overlap in ns."""
    longest_ns = 0
    current: LockHold | None = None  # of the earlier holds, the one that ends last
    for hold in sorted(holds, key=lambda hold: hold.start_ns):
        if current is not None and hold.start_ns < current.stop_ns and hold.stop_ns > current.start_ns:
            start_ns = hold.start_ns
            stop_ns = min(hold.stop_ns, current.stop_ns)
            overlap_ns = 0 if stop_ns == NEVER else stop_ns - start_ns
            # Under a lease, a hold of no length may have been granted, and have expired, before the other one began.
            may_have_expired = expires and not overlap_ns and hold.acquire.call_ns < current.start_ns
            if not may_have_expired:
                longest_ns = max(longest_ns, overlap_ns)
                _report_overlap(current, hold, start_ns, stop_ns, findings)
        if current is None or hold.stop_ns > current.stop_ns:
            current = hold
    return longest_ns


def _report_overlap(first: LockHold, second: LockHold, start_ns: int, stop_ns: int, findings: Findings) -> None:
    if stop_ns == NEVER:
        period = f"from then on: from {start_ns} ns to the end"
    else:
        period = f"for {milliseconds(stop_ns - start_ns)}: from {start_ns} ns to {stop_ns} ns"
    findings.add(
        "overlap",
        f"processes {first.acquire.process} and {second.acquire.process} both held the lock {period}",
        [*first.operations, *second.operations],
        key=second.acquire.key,
        at_ns=start_ns,
        start_ns=start_ns,
        stop_ns=None if stop_ns == NEVER else stop_ns,
    )


def _check_token_values(holds: Sequence[LockHold], findings: Findings) -> None:
    """Check that fencing tokens are unique, and that none is between another token and the revision of its release."""
    with_token = [hold for hold in holds if token_of(hold.acquire.value) is not None]
    previous: LockHold | None = None
    last_released: LockHold | None = None
    release_revision = 0
    for hold in sorted(with_token, key=lambda hold: hold.token):
        acquire = hold.acquire
        token = hold.token
        if previous is not None and previous.token == token:
            sentence = f"processes {previous.acquire.process} and {acquire.process} both got the token {token}"
            findings.add("duplicate-token", sentence, [previous.acquire, acquire], key=acquire.key)
        elif last_released is not None and token < release_revision:
            sentence = (
                f"process {acquire.process} got the token {token} while process {last_released.acquire.process} "
                f"held the lock from revision {last_released.token} to {release_revision}"
            )
            findings.add("overlap-by-revision", sentence, [*last_released.operations, acquire], key=acquire.key)

        previous = hold
        revision = token_of(hold.release.value) if hold.release is not None and hold.release.ok else None
        if revision is not None and (last_released is None or revision > release_revision):
            last_released = hold
            release_revision = revision


def _check_token_order(holds: Sequence[LockHold], findings: Findings, *, expires: bool, exclusive: bool) -> None:
    """Check that a later holder has a higher fencing token."""
    with_token = [hold for hold in holds if token_of(hold.acquire.value) is not None]
    by_calls = find_token_inversions([Grant(hold.token, hold.acquire, hold.acquire.call_ns) for hold in with_token])

    # With one holder at a time, the acquires' returns show the order, too, unless a lease may have expired by then.
    certain = [hold for hold in with_token if exclusive and (not expires or hold.stop_ns > hold.start_ns)]
    by_returns = find_token_inversions([Grant(hold.token, hold.acquire, hold.start_ns) for hold in certain])

    one_per_acquire = {id(later): (earlier, later) for earlier, later in (*by_returns, *by_calls)}
    for earlier, later in one_per_acquire.values():
        sentence = f"token {token_of(later.value)} was handed out after token {token_of(earlier.value)}"
        findings.add("token-order", sentence, [earlier, later], key=later.key)


class Semaphore:
    """Checks that a semaphore never has more holders than permits (Hazelcast's ``cp-semaphore``).

    Each acquire and release is of one permit. A client may release another's permit. The permits certainly in use are
    the acquires that have returned, minus the releases that have been called. The history is correct exactly if their
    number never exceeds the permits: every release can take effect at its call, and every acquire at its return.

    Values that are too large to be numbers of permits are fencing tokens. A holder is later if its acquire was called
    after the other's had returned, or if it had to wait because all permits were in use. Raises InputError if
    ``permits`` is not a positive number. ``details``: ``permits``, ``acquires``, ``most`` (permits in use at once).
    """

    name = "semaphore"

    def __init__(self, permits: str | int = 1) -> None:
        if not str(permits).isdecimal() or int(permits) < 1:
            raise InputError(f"a semaphore has a number of permits, 1 or more: permits={permits}")
        self._permits = int(permits)

    def check(self, history: History) -> Result:
        """Check every semaphore of the history."""
        findings = Findings()
        acquires = peak = 0
        for operations in history.by_key().values():
            grants = [operation for operation in operations if operation.f == "acquire" and operation.ok]
            releases = [operation for operation in operations if operation.f == "release" and not operation.failed]
            acquires += len(grants)
            peak = max(peak, self._check_holders(grants, releases, findings))
            # Values that are too large to be numbers of permits are fencing tokens.
            if any((token_of(operation.value) or 0) > self._permits for operation in grants):
                self._check_tokens(grants, releases, findings)

        return findings.result(
            self.name,
            good=f"{acquires:,} acquires, and never more than {peak} of {self._permits} permits held at once",
            details={"permits": self._permits, "acquires": acquires, "most": peak},
            unknown=None if acquires else "no permit was ever acquired",
        )

    def _check_tokens(self, acquires: list[Operation], releases: list[Operation], findings: Findings) -> None:
        """Check that the acquires can have taken effect in the order of their fencing tokens.

        Each gets the earliest possible time: after its call, after the previous one, and when a permit is free. The
        order is wrong if an acquire had returned before that time.
        """
        releases_ns = sorted(operation.call_ns for operation in releases)
        granted = [(token, operation) for operation in acquires if (token := token_of(operation.value)) is not None]
        granted.sort(key=lambda pair: pair[0])

        at_ns = -1
        latest = acquires[0]
        for position, (token, operation) in enumerate(granted):
            previous_token, previous = granted[position - 1]
            if position > 0 and previous_token == token:
                involved = [previous, operation]
                findings.add("duplicate-token", f"the token {token} was handed out twice", involved, key=operation.key)

            # If all permits are in use, the acquire has to wait for the release with this index.
            release_index = position - self._permits
            free_ns = -1
            if release_index >= 0:
                free_ns = releases_ns[release_index] if release_index < len(releases_ns) else NEVER
            if max(operation.call_ns, free_ns) > at_ns:
                at_ns = max(operation.call_ns, free_ns)
                latest = operation
            if operation.end_ns < at_ns:
                sentence = f"token {token_of(latest.value)} was handed out after token {token}"
                findings.add("token-order", sentence, [latest, operation], key=operation.key)
                return

    def _check_holders(self, acquires: list[Operation], releases: list[Operation], findings: Findings) -> int:
        """Report each time that more permits are in use than exist. Return the highest number in use."""
        # The most favourable case: acquires take effect at their return, and releases at their call.
        events = [(operation.end_ns, True, operation) for operation in acquires]
        events += [(operation.call_ns, False, operation) for operation in releases]
        held: list[Operation] = []
        peak = early_releases = 0
        for at_ns, is_acquire, operation in sorted(events, key=lambda event: event[:2]):
            if is_acquire and early_releases:
                early_releases -= 1  # it was released before; a client may release another's permit
            elif is_acquire:
                held.append(operation)
                peak = max(peak, len(held))
                if len(held) > self._permits:
                    sentence = f"{len(held):,} permits were held at once, and there are {self._permits}"
                    findings.add("too-many-holders", sentence, held[-20:], key=operation.key, at_ns=at_ns)
            elif held:
                own_permits = (position for position, other in enumerate(held) if other.process == operation.process)
                held.pop(next(own_permits, 0))  # or else the oldest
            else:
                early_releases += 1
        return peak
