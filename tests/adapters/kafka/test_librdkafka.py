"""What becomes of a record that librdkafka could not deliver, or that it never took, and where a log ends."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.kafka import librdkafka
from raftmon.adapters.kafka.librdkafka import Librdkafka


class KafkaError:
    def __init__(self, name: str) -> None:
        self._name = name

    def name(self) -> str:
        return self._name

    def str(self) -> str:
        return f"Broker: {self._name}"


class Library:
    """Stands for the module confluent_kafka."""

    KafkaException = type("KafkaException", (Exception,), {})

    def __init__(self) -> None:
        self.settings: list[dict[str, Any]] = []
        self.error: KafkaError | None = None
        self.fatal = False
        self.commits = True
        self.done: list[str] = []

    def Producer(self, settings: dict[str, Any]) -> Library:
        self.settings.append(settings)
        return self

    def produce(self, _log: str, _data: bytes, *, partition: int, on_delivery: Callable[[Any, Any], None]) -> None:
        if self.fatal:
            raise self.KafkaException("_FATAL")
        on_delivery(self.error, self)

    def offset(self) -> int:
        return 7

    def init_transactions(self, _timeout_s: float) -> None:
        self.done.append("init")

    def begin_transaction(self) -> None:
        self.done.append("begin")

    def commit_transaction(self, _timeout_s: float) -> None:
        self.done.append("commit")
        if not self.commits:
            raise self.KafkaException(KafkaError("_TIMED_OUT"))

    def abort_transaction(self, _timeout_s: float) -> None:
        self.done.append("abort")


@pytest.fixture
def library(monkeypatch: pytest.MonkeyPatch) -> Library:
    made = Library()
    monkeypatch.setattr(librdkafka, "import_library", lambda *_: made)
    return made


def client(**options: Any) -> Librdkafka:
    return Librdkafka(
        "10.77.1.2:9092", 1.0, {"libraries": "", "request_ms": 2000, "acks": "all", "idempotent": True, **options}
    )


@pytest.mark.parametrize("idempotent", [True, False])
def test_an_error_of_the_last_attempt_says_nothing_of_those_before(library: Library, idempotent: bool) -> None:
    one = client(idempotent=idempotent)
    assert one.send("k0", b"1") == 7
    for name in ("NOT_LEADER_FOR_PARTITION", "NOT_ENOUGH_REPLICAS", "UNKNOWN_TOPIC_OR_PART", "_MSG_TIMED_OUT"):
        library.error = KafkaError(name)
        with pytest.raises(Indefinite, match=name):
            one.send("k0", b"1")
    (settings,) = library.settings
    assert settings.get("enable.idempotence", False) == idempotent
    assert settings.get("message.send.max.retries") == (None if idempotent else 0)


def test_after_a_fatal_error_there_is_another_producer(library: Library) -> None:
    one = client()
    library.fatal = True
    with pytest.raises(Definite, match="never sent"):
        one.send("k0", b"1")
    library.fatal = False
    assert one.send("k0", b"1") == 7
    assert len(library.settings) == 2


def test_a_commit_that_fails_leaves_open_whether_the_transaction_is_committed(library: Library) -> None:
    one = client()
    assert one.transaction("a", [("k0", b"1")], commit=True) == [7]
    with pytest.raises(Definite, match="aborted"):
        one.transaction("a", [("k0", b"1")], commit=False)
    library.error = KafkaError("_MSG_TIMED_OUT")
    with pytest.raises(Definite, match="aborted"):  # nobody asked for the commit
        one.transaction("a", [("k0", b"1")], commit=True)
    library.error = None
    library.commits = False
    with pytest.raises(Indefinite, match="a transaction of a"):
        one.transaction("a", [("k0", b"1")], commit=True)
    assert library.done == ["init", "begin", "commit", "begin", "abort", "begin", "abort", "begin", "commit"]


def test_a_log_whose_last_offsets_are_markers_ends_behind_them(library: Library) -> None:
    end = SimpleNamespace(error=lambda: SimpleNamespace(code=lambda: "EOF"), offset=lambda: 9)
    messages = [SimpleNamespace(error=lambda: None, offset=lambda: 4, value=lambda: b"last")]
    library.KafkaError, library.TopicPartition = SimpleNamespace(_PARTITION_EOF="EOF"), lambda *_: None
    library.Consumer = lambda _settings: SimpleNamespace(
        assign=lambda _parts: None,
        poll=lambda _timeout_s: messages.pop() if messages else None,
        consume=lambda *_: [end],
        get_watermark_offsets=lambda *_, **__: (0, 9),
    )
    reader = client(isolation="read_committed")
    assert reader.fetch("k0", 4, 1.0) == ([(4, b"last")], True)
    assert reader.fetch("k0", 5, 1.0) == ([], True)
