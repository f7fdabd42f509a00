"""Workloads on the means of coordination: leases, locks, and transactions with comparisons."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import count
from random import Random
from typing import Any, NamedTuple

from raftmon.adapters.base import Definite
from raftmon.adapters.capabilities import Branches, Fence, Lease, LeaseTimes, Lock
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.workloads.base import Call, OperationResult, Plan, WithParameters
from raftmon.setup.errors import InputError

_LAST_READS = 60
"""The maximum number of reads of a key whose lease is expiring."""


class LeaseWorkload(WithParameters):
    """Keys that exist as long as their lease is kept alive. Each client has several leases, which all clients renew.

    Each client goes through rounds of ``leases`` leases. It grants them, attaches an unused key to each, and publishes
    them in the key ``leases-SLOT``. It renews some of them itself. The others are renewed only by clients that read
    this key, through their own nodes. So leases are renewed through several nodes, and none depends on a node that is
    paused or cut off. At the end, the client revokes some leases, lets the others expire, and reads their keys until
    they are gone. Meanwhile it writes ``alive-SLOT``, which shows whether the cluster can commit.

    Leases that clients renew. The system may grant a longer time to live than ``ttl_s``.
    """

    name = "lease"
    needs: tuple[type, ...] = (Lease,)
    optional: Mapping[type, str] = {LeaseTimes: "no lease is asked for the time that it has left"}

    def __init__(
        self, *, leases: int = 4, ttl_s: int = 2, renewals: int = 5, pause_ms: float = 30.0, revoked: float = 0.5
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("leases", minimum=1, maximum=1000)
        self._check_range("ttl_s", minimum=1, maximum=3600)
        self._check_range("renewals", minimum=0, maximum=1000)
        self._check_range("pause_ms", minimum=0, maximum=60_000)
        self._check_range("revoked", minimum=0, maximum=1)

        self.leases = leases
        self.renewals = renewals
        self.revoked = revoked
        self._ttl_s = ttl_s
        self._pause_ms = pause_ms
        self.asks_times = True

    def leave_out(self, _capability: type) -> None:
        """Do not request the remaining time of leases."""
        self.asks_times = False

    def slot(self, slot: int, slots: int, random: Random) -> LeasePlan:
        """Return the generator of one slot."""
        return LeasePlan(self, slot, slots, random)

    def reads_of_used_keys(self, keys: Sequence[str]) -> list[Call]:
        """Return a read of each key that was used, with or without a lease."""
        return [Call("read", key, None) for key in keys if re.fullmatch(r"(leases?|alive)-[\d-]+", key)]

    def pause_ms(self, call: Call) -> float:
        """Return the pause before every operation, because leases depend on time."""
        return self._pause_ms

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one call. ``extra`` in its result has the response's Raft term if the system reports it."""
        result = self._execute(client, call)
        extra = result.extra or {}
        if term := getattr(client, "term", 0):
            extra["term"] = term
        return OperationResult(result.value, extra, result.key)

    def _execute(self, client: Any, call: Call) -> OperationResult:
        """Call the client's method for the operation ``call.f``. The key of an operation on a lease is its ID."""
        if call.f == "grant":
            granted = client.grant(self._ttl_s)
            timeout_s = getattr(client, "election_timeout_s", None)
            extra = {"election_timeout_s": timeout_s} if timeout_s else None
            return OperationResult(granted.ttl_s, extra, granted.lease)
        if call.f == "attach":
            client.write_leased(call.key, call.value["value"], call.value["lease"])
            return OperationResult(call.value["value"], extra={"lease": call.value["lease"]})
        if call.f == "keepalive":
            try:
                return OperationResult(client.keep_alive(call.key))
            except Definite as error:
                if not error.has_seen:  # refused, which proves nothing about the lease
                    raise
                return OperationResult(0)  # the lease is gone, so it has no time left
        if call.f == "left":
            return OperationResult(client.time_to_live(call.key))
        if call.f == "revoke":
            client.revoke(call.key)
            return OperationResult(None)
        if call.f == "write":
            client.write(call.key, call.value)
            return OperationResult(call.value)
        return OperationResult(client.read(call.key))


