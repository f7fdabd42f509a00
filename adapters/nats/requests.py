"""JetStream's API for ``raftmon search``: streams with limits that change, deletes, purges, roll-ups and backups.

What one server holds of streams: its replicas, the messages of those that it leads, and those of their copies.
"""

from __future__ import annotations

import base64
import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from raftmon.adapters.api_spec import ApiScript, prefixed_key
from raftmon.adapters.base import Adapter
from raftmon.adapters.nats.adapter import MONITOR_PORT
from raftmon.adapters.nats.request_client import (
    EXPECTED,
    MARKERS,
    OPERATION,
    OTHER_LAST,
    NatsConnection,
    NatsRequests,
    copy_of,
    header_of,
    stored_messages,
)
from raftmon.adapters.polling import http_json
from raftmon.search import ANY, Api, ApiObject, RequestKind, waits_until
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Topology

LIMITS = ["max_msgs", "max_msgs_per_subject"]
_READ_S = 5.0
_CATCHES_UP_S = 45.0
"""How long a copy may be behind: nats-server waits 10 s, then 20 s, until it asks the origin again."""
_PAUSE_S = 0.3
_COUNTS = ("messages", "last_seq", "bytes", "num_subjects")
"""What all replicas must agree on. Where the first of the deleted messages begin is each one's own matter."""

Held = dict[str, tuple[Any, Any]]
"""The cells of a stream."""


def copy_cell(sequence: str) -> str:
    """Return the cell of a message in the copy of a stream, by its sequence in the origin."""
    return f"copy of {sequence}"


def replicas_of(host: Host, names: Sequence[str]) -> dict[str, Held | None]:
    """Return the contents of streams on one server (see ``_read_replica``), or None if it has no replica of one.

    If the leader reports a replica that clients do not find, the error becomes its state, so that it differs from the
    other replicas.
    """
    status = http_json(f"{host.address}:{MONITOR_PORT}", "/jsz?accounts=true&streams=true&config=true", _READ_S)
    if status is None:
        raise RuntimeError("no answer from its monitoring port")
    if not status.get("meta_cluster", {"leader": host.name}).get("leader"):
        raise RuntimeError("the servers have no leader")

    accounts = status.get("account_details") or []
    streams = {stream["name"]: stream for account in accounts for stream in account.get("stream_detail") or []}
    server_count = status.get("meta_cluster", {}).get("cluster_size", 1)
    replicas: dict[str, Held | None] = dict.fromkeys(names)
    with contextlib.closing(NatsConnection(host, _READ_S)) as wire:
        for name in names:
            if name in streams:
                try:
                    replicas[name] = _read_replica(wire, host.name, streams[name])
                except LookupError as error:
                    if not streams[name]["cluster"].get("replicas"):  # there is no other one to compare it with
                        raise
                    replicas[name] = {"state": (str(error), {})}

        deadline = time.monotonic() + _CATCHES_UP_S
        for name, cells in replicas.items():
            if cells is None:
                continue
            # The description says whether a second stream copies this one: "mirror" or "source".
            copy_kind = streams[name].get("config", {}).get("description")
            if not copy_kind:
                continue

            if streams[name]["config"]["num_replicas"] == server_count:  # so each server has a replica of the copy, too
                _, counts = cells["state"]
                counts["copy"] = _replica_counts(streams.get(copy_of(name), {}))
            if streams[name]["cluster"]["leader"] == host.name:
                sequences = [int(cell) for cell in cells if cell != "state"]
                cells.update(_read_copy(wire, name, copy_kind, sequences, deadline))
    return replicas


def _replica_counts(stream: Mapping[str, Any]) -> dict[str, Any]:
    return {count: stream.get("state", {}).get(count, 0) for count in _COUNTS}


def _read_replica(wire: NatsConnection, server: str, stream: Mapping[str, Any]) -> Held:
    """Return a replica's counts and limits under "state", and on the leader also each message under its sequence.

    Each value is a pair: what the model predicts, and what is only compared between servers. Raises LookupError if
    there is no such stream for clients.
    """
    name = stream["name"]
    state = stream["state"]
    leader = stream.get("cluster", {}).get("leader")
    if not leader:
        raise RuntimeError(f"{name} has no leader")

    limits = {limit: stream.get("config", {}).get(limit) for limit in LIMITS}
    cells: Held = {"state": ("", {**_replica_counts(stream), "config": limits})}
    if leader == server:
        for message in stored_messages(wire, name, _sequences(state)):
            cells[str(message["seq"])] = (_content(message), None)
    return cells


