"""Producers and consumers of one topic: ``python kafka_log.py SECONDS [COMPRESSION]``, with RAFTMON_ENDPOINTS."""

from __future__ import annotations

import os
import sys
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

settings = {"bootstrap.servers": os.environ["RAFTMON_ENDPOINTS"]}
seconds, packing = float(sys.argv[1]), sys.argv[2] if len(sys.argv) > 2 else "none"
admin = AdminClient(settings)
created = admin.create_topics([NewTopic("t", 2, min(3, settings["bootstrap.servers"].count(",") + 1))])
created["t"].result(30)
ends = time.monotonic() + seconds
gives_up = ends + 45  # a new topic's partitions may take long to get leaders
ENOUGH_RECORDS = 20


def goes_on(until, records):
    return time.monotonic() < (until if records >= ENOUGH_RECORDS else gives_up)


def produce(number):
    producer = Producer({**settings, "acks": "all", "compression.type": packing, "linger.ms": 5})
    count = 0
    acknowledged = []

    def note(error, record):
        if error is None:
            acknowledged.append(record)

    while goes_on(ends, len(acknowledged)):
        count += 1
        key = f"k{count % 5}" if number else None
        producer.produce("t", f"{number}-{count} {'x' * 40}".encode(), key, partition=count % 2, on_delivery=note)
        producer.poll(0.02)
    producer.flush(60)


def consume():
    consumer = Consumer({**settings, "group.id": "g", "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", part, 0) for part in range(2)])
    last = time.monotonic()
    received = 0
    while goes_on(max(ends, last) + 1, received):
        if (record := consumer.poll(0.2)) is not None and record.error() is None:
            received += 1
            last = time.monotonic()
    consumer.close()


threads = [threading.Thread(target=produce, args=(n,)) for n in range(2)] + [threading.Thread(target=consume)]
for one in threads:
    one.start()
for one in threads:
    one.join()
