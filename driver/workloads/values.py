"""Workloads on stored values: registers, sets, lists and accounts."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate, count
from random import Random
from typing import Any

from raftmon.adapters.base import Definite
from raftmon.adapters.capabilities import Append, PastReads, Revision, Transactions
from raftmon.adapters.outcomes import must_be_done
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.workloads.base import (
    MAX_KEYS,
    Call,
    OperationResult,
    Plan,
    WithParameters,
    key_chooser,
    read_before_write,
    read_own_keys,
)
from raftmon.setup.errors import InputError


class RegisterWorkload(WithParameters):
    """Reads, writes and compare-and-sets on many keys. Every value is written at most once in a run.

    Unique values make the check polynomial (Gibbons and Korach, "Testing Shared Memories", 1997). Value ``v`` is the
    ``(v - 1) // slots``-th of slot ``(v - 1) % slots``.

    Registers ``k0``… with ``prefix`` before each name. ``reads``, ``writes`` and ``cas`` are weights.
    """

    name = "register"
    can_fail_over = True

    def __init__(
        self,
        *,
        keys: int = 5,
        reads: float = 0.5,
        writes: float = 0.25,
        cas: float = 0.25,
        choice: str = "uniform",
        skew: float = 0.99,
        prefix: str = "",
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("keys", minimum=1)
        self._check_range("reads", minimum=0)
        self._check_range("writes", minimum=0)
        self._check_range("cas", minimum=0)

        weights = {"reads": reads, "writes": writes, "cas": cas}
        if not sum(weights.values()) > 0:
            raise InputError("the workload register has no operation: give reads, writes or cas a weight above 0")

        self._weights = weights
        # The client's methods that are needed, each with the option that turns it off.
        self.verbs: dict[str, str] = {}
        if writes:
            self.verbs["write"] = "writes"
        if cas:
            self.verbs["cas"] = "cas"

        self._key_names = [f"{prefix}k{number}" for number in range(keys)]
        self._choose_key = key_chooser(self._key_names, choice, skew)
        self._cas_creates = True

    def avoid_creating_cas(self) -> None:
        """Write a key instead of a cas that would expect it to be missing."""
        self._cas_creates = False

    def slot(self, slot: int, slots: int, random: Random) -> Plan:
        """Return the calls of one slot. A cas expects the value that this slot last saw at the key, or None."""
        total_weight = sum(self._weights.values())
        # The bounds divide [0, 1) into reads, writes and cas, in proportion to their weights.
        read_bound, write_bound, _ = accumulate(weight / total_weight for weight in self._weights.values())
        values = count(slot + 1, step=slots)  # no two clients use the same value
        last_seen = dict[str, Any]()

        def call() -> Call:
            """Return a random read, write or compare-and-set of a random key."""
            # Each takes two random numbers, so that its kind and key do not depend on results.
            draw = random.random()
            key = self._choose_key(random.random())
            if draw < read_bound:
                return Call("read", key, None)
            if draw < write_bound or (last_seen.get(key) is None and not self._cas_creates):
                return Call("write", key, next(values))
            return Call("cas", key, (last_seen.get(key), next(values)))

        def learn(call: Call, outcome: Outcome, result: Any) -> None:
            """Remember the value that the call has shown its key to have."""
            if outcome is Outcome.OK and call.f == "cas":
                _expected, new_value = call.value
                last_seen[call.key] = new_value
            elif outcome is Outcome.OK or (outcome is Outcome.FAIL and result is not None):
                last_seen[call.key] = result  # a failed cas reports the value that it found

        return Plan(call, learn)

    def last_calls(self) -> list[Call]:
        """Return a read of every key, which finds lost writes after the faults have healed."""
        return [Call("read", name, None) for name in self._key_names]

    def perform(self, client: Any, call: Call) -> Any:
        """Read, write or compare-and-set a key. Return the value, with the key's version if the client reports one."""
        value = call.value
        if call.f == "read":
            value = client.read(call.key)
        elif call.f == "write":
            must_be_done("write", client.write(call.key, value))
        else:
            must_be_done("cas", client.cas(call.key, value[0], value[1]))

        version = getattr(client, "key_version", None)  # of a client with KeyVersion
        if version is None:
            return value
        extra = {"version": version}
        if client.synced:
            extra["synced"] = True
        return OperationResult(value, extra)