def _read_copy(wire: NatsConnection, name: str, kind: str, sequences: Sequence[int], deadline: float) -> Held:
    """Return the messages of a stream's copy, once it has the newest of the origin's ``sequences`` or time is up."""
    while True:
        info = wire.api(f"STREAM.INFO.{copy_of(name)}")
        if "error" in info:
            raise RuntimeError(f"the {kind} of {name}: {info['error']['description']}")

        cells: Held = {}
        for message in stored_messages(wire, copy_of(name), _sequences(info["state"])):
            # A mirror keeps the origin's sequences. A source has them in a header: "STREAM SEQUENCE …".
            source_header = header_of(message, "Nats-Stream-Source").split()
            source_sequence = source_header[1] if source_header else "no message"
            cell = copy_cell(str(message["seq"]) if kind == "mirror" else source_sequence)
            if cell in cells:  # the message was copied twice
                cell = f"{cell}, again"
            cells[cell] = (_content(message), None)

        has_caught_up = not sequences or copy_cell(str(max(sequences))) in cells
        if has_caught_up or time.monotonic() > deadline:
            return cells
        time.sleep(_PAUSE_S)


def _sequences(state: Mapping[str, Any]) -> range:
    return range(max(1, state["first_seq"]), state["last_seq"] + 1)


def _content(message: Mapping[str, Any]) -> list[str]:
    """Return the subject and the value of a message; what was done instead, if it marks a removed key."""
    value = base64.b64decode(message.get("data", "")).decode()
    return [message["subject"].rpartition(".")[2], value.rstrip("x") or header_of(message, OPERATION)]


def _script_settings(shape: Mapping[str, Any]) -> str:
    """Return the arguments of nats-py's ``add_stream`` as source code. The script's ``s`` is the stream's name."""
    if shape.get("copy"):
        raise InputError("a script cannot show what is wrong with a mirror or a source, so there is no report")
    limits = [f"{name}={shape[name]}" for name in ("max_msgs", "max_msgs_per_subject") if shape[name] > 0]
    others = ['discard="new"'] if shape["discard"] == "new" else []
    return ", ".join(
        ['name=s, subjects=[f"{s}.*"]', f"num_replicas={shape['replicas']}", "allow_rollup_hdrs=True", *limits, *others]
    )


def _script_line(request: str, arguments: Mapping[str, Any], _times: int) -> str | None:
    """Return a request as a line of a standalone Python script, or None if a script cannot express it.

    In the script, ``js`` is nats-py's client, ``s`` is the stream's name, and ``do`` waits for a call.
    """
    subject = prefixed_key("{s}.", arguments.get("subject"))
    if request in ("publish", "publish_if"):
        headers = {"Nats-Rollup": "sub"} if arguments.get("rollup") else {}
        if "expect" in arguments:
            headers[EXPECTED] = str(arguments["expect"])
        headers_argument = f", headers={headers}" if headers else ""
        return f"do(js.publish({subject}, bytes({arguments['size'] or 1}){headers_argument}))"
    if request == "remove_key":
        headers = {OPERATION: MARKERS[arguments["purge"]], **({"Nats-Rollup": "sub"} if arguments["purge"] else {})}
        return f'do(js.publish({subject}, b"", headers={headers}))'
    if request == "delete":
        return f"do(js.delete_msg(s, {arguments['message']}))"
    if request == "purge":
        subject_argument = "" if arguments["subject"] is None else f", subject={subject}"
        keep_argument = f", keep={arguments['keep']}" if arguments["keep"] else ""
        return f"do(js.purge_stream(s{subject_argument}{keep_argument}))"
    if request == "update":
        return f"do(js.update_stream({_script_settings(arguments['shape'])}))"
    if request == "elect":
        endpoint = (
            "CONSUMER.LEADER.STEPDOWN.{s}.c" if arguments.get("of") == "consumer" else "STREAM.LEADER.STEPDOWN.{s}"
        )
        return f'do(js._nc.request(f"$JS.API.{endpoint}"))'
    return None


