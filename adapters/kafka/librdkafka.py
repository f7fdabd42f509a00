"""Sends and polls records of Kafka through librdkafka (``confluent_kafka``), one by one or in transactions.

An idempotent producer sends again what may be lost, and the leader appends it once. Any other producer has its retries
off, and still sends a record again after NOT_LEADER_OR_FOLLOWER, so that it may be appended twice.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.kafka.client import OPEN_MS, import_library

_MAX_BATCH = 500
_POLL_S = 0.05
_TRANSACTION_S = 8.0
_LONGEST_MS = 900_000  # librdkafka refuses more


class Librdkafka:
    """Producers and a consumer that find the leader through one node. ``options`` are those of ``KafkaAdapter``."""

    def __init__(self, address: str, timeout_s: float, options: Mapping[str, Any]) -> None:
        self._kafka = import_library("confluent_kafka", options["libraries"])
        self._address = address
        self._timeout_s = timeout_s
        self._options = options
        self._producer: Any = None
        self._transactional: Any = None
        self._consumer: Any = None
        self._position: tuple[str, int] | None = None  # what the consumer reads next
        # The end of the log, which librdkafka reports once. Markers of transactions may follow the last record.
        self._reported_end: int | None = None

    def _create_client(self, client_class: Any, **settings: Any) -> Any:
        """Return a producer or a consumer. Settings are librdkafka's, with ``_`` for each dot."""
        common = {
            "bootstrap_servers": self._address,
            "socket_timeout_ms": self._options["request_ms"],
            "reconnect_backoff_ms": 50,
            "reconnect_backoff_max_ms": 500,
            "allow_auto_create_topics": False,
            "topic_metadata_refresh_fast_interval_ms": 50,
            "topic_metadata_refresh_interval_ms": 1000,
        }
        config = {name.replace("_", "."): value for name, value in {**common, **settings}.items()}
        return client_class({"log_level": 0, **config})

    def send(self, log: str, data: bytes) -> int:
        """Append one record; returns its offset. Raises Definite or Indefinite."""
        if self._producer is None:
            no_duplicates = (
                {"enable_idempotence": True} if self._options["idempotent"] else {"message_send_max_retries": 0}
            )
            self._producer = self._create_client(
                self._kafka.Producer,
                **no_duplicates,
                acks=self._options["acks"],
                linger_ms=0,
                message_timeout_ms=round(self._timeout_s * 1000),
                request_timeout_ms=min(_LONGEST_MS, max(1, round(self._timeout_s * 900))),
            )

        try:
            # librdkafka checks for timeouts only once per second.
            error, message = self._produce_and_wait(self._producer, log, data, self._timeout_s + 0.5)
        except Definite:
            self._producer = None  # after a fatal error it takes nothing any more
            raise
        if error is not None:  # of the last attempt, which proves nothing about those before it (outcomes.py)
            raise Indefinite(f"{error.name()}: {error.str()}") from self._kafka.KafkaException(error)
        return int(message.offset())

    def _produce_and_wait(self, producer: Any, log: str, data: bytes, timeout_s: float) -> tuple[Any, Any]:
        """Send one record, and return (error, message) of its delivery report. Raises Indefinite without one."""
        reports: list[tuple[Any, Any]] = []
        try:
            producer.produce(log, data, partition=0, on_delivery=lambda *report: reports.append(report))
        except (self._kafka.KafkaException, BufferError) as error:
            raise Definite(f"never sent: {error}") from error

        deadline = time.monotonic() + timeout_s
        while not reports:
            if time.monotonic() > deadline:
                raise Indefinite("no answer")
            producer.poll(_POLL_S)
        return reports[0]

    def transaction(self, name: str, records: Sequence[tuple[str, bytes]], commit: bool) -> list[int]:
        """See ``Library``. Raises Definite if the transaction was aborted, and Indefinite if that is unknown."""
        failures = (self._kafka.KafkaException, Indefinite)
        producer = self._begin_transaction(name)
        offsets = []
        try:
            for log, data in records:
                error, message = self._produce_and_wait(producer, log, data, _TRANSACTION_S)
                if error is not None:
                    commit = False
                    break
                offsets.append(int(message.offset()))
            if commit:
                producer.commit_transaction(_TRANSACTION_S)  # if it fails, the records may be committed all the same
                return offsets
            producer.abort_transaction(_TRANSACTION_S)
        except failures as error:
            self._transactional = None
            raise Indefinite(f"a transaction of {name}: {error}") from error
        raise Definite("aborted")

    def _begin_transaction(self, name: str) -> Any:
        try:
            if self._transactional is None:
                producer = self._create_client(
                    self._kafka.Producer,
                    transactional_id=name,
                    linger_ms=0,
                    transaction_timeout_ms=OPEN_MS,
                    message_timeout_ms=OPEN_MS - 1000,
                )
                producer.init_transactions(_TRANSACTION_S)
                self._transactional = producer
            self._transactional.begin_transaction()
        except self._kafka.KafkaException as error:
            self._transactional = None
            raise Definite(f"not begun: {error}") from error
        return self._transactional

    def fetch(self, log: str, offset: int, timeout_s: float) -> tuple[list[tuple[int, bytes]], bool]:
        """Return the next (offset, value) from ``offset`` on, and whether the log ends after them. Raises Definite.

        If the time was too short, there are neither records nor an end.
        """
        records: list[tuple[int, bytes]] = []
        at_end = False
        deadline = time.monotonic() + timeout_s
        try:
            consumer = self._position_consumer(log, offset)
            while not records and not at_end and time.monotonic() < deadline:
                first = consumer.poll(_POLL_S)
                if first is None:  # librdkafka reports the end only once, so check that it is still the end
                    at_end = self._reported_end is not None and self.end(log) <= self._reported_end
                    continue
                for message in [first, *consumer.consume(_MAX_BATCH, 0)]:
                    error = message.error()
                    # The end of the log arrives as the error PARTITION_EOF. New records may follow it.
                    at_end = error is not None
                    self._reported_end = message.offset() if at_end else None
                    if error is None:
                        records.append((message.offset(), message.value()))
                    elif error.code() != self._kafka.KafkaError._PARTITION_EOF:
                        raise Definite(f"{error.name()}: {error.str()}")
        except (self._kafka.KafkaException, RuntimeError) as error:
            self._drop_consumer()
            raise Definite(str(error)) from error
        except Definite:
            self._drop_consumer()
            raise

        self._position = (log, records[-1][0] + 1 if records else offset)
        return records, at_end

    def _position_consumer(self, log: str, offset: int) -> Any:
        """Return the consumer, which is created at the first use, ready to read ``log`` from ``offset``."""
        if self._consumer is None:
            self._consumer = self._create_client(
                self._kafka.Consumer,
                group_id="raftmon",  # asked for, and never joined
                enable_auto_commit=False,
                auto_offset_reset="error",
                fetch_wait_max_ms=100,
                fetch_error_backoff_ms=50,
                isolation_level=self._options["isolation"],
                enable_partition_eof=True,
                check_crcs=True,
            )

        if self._position != (log, offset):
            self._reported_end = None
            self._consumer.assign([self._kafka.TopicPartition(log, 0, offset)])
            self._position = (log, offset)
        return self._consumer

    def end(self, log: str) -> int:
        """Return the offset after the log's last committed record. Raises Definite."""
        # If the consumer is reading this log, it keeps its position, which is (log, offset).
        offset = self._position[1] if self._position is not None and self._position[0] == log else 0
        try:
            consumer = self._position_consumer(log, offset)
            partition = self._kafka.TopicPartition(log, 0)
            _low, high = consumer.get_watermark_offsets(partition, timeout=self._timeout_s, cached=False)
            return int(high)
        except self._kafka.KafkaException as error:
            raise Definite(str(error)) from error

    def _drop_consumer(self) -> None:
        consumer = self._consumer
        self._consumer = None
        self._position = None
        self._reported_end = None
        if consumer is not None:
            with contextlib.suppress(self._kafka.KafkaException, RuntimeError):
                consumer.close()

    def close(self) -> None:
        """Give up what is under way. Never raises."""
        self._drop_consumer()
        producer = self._producer
        self._producer = None
        self._transactional = None
        if producer is not None:
            producer.purge()
            producer.flush(0)
