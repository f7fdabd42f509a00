"""Whose word counts when faults ask who leads."""

from __future__ import annotations

import sqlite3
import time
from pathlib import Path
from typing import Any, cast

import pytest

from raftmon.adapters.base import Adapter
from raftmon.adapters.capabilities import Leadership
from raftmon.driver.run.cluster.group_choice import choose_group
from raftmon.driver.run.cluster.leadership import STATUS, WIRE, LeaderFinder, LeaderSeen, WireRecord, newest_leader
from raftmon.monitor.message_rules.triggers import TriggerWatch
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.message import Channel, RaftMessage
from raftmon.monitor.raft.tracker import Tracker
from raftmon.monitor.recorder.leader_board import BoardWriter, LeaderView, LinkHeads
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Link, Topology

S = 1_000_000_000
ALL = dict.fromkeys(("n1", "n2", "n3"), 0)


def wire(node: str, term: int) -> LeaderSeen:
    return LeaderSeen(node, term, WIRE)


LEADS, FOLLOWS = Leadership(True, 4), Leadership(False, 4)


@pytest.mark.parametrize(
    ("seen", "said", "expected"),
    [
        (wire("n1", 4), {"n1": LEADS, "n2": FOLLOWS}, ("n1", 4, WIRE)),
        (wire("n1", 5), {"n1": None, "n2": FOLLOWS}, ("n1", 5, WIRE)),  # nobody knows of term 5 yet
        (wire("n1", 4), {}, ("n1", 4, WIRE)),  # a system that cannot be asked
        (wire("n1", 4), {"n1": None, "n2": None}, ("n1", 4, WIRE)),
        (wire("n1", 3), {"n1": FOLLOWS, "n2": LEADS}, ("n2", 4, STATUS)),  # the record lags
        (wire("n1", 3), {"n1": Leadership(True, 3), "n2": LEADS}, ("n2", 4, STATUS)),  # n1 was cut off
        (wire("n1", 3), {"n1": FOLLOWS, "n2": FOLLOWS}, None),  # an election is on
        (wire("n1", 4), {"n1": FOLLOWS, "n2": FOLLOWS}, None),  # it stepped down and says so
        (None, {"n1": LEADS, "n2": FOLLOWS}, ("n1", 4, STATUS)),
        (None, {"n1": Leadership(True, 3), "n2": LEADS}, ("n2", 4, STATUS)),
        (None, {"n1": None}, None),
        (None, {}, None),
    ],
)
def test_the_newer_term_counts_and_at_the_same_term_the_wire(
    seen: LeaderSeen | None, said: dict[str, Leadership | None], expected: tuple[str, int, str] | None
) -> None:
    assert newest_leader(seen, said) == expected


class Record:
    """A record that messages are written to."""

    def __init__(self, path: Path) -> None:
        self.store = MessageStore(path)
        self.tracker = Tracker()
        self.channel = Channel(1, "message", "etcd", source_address="a:1", target_address="b:2")

    def add(self, time_ns: int, kind: str, source: str, term: int, group: str = "") -> None:
        message = RaftMessage(
            time_ns, kind, source, "n3", term, 0, 0, 0, (), False, 0, b"", self.channel, 1, 1, 9, b"", group
        )
        self.tracker.feed(message)
        self.store.add(message)
        self.store.add_states(time_ns, self.tracker)
        self.store.flush()


def test_the_record_names_the_leader_while_it_is_heard(tmp_path: Path) -> None:
    now = [1 * S]
    asked = WireRecord(tmp_path / "m.sqlite", lambda: now[0])
    assert asked.leader(ALL) is None, "nothing is recorded yet"
    record = Record(tmp_path / "m.sqlite")
    assert asked.leader(ALL) is None
    record.add(1 * S, "MsgHeartbeat", "n1", 2)
    assert asked.leader(ALL) == ("n1", 2, WIRE)
    assert asked.leader({"n2": 0, "n3": 0}) is None, "its process is down"
    assert asked.leader({**ALL, "n1": 1 * S + 1}) is None, "it was started again since"
    now[0] = 2 * S + 1
    assert asked.leader(ALL) is None, "it was silent for a second"
    record.add(2 * S, "MsgApp", "n2", 3)
    assert asked.leader(ALL) == ("n2", 3, WIRE)
    record.add(2 * S, "MsgVote", "n2", 4)
    assert asked.leader(ALL) is None, "it stands for election itself"


