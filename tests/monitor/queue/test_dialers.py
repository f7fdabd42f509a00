"""Where nodes share an address, a connection's packets wait until it is known who dialled; nobody else does."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from scapy.layers.inet import IP, TCP

from raftmon.monitor.config import MonitorConfig, MonitoredHost
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.queue import dialers as module
from raftmon.monitor.queue.dialers import Dialers
from raftmon.setup.util.waiting import eventually

HOSTS = tuple(MonitoredHost(f"n{port % 10}", "127.0.0.1", port=port) for port in (2381, 2382))


def packet(source: int, target: int, flags: str = "PA", seq: int = 7) -> bytes:
    return bytes(IP(src="127.0.0.1", dst="127.0.0.1") / TCP(sport=source, dport=target, flags=flags, seq=seq))


class Queued:
    id = 0
    accepted = False

    def accept(self) -> None:
        self.accepted = True


class Bench:
    """Dialers whose answers come when ``answer`` says so, and whose calls are made by ``loop``."""

    def __init__(self) -> None:
        self.book = AddressBook(MonitorConfig(5, HOSTS, "/x", "/x/s", monotonic_ns=1, wall_ns=2, mode="attach"))
        self.names: dict[tuple[int, int], str | None] = {}
        self.asked: list[set[tuple[int, int]]] = []
        self.may_answer = threading.Event()
        self.posted: list[Callable[[], Any]] = []
        self.judged: list[str] = []
        self.dialers = Dialers(self.book, self, self.posted.append)
        self.dialers.judge = lambda _packet, data: self.judged.append(self.link(data))

    def present(self) -> dict[tuple[int, int], str | None]:
        return self.names

    def owners(self, connections: Any) -> dict[tuple[int, int], str | None]:
        self.asked.append(set(connections))
        self.may_answer.wait(30)
        return {one: self.names.get(one) for one in connections}

    def link(self, data: bytes) -> str:
        route = self.book.find(data, data[12:20])
        return "nobody's" if route is None else str(route.link)

    def feed(self, data: bytes) -> bool:
        """Whether the packet waits."""
        return self.dialers.holds(Queued(), data)  # type: ignore[arg-type]

    def loop(self) -> None:
        eventually(lambda: self.posted, "an answer")
        while self.posted:
            self.posted.pop(0)()


@pytest.fixture
def bench() -> Iterator[Bench]:
    made = Bench()
    yield made
    made.may_answer.set()


def test_packets_wait_for_the_answer_and_later_ones_do_not(bench: Bench) -> None:
    bench.names[50_000, 2382] = "n1"
    assert bench.feed(packet(50_000, 2382, "S"))
    assert bench.feed(packet(50_000, 2382, "S"))  # sent again
    assert bench.judged == []
    bench.may_answer.set()
    bench.loop()
    assert bench.judged == ["n1->n2", "n1->n2"]
    assert not bench.feed(packet(2382, 50_000, "SA"))
    assert not bench.feed(packet(50_000, 2382, "S"))
    assert (bench.link(packet(2382, 50_000)), len(bench.asked)) == ("n2->n1", 1)


def test_that_no_node_dialled_is_remembered_too_until_the_port_dials_again(bench: Bench) -> None:
    bench.may_answer.set()
    assert bench.feed(packet(50_000, 2382, "S"))
    bench.loop()
    assert not bench.feed(packet(50_000, 2382))
    assert bench.judged == ["nobody's"]
    bench.names[50_000, 2382] = "n1"
    assert bench.feed(packet(50_000, 2382, "S", seq=8))
    bench.loop()
    assert bench.judged == ["nobody's", "n1->n2"]


def test_packets_of_connections_that_were_there_before_do_not_wait(bench: Bench) -> None:
    bench.names = {(50_000, 2382): "n1", (50_001, 2382): None}
    bench.dialers.foresee()
    bench.loop()
    assert not bench.feed(packet(50_000, 2382))
    assert not bench.feed(packet(2382, 50_001))
    assert (bench.link(packet(2382, 50_000)), bench.asked) == ("n2->n1", [])
    assert bench.feed(packet(50_000, 2382, "S"))  # the port dials anew


def test_both_known_ports_or_none_need_no_answer(bench: Bench) -> None:
    assert not bench.feed(packet(2381, 2382, "S"))
    assert not bench.feed(packet(50_000, 50_001, "S"))
    assert bench.link(packet(2381, 2382)) == "n1->n2"


def test_a_search_that_fails_lets_the_packets_go(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(threading, "excepthook", lambda _: None)
    monkeypatch.setattr(bench, "owners", lambda _: 1 / 0)
    assert bench.feed(packet(50_000, 2382, "S"))
    bench.loop()
    assert bench.judged == ["nobody's"]


def test_a_bounded_number_waits_and_all_go_at_the_end(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_MAX_WAITING", 2)
    assert [bench.feed(packet(50_000 + number, 2382, "S")) for number in range(3)] == [True, True, False]
    assert len(list(bench.dialers.let_go())) == 2
    bench.may_answer.set()
    bench.loop()
    assert bench.judged == []


def test_packets_that_have_left_make_room_for_as_many_others(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_MAX_WAITING", 2)
    bench.may_answer.set()
    for port in (50_000, 50_001):
        assert [bench.feed(packet(port, 2382, "S")) for _ in range(3)] == [True, True, False]
        bench.loop()


def test_connections_that_open_during_a_search_share_the_next_one(bench: Bench) -> None:
    bench.feed(packet(50_000, 2382, "S"))
    eventually(lambda: bench.asked, "the first search")

    bench.feed(packet(50_001, 2382, "S"))
    bench.feed(packet(50_002, 2382, "S"))
    bench.may_answer.set()
    eventually(lambda: len(bench.posted) >= 2, "both answers")

    assert bench.asked == [{(50_000, 2382)}, {(50_001, 2382), (50_002, 2382)}]
