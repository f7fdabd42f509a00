"""What the model of Kafka's topics expects, without a server."""

from __future__ import annotations

from typing import Any

from raftmon.adapters.kafka.requests import API
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.testing.server_features.api_model import PossibleStates

TOPIC = {"retention_ms": None}


class Topic:
    """The possible states of a topic, and the requests of its client in their order."""

    def __init__(self, shape: dict[str, Any] = TOPIC) -> None:
        self.states = PossibleStates(API, API.begin(shape))
        self.count = 0

    def call(self, request: str, **arguments: Any) -> tuple[str, Any]:
        """Return a request with its values."""
        self.count += 1
        return request, API.fill(self.states.one, request, arguments, self.count)

    def ask(self, request: str, response: Any, **arguments: Any) -> str | None:
        """Return what is wrong with the response to a request."""
        return self.states.after(self.call(request, **arguments), response, 0.0, 0.0)

    def wrong(self, **cells: Any) -> FindingKind | None:
        """Return the kind of what is wrong with the contents. The names of cells begin with a letter here.

        The settings are those of the model, unless ``cells`` has others.
        """
        settings = {"settings": cells.pop("settings", self.states.one["settings"])}
        found = self.states.wrong({name[1:]: value for name, value in cells.items()} | settings, 0.0)
        return None if found is None else found[0]


def test_a_topic_has_the_settings_that_it_got_last() -> None:
    topic = Topic({"retention_ms": None, "max_message_bytes": 500_000})
    assert topic.wrong(settings={"max.message.bytes": "500000"}) is None
    assert topic.wrong(settings={}) is FindingKind.OTHER
    topic.ask("retain", "done", retention_ms=2000)
    assert topic.wrong(settings={"max.message.bytes": "500000"}) is FindingKind.OTHER
    assert topic.wrong(settings={"max.message.bytes": "500000", "retention.ms": "2000"}) is None
    topic.ask("retain", "done", retention_ms=None)
    assert topic.wrong(settings={"max.message.bytes": "500000"}) is None
    topic.ask("late", None)
    assert topic.wrong(settings={}) is None


def test_a_record_has_its_value_and_its_offset() -> None:
    topic = Topic()
    assert [topic.ask("send", offset) for offset in (0, 1)] == [None, None]
    assert topic.wrong(r00001=0, r00002=1) is None
    assert topic.wrong(r00001=0) is FindingKind.LOST
    assert topic.wrong(r00001=0, r00002=2) is FindingKind.OTHER
    assert topic.wrong(r00001=0, r00002=[1, 2]) is FindingKind.OTHER
    assert topic.wrong(r00001=0, r00002=1, r00000=2) is FindingKind.BACK
    assert "the documentation says 2" in (topic.ask("send", 1) or "")


def test_a_record_without_a_response_may_be_there() -> None:
    topic = Topic()
    topic.states.lost([topic.call("send"), topic.call("send")])
    assert topic.wrong() is None
    assert topic.wrong(r00001=0) is None
    assert topic.ask("send", 1) is None
    assert topic.wrong(r00001=0, r00003=1) is None
    assert topic.wrong(r00003=1) is FindingKind.LOST


def test_a_record_that_the_leader_had_already_has_the_next_offset() -> None:
    topic = Topic()
    assert topic.ask("send", None) is None
    assert topic.wrong(r00001=0) is None
    assert topic.wrong() is FindingKind.LOST


def test_a_short_retention_may_remove_records() -> None:
    topic = Topic()
    topic.ask("send", 0)
    topic.ask("retain", "done", retention_ms=2000)
    topic.ask("retain", "done", retention_ms=None)
    assert topic.wrong() is None
    assert topic.wrong(r00001=0) is None
    assert topic.wrong(r00001=1) is FindingKind.OTHER


def test_records_are_deleted_up_to_an_offset() -> None:
    topic = Topic()
    for offset in range(4):
        topic.ask("send", offset)
    assert topic.call("delete_records", before="middle")[1]["offset"] == 2
    assert topic.ask("delete_records", 2, before="middle") is None
    assert topic.wrong(r00003=2, r00004=3) is None
    assert topic.wrong(r00001=0, r00002=1, r00003=2, r00004=3) is None  # a broker that was killed has them again
    assert topic.wrong(r00004=3) is FindingKind.LOST
    assert topic.ask("delete_records", ["no", "OFFSET_OUT_OF_RANGE"], before="end") is None
    assert topic.wrong(r00004=3) is FindingKind.LOST
    assert "the documentation says 4" in (topic.ask("delete_records", 3, before="end") or "")


def test_a_transaction_is_there_whole_or_not_at_all() -> None:
    topic = Topic()
    topic.ask("send", 0)
    assert topic.ask("transaction", [1, 2], count=2, end="commit", group=False) is None
    assert topic.ask("transaction", [4, 5], count=2, end="abort", group=False) is None
    assert topic.ask("send", 7) is None
    there = {"r00001": 0, "r00002.0": 1, "r00002.1": 2, "r00004": 7}
    assert topic.wrong(**there) is None
    assert topic.wrong(**{**there, "r00003.0": 4}) is FindingKind.BACK
    del there["r00002.1"]
    assert topic.wrong(**there) is FindingKind.LOST
    assert "the documentation says 8" in (topic.ask("send", 7) or "")


def test_a_transaction_without_a_response_is_there_whole_or_not_at_all() -> None:
    topic = Topic()
    topic.states.lost([topic.call("transaction", count=2, end="commit", group=False)])
    topic.states.after(("marked", {}), None, 0.0, 0.0)  # as the client reports
    assert topic.ask("send", 3) is None
    assert topic.wrong(r00002=3) is None
    assert topic.wrong(**{"r00001.0": 0, "r00001.1": 1, "r00002": 3}) is None
    assert topic.wrong(**{"r00001.0": 0, "r00002": 3}) is not None


def test_a_group_has_the_offset_that_was_committed_last() -> None:
    topic = Topic()
    for _ in range(2):
        topic.ask("commit", "done")
    assert topic.wrong(_group=2) is None
    assert topic.wrong(_group=1) is FindingKind.OTHER
    assert topic.wrong() is FindingKind.LOST
    topic.ask("transaction", [0], count=1, end="abort", group=True)
    assert topic.wrong(_group=2) is None
    topic.ask("transaction", [2], count=1, end="commit", group=True)
    assert topic.wrong(**{"r00004.0": 2, "_group": 4}) is None
    topic.states.lost([topic.call("commit")])
    assert topic.wrong(**{"r00004.0": 2, "_group": 4}) is None
    assert topic.wrong(**{"r00004.0": 2, "_group": 5}) is None
    assert topic.wrong(**{"r00004.0": 2, "_group": 2}) is FindingKind.OTHER
