"""Kafka's API for ``raftmon search``: topics with records, transactions, settings, a group, and replicas that move.

An object is a topic of one partition, which begins with a replica on every broker. Each record has its value as its
key, so a compaction must keep it. The brokers apply retention and compaction every half second.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from raftmon.adapters.api_spec import RECREATE, ApiScript
from raftmon.adapters.base import Adapter
from raftmon.adapters.kafka.replicas import Broker
from raftmon.search import ANY, Api, ApiObject, Call, NotDone, RequestKind, waits_until
from raftmon.setup.topology import Host, Topology
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.waiting import attempt, eventually, retry

_SEND_S = 15.0
_CHANGE_S = 10.0
_CREATE_S = 15.0
_READ_S = 8.0
_MOVE_S = 1.0
_NEVER_MS = 60_000
"""Records do not expire one by one: a later one could then be there without an earlier one. ``close`` ends all."""
_PAUSE_S = 0.1
_OPEN_MS = 6000
"""How long a transaction may stay open. Then the servers abort it."""


class KafkaRequests:
    """Clients of one topic, whose name is also that of its transactions and of its group.

    ``kept`` has ``late`` once a change without a response may still hit a new topic, and ``marked`` once there were
    transactions.
    """

    def __init__(self, native: Any, host: Host, target: ApiObject) -> None:
        self._topic = target.name
        self._kafka = native.module
        self._kept = target.kept
        self._host = host
        self._hosts = target.hosts
        self._producer = native.producer(enable_idempotence=True, linger_ms=0, message_timeout_ms=_NEVER_MS, acks="all")
        self._admin = native.admin()
        self._native = native
        self._transactional: Any = None
        self._consumer: Any = None

    def close(self) -> None:
        """Give up what is under way. The servers abort an open transaction."""
        for producer in filter(None, (self._producer, self._transactional)):
            producer.purge()
            producer.flush(0)
        if self._consumer is not None:
            self._consumer.close()
        self._producer = self._transactional = self._consumer = self._admin = None
        self._native.close()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Send a request once."""
        return next(self.ask_many([(request, arguments)]))

    def ask_many(self, calls: Sequence[Call]) -> Iterator[Any]:
        """Send several records at once, and yield their offsets; other requests follow one after the other."""
        first_request, _ = calls[0]
        if first_request == "send":
            yield from self._send_records(self._producer, [arguments["value"] for _, arguments in calls])
            return
        for request, arguments in calls:
            try:
                send_request = getattr(self, f"_{request}")  # each request has a method of its name
                yield send_request(arguments)
            except Exception:
                # The request may still take effect later. The model must know, unless it concerns only the replicas.
                if request not in ("elect", "reassign", "move"):
                    self._report_event("late")
                raise

    def _report_event(self, event: str) -> None:
        """Have the model learn of an event, which also concerns a new topic of this name."""
        self._kept[event] = True
        self._kept.setdefault("happened", []).append(event)

    def _send_records(self, producer: Any, values: Sequence[str]) -> Iterator[int | None]:
        """Yield the offsets of records: None if the leader knows only that it has the record already."""
        delivered: list[Any] = []
        for value in values:
            producer.produce(
                self._topic, value, value, partition=0, on_delivery=lambda *report: delivered.append(report)
            )
        producer.flush(_SEND_S)
        for error, message in delivered:
            if error is not None:
                raise RuntimeError(f"{error.name()}: {error.str()}")
            yield message.offset() if message.offset() >= 0 else None
        if len(delivered) < len(values):
            raise TimeoutError("not every record was acknowledged in time")

    def _transaction(self, arguments: Mapping[str, Any]) -> list[int | None]:
        """Send records, and optionally the group's offset, in one transaction. Return the records' offsets.

        ``arguments["end"]`` is "commit", "abort", or "leave" for a transaction that stays open.
        """
        self._report_event("marked")  # tells the model that transaction markers take offsets, too
        if self._transactional is None:
            producer = self._native.producer(
                transactional_id=self._topic, linger_ms=0, transaction_timeout_ms=_OPEN_MS, message_timeout_ms=_OPEN_MS
            )
            producer.init_transactions(_SEND_S)
            self._transactional = producer

        producer = self._transactional
        producer.begin_transaction()
        offsets = list(self._send_records(producer, arguments["values"]))
        if arguments["group"]:
            group = self._get_consumer().consumer_group_metadata()
            producer.send_offsets_to_transaction(self._position(arguments), group, _SEND_S)

        if arguments["end"] == "leave":  # the next producer aborts it, or the brokers do
            self._transactional = None
        else:
            getattr(producer, f"{arguments['end']}_transaction")(_SEND_S)
        return offsets

    def _commit(self, arguments: Mapping[str, Any]) -> str:
        """Commit an offset for the topic's group, which no consumer has joined."""
        for partition in self._get_consumer().commit(offsets=self._position(arguments), asynchronous=False):
            if partition.error is not None:
                raise RuntimeError(str(partition.error))
        return "done"

    def _get_consumer(self) -> Any:
        if self._consumer is None:
            self._consumer = self._native.consumer(
                self._topic, enable_auto_commit=False, session_timeout_ms=round(_CHANGE_S * 1000)
            )
        return self._consumer

    def _position(self, arguments: Mapping[str, Any]) -> list[Any]:
        return [self._kafka.TopicPartition(self._topic, 0, arguments["offset"])]

    def _retain(self, arguments: Mapping[str, Any]) -> str:
        """Set the topic's ``retention.ms``, or remove the setting if the argument is None."""
        kafka = self._kafka.admin
        retention_ms = arguments["retention_ms"]
        operation = kafka.AlterConfigOpType.DELETE if retention_ms is None else kafka.AlterConfigOpType.SET
        value = None if retention_ms is None else str(retention_ms)
        entry = kafka.ConfigEntry("retention.ms", value, incremental_operation=operation)
        resource = kafka.ConfigResource(kafka.ResourceType.TOPIC, self._topic, incremental_configs=[entry])
        futures = self._admin.incremental_alter_configs([resource])
        next(iter(futures.values())).result(_CHANGE_S)
        return "done"

    def _delete_records(self, arguments: Mapping[str, Any]) -> Any:
        """Return the topic's first offset after it, or ``["no", error]`` if there is no such offset."""
        partition = self._kafka.TopicPartition(self._topic, 0, arguments["offset"])
        try:
            return int(self._admin.delete_records([partition])[partition].result(_CHANGE_S).low_watermark)
        except self._kafka.KafkaException as error:
            if error.args[0].code() == self._kafka.KafkaError.OFFSET_OUT_OF_RANGE:
                return ["no", error.args[0].name()]
            raise

    def _elect(self, _arguments: Mapping[str, Any]) -> str:
        """Have the first replica lead again, if it is in sync."""
        partition = self._kafka.TopicPartition(self._topic, 0)
        self._admin.elect_leaders(self._kafka.ElectionType.PREFERRED, [partition]).result(_CHANGE_S)
        return "done"

    def _reassign(self, arguments: Mapping[str, Any]) -> int:
        """Give the topic these brokers, of which the first one should lead. Return Kafka's error code."""
        return Broker(self._host, _CHANGE_S).reassign(self._topic, arguments["brokers"])

    def _move(self, arguments: Mapping[str, Any]) -> Any:
        """Move a broker's replica to its other disk. Return Kafka's error code, or None if the broker is away."""
        return attempt(lambda: Broker(self._hosts[arguments["broker"] - 1], _MOVE_S).move(self._topic), ())[0]

    def create(self, config: Mapping[str, str], brokers: Sequence[int]) -> None:
        """Create the topic, once an older one of this name is gone."""
        if self._kept.get("late"):  # a change of the old topic got no response
            raise RuntimeError("an earlier change may still be carried out, on the new topic")
        if self._kept.get("marked"):  # the old topic had transactions, whose last markers may reach the new one
            self._report_event("marked")

        new = self._kafka.admin.NewTopic(self._topic, 1, replica_assignment=[list(brokers)], config=dict(config))
        refusal = self._kafka.KafkaException
        try:
            retry(lambda: self._admin.create_topics([new])[self._topic].result(_CHANGE_S), _CREATE_S, refusal, 0.2)
        except refusal as error:
            raise NotDone(str(error)) from error

    def remove(self) -> None:
        """Delete the topic."""
        self._admin.delete_topics([self._topic])[self._topic].result(_CHANGE_S)


