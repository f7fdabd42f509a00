"""A client of JetStream that sends any request once, many at a time, for objects that are streams (``requests.py``).

It speaks NATS' text protocol itself: nats-py would send some requests again, and a burst needs them in one go.
"""

from __future__ import annotations

import base64
import contextlib
import select
import socket
import time
from collections.abc import Iterable, Iterator, Mapping, MutableMapping, Sequence
from typing import Any, NamedTuple

import orjson

from raftmon.search import Call, NotDone, Overtaken
from raftmon.setup.topology import Host

CLIENT_PORT = 4222
NO_MESSAGE = 10037
"""JetStream's error code for a message that does not exist."""
_CONNECT_S = 1.0
_ASK_S = 3.0
_CHANGE_S = 6.0
_SNAPSHOT_S = 8.0
_CHUNK_S = 15.0
_TEMPORARILY_UNAVAILABLE = 10008
"""An error after which the request may be carried out all the same."""
_RETRIED_ERRORS = (10058, 10130, 10005)
"""The errors of creating or restoring a stream while an older one still has its name, or a server is not back yet."""
_NO_STREAM = 10059
_CONSUMER = "c"
"""The name of each stream's durable consumer."""
_ACK_WORDS_WITH_DOMAIN = 11
"""The number of words of ``$JS.ACK.DOMAIN.ACCOUNT.STREAM.CONSUMER.DELIVERED.SEQUENCE…``. Without a domain, it is 9."""
_TRIES = 8
_PAUSE_S = 0.5
EXPECTED = "Nats-Expected-Last-Subject-Sequence"
"""The header with the sequence that the subject's last message must have."""
OTHER_LAST = (10071, 10164)
"""The errors of a message that expects another last one of its subject."""
OPERATION = "KV-Operation"
MARKERS = ("DEL", "PURGE")
"""The header of the message that marks a removed key, and its values: the history stays, or is removed as well."""


class NatsMessage(NamedTuple):
    """A message, and the number of the request that it answers. Those of a stream have the number 0."""

    number: int
    reply: str | None
    head: str
    body: bytes

    @property
    def has_no_responders(self) -> bool:
        """Whether no server took the request."""
        return " 503" in self.head.partition("\r\n")[0]


