"""Workloads in which a system delivers something to clients: values of queues, records of logs, and changes."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from itertools import count, groupby
from random import Random
from typing import Any

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import (
    Lease,
    Logs,
    LogTransactions,
    Objects,
    Queues,
    Revision,
    Taken,
    Transactions,
    Watch,
    WatchResponses,
)
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.workloads.base import Call, OperationResult, Plan, WithParameters, key_chooser, read_own_keys
from raftmon.driver.workloads.values import AppendWorkload, RegisterWorkload
from raftmon.setup.errors import InputError

_DRAIN_MOST = 20_000  # values per drain; further drains follow
_DRAINS = 3  # through each node: values held by a dead consumer return a moment later


class QueueWorkload(WithParameters):
    """Producers and consumers of queues. Every value is put once and can be taken by any client. The rest is drained.

    After Jepsen's workload for RabbitMQ. With ``ack=manual``, a consumer acknowledges the values that it received.
    Values that were acknowledged to the producer are then delivered at least once. With ``ack=auto``, the system counts
    a message as taken when it sends it: it is delivered at most once.

    Queues ``q0``…. ``enqueues`` is the share of enqueues. ``ack`` is ``manual`` or ``auto``.
    """

    name = "queue"
    needs: tuple[type, ...] = (Queues,)

    def __init__(self, *, queues: int = 1, enqueues: float = 0.55, ack: str = "manual") -> None:
        super().__init__(constructor_arguments=locals())
        if queues < 1 or not 0 < enqueues < 1:
            raise InputError("the workload queue needs at least 1 queue, and a share of enqueues above 0 and below 1")
        if ack not in ("manual", "auto"):
            raise InputError(f"the workload queue has no ack={ack} (available: manual, auto)")
        self._queues = queues
        self._enqueue_share = enqueues
        self._ack = ack

    def _calls(self, slot: int, slots: int, random: Random) -> Iterator[Call]:
        """Yield random dequeues and enqueues forever, for client number ``slot`` of ``slots``."""
        values = count(slot, step=slots)  # no two clients use the same value
        while True:
            is_dequeue = random.random() >= self._enqueue_share
            queue = f"q{random.randrange(self._queues)}"
            yield Call("dequeue", queue, None) if is_dequeue else Call("enqueue", queue, next(values))

    def last_calls(self) -> list[Call]:
        """Return drains of every queue."""
        return [Call("drain", f"q{number}", None) for _ in range(_DRAINS) for number in range(self._queues)]

    def perform(self, client: Any, call: Call) -> Any:
        """Enqueue a value, dequeue one, or drain the queue. Return the value for the history."""
        if call.f == "enqueue":
            client.enqueue(call.key, call.value)
            return call.value

        at_most_once = self._ack == "auto"
        if call.f == "dequeue":
            taken: Taken | None = client.dequeue(call.key, at_most_once)
            if taken is None:
                return None
            return OperationResult(
                taken.value,
                {"redelivered": taken.redelivered, "at_most_once": at_most_once, **_redelivery_fields(client)},
            )
        return self._drain(client, call.key, at_most_once)

    def _drain(self, client: Any, queue: str, at_most_once: bool) -> OperationResult:
        """Take values until the queue is empty, and return them.

        After a failure or at the limit, the values taken so far are returned, and ``whole`` is False in the result.
        """
        values: list[Any] = []
        redelivered: list[Any] = []
        is_empty = False
        try:
            while not is_empty and len(values) < _DRAIN_MOST:
                taken = client.dequeue(queue, at_most_once)
                if taken is None:
                    is_empty = True
                    continue
                values.append(taken.value)
                if taken.redelivered:
                    redelivered.append(taken.value)
        except (Definite, Indefinite):
            if not values:
                raise

        extra = {
            "redelivered": redelivered,
            "at_most_once": at_most_once,
            "whole": is_empty,
            **_redelivery_fields(client),
        }
        return OperationResult(values, extra)


def _redelivery_fields(client: Any) -> dict[str, bool]:
    """Return ``{"unmarked": True}`` if the broker does not promise to mark redelivered values."""
    return {} if getattr(client, "marks_redelivery", True) else {"unmarked": True}


_LAST_RECORD = "the last of {}"
_MAX_AT_ONCE = 100_000
_WHOLE = "whole"


class LogWorkload(WithParameters):
    """Clients that send unique values to logs and poll them, as in Jepsen's test of Kafka.

    At the end, one more record is sent through each node, and the log is read from its start. All records acknowledged
    earlier must precede that record. So a missing end is detected as well as a gap.

    Logs ``k0``…. With ``transactions``, a send is a transaction of this many records.
    """

    name = "log"

    def __init__(self, *, logs: int = 2, sends: float = 0.6, transactions: int = 0, aborts: float = 0.3) -> None:
        super().__init__(constructor_arguments=locals())
        if logs < 1 or not 0 < sends < 1:
            raise InputError("the workload log needs at least 1 log, and a share of sends above 0 and below 1")
        if transactions < 0 or not 0 <= aborts < 1:
            raise InputError("the workload log needs transactions of 0 records or more, and aborts from 0 to below 1")

        self._logs = logs
        self._send_share = sends
        self._transactions = transactions
        self._abort_share = aborts
        self.needs: tuple[type, ...] = (Logs, LogTransactions) if transactions else (Logs,)

    def _calls(self, slot: int, slots: int, random: Random) -> Iterator[Call]:
        """Yield polls of this client's log, and sends to any log, singly or in transactions.

        A call's value is a list of operations in Jepsen's notation: ``["poll"]`` or ``["send", log, value]``.
        """
        values = count(slot + slots, step=slots)  # no two clients use the same value
        while True:
            if random.random() >= self._send_share:
                own_log = f"k{slot % self._logs}"
                yield Call("poll", key=None, value=[["poll"]], given=own_log)
                continue

            first_log = random.randrange(self._logs)
            if not self._transactions:
                log = f"k{first_log}"
                yield Call("send", key=None, value=[["send", log, next(values)]], given=log)
                continue

            # A transaction sends one record each to consecutive logs.
            sends = [
                ["send", f"k{(first_log + index) % self._logs}", next(values)] for index in range(self._transactions)
            ]
            should_commit = random.random() >= self._abort_share
            producer_name = f"slot-{slot}"
            yield Call("txn", key=None, value=sends, given=(producer_name, should_commit))

    def last_calls(self) -> list[Call]:
        """Return calls for each log: one more record, the log from its start, and a poll that must return nothing."""
        calls = []
        for log in (f"k{number}" for number in range(self._logs)):
            calls += [
                Call("send", key=None, value=[["send", log, _LAST_RECORD.format(log)]], given=log),
                Call("assign", key=None, value=[log], given=log),  # seeks to the start
                Call("poll", key=None, value=[["poll"]], given=(log, _WHOLE)),
                Call("poll", key=None, value=[["poll"]], given=log),
            ]
        return calls

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one call, and return its operations with their results, in Jepsen's notation.

        ``["send", log, value]`` becomes ``["send", log, [offset, value]]``, and ``["poll"]`` becomes ``["poll", {log:
        records}]``.
        """
        if call.f == "send":
            _, log, value = call.value[0]
            offset = client.send(log, value)
            return [["send", log, [offset, value]]]

        if call.f == "txn":
            producer_name, should_commit = call.given
            offsets = client.send_all(producer_name, [(log, value) for _, log, value in call.value], should_commit)
            sent = zip(call.value, offsets, strict=True)
            return [["send", log, [offset, value]] for (_, log, value), offset in sent]

        if call.f == "assign":
            client.seek(call.given, 0)
            return OperationResult(call.value, {"seek-to-beginning?": True})

        if isinstance(call.given, tuple):  # (log, _WHOLE) requests all records
            log, _ = call.given
            records = _poll_whole_log(client, log)
        else:
            log = call.given
            records = client.poll(log)
        return [["poll", {log: records}]]