MAX_PAYLOAD_BYTES = 1_000_000
_FILL = "-"


class UniformWorkload(WithParameters):
    """reckon's workload (Jensen, Howard, Mortier, HAOC 2021: "Examining Raft's behaviour during partial network
    failures").

    Keys are numbers from 0 to ``max_key``. Reads and writes are drawn independently. Written values are texts of
    ``payload_size`` bytes. Operations start at given times (``--rate``, ``--arrival``: uniform or poisson), even if
    earlier ones have not ended, as long as there are free clients. An operation's latency counts from its scheduled
    start. Unlike in reckon, every value is written once, so that reads can be checked.

    Reads and writes (a share of ``write_ratio``). The history has the number of a value, not its payload.
    """

    name = "uniform"
    can_fail_over = True

    def __init__(
        self,
        *,
        max_key: int = 1,
        payload_size: int = 10,
        write_ratio: float = 1.0,
        choice: str = "uniform",
        skew: float = 0.99,
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("max_key", minimum=0, maximum=MAX_KEYS - 1)
        self._check_range("payload_size", minimum=1, maximum=MAX_PAYLOAD_BYTES)
        self._check_range("write_ratio", minimum=0, maximum=1)

        digits = len(str(max_key))
        self._key_names = [str(number).zfill(digits) for number in range(max_key + 1)]
        self._choose_key = key_chooser(self._key_names, choice, skew)
        self._write_ratio = write_ratio
        self._payload_bytes = payload_size

    def _calls(self, slot: int, slots: int, random: Random) -> Iterator[Call]:
        """Yield random reads and writes forever, for client number ``slot`` of ``slots``."""
        values = count(slot + 1, step=slots)  # no two clients use the same value
        while True:
            is_write = random.random() < self._write_ratio
            key = self._choose_key(random.random())
            yield Call("write", key, next(values)) if is_write else Call("read", key, None)

    def reads_of_used_keys(self, keys: Sequence[str]) -> list[Call]:
        """Return a read of each of this workload's keys that was used."""
        return read_own_keys(keys, self._key_names)

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one call, and return its result."""
        if call.f == "read":
            return self.unpacked(client.read(call.key))
        must_be_done("write", client.write(call.key, self.payload(call.value)))
        return call.value

    def payload(self, number: int) -> str:
        """Return the text that is written for a value: its number, padded to ``payload_size`` bytes."""
        return str(number).ljust(self._payload_bytes, _FILL)

    def unpacked(self, text: Any) -> Any:
        """Return the number in a payload. Anything else is returned unchanged, and the checker reports it."""
        digits = text.rstrip(_FILL) if isinstance(text, str) else ""
        return int(digits) if digits.isdigit() else text


class ReadsWorkload(WithParameters):
    """Writes, and all kinds of reads in a multi-version store: linearizable, at a past revision, and local.

    A read at a revision returns the value that the store had at that revision. A node answers a local read (etcd:
    serializable) from its own state, without the others. Both must agree with the log at the revision that they report.

    Writes and three kinds of reads, with their weights. ``past`` reads go up to ``far`` revisions back.
    """

    name = "reads"
    can_fail_over = True
    needs: tuple[type, ...] = (PastReads, Revision)

    def __init__(
        self,
        *,
        keys: int = 5,
        writes: float = 0.4,
        reads: float = 0.2,
        past: float = 0.2,
        local: float = 0.2,
        far: int = 200,
        choice: str = "uniform",
        skew: float = 0.99,
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("keys", minimum=1)
        self._check_range("far", minimum=1)

        weights = {"write": writes, "read": reads, "read-at": past, "read-local": local}
        if min(weights.values()) < 0 or not sum(weights.values()) > 0:
            raise InputError("the weights of the workload reads are 0 or more, and one of them above 0")

        self._key_names = [f"k{number}" for number in range(keys)]
        self._choose_key = key_chooser(self._key_names, choice, skew)
        self._weights = weights
        self._max_revisions_back = far

    def _calls(self, slot: int, slots: int, random: Random) -> Iterator[Call]:
        """Yield random writes and reads of all kinds forever, for client number ``slot`` of ``slots``."""
        values = count(slot + 1, slots)  # every value is written once
        while True:
            (kind,) = random.choices(list(self._weights), list(self._weights.values()))
            key = self._choose_key(random.random())
            revisions_back = random.randrange(self._max_revisions_back)
            if kind == "write":
                yield Call("write", key, value=next(values))
            else:
                yield Call(kind, key, value=None, given=revisions_back)  # only "read-at" uses it

    def last_calls(self) -> list[Call]:
        """Return two reads of each key: a linearizable and a local one."""
        return [Call(f, key, None) for key in self._key_names for f in ("read", "read-local")]

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one call. ``extra`` has the ``revision`` and, for a read of the past, the requested ``at``."""
        if call.f == "write":
            client.write(call.key, call.value)
            return OperationResult(call.value, {"revision": client.revision})
        if call.f == "read-at":
            revisions_back = call.given
            past_revision = max(1, client.revision - revisions_back)
            value = client.read_at(call.key, past_revision)
            return OperationResult(value, {"revision": client.revision, "at": past_revision})
        value = client.read(call.key) if call.f == "read" else client.read_local(call.key)
        return OperationResult(value, {"revision": client.revision})


_RECENT_ELEMENTS = 4  # elements per slot
_RECENT_READ_SHARE = 0.75  # of the reads; the others choose among all sets


class SetWorkload(WithParameters):
    """Sets that only grow: every later read must contain every acknowledged element.

    After Jepsen's ``set-full``. A set is a JSON list at one key. If the system has ``Append``, an element is added by
    one append. Otherwise it is added by a read and a cas, which fails if another client was faster.

    Many sets are filled at the same time, with one element after the other in each. Up to ``at_once`` consecutive
    elements thus have different keys, so that the next write does not hide an element that a node missed. When one of
    these sets has ``size`` elements, the next sets replace them, so that values stay small. Old sets are still read
    from time to time.

    At most ``sets`` sets ``s0``… of about ``size`` elements (the last may grow), ``at_once`` at the same time.
    """

    name = "set"
    can_fail_over = True

    def __init__(
        self, *, size: int = 200, sets: int = 1024, reads: float = 0.3, at_once: int = 256, prefix: str = ""
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("size", minimum=1)
        self._check_range("sets", minimum=1)
        self._check_range("at_once", minimum=1)
        if not 0 <= reads < 1:
            raise InputError(f"the share of reads in the workload set is {reads:g}: give 0 or more and less than 1")
        self._size = size
        self._sets = sets
        self._read_share = reads
        self._at_once = at_once
        self._prefix = prefix

    def avoid_creating_cas(self) -> None:
        """Require appends. Writes cannot create a set, because one would overwrite the element of another."""
        self.needs = (Append,)

    def slot(self, slot: int, slots: int, random: Random) -> Plan:
        """Return the plan of client number ``slot`` of ``slots``, which adds unique numbers to sets and reads sets.

        A group of ``at_once`` sets is open at a time, and the elements are dealt out to these in turn.
        """
        element = slot
        at_once = min(self._at_once, self._sets)
        first_open = 0  # the first of the sets that are filled now

        def set_of(element: int) -> int:
            return min(first_open + element % at_once, self._sets - 1)

        def choose_set_to_read(draw: float) -> int:
            """Map a random number in [0, 1) to a set: mostly one that was just added to, else any set in use."""
            if draw < _RECENT_READ_SHARE:
                elements_back = int(draw * _RECENT_ELEMENTS * slots)
                return set_of(max(0, element - elements_back))

            used_sets = first_open + min(element + 1, at_once)
            # Stretch the remaining draws over [0, 1) again.
            fraction = (draw - _RECENT_READ_SHARE) / (1 - _RECENT_READ_SHARE)
            return int(fraction * used_sets)

        def call() -> Call:
            """Return a read of a set, or an add of this client's next element."""
            nonlocal element
            is_read = random.random() < self._read_share
            set_draw = random.random()
            if is_read:
                return Call("read", f"{self._prefix}s{choose_set_to_read(set_draw)}", None)

            add = Call("add", f"{self._prefix}s{set_of(element)}", element)
            element += slots  # the numbers in between belong to the other clients
            return add

        def learn(call: Call, outcome: Outcome, result: Any) -> None:
            """Move on to the next group of sets as soon as a read shows that one of the open sets is full."""
            nonlocal first_open
            if call.f == "read" and outcome is Outcome.OK and isinstance(result, list):
                number = int(call.key.removeprefix(f"{self._prefix}s"))
                next_group = first_open + at_once
                is_open = first_open <= number < next_group
                if is_open and len(result) >= self._size and next_group < self._sets:
                    first_open = next_group

        return Plan(call, learn)

    def last_calls(self) -> list[Call]:
        """Return a read of every possible set."""
        return [Call("read", f"{self._prefix}s{number}", None) for number in range(self._sets)]

    def perform(self, client: Any, call: Call) -> Any:
        """Read a set, or add an element: by an append if the system has one, else by a read and a compare-and-set."""
        if call.f == "read":
            return client.read(call.key) or []
        if isinstance(client, Append):
            client.append(call.key, call.value)
            return call.value
        before = read_before_write(client.read, call.key, "the set")
        must_be_done("cas", client.cas(call.key, before, [*(before or []), call.value]))
        return call.value


class AppendWorkload(WithParameters):
    """Transactions that append to lists and read them, for Elle (Kingsbury and Alvaro, "Elle", VLDB 2020).

    A transaction is a list of micro-operations ``["append", key, element]`` and ``["r", key, null]``. It is executed
    optimistically: all its keys are read at one moment, the appends are computed, and everything is written if no key
    has changed. Every element is appended once. When a list has ``length`` elements, a new one replaces it.

    Transactions on ``keys`` lists at a time, with up to ``most`` micro-operations, half of them reads.
    """

    name = "append"
    can_fail_over = True
    needs: tuple[type, ...] = (Transactions,)

    def __init__(self, *, keys: int = 5, most: int = 4, length: int = 32) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("keys", minimum=1)
        self._check_range("most", minimum=1)
        self._check_range("length", minimum=1)

        self._keys = keys
        self._most = most
        self._length = length

    def slot(self, slot: int, slots: int, random: Random) -> Plan:
        """Return the transactions of one slot, on lists that are not full as far as it has read them."""
        active = list(range(self._keys))
        values = count(slot + 1, step=slots)  # no two clients use the same value

        def transaction() -> Call:
            """Return a transaction of random reads and appends on the lists that are not full yet."""
            operations: list[list[Any]] = []
            length = 1 + int(random.random() * self._most)
            for _ in range(length):
                is_read = random.random() < 0.5
                list_number = active[int(random.random() * len(active))]
                key = f"a{list_number}"
                operations.append(["r", key, None] if is_read else ["append", key, next(values)])
            return Call("txn", None, operations)

        def learn(_call: Call, outcome: Outcome, result: Any) -> None:
            """Replace each active list that a read found full."""
            if outcome is not Outcome.OK:
                return
            for kind, key, value in result:
                number = int(key.removeprefix("a"))
                is_full = kind == "r" and value is not None and len(value) >= self._length
                if is_full and number in active:
                    # All clients compute the same successor: with 5 active lists, a7 follows a2.
                    active[active.index(number)] = number + len(active)

        return Plan(transaction, learn)

    def reads_of_used_keys(self, keys: Sequence[str]) -> list[Call]:
        """Return transactions that read every list that was used. A long run has thousands, so each reads several."""
        reads = [["r", key, None] for key in keys if re.fullmatch(r"a\d+", key)]
        return [Call("txn", None, reads[start : start + self._most]) for start in range(0, len(reads), self._most)]

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one transaction, and return its result."""
        return do_transaction(client, call.value)


def do_transaction(client: Any, micro: list[list[Any]]) -> list[list[Any]]:
    """Execute a transaction on a client with ``Transactions``. Return the micro-operations with the values read.

    Raises Definite if a key has changed or could not be read, Indefinite if the outcome of the write is unknown.
    """
    keys = list(dict.fromkeys(key for _, key, _ in micro))
    before = read_before_write(client.read_many, keys, "the lists")

    lists = {key: list(value or []) for key, value in before.items()}
    written: dict[str, Any] = {}
    completed = []
    for f, key, value in micro:
        if f == "append":
            lists[key] = [*lists[key], value]
            written[key] = lists[key]
            completed.append([f, key, value])
        else:
            completed.append([f, key, lists[key]])

    if written:
        # The write takes effect only if all lists are still as they were read.
        must_be_done("transact", client.transact(before, written))
    return completed


class BankWorkload(WithParameters):
    """Transfers of money between accounts: every reader must see the same sum.

    After Jepsen's ``bank``. It detects broken snapshots and lost updates. The first client of a run opens the accounts
    before the others start. A transfer reads both accounts at one moment, and writes both if neither has changed.

    Accounts ``b0``… with ``balance`` each, and transfers of up to ``most``. ``reads`` is the share of reads.
    """

    name = "bank"
    can_fail_over = True
    needs: tuple[type, ...] = (Transactions,)

    def __init__(self, *, accounts: int = 8, balance: int = 100, most: int = 10, reads: float = 0.4) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("accounts", minimum=2)
        self._check_range("balance", minimum=1)
        self._check_range("most", minimum=1)
        if not 0 < reads < 1:
            raise InputError(f"the share of reads in the workload bank is {reads:g}: give more than 0, less than 1")
        self._accounts = [f"b{number}" for number in range(accounts)]
        self._balance = balance
        self._most = most
        self._read_share = reads

    def _calls(self, _slot: int, _slots: int, random: Random) -> Iterator[Call]:
        """Yield reads of all accounts and random transfers forever."""
        while True:
            if random.random() < self._read_share:
                yield Call("read", None, None)
                continue
            source, target = random.sample(self._accounts, 2)
            amount = 1 + int(random.random() * self._most)
            yield Call("transfer", None, {"from": source, "to": target, "amount": amount})

    def prepare(self, client: Any) -> None:
        """Open the accounts, unless they are open already. May be repeated."""
        balances = client.read_many(self._accounts)
        if all(balance is None for balance in balances.values()):
            must_be_done("transact", client.transact(balances, dict.fromkeys(self._accounts, self._balance)))

    def last_calls(self) -> list[Call]:
        """Return one read of all accounts. It has the opening balance, so that the checker can add up the transfers."""
        return [Call("read", None, None, given={"opening_balance": self._balance})]

    def perform(self, client: Any, call: Call) -> Any:
        """Read all balances, or transfer an amount if neither account changes meanwhile."""
        if call.f == "read":
            return OperationResult(client.read_many(self._accounts), extra=call.given)

        source, target, amount = (call.value[name] for name in ("from", "to", "amount"))
        before = read_before_write(client.read_many, [source, target], "the accounts")
        if any(balance is None for balance in before.values()):
            raise Definite(f"{source} or {target} is not there")
        if before[source] < amount:
            raise Definite(f"{source} has only {before[source]}", seen=None, has_seen=True)

        after = {source: before[source] - amount, target: before[target] + amount}
        must_be_done("transact", client.transact(before, after))
        return call.value