class NatsConnection:
    """A connection on which requests are sent, and their responses awaited. ``socket`` shows whether it still lives."""

    def __init__(self, host: Host, timeout_s: float = _ASK_S) -> None:
        """Connect, and subscribe to a unique inbox. The response to request N comes on the subject ``inbox.N``."""
        self.socket = socket.create_connection((host.address, CLIENT_PORT), _CONNECT_S)
        self.socket.settimeout(timeout_s)
        self._timeout_s = timeout_s
        self._last_request_number = 0
        self.unclaimed_responses: dict[int, NatsMessage] = {}
        self._file = self.socket.makefile("rb")
        self._inbox = f"_INBOX.{time.monotonic_ns()}{id(self)}"

        try:
            options = b'{"verbose":false,"pedantic":false,"headers":true,"no_responders":true}'
            self.socket.sendall(b"CONNECT %s\r\nSUB %s.* 1\r\nPING\r\n" % (options, self._inbox.encode()))
            # The server handles commands in order, so its PONG confirms the subscription.
            while (line := self._file.readline()) != b"PONG\r\n":
                if not line:
                    raise ConnectionError(f"{host.name} closed the connection")
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        self._file.close()
        self.socket.close()

    def ended(self) -> bool:
        """Whether the server has closed the connection."""
        poll = select.poll()
        poll.register(self.socket, select.POLLRDHUP)
        return bool(poll.poll(0))

    def send(self, subject: str, body: bytes = b"", headers: Mapping[str, Any] | None = None) -> int:
        """Send a request; return its number."""
        self._last_request_number += 1
        self._publish(subject, f"{self._inbox}.{self._last_request_number}", body, headers)
        return self._last_request_number

    def _publish(self, subject: str, reply: str, body: bytes, headers: Mapping[str, Any] | None = None) -> None:
        """Send a message: ``PUB subject reply size``, or ``HPUB subject reply header_size total_size`` with headers."""
        if headers is None:
            self.socket.sendall(f"PUB {subject} {reply} {len(body)}\r\n".encode() + body + b"\r\n")
            return

        head = "NATS/1.0\r\n" + "".join(f"{name}: {value}\r\n" for name, value in headers.items()) + "\r\n"
        line = f"HPUB {subject} {reply} {len(head)} {len(head) + len(body)}\r\n"
        self.socket.sendall(f"{line}{head}".encode() + body + b"\r\n")

    def confirm(self, message: NatsMessage) -> None:
        """Answer a message that asks for it with an empty one."""
        if message.reply is not None:
            self.socket.sendall(f"PUB {message.reply} 0\r\n\r\n".encode())

    def next(self, until: float) -> NatsMessage:
        """Return the next message. The server's pings do not prolong the wait. Raises TimeoutError."""
        while True:
            if (left_s := until - time.monotonic()) <= 0:
                raise TimeoutError("no response in time")
            self.socket.settimeout(left_s)
            words = self._file.readline().decode().split()
            if not words:
                raise ConnectionError("the server closed the connection")
            if words[0] == "PING":
                self.socket.sendall(b"PONG\r\n")
            if words[0] in ("MSG", "HMSG"):
                return self._read_message(words)

    def _read_message(self, words: Sequence[str]) -> NatsMessage:
        """Read the payload after ``MSG subject sid [reply] size``. HMSG has the size of its headers before the size."""
        has_headers = words[0] == "HMSG"
        data = self._file.read(int(words[-1]) + 2)[:-2]  # without the CRLF at its end
        header_size = int(words[-2]) if has_headers else 0
        words_with_reply = 6 if has_headers else 5
        reply = words[3] if len(words) == words_with_reply else None

        # The subject of a response ends in the number of its request.
        subject_suffix = words[1].rpartition(".")[2]
        number = int(subject_suffix) if subject_suffix.isdigit() else 0
        return NatsMessage(number, reply, data[:header_size].decode(), data[header_size:])

    def responses(self, numbers: Sequence[int], timeout_s: float | None = None) -> Iterator[NatsMessage]:
        """Yield the responses to the requests with these numbers, in this order.

        A response that arrives before its turn waits in ``unclaimed_responses``.
        """
        deadline = time.monotonic() + (timeout_s or self._timeout_s)
        arrived = self.unclaimed_responses = {}
        for number in numbers:
            while number not in arrived:
                message = self.next(deadline)
                arrived[message.number] = message
            yield arrived.pop(number)

    def pull(self, stream: str, consumer: str, count: int, until: float) -> Iterator[NatsMessage]:
        """Yield up to ``count`` messages of a durable consumer, as many as there are. Each asks to be acknowledged."""
        request = orjson.dumps({"batch": count, "no_wait": True})
        number = self.send(f"$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}", request)
        while count:
            message = self.next(until)
            if message.number == number:  # a status instead of a message: there are no more
                return
            if message.reply is not None:  # else it is a late response to an earlier request
                count -= 1
                yield message

    def api(self, what: str, body: Any = None, timeout_s: float | None = None) -> Any:
        """Return the response of JetStream's API as JSON. Raises NotDone if no server takes the request."""
        payload = b"" if body is None else orjson.dumps(body)
        (message,) = self.responses([self.send(f"$JS.API.{what}", payload)], timeout_s)
        if message.has_no_responders:
            raise NotDone(f"no server takes {what}")
        return orjson.loads(message.body)

    def snapshot(self, stream: str) -> tuple[dict[str, Any], list[bytes]]:
        """Return the description of a backup of a stream, and its parts. Raises NotDone if it is refused."""
        deadline = time.monotonic() + _SNAPSHOT_S
        parts = list[bytes]()
        request = {"deliver_subject": f"{self._inbox}.backup.0", "chunk_size": 65536}
        self.socket.sendall(f"SUB {request['deliver_subject']} 2\r\n".encode())  # a wildcard makes the server wait 2 s
        number = self.send(f"$JS.API.STREAM.SNAPSHOT.{stream}", orjson.dumps(request))

        # The response has the description. The parts come separately, and an empty message ends them.
        description: dict[str, Any] | None = None
        is_complete = False
        while description is None or not is_complete:
            message = self.next(deadline)
            if message.number == number:
                description = orjson.loads(message.body)
                if "error" in description:
                    raise NotDone(f"no backup: {description['error']['description']}")
            elif message.body:
                parts.append(message.body)
                self.confirm(message)
            elif message.head.split()[1:2] not in ([], ["204"]):  # a complete backup ends without a status, or with 204
                raise NotDone(f"no backup: {message.head.strip().removeprefix('NATS/1.0 ')}")
            else:
                is_complete = True
        return description, parts


