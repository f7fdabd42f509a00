"""One thread's AMQP connection to one broker (py-amqp), with publisher confirms, single gets and acknowledgements.

A value is the JSON body of a persistent message. Nothing is retried. After any failure the connection is closed, so
that the broker delivers fetched but unacknowledged messages to another client.
"""

from __future__ import annotations

import contextlib
from typing import Any

import amqp
import orjson
from amqp.exceptions import AMQPError, MessageNacked

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Taken

PROBE = "raftmon-ready"
"""A queue that is always empty. It is used to test whether a broker serves."""
_MAX_GROUP_SIZE = 5  # maximum number of members in a queue's Raft group
_FAILURES = (AMQPError, OSError, EOFError)


def _declare(channel: Any, queue: str) -> None:
    arguments = {"x-queue-type": "quorum", "x-quorum-initial-group-size": _MAX_GROUP_SIZE}
    channel.queue_declare(queue, durable=True, auto_delete=False, arguments=arguments)


def open_connection(address: str, timeout_s: float) -> Any:
    """Return py-amqp's connection to a broker that confirms published messages. Raises the exceptions of py-amqp."""
    connection = amqp.Connection(
        address, connect_timeout=timeout_s, confirm_publish=True, heartbeat=0, login_method="PLAIN"
    )
    connection.connect()
    connection.transport.sock.settimeout(timeout_s)
    return connection


def drop(connection: Any) -> None:
    """Close the socket without AMQP's closing handshake, which a broker may not answer."""
    with contextlib.suppress(Exception):
        connection.transport.sock.close()
    with contextlib.suppress(Exception):
        connection.collect()


def serves(address: str, timeout_s: float) -> bool:
    """Whether a client can log in to a broker and declare a quorum queue."""
    connection = None
    try:
        connection = open_connection(address, timeout_s)
        _declare(connection.channel(), PROBE)
    except _FAILURES:
        return False
    finally:
        if connection is not None:
            drop(connection)
    return True


class RabbitMqClient:
    """Client for queues through one broker. There are no registers, so write and cas raise Definite."""

    def __init__(self, address: str, timeout_s: float) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._connection: Any = None
        self._channel: Any = None
        self._declared: set[str] = set()

    def enqueue(self, queue: str, value: Any) -> None:
        """See ``Queues``. Publish a persistent message, and wait for the broker's confirmation."""
        channel = self._prepare_channel(queue)
        message = amqp.Message(orjson.dumps(value), delivery_mode=2)
        try:
            channel.basic_publish_confirm(message, routing_key=queue, mandatory=True, confirm_timeout=self._timeout_s)
        except (MessageNacked, *_FAILURES) as error:  # a message that the broker did not confirm may still be stored
            raise self._close_after_error(error) from error

    def dequeue(self, queue: str, at_most_once: bool = False) -> Taken | None:
        """See ``Queues``. The message is acknowledged after its arrival, or with ``at_most_once`` when it is sent."""
        channel = self._prepare_channel(queue)
        try:
            message = channel.basic_get(queue, no_ack=at_most_once)
            if message is None:
                return None
            if not at_most_once:
                channel.basic_ack(message.delivery_info["delivery_tag"])
            return Taken(orjson.loads(message.body), bool(message.delivery_info.get("redelivered")))
        except _FAILURES as error:
            raise self._close_after_error(error) from error

    def _prepare_channel(self, queue: str) -> Any:
        """Return a channel on which the queue is declared. Raises Definite, because nothing has been done yet."""
        try:
            if self._connection is None:
                self._connection = open_connection(self._address, self._timeout_s)
                self._channel = self._connection.channel()
                self._declared.clear()
            if queue not in self._declared:
                _declare(self._channel, queue)
                self._declared.add(queue)
        except _FAILURES as error:
            raise Definite(str(self._close_after_error(error))) from error
        return self._channel

    def _close_after_error(self, error: BaseException) -> Indefinite:
        self.close()
        return Indefinite(f"{self._address}: {type(error).__name__}: {error}")

    def read(self, key: str) -> Any:
        """Return None: there are no registers. Raises Definite unless a quorum answers a get from an empty queue."""
        try:
            self.dequeue(PROBE, at_most_once=True)
        except Indefinite as error:
            raise Definite(f"{key}: {error}") from error

    def write(self, key: str, value: Any) -> None:
        """Raise Definite: RabbitMQ has queues, but no registers."""
        raise Definite(f"RabbitMQ has queues only and no key {key}: give --workload queue")

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """Raise Definite: RabbitMQ has queues, but no registers."""
        raise Definite(f"RabbitMQ has queues only and no key {key}: give --workload queue")

    def close(self) -> None:
        if self._connection is not None:
            drop(self._connection)
        self._connection = self._channel = None