def test_a_leader_is_silent_in_the_time_of_a_record_that_is_late(tmp_path: Path) -> None:
    now = [20 * S]
    asked = WireRecord(tmp_path / "m.sqlite", lambda: now[0])
    record = Record(tmp_path / "m.sqlite")
    board = BoardWriter(tmp_path, [], known=False)
    record.add(9 * S, "MsgHeartbeat", "n1", 2)
    board.write([], 9 * S, 20 * S)
    assert asked.leader(ALL) == ("n1", 2, WIRE), "it was heard until the record ends, 11 s ago"
    assert asked.leader({**ALL, "n1": 15 * S}) is None, "it was started again since"
    board.write([], 11 * S, 20 * S)
    assert asked.leader(ALL) is None, "2 s of the record are without it"
    record.add(12 * S, "MsgHeartbeat", "n1", 2)
    assert asked.leader(ALL) == ("n1", 2, WIRE), "read since the recorder last said how far it is"


def record_two_groups(folder: Path) -> None:
    record = Record(folder / "m.sqlite")
    record.store.set_meta({"busiest_group": "b"})
    record.add(time.monotonic_ns() + 600 * S, "MsgHeartbeat", "n1", 7, "a")
    record.add(time.monotonic_ns() + 600 * S, "MsgHeartbeat", "n2", 2, "b")


def test_the_leader_is_that_of_the_named_group_or_else_of_the_busiest(tmp_path: Path) -> None:
    record_two_groups(tmp_path)
    finder = Finder(object(), ["n1", "n2", "n3"], tmp_path)
    assert (finder.leader(), finder.find_busiest_group()) == ("n2", "b")
    with choose_group("a"), choose_group(None) as choice:
        assert (finder.leader(), choice.found) == ("n1", "leader of group a: n1")
    with choose_group("c"), pytest.raises(InputError, match=r"no Raft group c \(named groups: a, b\)"):
        finder.leader()

    view = LeaderView(tmp_path / "m.sqlite", TriggerWatch(), ("n1", "n2", "n3"))
    assert (view.now(), view.now("a"), view.now("c")) == (("n2", ()), ("n1", ()), None)


def test_an_adapter_that_knows_its_leader_decides_unless_a_group_is_named(tmp_path: Path) -> None:
    record_two_groups(tmp_path)
    finder = Finder(Asked({"n1": None, "n2": None, "n3": Leadership(True, 1)}), ["n1", "n2", "n3"], tmp_path)
    assert (finder.leader(), finder.find_busiest_group()) == ("n3", "")
    with choose_group("a"):
        assert finder.leader() == "n1"


def test_a_record_that_cannot_be_read_is_no_witness_and_no_failure(tmp_path: Path) -> None:
    record = Record(tmp_path / "m.sqlite")
    record.add(1 * S, "MsgHeartbeat", "n1", 2)
    asked = WireRecord(tmp_path / "m.sqlite", lambda: 1 * S)
    assert asked.leader(ALL) is not None
    with sqlite3.connect(tmp_path / "m.sqlite") as connection:
        connection.execute("DROP TABLE states")
    assert asked.leader(ALL) is None


class Asked:
    """A system whose nodes answer with what they are told to."""

    name = "asked"

    def __init__(self, said: dict[str, Leadership | None]) -> None:
        self._said = said

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        return self._said[node.name]


class Finder(LeaderFinder):
    """The finder of a cluster in which these nodes live."""

    def __init__(self, system: Any, alive: list[str], folder: Path, say: Any = str) -> None:
        super().__init__(Topology.star(3), system, folder / "m.sqlite", say)
        self._alive = alive

    def alive(self) -> list[str]:
        return self._alive