class NatsRequests:
    """A client of one stream. ``ask`` returns ``["no", err_code]`` where JetStream refuses."""

    def __init__(self, host: Host, stream: str, kept: MutableMapping[str, Any]) -> None:
        self.wire = NatsConnection(host)
        self.socket = self.wire.socket
        self._stream = stream
        self._kept = kept

    def close(self) -> None:
        """Close the connection."""
        self.wire.close()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Send a request once."""
        return next(self.ask_many([(request, arguments)]))

    def ask_many(self, calls: Sequence[Call]) -> Iterator[Any]:
        """Send requests and yield their responses. Messages are sent in one go.

        A stream that refuses messages over its limit gets them one by one, as it checks concurrent ones in any order.
        """
        first_request, _ = calls[0]
        if not first_request.startswith("publish"):
            # Each of these requests has a method of its name, such as ``_purge``.
            yield from (getattr(self, f"_{request}")(arguments) for request, arguments in calls)
        elif len(calls) > 1 and self._kept.get("refuses"):
            for call in calls:
                yield from self.ask_many([call])
        else:
            yield from self._collect_acknowledgements([self._send(arguments) for _, arguments in calls])

    def _collect_acknowledgements(self, numbers: Sequence[int]) -> Iterator[Any]:
        """Yield for each published message its sequence in the stream, or ``["no", error code]``.

        Raises Overtaken if only later messages got a response: during an election, a stream may drop one and store
        those that follow.
        """
        try:
            for message in self.wire.responses(numbers):
                if message.has_no_responders and len(numbers) == 1:
                    raise NotDone("no server takes messages of the stream")
                yield ["no", 503] if message.has_no_responders else _parse_result(orjson.loads(message.body), "seq")
        except OSError as error:
            if self.wire.unclaimed_responses.keys() & numbers:
                raise Overtaken(f"only later messages got a response: {error}") from error
            raise

    def _send(self, arguments: Mapping[str, Any]) -> int:
        """Publish a value, padded with ``size`` bytes, without waiting. Return the number of the request."""
        headers: dict[str, Any] = {EXPECTED: arguments["expect"]} if "expect" in arguments else {}
        if arguments.get("rollup"):
            headers["Nats-Rollup"] = "sub"
        if "marker" in arguments:
            headers[OPERATION] = arguments["marker"]
        return self.wire.send(
            f"{self._stream}.{arguments['subject']}",
            arguments["value"].encode() + b"x" * arguments["size"],
            headers or None,
        )

    def _create_key(self, arguments: Mapping[str, Any]) -> Any:
        """Publish a value only if its key is absent: never written, or with a deletion marker as its last message."""
        response = self.ask("publish", {**arguments, "expect": 0})
        has_messages = isinstance(response, list) and response[1] in OTHER_LAST  # ["no", error code]
        if not has_messages:
            return response

        last = self.wire.api(
            f"STREAM.MSG.GET.{self._stream}", {"last_by_subj": f"{self._stream}.{arguments['subject']}"}
        )
        if "error" in last or header_of(last["message"], OPERATION) not in MARKERS:
            return response
        return self.ask("publish", {**arguments, "expect": last["message"]["seq"]})

    def _remove_key(self, arguments: Mapping[str, Any]) -> Any:
        return self.ask(
            "publish",
            {**arguments, "value": "", "size": 0, "marker": MARKERS[arguments["purge"]], "rollup": arguments["purge"]},
        )

    def _delete(self, arguments: Mapping[str, Any]) -> Any:
        return _parse_result(self.wire.api(f"STREAM.MSG.DELETE.{self._stream}", {"seq": arguments["message"]}))

    def _purge(self, arguments: Mapping[str, Any]) -> Any:
        body = {} if arguments["subject"] is None else {"filter": f"{self._stream}.{arguments['subject']}"}
        if arguments["keep"]:
            body["keep"] = arguments["keep"]
        return _parse_result(self.wire.api(f"STREAM.PURGE.{self._stream}", body), "purged")

    def _update(self, arguments: Mapping[str, Any]) -> Any:
        return _parse_result(
            self.wire.api(f"STREAM.UPDATE.{self._stream}", configuration(self._stream, arguments["shape"]), _CHANGE_S)
        )

    def _elect(self, arguments: Mapping[str, Any]) -> Any:
        if arguments.get("of") == "consumer":
            return _parse_result(self.wire.api(f"CONSUMER.LEADER.STEPDOWN.{self._stream}.{_CONSUMER}"))
        return _parse_result(self.wire.api(f"STREAM.LEADER.STEPDOWN.{self._stream}"))

    def _read(self, arguments: Mapping[str, Any]) -> Any:
        response = self.wire.api(f"STREAM.MSG.GET.{self._stream}", {"seq": arguments["message"]})
        message = _parse_result(response, "message")
        return message["subject"].rpartition(".")[2] if isinstance(message, dict) else message

    def _consume(self, arguments: Mapping[str, Any]) -> Any:
        """Return the sequences of messages that a consumer delivered, and whose acknowledgement was confirmed."""
        config = {
            "durable_name": _CONSUMER,
            "ack_policy": "explicit",
            "ack_wait": 600_000_000_000,
            "deliver_policy": "all",
        }
        request = {"stream_name": self._stream, "config": config}
        creation = _parse_result(
            self.wire.api(f"CONSUMER.DURABLE.CREATE.{self._stream}.{_CONSUMER}", request, _CHANGE_S)
        )
        if creation != "done":
            return creation

        messages = self.wire.pull(self._stream, _CONSUMER, arguments["count"], time.monotonic() + _ASK_S)
        replies = [message.reply or "" for message in messages]
        # Acknowledge all messages, and wait until the server has confirmed each.
        for _ in self.wire.responses([self.wire.send(reply, b"+ACK") for reply in replies]):
            pass
        return [sequence for _, sequence in map(delivery, replies)]

    def _backup(self, arguments: Mapping[str, Any]) -> Any:
        """Keep a backup for a later restore, if it agrees with the model. A deposed leader may send an older state."""
        try:
            description, parts = self.wire.snapshot(self._stream)
        except OSError as error:
            raise NotDone(f"no backup: {error}") from error

        model = arguments["held"]
        shape = model["shape"]
        state = description["state"]
        config = description["config"]
        expected = (model["last"], len(model["messages"]), shape["max_msgs"], shape["max_msgs_per_subject"])
        actual = (state["last_seq"], state["messages"], config["max_msgs"], config["max_msgs_per_subject"])
        if actual != expected:
            return ["no", "another state"]
        self._kept["backup"] = description, parts
        return "done"

    def _restore(self, arguments: Mapping[str, Any]) -> Any:
        """Delete the stream, and restore it from the kept backup (``earlier``) or from a new one.

        A stream that mirrors or sources it (its copy) is created again, because an old copy would rightly get all
        messages again: https://github.com/nats-io/nats-server/pull/8384
        """
        description, parts = self._kept["backup"] if arguments.get("earlier") else self.wire.snapshot(self._stream)
        shape = arguments.get("shape", {})
        try:
            for name in self._stream_names(copied=bool(shape.get("copy"))):
                _parse_result(self.wire.api(f"STREAM.DELETE.{name}", timeout_s=_CHANGE_S))
            response = self._create_stream(
                "RESTORE", self._stream, {"config": description["config"], "state": description["state"]}
            )

            # An empty part ends the upload. Its response has the result of the restore.
            for part in [*parts, b""]:
                last_response = self._send_backup_part(response["deliver_subject"], part)
            if "error" in (reply := orjson.loads(last_response.body)):  # the old stream is deleted, so it is no refusal
                raise RuntimeError(f"the backup was not restored: {reply['error']}")
            self._create_copy(shape)
        except NotDone as error:
            raise RuntimeError(f"the restore may be done in part: {error}") from error
        return "done"

    def _send_backup_part(self, subject: str, part: bytes) -> NatsMessage:
        """Send a part of a backup, and return the response. This server may not know yet who takes the subject."""
        for _ in range(_TRIES):
            (response,) = self.wire.responses([self.wire.send(subject, part)], _CHUNK_S)
            if not response.has_no_responders:
                return response
            time.sleep(_PAUSE_S)
        raise RuntimeError("no server takes the parts of the backup")

    def create(self, shape: Mapping[str, Any]) -> None:
        """Create the stream, and its copy, as soon as older ones of their names are gone."""
        self._create_stream("CREATE", self._stream, configuration(self._stream, shape))
        self._create_copy(shape)

    def _create_copy(self, shape: Mapping[str, Any]) -> None:
        if shape.get("copy"):
            self._create_stream("CREATE", copy_of(self._stream), _copy_configuration(self._stream, shape))

    def _create_stream(self, operation: str, name: str, request: Mapping[str, Any]) -> Any:
        """Create or restore a stream as soon as the servers can. Raises RuntimeError if they refuse."""
        for _ in range(_TRIES):
            response = self.wire.api(f"STREAM.{operation}.{name}", request, _CHANGE_S)
            if "error" not in response:
                return response
            if response["error"].get("err_code") not in _RETRIED_ERRORS:
                break
            time.sleep(_PAUSE_S)
        raise RuntimeError(response["error"]["description"])

    def remove(self, *, copied: bool) -> None:
        """Delete the stream, and its copy first."""
        for name in self._stream_names(copied=copied):
            with contextlib.suppress(NotDone):
                self.wire.api(f"STREAM.DELETE.{name}", timeout_s=_CHANGE_S)

    def _stream_names(self, *, copied: bool) -> list[str]:
        """Return the names of the object's streams in the order in which they are deleted."""
        return [copy_of(self._stream), self._stream] if copied else [self._stream]


