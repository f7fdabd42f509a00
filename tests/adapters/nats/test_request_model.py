"""What the model of JetStream's declaration expects, without a server."""

from __future__ import annotations

from random import Random
from typing import Any

import orjson
import pytest

from raftmon.adapters.api_spec import draw_value
from raftmon.adapters.nats.requests import API
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.testing.server_features.api_model import PossibleStates

STREAM = {"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old"}


class Client:
    """Fills in and sends requests as a program does, with the responses that a test gives."""

    def __init__(self, **shape: Any) -> None:
        self.states = PossibleStates(API, API.begin({**STREAM, **shape}))
        self._sent = 0

    def ask(self, request: str, response: Any, **arguments: Any) -> str | None:
        """Return what is wrong with a response, None if it is documented."""
        self._sent += 1
        call = request, API.fill(self.states.one, request, {"size": 0, **arguments}, self._sent)
        return self.states.after(call, response, 0.0, 0.0)

    def wrong(self, **cells: Any) -> FindingKind | None:
        """Return what is wrong with the messages of a leader (``m1``), and of its copy (``c1``)."""
        names = {"m": "", "c": "copy of "}
        found = self.states.wrong({"state": "", **{names[one[0]] + one[1:]: cells[one] for one in cells}}, 0.0)
        return None if found is None else found[0]


@pytest.mark.parametrize("copy", ["mirror", "source"])
def test_a_copy_may_have_what_was_removed_and_must_have_the_rest(copy: str) -> None:
    client = Client(copy=copy)
    first, second = ["a", "1."], ["a", "2."]
    assert client.ask("publish", 1, subject="a") is None
    assert client.ask("publish", 2, subject="a") is None
    assert client.ask("delete", "done", message="first") is None
    assert client.wrong(m2=second, c1=first, c2=second) is None
    assert client.wrong(m2=second, c2=second) is None
    assert client.wrong(m2=second, c1=first) is FindingKind.LOST
    assert client.wrong(m2=second, c2=second, c3=second) is FindingKind.BACK
    assert client.wrong(m2=second, c1=second, c2=second) is FindingKind.OTHER


def test_a_stream_without_a_copy_expects_none() -> None:
    client = Client()
    assert client.ask("publish", 1, subject="a") is None
    assert client.wrong(m1=["a", "1."]) is None
    assert client.wrong(m1=["a", "1."], c1=["a", "1."]) is FindingKind.BACK


def test_a_key_is_created_only_if_it_is_not_there() -> None:
    client = Client()
    assert client.ask("create_key", 1, subject="a") is None
    assert client.ask("create_key", ["no", 10071], subject="a") is None
    assert client.ask("remove_key", 2, subject="a", purge=False) is None
    assert client.wrong(m1=["a", "1."], m2=["a", "DEL"]) is None
    assert client.ask("create_key", 3, subject="a") is None
    assert client.ask("remove_key", 4, subject="a", purge=True) is None
    assert client.wrong(m4=["a", "PURGE"]) is None
    assert client.wrong(m3=["a", "5."], m4=["a", "PURGE"]) is FindingKind.BACK
    assert client.ask("create_key", 5, subject="a") is None
    assert "the documentation says" in str(client.ask("create_key", 6, subject="a"))


def test_a_removed_key_refuses_an_update_of_its_last_value() -> None:
    client = Client(max_msgs_per_subject=1)
    assert client.ask("publish", 1, subject="a") is None
    assert client.ask("remove_key", 2, subject="a", purge=False) is None
    assert client.ask("publish_if", 3, subject="a", expect="right") is None
    assert client.wrong(m3=["a", "3."]) is None
    assert client.ask("publish_if", ["no", 10071], subject="a", expect="wrong") is None


def test_a_consumer_delivers_no_acknowledged_message_again() -> None:
    client = Client()
    for number in range(1, 7):
        assert client.ask("publish", number, subject="a") is None
    assert client.ask("consume", [1, 2], count=2) is None
    assert client.ask("delete", "done", message="middle") is None
    assert client.ask("consume", [3, 5], count=2) is None
    assert "[5], whose acknowledgement was confirmed" in str(client.ask("consume", [5, 6], count=2))


def test_an_earlier_backup_brings_back_what_the_stream_had() -> None:
    client = Client()
    first, second = ["a", "1."], ["a", "4."]
    assert client.ask("publish", 1, subject="a") is None
    assert client.ask("backup", "done") is None
    assert client.ask("delete", "done", message="last") is None
    assert client.ask("publish", 2, subject="a") is None
    assert client.ask("backup", ["no", "another state"]) is None
    assert client.ask("restore", "done", earlier=False) is None
    assert client.wrong(m2=second) is None
    assert client.ask("restore", "done", earlier=True) is None
    assert client.wrong(m1=first) is None
    assert client.wrong() is FindingKind.LOST
    assert client.wrong(m1=first, m2=second) is FindingKind.BACK


@pytest.mark.parametrize("copy", [None, "source"])
def test_the_model_leaves_earlier_states_and_backups_as_they_were(copy) -> None:
    state, random, earlier = API.begin({**STREAM, "copy": copy}), Random(1), []
    for number in range(400):
        request = random.choice(list(API.requests))
        given = {name: draw_value(random, values) for name, values in API.requests[request].arguments.items()}
        earlier.append((state, orjson.dumps(state)))
        arguments, state = API.fill(state, request, given, number), API.copied(state)
        API.model(state, request, arguments, {"backup": "done", "consume": [number]}.get(request))
    assert state["backup"]["messages"]
    assert all(orjson.dumps(one) == before for one, before in earlier)