def test_a_finder_asks_the_living_nodes_and_says_whose_word_it_took(tmp_path: Path) -> None:
    alive = ["n1", "n2", "n3"]
    system = cast(Adapter, Asked({"n1": LEADS, "n2": FOLLOWS, "n3": None}))
    finder = Finder(system, alive, tmp_path)
    assert finder.find_leader() == ("n1", 4, STATUS), "nothing is recorded yet"
    record = Record(tmp_path / "m.sqlite")
    record.add(time.monotonic_ns(), "MsgHeartbeat", "n1", 4)
    assert finder.find_leader() == ("n1", 4, WIRE)
    finder._started_ns["n1"] = time.monotonic_ns()
    assert finder.find_leader() == ("n1", 4, STATUS), "what it sent in its life before does not count"
    alive.remove("n1")
    assert finder.statuses(1.0) == {"n2": FOLLOWS, "n3": None}
    assert finder.find_leader() is None


@pytest.mark.parametrize(
    ("answer", "taken"),
    [(True, (True, 0)), ((True, 3), (True, 3)), (Leadership(False, None), (False, 0)), ("n1", None), ((1, 2, 3), None)],  # type: ignore[arg-type]
)
def test_what_a_user_s_adapter_answers_is_understood_or_told(
    tmp_path: Path, answer: Leadership, taken: tuple[bool, int] | None
) -> None:
    told: list[str] = []
    system = cast(Adapter, Asked({"n1": answer}))
    finder = Finder(system, ["n1"], tmp_path, told.append)
    assert finder.statuses(1.0) == {"n1": taken}
    assert [("return Leadership(leads, term)" in one) for one in told] == ([True] if taken is None else [])


def test_an_adapter_that_raises_gives_no_answer_and_is_told_of_it_once(tmp_path: Path) -> None:
    class Raises:
        def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
            if node.name == "n1":
                raise ConnectionRefusedError("n1 is down")
            return LEADS if node.name == "n2" else Leadership(term=undefined)  # type: ignore[name-defined,call-arg]  # noqa: F821

    told: list[str] = []
    nodes = ["n1", "n2", "n3"]
    finder = Finder(Raises(), nodes, tmp_path, told.append)
    assert finder.statuses(1.0) == finder.statuses(1.0) == {"n1": None, "n2": LEADS, "n3": None}
    (sentence,) = told
    assert sentence.startswith("leadership(n3) raised NameError: name 'undefined' is not defined")


def test_scanned_headers_name_the_leader_while_it_is_heard(tmp_path):
    record = WireRecord(tmp_path / "m.sqlite", lambda: 20 * S)
    board = BoardWriter(tmp_path, [Link("n1", "n2")], known=True)
    heartbeat = LinkHeads(led_term=2, led_ns=9 * S, term=2, heads=1)

    board.write([heartbeat], 0, 9 * S)
    assert record.leader(ALL) == ("n1", 2, WIRE)
    assert record.leader({"n2": 0}) is None, "its process is down"
    assert record.leader({"n1": 10 * S}) is None, "it was started again since"

    board.write([heartbeat], 0, 11 * S)
    assert record.leader(ALL) is None, "it was silent for two seconds"
    board.close()


def test_the_leader_of_the_only_group_comes_with_the_name_of_the_group(tmp_path):
    Record(tmp_path / "m.sqlite").add(1 * S, "MsgHeartbeat", "n1", 2, "_meta_")

    assert WireRecord(tmp_path / "m.sqlite", lambda: 1 * S).leader(ALL).group == "_meta_"


@pytest.mark.parametrize(("leader_is_asked", "leader"), [(False, "n2"), (True, "n1")])
def test_a_system_may_have_the_messages_ignored(tmp_path, leader_is_asked, leader):
    system = Asked({"n1": LEADS, "n2": None})
    system.leader_is_asked = leader_is_asked
    Record(tmp_path / "m.sqlite").add(time.monotonic_ns() + 600 * S, "MsgHeartbeat", "n2", 9)
    messages = []

    assert Finder(system, ["n1", "n2"], tmp_path, messages.append).leader() == leader
    assert messages == []


@pytest.mark.parametrize(("system", "alive"), [(object(), ["n1"]), (Asked({"n1": LEADS}), [])])
def test_there_are_no_statuses_without_the_capability_or_a_running_node(tmp_path, system, alive):
    assert Finder(system, alive, tmp_path).statuses(1.0) == {}