def _parse_result(response: Mapping[str, Any], field: str | None = None) -> Any:
    """Return a field of a response, ``done`` without one, or the refusal. Raises if its outcome is unknown."""
    if "error" not in response:
        return "done" if field is None else response[field]
    if response["error"].get("err_code") == _TEMPORARILY_UNAVAILABLE:
        raise RuntimeError(response["error"]["description"])
    return ["no", response["error"].get("err_code")]


def delivery(reply: str) -> tuple[int, int]:
    """Return how often a message was delivered, and its sequence, from the subject of its acknowledgement."""
    words = reply.split(".")
    count_index = 6 if len(words) >= _ACK_WORDS_WITH_DOMAIN else 4
    return int(words[count_index]), int(words[count_index + 1])


def stored_messages(wire: NatsConnection, stream: str, sequences: Iterable[int]) -> Iterator[dict[str, Any]]:
    """Yield the messages of a stream that exist. Raises LookupError if there is no such stream."""
    subject = f"$JS.API.STREAM.MSG.GET.{stream}"
    numbers = [wire.send(subject, orjson.dumps({"seq": sequence})) for sequence in sequences]
    for response in wire.responses(numbers):
        content = orjson.loads(response.body)
        if "message" in content:
            yield content["message"]
        elif (code := content["error"].get("err_code")) != NO_MESSAGE:
            raise (LookupError if code == _NO_STREAM else RuntimeError)(f"{stream}: {content['error']['description']}")