class LeasePlan:
    """The calls of one slot, which renews its even leases. Others renew its odd ones, if there are other slots."""

    def __init__(self, workload: LeaseWorkload, slot: int, slots: int, random: Random) -> None:
        self._workload = workload
        self._slot = slot
        self._slots = slots
        self._random = random
        self._round = 0
        self._own_leases: dict[int, Any] = {}
        """The leases of this round by number."""
        self._foreign_leases: list[Any] = []
        """The leases that another slot published, as [lease, key]."""
        self._pending_steps: list[tuple[str, int]] = []
        """The remaining steps of this round, each with the number of its lease."""

    def next(self) -> Call:
        """Return the call for the first pending step that is possible. ``observe`` removes that step afterwards."""
        draw = self._random.random()
        while True:
            if not self._pending_steps:
                self._plan_round()
            step, number = self._pending_steps[0]
            call = self._make_call(step, number, draw)
            if call is not None:
                return call
            self._pending_steps.pop(0)

    def _make_call(self, step: str, number: int, draw: float) -> Call | None:
        """Return the call for a step, or None if there is nothing that it can apply to.

        ``number`` selects one of this client's own leases. "Foreign" leases are those that another client published.
        ``draw``, a random number in [0, 1), selects that client or one of its leases.
        """
        if step == "grant":
            return Call("grant", None, None)
        if step == "publish":
            pairs = [[lease, self._key(held)] for held, lease in self._own_leases.items()]
            return Call("write", f"leases-{self._slot}", pairs)
        if step == "show-commit":
            return Call("write", f"alive-{self._slot}", f"{self._round}-{number}") if self._own_leases else None
        if step == "fetch-foreign":
            if self._slots <= 1:
                return None
            distance = 1 + int(draw * (self._slots - 1))
            other_slot = (self._slot + distance) % self._slots
            return Call("read", f"leases-{other_slot}", None)
        if step in ("renew-foreign", "read-foreign"):
            if not self._foreign_leases:
                return None
            lease, key = self._foreign_leases[int(draw * len(self._foreign_leases))]
            return Call("keepalive", lease, None) if step == "renew-foreign" else Call("read", key, None)

        if number not in self._own_leases or (step == "left" and not self._workload.asks_times):
            return None
        if step == "attach":
            lease = self._own_leases[number]
            return Call("attach", self._key(number), {"value": self._round, "lease": lease})
        if step in ("keepalive", "left", "revoke"):
            return Call(step, self._own_leases[number], None)
        return Call("read", self._key(number), None)

    def _key(self, number: int) -> str:
        return f"lease-{self._slot}-{self._round}-{number}"

    def observe(self, call: Call, outcome: Outcome, result: Any) -> None:
        """Go to the next step. A lease is dropped if its grant or its attachment may have failed."""
        step, number = self._pending_steps.pop(0)
        if step == "grant" and outcome is Outcome.OK:
            self._own_leases[number] = call.key
        elif step == "attach" and outcome is not Outcome.OK:
            self._own_leases.pop(number, None)
        elif step == "fetch-foreign" and outcome is Outcome.OK:
            self._foreign_leases = result or []
        elif step == "await-expiry" and outcome is Outcome.OK and result is None:
            self._own_leases.pop(number, None)  # its key is gone: no more reads

    def _plan_round(self) -> None:
        """Plan the next round: grant leases, renew them, revoke some, and read the others' keys until they expire."""
        self._round += 1
        self._own_leases = {}
        numbers = range(self._workload.leases)

        # A step is (what to do, number of the lease). Steps that concern no lease of this client have the number 0.
        self._pending_steps = []
        for number in numbers:
            self._pending_steps += [("grant", number), ("attach", number)]
        self._pending_steps.append(("publish", 0))

        for _ in range(self._workload.renewals):
            self._pending_steps += self._plan_renewals()

        for number in numbers:
            if self._random.random() < self._workload.revoked:
                self._pending_steps += [("revoke", number), ("read-own", number)]

        for turn in range(_LAST_READS):
            self._pending_steps.append(("show-commit", turn))
            for number in numbers:
                self._pending_steps += [("await-expiry", number), ("renew-foreign", 0)]

    def _plan_renewals(self) -> list[tuple[str, int]]:
        """Return one renewal per lease, shuffled with three reads, as (what to do, number of the own lease or 0)."""
        lease_count = self._workload.leases
        steps = []
        for number in range(lease_count):
            # Other clients renew the odd leases. In return, this client renews one of theirs.
            is_renewed_by_others = number % 2 == 1 and self._slots > 1
            steps.append(("renew-foreign", 0) if is_renewed_by_others else ("keepalive", number))

        steps.append(("read-own", self._random.randrange(lease_count)))
        steps.append(("read-foreign", 0))
        steps.append(("left", self._random.randrange(lease_count)))
        self._random.shuffle(steps)
        return [("fetch-foreign", 0), *steps]


