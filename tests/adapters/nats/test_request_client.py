"""What JetStream refuses after it has already deleted a stream is no refusal."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import orjson
import pytest

from raftmon.adapters.api_spec import NotDone, Overtaken
from raftmon.adapters.nats import request_client
from raftmon.adapters.nats.request_client import NatsConnection, NatsMessage, NatsRequests

SHAPE = {"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old"}


def client(answers: dict[str, list[Any]], last: Any = None) -> NatsRequests:
    """Return a client whose requests of a kind get these answers in turn; ``last`` ends the transfer of a backup."""
    made = object.__new__(NatsRequests)
    made._stream, made._kept = "s", {}
    made.wire = SimpleNamespace(
        api=lambda what, *_args, **_more: answers[what].pop(0),
        snapshot=lambda _stream: ({"config": {}, "state": {}}, []),
        send=lambda *_: 1,
        responses=lambda *_: [NatsMessage(1, None, "", orjson.dumps(last))],
    )
    return made


def test_a_backup_that_is_not_restored_has_an_unknown_outcome() -> None:
    answers = {"STREAM.DELETE.s": [{}], "STREAM.RESTORE.s": [{"deliver_subject": "to"}]}
    with pytest.raises(RuntimeError, match="was not restored"):
        client(answers, {"error": {"err_code": 10062}}).ask("restore", {})
    answers = {"STREAM.DELETE.s": [{}], "STREAM.RESTORE.s": [{"deliver_subject": "to"}]}
    assert client(answers, {}).ask("restore", {}) == "done"


@pytest.mark.parametrize("status", ["", "204", "408 No Flow Response"])
def test_a_backup_is_complete_unless_it_ends_with_an_error(status: str) -> None:
    end = NatsMessage(0, None, status and f"NATS/1.0 {status}\r\n\r\n", b"")
    messages = iter([NatsMessage(1, None, "", b"{}"), NatsMessage(0, None, "", b"part"), end])
    wire: Any = SimpleNamespace(
        _inbox="inbox",
        socket=SimpleNamespace(sendall=len),
        send=lambda *_: 1,
        next=lambda _until: next(messages),
        confirm=len,
    )
    if status.startswith("408"):
        with pytest.raises(NotDone, match=status):
            NatsConnection.snapshot(wire, "s")
    else:
        assert NatsConnection.snapshot(wire, "s") == ({}, [b"part"])


def test_a_restore_waits_for_a_server_that_is_not_back_yet(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_client.time, "sleep", lambda _s: None)
    offline = {"error": {"err_code": 10005, "description": "no suitable peers for placement, peer offline"}}
    answers = {"STREAM.DELETE.s": [{}], "STREAM.RESTORE.s": [offline, offline, {"deliver_subject": "to"}]}
    assert client(answers, {}).ask("restore", {}) == "done"
    with pytest.raises(RuntimeError, match="peer offline"):
        client({"STREAM.DELETE.s": [{}], "STREAM.RESTORE.s": [offline] * 20}).ask("restore", {})


def test_a_restore_that_no_server_takes_has_deleted_the_stream() -> None:
    def api(what: str, *_args: Any, **_more: Any) -> Any:
        if what.startswith("STREAM.RESTORE"):
            raise NotDone("no responders")
        return {}

    made = client({})
    made.wire.api = api
    with pytest.raises(RuntimeError, match="done in part"):
        made.ask("restore", {})


def test_a_part_of_a_backup_is_sent_again_until_a_server_takes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_client.time, "sleep", lambda _s: None)
    untaken, taken = NatsMessage(1, None, "NATS/1.0 503", b""), NatsMessage(1, None, "", b"{}")
    made = client({"STREAM.DELETE.s": [{}] * 2, "STREAM.RESTORE.s": [{"deliver_subject": "to"}] * 2})
    responses = [untaken, untaken, taken, *[untaken] * 20]
    made.wire.responses = lambda *_: [responses.pop(0)]
    assert made.ask("restore", {}) == "done"
    with pytest.raises(RuntimeError, match="no server takes the parts"):
        made.ask("restore", {})


def test_a_stream_is_created_once_the_old_one_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_client.time, "sleep", lambda _s: None)
    there = {"error": {"err_code": 10058, "description": "stream name already in use"}}
    answers = {"STREAM.CREATE.s": [there, there, {}]}
    client(answers).create(SHAPE)
    assert answers == {"STREAM.CREATE.s": []}
    with pytest.raises(RuntimeError, match="already in use"):
        client({"STREAM.CREATE.s": [there] * 20}).create(SHAPE)


@pytest.mark.parametrize(("answered", "error"), [((1,), TimeoutError), ((1, 99), TimeoutError), ((1, 3), Overtaken)])
def test_a_response_behind_a_missing_one_shows_a_gap(answered: tuple[int, ...], error: type[Exception]) -> None:
    waiting, numbers = [NatsMessage(one, None, "", b'{"seq": 7}') for one in answered], iter(range(1, 4))

    def arrives(_until: float) -> NatsMessage:
        if not waiting:
            raise TimeoutError
        return waiting.pop(0)

    made = client({})
    made.wire = object.__new__(NatsConnection)
    vars(made.wire).update(_timeout_s=1.0, next=arrives, send=lambda *_: next(numbers))
    responses = made.ask_many([("publish", {"subject": "a", "value": "1.", "size": 0})] * 3)
    assert next(responses) == 7
    with pytest.raises(error):
        next(responses)