def header_of(message: Mapping[str, Any], name: str) -> str:
    """Return a header of a stored message, empty if it has none of this name."""
    for line in base64.b64decode(message.get("hdrs", "")).decode().splitlines():
        if line.partition(":")[0] == name:
            return line.partition(":")[2].strip()
    return ""


def configuration(stream: str, shape: Mapping[str, Any]) -> dict[str, Any]:
    """Return the configuration of a stream of this shape. Its description is the kind of its copy."""
    return {
        "name": stream,
        "subjects": [f"{stream}.*"],
        "num_replicas": shape["replicas"],
        "storage": "file",
        "max_msgs": shape["max_msgs"],
        "max_msgs_per_subject": shape["max_msgs_per_subject"],
        "discard": shape["discard"],
        "retention": "limits",
        "allow_direct": True,
        "allow_rollup_hdrs": True,
        "description": shape.get("copy") or "",
    }


def copy_of(stream: str) -> str:
    """Return the name of the second stream, which mirrors this one or has it as its source."""
    return f"{stream}-copy"


def _copy_configuration(stream: str, shape: Mapping[str, Any]) -> dict[str, Any]:
    origin = {"name": stream}
    return {
        "name": copy_of(stream),
        "num_replicas": shape["replicas"],
        "storage": "file",
        "retention": "limits",
        "allow_rollup_hdrs": True,
        **({"mirror": origin} if shape["copy"] == "mirror" else {"sources": [origin]}),
    }