GUARDS = ("fenced", "stored", "memory")
_UNLOCKED_READ_SHARE = 0.2


_NO_FENCE = "the lock alone guards the sets (guard=stored), and no hold is longer than the lock's lease"


class _Hold(NamedTuple):
    """The lock, the set as read, the lock's token, and whether it is held for a long time."""

    lock: str
    before: Sequence[int] = ()
    token: Any = None
    long: bool = False


class LockWorkload(WithParameters):
    """Sets that are guarded by the system's own lock. If two clients hold it at the same time, elements are lost.

    After Jepsen's tests of etcd's lock (2020). A client acquires the lock, reads the set, waits, writes the set with
    one more element, and releases the lock. The lock has a lease of ``ttl_s`` that is not kept alive: a client that is
    delayed for longer has lost the lock without knowing it. A share of the holds (``long``) lasts twice that time.

    The consequences depend on ``guard``. With ``fenced``, the set is written on condition that the lock is still held,
    and nothing may be lost. With ``stored`` and ``memory``, only the lock guards it, which is impossible with a lock
    that can expire. An overlap is then a finding about this use of locks, and the verdict says so. If the system has no
    such condition, ``fenced`` becomes ``stored`` without long holds.

    ``locks`` locks, each of which guards one set: in the system, or in the ``memory`` of each client host.
    """

    name = "lock"
    needs: tuple[type, ...] = (Lock,)

    def __init__(
        self, *, locks: int = 2, guard: str = "fenced", ttl_s: float = 2.0, hold_ms: float = 2.0, long: float = 0.02
    ) -> None:
        if guard == "memory":
            long = 0.0
        super().__init__(constructor_arguments=locals())
        self._check_range("locks", minimum=1)
        self._check_range("ttl_s", minimum=1, maximum=3600)
        self._check_range("hold_ms", minimum=0, maximum=60_000)
        self._check_range("long", minimum=0, maximum=1)
        if guard not in GUARDS:
            raise InputError(f"guard of the workload lock is {guard!r}: use {', '.join(GUARDS[:-1])} or {GUARDS[-1]}")

        # Capabilities that the clients may lack, each with a description of the fallback.
        self.optional: Mapping[type, str] = {Fence: _NO_FENCE} if guard == "fenced" else {}
        self._locks = locks
        self._guard = guard
        self._ttl_s = ttl_s
        self._hold_ms = hold_ms
        self._long_share = long
        self._memory: defaultdict[str, list[int]] = defaultdict(list)

    def leave_out(self, _capability: type) -> None:
        """Write sets without checking that the lock is still held."""
        self._guard = "stored"
        self._long_share = 0.0

    def slot(self, slot: int, slots: int, random: Random) -> Plan:
        """Return the calls of one slot: acquire, read, add to the set, release. Sometimes it reads without the lock."""
        values = count(slot, step=slots)  # no two clients use the same value
        long_share = self._long_share
        is_stored = self._guard != "memory"
        step = "acquire"
        lock_number = 0
        hold = _Hold("")

        def call() -> Call:
            """Return the call for the current step of the cycle: acquire the lock, read its set, add to it, release."""
            nonlocal lock_number, hold
            if step == "release":
                return Call("release", hold.lock, hold.token)
            is_read = step == "read"

            if step == "acquire":
                # A new cycle begins with a random lock. Some cycles only read the set, without the lock.
                is_read = random.random() < _UNLOCKED_READ_SHARE
                lock_draw = random.random()
                long = random.random() < long_share
                lock_number = int(lock_draw * self._locks)
                hold = _Hold(f"lock{lock_number}", long=long)
                if not is_read:
                    return Call("acquire", hold.lock, None)

            set_key = f"set{lock_number}" if is_stored else None  # a set in memory is named by the client host
            if is_read:
                return Call("read", set_key, value=None, given=_Hold(hold.lock))
            return Call("add", set_key, value=next(values), given=hold)

        def learn(call: Call, outcome: Outcome, result: Any) -> None:
            """Choose the next step. After an unknown outcome, the slot starts again, and the lease ends its lock."""
            nonlocal step, hold
            if outcome is Outcome.INFO or call.f == "release":
                step = "acquire"
            elif call.f == "acquire" and outcome is Outcome.OK:
                step = "read"
                hold = hold._replace(token=result)
            elif step == "read" and outcome is Outcome.OK:
                step = "add"
                hold = hold._replace(before=result)
            elif step == "read" or call.f == "add":  # a set that could not be read is not written
                step = "release"

        return Plan(call, learn)

    def last_calls(self) -> list[Call]:
        """Return a read of every stored set. Sets in a client host's memory are gone by then."""
        return [Call("read", f"set{number}", None) for number in range(self._locks if self._guard != "memory" else 0)]

    def pause_ms(self, call: Call) -> float:
        """Return how long the lock is held before the set is changed."""
        if call.f != "add":
            return 0.0
        if call.given.long and self._long_share:
            return 2 * self._ttl_s * 1000  # outlasts the lock's lease
        return self._hold_ms

    def perform(self, client: Any, call: Call) -> Any:
        """Acquire or release a lock, or read or extend the set that it guards. Return the value for the history."""
        if call.f == "acquire":
            return client.acquire(call.key, self._ttl_s)
        if call.f == "release":
            client.release(call.key, call.value)
            return getattr(client, "revision", None)
        if self._guard == "memory":
            return self._in_memory(call)
        if call.f == "read":
            return client.read(call.key) or []

        # An "add" writes back the set that was read under the lock, with one more element.
        hold: _Hold = call.given
        elements = [*hold.before, call.value]
        if self._guard == "fenced":  # the server refuses the write if the lock was lost
            client.write_held(call.key, elements, hold.lock, hold.token)
        else:
            client.write(call.key, elements)
        return call.value

    def _in_memory(self, call: Call) -> OperationResult:
        """Execute a call on a set in memory. Each client host has its own set per lock, which the result names."""
        hold: _Hold = call.given
        name = f"memory-{os.getpid()}-{hold.lock}"
        if call.f == "read":
            return OperationResult(list(self._memory[hold.lock]), key=name)

        # An "add" writes back the set that was read under the lock, with one more element.
        self._memory[hold.lock] = [*hold.before, call.value]
        return OperationResult(call.value, key=name)


