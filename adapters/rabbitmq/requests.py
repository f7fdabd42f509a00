"""RabbitMQ's API for ``raftmon search``: quorum queues, with and without a limit."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

import amqp

from raftmon.adapters.api_spec import ApiScript
from raftmon.adapters.clients.http_client import HttpClient
from raftmon.adapters.rabbitmq.adapter import GUEST, MANAGEMENT_PORT
from raftmon.adapters.rabbitmq.client import drop, open_connection
from raftmon.search import Api, ApiObject, RequestKind
from raftmon.setup.topology import Host

_ASK_S = 5.0


class RabbitMqRequests:
    """A channel of one broker, for one queue. A message that is fetched is removed at once."""

    def __init__(self, host: Host, queue: str) -> None:
        self._connection = open_connection(host.address, _ASK_S)
        self.queue = queue
        self.channel = self._connection.channel()

    def close(self) -> None:
        """Close the connection."""
        drop(self._connection)

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Send a request once.

        "get" removes the first message, and "give_back" fetches it and returns it to the queue.
        """
        if request == "publish":
            message = amqp.Message(arguments["value"] + "x" * arguments["size"], delivery_mode=2)
            self.channel.basic_publish_confirm(message, routing_key=self.queue, mandatory=True, confirm_timeout=_ASK_S)
            return "done"
        if request == "purge":
            return self.channel.queue_purge(self.queue)
        message = self.channel.basic_get(self.queue, no_ack=request == "get")
        if request == "give_back" and message is not None:
            self.channel.basic_reject(message.delivery_tag, requeue=True)
            self.channel.queue_declare(self.queue, passive=True)  # a reject has no response: this one comes after it
        return _value(message)


def _value(message: Any) -> str | None:
    return None if message is None else message.body.rstrip("x")


def _arguments(shape: Mapping[str, Any]) -> dict[str, Any]:
    max_length = shape.get("max_length")
    return {"x-queue-type": "quorum", **({} if max_length is None else {"x-max-length": max_length})}


def _script_line(request: str, arguments: Mapping[str, Any], _times: int) -> str | None:
    """Return a request as a line of a standalone script, in which ``to`` is the channel and ``s`` the queue."""
    return {
        "publish": f"publish(s, {arguments.get('size')})",
        "get": "to.basic_get(s, no_ack=True)",
        "purge": "to.queue_purge(s)",
    }.get(request)


class RabbitMqDeclaration(Api):
    """An object is a queue. A state has its messages in their order."""

    shape = {"max_length": [None, None, 10]}
    requests = {
        "publish": RequestKind(10, {"size": [0, 0, 5000]}, times=(1, 1, 20)),
        "get": RequestKind(6, times=(1, 1, 5)),
        "give_back": RequestKind(1),
        "purge": RequestKind(1),
    }
    operations = {"rebalance": 1}
    faults = {"kill": 4, "stop": 2, "pause": 2, "cut": 3, "restart": 3, "restart-all": 2, "roll": 1}
    alarming = r"badarith"  # other crashes are logged in every fault
    compared = ()  # each client is sent on to the leader
    patience_s = 10.0
    finds_s = 20.0
    script = ApiScript(
        "amqp",
        "rabbitmq-server in PATH, and py-amqp; it uses the ports 567x and 2567x",
        _script_line,
        lambda shape: f"to.queue_declare(s, durable=True, auto_delete=False, arguments={_arguments(shape)})",
        lambda state: len(state["messages"]),
    )

    def connect(self, host: Host, target: ApiObject) -> RabbitMqRequests:
        """Return a channel of one broker."""
        return RabbitMqRequests(host, target.name)

    def operate(self, operation: str, host: Host, hosts: Sequence[Host]) -> None:
        """Have the brokers lead equally many queues."""
        client = HttpClient((host.address, MANAGEMENT_PORT), _ASK_S, (), {"Authorization": GUEST})
        with contextlib.closing(client):
            client.ask("POST", "/api/rebalance/queues", {})

    def create(self, client: RabbitMqRequests, target: ApiObject) -> None:
        """Declare the queue."""
        client.channel.queue_declare(target.name, durable=True, auto_delete=False, arguments=_arguments(target.shape))

    def remove(self, client: RabbitMqRequests, target: ApiObject) -> None:
        """Delete the queue."""
        client.channel.queue_delete(target.name)

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]]]:
        """Return the messages of each queue, keyed by their values.

        All brokers serve the same queues, so only the first one is read. The others' results are empty.
        """
        queues: dict[str, dict[str, tuple[Any, Any]]] = {name: {} for name in names}
        if host.index != 1:
            return queues
        for name in names:
            with contextlib.closing(RabbitMqRequests(host, name)) as client:
                _, message_count, _ = client.channel.queue_declare(name, passive=True)
                # The messages are not acknowledged, so closing the channel puts them back.
                messages = [client.channel.basic_get(name) for _ in range(message_count)]
                queues[name] = {_value(message) or "": ("message", None) for message in messages if message is not None}
                client.channel.close()  # it is answered once the messages are back
        return queues

    def begin(self, shape: Mapping[str, Any]) -> dict[str, Any]:
        """Return the state of an empty queue."""
        return {"messages": [], "most": shape.get("max_length")}

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Choose a value."""
        return {**arguments, "value": f"{number}."}

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the state, and return the documented response."""
        messages = state["messages"]
        if request == "publish":
            messages.append(arguments["value"])
            if state["most"] is not None:
                del messages[: -state["most"]]  # a full queue drops its oldest messages
            return "done"
        if request == "purge":
            state["messages"] = []
            return len(messages)

        # Messages that were given back have no promised order, so a fetch may return any message of the queue.
        if not messages:
            return None
        fetched = response if response in messages else messages[0]
        if request != "give_back":
            messages.remove(fetched)
        return fetched

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return a cell for each message."""
        return dict.fromkeys(state["messages"], "message")


API = RabbitMqDeclaration()