def _cells(records: Iterable[tuple[int, str]]) -> dict[str, Any]:
    """Return the offset of each value. A value that comes twice has a list of offsets."""
    offsets = group_pairs((value, offset) for offset, value in records)
    return {value: occurrences if len(occurrences) > 1 else occurrences[0] for value, occurrences in offsets.items()}


_ASK_S = 4.0
_SHORT_MS = 2000
_GROUP = "group"
_SETTINGS = "settings"
_TIMERS = {
    "log.retention.check.interval.ms": 500,
    "log.initial.task.delay.ms": 500,
    "log.segment.delete.delay.ms": 500,
    "log.cleaner.backoff.ms": 500,
    "log.cleaner.min.cleanable.ratio": 0.01,
}


def _settings(shape: Mapping[str, Any]) -> dict[str, str]:
    return {name.replace("_", "."): str(value) for name, value in shape.items() if value is not None}


def _create_line(shape: Mapping[str, Any]) -> str:
    settings = _settings(shape)
    return f"create(s{', **' + repr(settings) if settings else ''})"


def _line(request: str, arguments: Mapping[str, Any], _times: int) -> str | None:
    if request == RECREATE:
        return f"ADMIN.delete_topics([s])[s].result(); time.sleep(1); {_create_line(arguments)}"
    return "send(s)" if request == "send" else None