_TARGETS = ("value", "version", "create", "mod")
_STEP_BOUNDS = {"get": 0.3, "get-at": 0.4, "range": 0.5, "put": 0.8, "delete": 0.87, "delete-range": 0.95, "txn": 1.0}
"""Cumulative probabilities: a step has the first kind whose bound exceeds a random number."""


class TxnWorkload(WithParameters):
    """Random small transactions: comparisons of value, version and revisions, then steps of one of two branches.

    A call's value is ``{"if": [[target, key, sign, operand]], "then": [...], "else": [...]}``. The steps are those of
    ``raftmon.adapters.capabilities.Branches``: put, get, get at a revision, range, delete, delete of a range, and a
    nested transaction. The result adds ``succeeded`` and ``results``. Values are unique.

    Random transactions on ``keys`` keys. ``most`` limits the comparisons, and the steps per branch.
    """

    name = "txn"
    can_fail_over = True
    needs: tuple[type, ...] = (Branches,)

    def __init__(self, *, keys: int = 5, most: int = 3, prefix: str = "") -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("keys", minimum=1)
        self._check_range("most", minimum=1)

        self._keys = [f"{prefix}t{number}" for number in range(keys)]
        self._max_length = most

    def slot(self, slot: int, slots: int, random: Random) -> TxnPlan:
        """Return the generator of one slot."""
        return TxnPlan(slot, slots, random, self._keys, self._max_length)

    def last_calls(self) -> list[Call]:
        """Return one transaction that gets every key."""
        gets = [["get", name] for name in self._keys]
        return [Call("transact", None, {"if": [], "then": gets, "else": []})]

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one transaction, and return its result."""
        request = call.value
        response = client.branch(request["if"], request["then"], request["else"])
        completed = {**request, "succeeded": response["succeeded"], "results": response["results"]}
        return OperationResult(completed, {"revision": response["revision"]})


class TxnPlan:
    """The transactions of one slot. Many comparisons use the values that it saw last."""

    def __init__(self, slot: int, slots: int, random: Random, names: Sequence[str], most: int) -> None:
        self._random = random
        self._keys = list(names)
        self._max_length = most
        self._values = count(slot + 1, step=slots)  # no two clients write the same value
        self._seen: dict[str, dict[str, Any] | None] = {}  # the item that was last read at each key

    def next(self) -> Call:
        """Return a random transaction: comparisons of some keys, and steps for each of the two outcomes."""
        comparison_count = min(len(self._keys), self._random.randint(0, self._max_length))
        compared_keys = self._random.sample(self._keys, comparison_count)
        transaction = {
            "if": [self._draw_comparison(key) for key in compared_keys],
            "then": self._draw_steps(self._keys),
            "else": self._draw_steps(self._keys),
        }
        return Call("transact", key=None, value=transaction)

    def _draw_comparison(self, key: str) -> list[Any]:
        """Return a random comparison ``[target, key, sign, operand]``, mostly with what was last seen at the key."""
        target = self._random.choice(_TARGETS)
        sign = self._random.choice("=!" if target == "value" else "=!<>")
        last_seen = self._seen.get(key)
        guess = self._random.randint(0, 3)

        if target == "value":
            operand = last_seen["value"] if last_seen else guess
        elif last_seen and guess != 0:  # in three of four cases
            operand = last_seen[target]
        else:
            operand = guess % 2  # 0 is the version and revision of a missing key
        return [target, key, sign, operand]

    def _draw_steps(self, names: list[str], depth: int = 0) -> list[list[Any]]:
        """Return steps that change different keys, as etcd requires within a transaction. Ranges may read any key."""
        unused = self._random.sample(names, len(names))
        steps: list[list[Any]] = []
        for _ in range(self._random.randint(1, self._max_length)):
            if not unused:
                break

            draw = self._random.random()
            kind = next(kind for kind, bound in _STEP_BOUNDS.items() if draw < bound)
            key = unused.pop()
            if kind == "txn" and (depth or not unused):  # transactions are nested only once
                kind = "put"

            if kind == "get":
                steps.append(["get", key])
            elif kind == "get-at":
                revisions = [item["mod"] for item in self._seen.values() if item]
                steps.append(["get-at", key, self._random.choice(revisions)] if revisions else ["get", key])
            elif kind == "range":
                # The end of a range is exclusive. With the "~", it is just after the last key.
                steps.append(["range", min(names), max(names) + "~"])
            elif kind == "put":
                steps.append(["put", key, next(self._values)])
            elif kind == "delete":
                steps.append(["delete", key])
            elif kind == "delete-range":
                # Delete up to the next unused key, and keep later steps out of that range.
                last_key = min((name for name in unused if name > key), default=key)
                unused = [name for name in unused if not key <= name <= last_key]
                steps.append(["delete-range", key, last_key + "~"])
            else:
                # A nested transaction gets half of the unused keys for itself.
                inner = [key, *unused[::2]]
                unused = unused[1::2]
                compared = [self._draw_comparison(inner[0])]
                steps.append(["txn", compared, self._draw_steps(inner, depth + 1), self._draw_steps(inner, depth + 1)])
        return steps

    def observe(self, call: Call, outcome: Outcome, result: Any) -> None:
        """Remember the results of gets and ranges."""
        if outcome is not Outcome.OK or not isinstance(result, dict):
            return

        executed_steps = result["then" if result["succeeded"] else "else"]
        for (kind, key, *_), response in zip(executed_steps, result["results"], strict=False):
            if kind == "get":
                self._seen[key] = response
            elif kind == "range":
                self._seen.update({item["key"]: item for item in response})
