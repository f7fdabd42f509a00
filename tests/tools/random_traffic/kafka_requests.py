"""Draws producers' options, fetches from any offset, and deletions of records and topics."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.util.waiting import eventually
from tests.tools.random_traffic.client import KEYS, VALUES

sys.path.append(str(Path(resolve("kafka").path).parent / "python"))
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

_TOPIC = "random"
_WAIT_S = 60


class RandomClient:
    """New producers and consumers for each request. A planted key is a topic."""

    def __init__(self, endpoint, chance):
        self._chance = chance
        self._settings = {"bootstrap.servers": endpoint}
        self._admin = AdminClient(self._settings)
        self._sizes = {}
        self._create(_TOPIC)

    def _create(self, topic):
        self._admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(_WAIT_S)
        eventually(lambda: topic in self._admin.list_topics(timeout=_WAIT_S).topics, "the topic", _WAIT_S)
        self._sizes[topic] = 0

    def _produce(self, topic, records, options):
        producer = Producer(self._settings | options)
        producer.list_topics(topic, _WAIT_S)
        for key, value in records:
            producer.produce(topic, value, key, partition=0)
        producer.flush(_WAIT_S)
        self._sizes[topic] += len(records)

    def _fetch(self, topic, offset):
        options = {"group.id": "g", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        with contextlib.closing(Consumer(self._settings | options | {"auto.offset.reset": "earliest"})) as consumer:
            consumer.assign([TopicPartition(topic, 0, offset)])
            consumer.poll(_WAIT_S)

    def write(self, key, value):
        self._create(key)
        self._produce(key, [(None, value)], {"acks": "all"})

    def read(self, key):
        if key not in self._sizes:  # a log shows a loss by another record at the offset
            self.write(key, b"other")
        self._fetch(key, 0)

    def send_random(self):
        chance = self._chance
        options = {
            "acks": chance.choice(["all", "all", 1, 0]),
            "compression.type": chance.choice(["none", "gzip", "lz4", "zstd"]),
        }
        records = [(chance.choice([*KEYS, None]), chance.choice([*VALUES, None])) for _ in range(chance.randint(1, 4))]
        self._produce(_TOPIC, records, options)
        offset = chance.randrange(self._sizes[_TOPIC])
        self._fetch(_TOPIC, offset)

        if chance.random() < 0.2:
            with contextlib.suppress(KafkaException):
                for deletion in self._admin.delete_records([TopicPartition(_TOPIC, 0, offset)]).values():
                    deletion.result(_WAIT_S)
        elif chance.random() < 0.25:
            self._admin.delete_topics([_TOPIC])[_TOPIC].result(_WAIT_S)
            self._create(_TOPIC)