def _poll_whole_log(client: Any, log: str) -> list[Any]:
    """Return all records from start to end. After a failure, the next attempt starts from the beginning again."""
    records_so_far: list[Any] = []
    client.seek(log, 0)
    try:
        while len(records_so_far) < _MAX_AT_ONCE and (records := client.poll(log)):
            records_so_far += records
    except Exception:
        client.seek(log, 0)
        raise
    if not records_so_far:
        raise Definite(f"{log} is empty, though a record was sent just now")
    return records_so_far


PREFIX = "k"
_WATCHER_JUMP_SHARE = 1 / 6  # the share of sessions that do not start where the previous one ended
_JUMP_REVISIONS = 20  # revisions


def _sometimes_jump(revision: int, draw: float, share: float) -> int:
    """Return the revision at which a watch starts: mostly ``revision``, but with probability ``share`` another one.

    ``draw`` is a random number in [0, 1). Half of the jumps go into the future, and half into the past.
    """
    if draw >= share:
        return revision
    distance = _JUMP_REVISIONS if draw < share / 2 else -_JUMP_REVISIONS
    return max(1, revision + distance)


class WatchWorkload(WithParameters):
    """Watchers on every node, which must receive every change once and in order, and writers.

    The guarantees are etcd's (KV API guarantees): ordered, unique, reliable, atomic, resumable. A watcher follows all
    keys for ``session_s``, and then starts again after the last change that it received, often on a new connection. So
    resuming is tested as often as following. One session in six starts at a past or future revision instead. A share of
    the sessions is slow: the client pauses after each response, so that the buffers of gRPC and the server fill up.

    The first slots watch (three of five, so that every node has a watcher). The others write ``keys`` keys.
    """

    name = "watch"
    own_keys = f"{PREFIX}.*"
    needs: tuple[type, ...] = (Watch, Revision)

    def __init__(
        self,
        *,
        keys: int = 5,
        session_s: float = 1.0,
        slow: float = 0.25,
        slow_ms: float = 20.0,
        choice: str = "uniform",
        skew: float = 0.99,
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("session_s", minimum=0.01, maximum=60)
        self._check_range("slow", minimum=0, maximum=1)
        self._check_range("slow_ms", minimum=0, maximum=60_000)

        self._slow_share = slow
        self._slow_s = slow_ms / 1000
        self._key_names = [f"{PREFIX}{number}" for number in range(keys)]
        self._choose_key = key_chooser(self._key_names, choice, skew)
        self._session_s = session_s

    def slot(self, slot: int, slots: int, random: Random) -> Plan:
        """Return the sessions of a watcher, or the writes of a writer."""
        if slot >= watchers_of(slots):
            values = count(slot + 1, step=slots)  # no two clients use the same value
            return Plan(lambda: Call("write", self._choose_key(random.random()), next(values)))

        def session(start: int) -> Call:
            start = _sometimes_jump(start, random.random(), _WATCHER_JUMP_SHARE)
            is_slow = random.random() < self._slow_share
            return watch_call(start, self._slow_s if is_slow else 0.0)

        return plan_watcher(session)

    def last_calls(self) -> list[Call]:
        """Return one watch of everything from the first revision on."""
        return [watch_call(1)]

    def reads_of_used_keys(self, keys: Sequence[str]) -> list[Call]:
        """Return a read of each key that was written, because a watch does not show that its last changes are lost."""
        return read_own_keys(keys, self._key_names)

    def perform(self, client: Any, call: Call) -> Any:
        """Run one call. If the connection breaks during a watch, return the responses received so far."""
        if call.f == "watch":
            return run_watch_session(client, call, self._session_s)
        if call.f == "read":
            return client.read(call.key)
        client.write(call.key, call.value)
        return OperationResult(call.value, {"revision": client.revision})


def watch_call(start_revision: int, pause_s: float = 0.0) -> Call:
    """Return a watch of every change from this revision on. The client pauses after each response."""
    return Call("watch", None, {"start_revision": start_revision}, pause_s)


def run_watch_session(client: Any, call: Call, session_s: float) -> OperationResult:
    """Watch all keys for ``session_s`` from the call's start revision on, and return the server's responses.

    If the server has compacted that revision, the watch starts after the compaction, as the result's ``extra`` says.
    """
    pause_s = call.given or 0.0
    try:
        return _watch_from(client, call.value["start_revision"], session_s, pause_s)
    except Definite as refusal:
        if not (refusal.has_seen and isinstance(refusal.seen, int)):
            raise
        return _watch_from(client, refusal.seen + 1, session_s, pause_s)


def _watch_from(client: Any, start: int, session_s: float, pause_after_response_s: float) -> OperationResult:
    if isinstance(client, WatchResponses):
        received = client.watch_responses(PREFIX, start, session_s, pause_s=pause_after_response_s)
        responses = list(received)
    else:
        responses = list(_group_by_revision(client.watch(PREFIX, start, session_s)))
    return OperationResult(responses, {"start_revision": start, "prev_kv": False})


def _group_by_revision(changes: Iterator[tuple[int, str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield one response per revision, for systems that do not report which changes arrived together."""
    for revision, group in groupby(changes, key=lambda change: change[0]):
        events = [
            {"type": "delete" if value is None else "put", "key": key, "value": value, "revision": revision}
            for _, key, value in group
        ]
        yield {"revision": revision, "events": events}


def plan_watcher(session: Callable[[int], Call]) -> Plan:
    """Return the plan of a watcher. ``session`` gets the revision after the last change that it received."""
    start = 1

    def learn(call: Call, outcome: Outcome, result: Any) -> None:
        nonlocal start
        # A watch that started at another revision does not show where to resume.
        if outcome is Outcome.OK and call.value["start_revision"] == start:
            revisions = _list_event_revisions(result, field="revision")
            if revisions:
                start = max(revisions) + 1

    return Plan(lambda: session(start), learn)


def _list_event_revisions(watch_responses: Any, *, field: str) -> list[int]:
    """Return the revision of each event in the responses, which may be None. ``field`` is its name in an event."""
    return [event[field] for response in watch_responses or () for event in response["events"]]


def watchers_of(slots: int) -> int:
    """Return how many slots watch: the first ones, which are spread over the nodes. At least one writes."""
    return min(math.ceil(3 * slots / 5), slots - 1)


PODS = "/registry/pods/"
_TTL_S = 5
_LIST_BOUND = 0.1  # a controller lists if a random number is below this
_DELETE_BOUND = 0.35  # otherwise it deletes a known object if the number is below this
_INFORMER_JUMP_SHARE = 1 / 12
_FILTER_SHARE = 0.1  # of an informer's sessions, for each of the two filters


class KubernetesWorkload(WithParameters):
    """The requests of a Kubernetes API server to etcd: controllers, informers and a compactor on one set of objects.

    - *Controllers* list the objects in pages at one revision. They create missing objects, and change and delete others
      by their last known mod revision. A share of the objects has leases. Refused changes return the current revision.
    - *Informers* list, and then watch from the next revision, with previous values and bookmarks (every fifth with a
      filter). They end the session, and resume it after the last event. If its start was compacted, they list again.
    - The *compactor* compacts every ``compact_s``, to the revision that it saw in the previous round.

    After etcd's robustness tests (traffic ``Kubernetes``) and the API server's own storage.

    Requests of Kubernetes for ``objects`` objects. Lists have pages of ``page``, and watches last ``session_s``.
    """

    name = "kubernetes"
    own_keys = f"{PODS}.*"
    needs: tuple[type, ...] = (Objects, Lease)

    def __init__(
        self, *, objects: int = 12, page: int = 5, session_s: float = 1.0, compact_s: float = 2.0, leased: float = 0.1
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("objects", minimum=1)
        self._check_range("page", minimum=1)
        self._check_range("session_s", minimum=0.05, maximum=60)
        self._check_range("compact_s", minimum=0.05, maximum=3600)
        self._check_range("leased", minimum=0, maximum=1)

        self._objects = objects
        self._page = page
        self._leased_share = leased
        self._session_s = session_s
        self._compact_s = compact_s

    def slot(self, slot: int, slots: int, random: Random) -> Plan:
        """Return the generator of one slot. Of three or more slots, slot 0 compacts. Other even slots watch."""
        if slots >= 3 and slot == 0:
            return _plan_compactor()
        if slot % 2 == 0 and slots > 1:
            return _plan_informer(random)
        return self._plan_controller(count(slot + 1, slots), random)

    def _plan_controller(self, values: Iterator[int], random: Random) -> Plan:
        """Create, update and delete objects by their last known revision, and list them in one of ten cases."""
        mod_revisions: dict[str, int] = {}

        def call() -> Call:
            """Return a list of all objects, or a change of a random object on condition of its last known revision."""
            draw = random.random()
            number = random.randrange(self._objects)
            if draw < _LIST_BOUND:
                return Call("list", None, None)

            is_leased = number < self._objects * self._leased_share
            key = f"{PODS}{'event' if is_leased else 'pod'}-{number}"
            revision = mod_revisions.get(key, 0)  # 0: the object is not known to exist
            if revision and draw < _DELETE_BOUND:
                return Call("delete", key, value=None, given=(revision, is_leased))
            return Call("update" if revision else "create", key, value=next(values), given=(revision, is_leased))

        def learn(call: Call, outcome: Outcome, result: Any) -> None:
            """Learn mod revisions from lists, and from refused changes. Forget the revision after any other change."""
            if call.f != "list":
                mod_revisions.pop(call.key, None)
                if outcome is Outcome.FAIL and isinstance(result, dict):
                    mod_revisions[call.key] = result["mod"]
            elif outcome is Outcome.OK:
                mod_revisions.clear()
                mod_revisions.update({item["key"]: item["mod"] for item in result or ()})

        return Plan(call, learn)

    def last_calls(self) -> list[Call]:
        """Return a list of all objects."""
        return [Call("list", None, None)]

    def pause_ms(self, call: Call) -> float:
        """Return the compactor's pause between its rounds."""
        return self._compact_s * 1000 if call.f == "compact" else 0.0

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one call, and return its result."""
        if call.f == "list":
            return self._list(client)
        if call.f == "observe":
            request = call.value
            session = client.observe(PODS, request["start_revision"], self._session_s, without=request["without"])
            return OperationResult(list(session), dict(request))
        if call.f == "compact":
            client.compact_at(call.value)
            return call.value

        # Create, update and delete are the same conditional change. The value None deletes.
        expected_revision, leased = call.given
        lease = client.grant(_TTL_S).lease if leased and call.value is not None else 0
        response = client.change(call.key, expected_revision, call.value, lease)
        return OperationResult(call.value, {**response, "expected": expected_revision, "leased": leased})

    def _list(self, client: Any) -> OperationResult:
        """Return all pages at the revision of the first."""
        items: list[Any] = []
        revisions: list[int] = []
        after = ""
        while True:
            at_revision = revisions[0] if revisions else 0  # 0 requests the newest
            page = client.list_page(PODS, self._page, at_revision, after)
            revisions.append(page["revision"])
            items += page["items"]
            if not page["more"]:
                return OperationResult(items, {"revision": revisions[0], "pages": revisions})
            after = items[-1]["key"]


def _newest_revision(items: Any) -> int:
    return max((item["mod"] for item in items or ()), default=0)


def _plan_compactor() -> Plan:
    """Return the plan of a client that lists the objects, and then compacts to the revision of the list before."""
    previous_revision = 0
    newest_revision = 0
    has_just_listed = False

    def learn(call: Call, outcome: Outcome, result: Any) -> None:
        """Remember the two highest revisions that successful lists have shown."""
        nonlocal has_just_listed, previous_revision, newest_revision
        has_just_listed = call.f == "list" and outcome is Outcome.OK
        if not has_just_listed:
            return

        listed_revision = _newest_revision(result)
        if listed_revision > newest_revision:
            previous_revision = newest_revision
            newest_revision = listed_revision

    def call() -> Call:
        if has_just_listed and previous_revision:
            return Call("compact", key=None, value=previous_revision)
        return Call("list", None, None)

    return Plan(call, learn)


def _plan_informer(random: Random) -> Plan:
    """Return the plan of a Kubernetes informer: list the objects once, then watch them again and again.

    Each watch resumes after the last event. A few watches filter events or start at another revision instead.
    """
    resume_revision: int | None = None  # None: the objects have to be listed first

    def call() -> Call:
        """Return a list if it is unknown where to resume, else a watch ("observe")."""
        filter_draw = random.random()
        jump_draw = random.random()
        if resume_revision is None:
            return Call("list", None, None)

        if filter_draw < _FILTER_SHARE:
            event_filter = "noput"
        elif filter_draw < 2 * _FILTER_SHARE:
            event_filter = "nodelete"
        else:
            event_filter = ""
        revision = _sometimes_jump(resume_revision, jump_draw, _INFORMER_JUMP_SHARE)
        return Call("observe", None, {"start_revision": revision, "without": event_filter})

    def learn(call: Call, outcome: Outcome, result: Any) -> None:
        """Update the revision at which the next watch resumes, from the result of a list or a watch."""
        nonlocal resume_revision
        if call.f == "list":
            if outcome is Outcome.OK:
                resume_revision = _newest_revision(result) + 1
            return
        if outcome is not Outcome.OK:
            resume_revision = None  # it may have been compacted, so list again
            return

        start_revision = call.value["start_revision"]
        has_seen_every_event = start_revision == resume_revision and not call.value["without"]
        if has_seen_every_event:
            last_event_revision = max(_list_event_revisions(result, field="mod"), default=0)
            resume_revision = max(start_revision, last_event_revision + 1)

    return Plan(call, learn)


class MixedWorkload(WithParameters):
    """Registers, transactions on lists, and watches at once, to detect faults that only occur if they share a log.

    Registers, transactions on lists, and watches. One slot of every ``watchers_every`` watches.
    """

    name = "mixed"
    own_keys = rf"{PREFIX}.*|a\d+"
    needs: tuple[type, ...] = (Transactions, Watch, Revision)

    def __init__(
        self,
        *,
        keys: int = 5,
        transactions: float = 0.3,
        watchers_every: int = 5,
        session_s: float = 1.0,
        choice: str = "zipf",
        skew: float = 0.99,
    ) -> None:
        super().__init__(constructor_arguments=locals())
        self._check_range("transactions", minimum=0, maximum=1)
        self._check_range("watchers_every", minimum=2)
        self._check_range("session_s", minimum=0.01, maximum=60)

        self._registers = RegisterWorkload(keys=keys, choice=choice, skew=skew)
        self._lists = AppendWorkload(keys=3)
        self._transactions = transactions
        self._watchers_every = watchers_every
        self._session_s = session_s

    def avoid_creating_cas(self) -> None:
        """See ``RegisterWorkload``."""
        self._registers.avoid_creating_cas()

    def slot(self, slot: int, slots: int, random: Random) -> Plan:
        """Return the generator of one slot. The last slot of every ``watchers_every`` watches."""
        if slot % self._watchers_every == self._watchers_every - 1:
            return plan_watcher(watch_call)
        registers = self._registers.slot(slot, slots, Random(random.random()))
        lists = self._lists.slot(slot, slots, Random(random.random()))

        def next_call() -> Call:
            plan = lists if random.random() < self._transactions else registers
            return plan.next()

        def learn(call: Call, outcome: Outcome, result: Any) -> None:
            plan = lists if call.f == "txn" else registers
            plan.observe(call, outcome, result)

        return Plan(next_call, learn)

    def last_calls(self) -> list[Call]:
        """Return a read of every register, and one watch of everything."""
        return [*self._registers.last_calls(), watch_call(1)]

    def reads_of_used_keys(self, keys: Sequence[str]) -> list[Call]:
        """Return reads of every list that was used."""
        return self._lists.reads_of_used_keys(keys)

    def perform(self, client: Any, call: Call) -> Any:
        """Execute one call. The results of changes have their revision, so that watches can be compared with them."""
        if call.f == "watch":
            return run_watch_session(client, call, self._session_s)
        if call.f == "txn":
            return self._lists.perform(client, call)
        value = self._registers.perform(client, call)
        return value if call.f == "read" else OperationResult(value, {"revision": client.revision})