SCRIPT = ApiScript(
    "nats-py",
    "nats-server in PATH, and nats-py; it uses the ports 422x, 622x and 822x of 127.0.0.1",
    _script_line,
    lambda shape: f"do(js.add_stream({_script_settings(shape)}))",
    lambda state: len(state["messages"]),
)


_ASK_S = 1.0
_STREAM_FULL_ERRORS = (10077, 10054, 10047)
_MESSAGES = ["last", "last", "first", "middle"]
_MAX_ACKNOWLEDGED = 400


class NatsDeclaration(Api):
    """An object is a stream, which a second one may mirror or have as its source.

    A state has its shape, the last sequence, and the messages by theirs. ``backup`` has these at the last backup, which
    an ``earlier`` restore brings back. ``removed`` has the messages that are only in the copy, if it got them in time:
    deletes, purges and limits do not reach copies (https://docs.nats.io/nats-concepts/jetstream/source_and_mirror).

    The subjects are also the keys of a bucket, as https://github.com/nats-io/nats-architecture-and-design/blob/main/adr/ADR-8.md
    describes it: ``publish`` puts a value, ``publish_if`` updates a revision, ``max_msgs_per_subject`` is the history,
    and a removed key has a marker as its last message.
    """

    shape = {
        "replicas": [3, 3, 3, 1],
        "max_msgs": [-1, -1, 5, 30],
        "max_msgs_per_subject": [-1, -1, 1, 4, 10],
        "discard": ["old", "old", "new"],
        "copy": [*[None] * 10, "mirror", "source"],
    }
    requests = {
        "publish": RequestKind(
            20,
            {"subject": ["a", "b", "c"], "size": [0, 0, 100, 3000], "rollup": [False] * 9 + [True]},
            times=(1, 1, 5, 20, 60),
        ),
        "publish_if": RequestKind(4, {"subject": ["a", "b", "c"], "size": [0, 100], "expect": ["right", "wrong"]}),
        "delete": RequestKind(4, {"message": _MESSAGES}),
        "purge": RequestKind(2, {"subject": [None, "a", "b"], "keep": [0, 0, 1, 3]}),
        "update": RequestKind(4, {"limit": LIMITS, "value": [50, 10, 3, 1]}),
        "read": RequestKind(3, {"message": _MESSAGES}, reads=True),
        "create_key": RequestKind(1, {"subject": ["a", "b", "c"], "size": [0, 100]}),
        "remove_key": RequestKind(1.5, {"subject": ["a", "b", "c"], "purge": [False, True]}),
        "consume": RequestKind(2, {"count": [1, 5, 20]}),
        "elect": RequestKind(1.5, {"of": ["stream", "stream", "consumer"]}),
        "backup": RequestKind(2),
        "restore": RequestKind(0.7, {"earlier": [False, True, True]}, risky=True, private=True),
    }
    together = (
        (("publish", {"subject": "a"}, 60), ("delete", {"message": "last"}, 1)),
        (("publish", {"subject": "c"}, 1), ("publish", {"subject": "b"}, 60)),
        (("update", {"limit": "max_msgs", "value": 50}, 1), ("publish", {}, 60)),
        (("publish", {}, 5), ("consume", {"count": 5}, 1), ("elect", {}, 1), ("consume", {"count": 5}, 1)),
    )
    meanwhile = {"upgrade-all": (("restore", {"earlier": True}, 1),)}  # a backup of the other release
    patience_s = 15.0
    clusters = 8
    compared = ("state",)
    script = SCRIPT

    def ready(self, adapter: Adapter, host: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether JetStream answers at the server."""

        def serves() -> bool:
            with contextlib.closing(NatsConnection(host, _ASK_S)) as wire:
                return "error" not in wire.api("INFO")

        return waits_until(serves, timeout_s)

    def connect(self, host: Host, target: ApiObject) -> NatsRequests:
        """Return a client of the stream."""
        return NatsRequests(host, target.name, target.kept)

    def create(self, client: NatsRequests, target: ApiObject) -> None:
        """Create the stream."""
        target.kept["refuses"] = target.shape["discard"] == "new"
        client.create(target.shape)

    def remove(self, client: NatsRequests, target: ApiObject) -> None:
        """Delete the stream."""
        client.remove(copied=bool(target.shape.get("copy")))

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]] | None]:
        """Return the state that one server reports of its replicas, and the messages of those that lead."""
        return replicas_of(host, names)

    def begin(self, shape: Mapping[str, Any]) -> dict[str, Any]:
        """Return the state of an empty stream."""
        removed: dict[str, Any] = {"removed": {}} if shape.get("copy") else {}
        return {"shape": dict(shape), "last": 0, "messages": {}, "acknowledged": [], **removed}

    def copied(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return a copy that shares the messages themselves, as the model changes none."""
        return {name: dict(part) if isinstance(part, dict) else part for name, part in state.items()}

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Return a request's arguments with concrete values for the model's state: "last" becomes a sequence.

        ``number`` makes a published value unique.
        """
        filled = dict(arguments)
        if "message" in filled:
            sequences = sorted(map(int, state["messages"])) or [0]
            choices = {"last": sequences[-1], "first": sequences[0], "middle": sequences[len(sequences) // 2]}
            filled["message"] = choices[filled["message"]]
        if request in ("publish", "create_key"):
            filled["value"] = f"{number}."
        if request == "publish_if":
            filled["value"] = f"{number}."
            last_sequence = _last_sequence_of(state, filled["subject"])
            filled["expect"] = last_sequence + 1 if filled["expect"] == "wrong" else last_sequence
        if request == "update":
            filled["shape"] = {**state["shape"], filled["limit"]: filled["value"]}
        if request == "backup":
            filled["held"] = self.copied({name: state[name] for name in ("shape", "last", "messages")})
        if request == "restore":
            has_copy = "removed" in state
            if has_copy:
                filled["shape"] = state["shape"]
            # The model of a copy cannot go back to an earlier backup with its origin.
            filled["earlier"] = filled.get("earlier") and "backup" in state and not has_copy
        return filled

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the state, and return the documented response."""
        # Only a stream with a copy has "removed": the copy may keep what the origin removes.
        before = dict(state["messages"]) if "removed" in state else {}
        documented = self._apply_request(state, request, arguments, response)
        if before:
            state["removed"].update({seq: message for seq, message in before.items() if seq not in state["messages"]})
        return documented

    def _apply_request(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the model of a stream, and return the expected response, or ANY if all are allowed.

        ``response`` is the actual one. A refusal is ``["no", error code]``, and a message is ``[subject, value]``.
        """
        error_code = response[1] if isinstance(response, list) and response[:1] == ["no"] else None
        if error_code == 503:  # no server took it
            return response

        if request == "create_key":  # only if the key is not there: its last message, if any, is a marker
            last = _last_sequence_of(state, arguments["subject"])
            is_absent = not last or state["messages"][str(last)][1] in MARKERS
            expected_sequence = last if is_absent else -1  # -1 never matches, so the request must be refused
            return _apply_publish(state, {**arguments, "expect": expected_sequence}, response, error_code)
        if request == "remove_key":
            purge = arguments["purge"]
            return _apply_publish(state, {**arguments, "value": MARKERS[purge], "rollup": purge}, response, error_code)
        if request in ("publish", "publish_if"):
            return _apply_publish(state, arguments, response, error_code)

        messages = state["messages"]
        if request in ("delete", "read"):
            return _read_or_delete(messages, request, str(arguments["message"]), error_code)
        if request == "purge":
            return _apply_purge(messages, arguments)

        if request == "consume" and error_code is None:
            return _apply_consume(state, response)
        if request == "backup" and response == "done":
            state["backup"] = arguments["held"]
        if request == "restore":
            if arguments.get("earlier"):
                state.update(self.copied(state["backup"]))
            state["acknowledged"] = []
        if request == "update":
            if error_code is not None:
                return response  # by a rule that the model does not have
            state["shape"] = dict(arguments["shape"])
            _trim(state)
        return ANY

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the messages by their sequences, and those of the copy by the sequences of the origin."""
        copied = {**state["removed"], **state["messages"]} if "removed" in state else {}
        return {**state["messages"], "state": ANY, **{copy_cell(seq): message for seq, message in copied.items()}}

    def fading(self, state: dict[str, Any], now_s: float) -> Iterator[str]:
        """Return the messages that were removed: their copy may have been too late for them."""
        return map(copy_cell, state.get("removed", ()))


def _last_sequence_of(state: Mapping[str, Any], subject: str) -> int:
    return max((int(seq) for seq, message in state["messages"].items() if message[0] == subject), default=0)


def _apply_publish(state: dict[str, Any], arguments: Mapping[str, Any], response: Any, error_code: int | None) -> Any:
    """Add a message to the state, and return its sequence, or the refusal that the documentation requires."""
    subject = arguments["subject"]
    if "expect" in arguments and arguments["expect"] != _last_sequence_of(state, subject):
        # Servers have several codes for "wrong last sequence", and each of them is right.
        return ["no", error_code if error_code in OTHER_LAST else OTHER_LAST[0]]

    refuses_when_full = state["shape"]["discard"] == "new" and state["shape"]["max_msgs"] > 0
    if refuses_when_full:
        # The leader counts messages that are under way, so it may refuse below the limit.
        if error_code in _STREAM_FULL_ERRORS:
            return response
        if not _has_room(state, arguments):
            return ["no", _STREAM_FULL_ERRORS[0]]

    # The server may skip sequences, so any higher one is accepted.
    has_sequence = isinstance(response, int) and response > state["last"]
    state["last"] = response if has_sequence else state["last"] + 1
    state["messages"][str(state["last"])] = [subject, arguments["value"]]
    _trim(state)
    if arguments.get("rollup"):  # only after the limits were applied
        _roll_up(state, subject)
    return state["last"]


def _has_room(state: Mapping[str, Any], arguments: Mapping[str, Any]) -> bool:
    """Whether the stream is below its limit, or a new message may replace an older one of its subject."""
    shape = state["shape"]
    if len(state["messages"]) < shape["max_msgs"]:
        return True
    may_replace = shape["max_msgs_per_subject"] > 0 or bool(arguments.get("rollup"))
    return may_replace and _last_sequence_of(state, arguments["subject"]) > 0


def _roll_up(state: dict[str, Any], subject: str) -> None:
    """Remove the messages of a subject, except the one that was just published."""
    newest = str(state["last"])
    for sequence, (message_subject, _) in list(state["messages"].items()):
        if message_subject == subject and sequence != newest:
            del state["messages"][sequence]


def _read_or_delete(messages: dict[str, Any], request: str, sequence: str, error_code: int | None) -> Any:
    """Apply "read" or "delete", and return the expected response. A missing message may be refused with any code."""
    if sequence not in messages:
        return ["no", ANY if error_code is None else error_code]
    if request == "read":
        subject, _ = messages[sequence]
        return subject
    del messages[sequence]
    return "done"


def _apply_purge(messages: dict[str, Any], arguments: Mapping[str, Any]) -> int:
    """Remove the messages of a subject, or of all, except the newest ``keep``. Return their number."""
    matching = [seq for seq, (subject, _) in messages.items() if arguments["subject"] in (None, subject)]
    purged = sorted(matching, key=int)[: max(0, len(matching) - arguments["keep"])]
    for seq in purged:
        del messages[seq]
    return len(purged)


def _apply_consume(state: dict[str, Any], response: Any) -> Any:
    """Record the sequences that a consumer delivered (``response``), and return the expected response.

    That is the actual one, unless a replicated stream delivered an acknowledged message again. The consumer's replicas
    are checked by this alone, because a purge changes the state that the leader reports, and no other.
    """
    if not response:
        return response
    acknowledged = state["acknowledged"]
    redelivered = [seq for seq in response if seq in acknowledged] if state["shape"]["replicas"] > 1 else []
    state["acknowledged"] = sorted({*acknowledged, *response})[-_MAX_ACKNOWLEDGED:]
    return f"no message of {redelivered}, whose acknowledgement was confirmed" if redelivered else response


def _trim(state: dict[str, Any]) -> None:
    """Remove what the limits remove: the oldest messages of a subject, then the oldest of all."""
    messages = state["messages"]
    shape = state["shape"]
    if shape["max_msgs_per_subject"] > 0:
        counts: dict[str, int] = {}
        for seq in sorted(messages, key=int, reverse=True):
            subject = messages[seq][0]
            counts[subject] = counts.get(subject, 0) + 1
            if counts[subject] > shape["max_msgs_per_subject"]:
                del messages[seq]

    if shape["max_msgs"] > 0 and shape["discard"] == "old":
        for seq in sorted(messages, key=int)[: -shape["max_msgs"]]:
            del messages[seq]


API = NatsDeclaration()