SCRIPT = ApiScript(
    "confluent-kafka",
    "java and the folder of a Kafka release in PATH, and confluent-kafka; it uses the ports 1909x and 1919x of "
    "127.0.0.1",
    _line,
    _create_line,
    lambda state: len(state["records"]),
    flags=lambda options: options["extra"].split(";"),
)


class KafkaDeclaration(Api):
    """A cell is a record, by its value, of which there is one under a topic's name. Others are the group's offset, and
    the topic's own settings.

    A state has the records with their offsets, the offset of the next one, the one up to which records were ``deleted``
    (a broker that is killed may have them again, as it notes that offset once a minute), and whether a ``short``
    retention was in force at any time since the creation. Offsets are ``exact`` until there is a transaction: its
    control records take some, too, so that those of other records are known from the responses alone. A group commits
    the numbers of requests, which shows an older one.
    """

    shape = {
        "retention_ms": [None, _SHORT_MS],
        "segment_ms": [None, None, 20],
        "max_message_bytes": [None, None, 500_000],
        "cleanup_policy": [None, None, None, "compact,delete"],
        "segment_index_bytes": [None, None, None, 120],
        "index_interval_bytes": [None, None, 0],
    }
    requests = {
        "send": RequestKind(10, times=(1, 20, 60)),
        "retain": RequestKind(1, {"retention_ms": [None, _SHORT_MS]}),
        "delete_records": RequestKind(1, {"before": ["middle", "last", "end"]}),
        "elect": RequestKind(0.5),
        "reassign": RequestKind(1, {"brokers": [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 2], [3, 2]]}),
        "move": RequestKind(1, {"broker": [1, 2, 3]}),
        "transaction": RequestKind(
            2, {"count": [1, 5, 20], "end": [*["commit"] * 4, "abort", "abort", "leave"], "group": [False, True]}
        ),
        "commit": RequestKind(2, times=(1, 1, 5)),
    }
    together = (
        (("send", {}, 20), ("delete_records", {"before": "end"}, 1), ("send", {}, 1)),
        (("delete_records", {"before": "end"}, 1), ("move", {}, 1)),
        (("reassign", {"brokers": [3, 2]}, 1), ("send", {}, 20), ("reassign", {"brokers": [1, 2, 3]}, 1)),
    )
    faults = {"restart-all": 5, "roll": 1, "restart": 2, "kill": 2, "cut": 2, "stop": 1}  # a roll takes half a minute
    alarming = r"FATAL|Encountered fatal fault"
    compared = ()  # each replica applies retention by itself
    patience_s = 10.0
    clusters = 1  # a broker's start takes many seconds of a CPU
    finds_s = 20.0
    settles_s = 4.0
    script = SCRIPT
    in_order = True  # all are appended to one log, by one client after the other

    def options(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return settings with which the brokers apply retention soon, and have two disks."""
        return {"log_dirs": 2, "extra": ";".join(f"{name}={value}" for name, value in {**_TIMERS, **settings}.items())}

    def connect(self, host: Host, target: ApiObject) -> KafkaRequests:
        """Return clients that find the cluster through this broker."""
        return KafkaRequests(self.adapter.native(host, _ASK_S), host, target)

    def create(self, client: KafkaRequests, target: ApiObject) -> None:
        """Create the topic."""
        client.create(_settings(target.shape), [host.index for host in target.hosts])

    def remove(self, client: KafkaRequests, target: ApiObject) -> None:
        """Delete the topic."""
        client.remove()

    def ready(self, adapter: Adapter, host: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether the broker serves, and all of its replicas are in sync."""
        broker = Broker(host, _ASK_S)
        serves = adapter.ready(host, topology, timeout_s)
        return serves and waits_until(lambda: all(broker.in_sync().values()), timeout_s, _PAUSE_S)

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]]]:
        """Return the records and settings of the broker's own replicas, and the offsets of their groups."""
        broker = Broker(host, _ASK_S)
        topics = sorted(broker.in_sync().keys() & set(names))
        # A transaction may still be open, and the groups' coordinator may still load their offsets.
        records, offsets = eventually(
            lambda: (broker.records(topics), broker.group_offsets(topics)),
            f"{host.name} has its records ready",
            _READ_S,
            _PAUSE_S,
            (OSError, ValueError),
        )

        contents = {name: _cells(topic_records) for name, topic_records in records.items()}
        for name, settings in broker.settings(contents).items():
            contents[name][_SETTINGS] = settings
            if name in offsets:
                contents[name][_GROUP] = offsets[name]
        # A cell's second part is for data that are only compared between nodes. Kafka has none.
        return {name: {cell: (value, None) for cell, value in cells.items()} for name, cells in contents.items()}

    def begin(self, shape: Mapping[str, Any]) -> dict[str, Any]:
        """Return the state of an empty topic."""
        return {
            "records": {},
            "next": 0,
            "exact": True,
            "deleted": 0,
            "short": shape.get("retention_ms") is not None,
            "group": {},
            "settings": _settings(shape),
        }

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Choose the values of records, and offsets."""
        filled = dict(arguments)
        if request == "send":
            filled["value"] = f"{number:05}"
        if request == "transaction":
            filled["values"] = [f"{number:05}.{index}" for index in range(filled["count"])]
        if request in ("transaction", "commit"):
            filled["offset"] = number
        if request == "delete_records":
            offsets = [*range(state["deleted"], state["next"]), state["next"]]  # the remaining records, and the end
            last_record = offsets[-2] if len(offsets) > 1 else offsets[-1]
            choices = {"middle": offsets[len(offsets) // 2], "last": last_record, "end": offsets[-1]}
            filled["offset"] = choices[filled["before"]]
        return filled

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the state, and return the documented response.

        ``response`` is the actual one, or None if there was none. ANY matches every value.
        """
        if request == "send":
            state["records"][arguments["value"]] = offset = _assign_offset(state, response)
            return ANY if response is None else offset
        if request == "transaction":
            return _apply_transaction(state, arguments, response)
        was_refused = isinstance(response, list)  # ["no", error]
        if request == "delete_records" and not was_refused:
            state["deleted"] = max(state["deleted"], arguments["offset"])
            return ANY if response is None else max(response, arguments["offset"])
        if request == "retain":
            # Once a short retention was in force, any record may be gone.
            state["short"] = state["short"] or arguments["retention_ms"] is not None
            if state["settings"] != ANY:
                state["settings"] = _settings({**state["settings"], "retention.ms": arguments["retention_ms"]})
        if request == "late":  # a change without a response may still be carried out, after later ones
            state["settings"] = ANY
        if request == "commit":
            state["group"] = {_GROUP: arguments["offset"]}
        if request == "marked":  # transaction markers take offsets, so the model cannot predict them any more
            state["exact"] = False
        return ANY

    def fading(self, state: dict[str, Any], now_s: float) -> list[str]:
        """Return the records that were deleted, or all if a short retention may have removed them."""

        def may_be_deleted(offset: Any) -> bool:
            if offset == ANY:  # the offset is unknown, so any deletion may have included it
                return bool(state["deleted"])
            return bool(offset < state["deleted"])

        return [value for value, offset in state["records"].items() if state["short"] or may_be_deleted(offset)]

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the offset of each record by its value, that of the group, and the settings."""
        return {**state["records"], **state["group"], _SETTINGS: state["settings"]}


def _apply_transaction(state: dict[str, Any], arguments: Mapping[str, Any], response: Any) -> list[Any]:
    """Apply a transaction to the state, and return the offsets of its records."""
    state["exact"] = False  # control records take offsets, too
    reported_offsets = response or [None] * arguments["count"]
    offsets = [_assign_offset(state, offset) for offset in reported_offsets]
    if arguments["end"] == "commit":
        state["records"].update(zip(arguments["values"], offsets, strict=True))
        if arguments["group"]:
            state["group"] = {_GROUP: arguments["offset"]}
    return offsets


def _assign_offset(state: dict[str, Any], offset: int | None) -> Any:
    """Return the offset that a new record must have, and advance the state. ``offset`` is the reported one, or None.

    While the state is ``exact``, offsets are consecutive. After a transaction, they only have to increase.
    """
    expected: int = state["next"]
    if not state["exact"]:
        if offset is None:
            return ANY
        expected = max(offset, expected)
    state["next"] = expected + 1
    return expected


API = KafkaDeclaration()
