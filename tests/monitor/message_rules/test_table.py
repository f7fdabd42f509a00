"""Messages that are taken off the wire: each is told, and comes to its node when somebody says so."""

from __future__ import annotations

from typing import Any

import orjson
import pytest

from raftmon.monitor.message_rules import bound_rule
from raftmon.monitor.message_rules.spliced import SplicedRules
from raftmon.monitor.raft.codecs.table import codec_of
from raftmon.monitor.raft.message import MessageHead
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from tests.monitor.message_rules.bench import LOST, PASSES, Bench
from tests.monitor.raft.wire import chunk, frame, raftpb


class Reader:
    """Takes ``room`` bytes at most, None: all; raises if it has gone."""

    def __init__(self, room: int | None = None) -> None:
        self.room, self.got, self.gone = room, b"", False

    def send(self, line: bytes) -> int:
        if self.gone:
            raise BrokenPipeError
        if self.room == 0:
            raise BlockingIOError
        taken = line if self.room is None else line[: self.room]
        self.got += taken
        if self.room is not None:
            self.room -= len(taken)
        return len(taken)

    def told(self) -> list[Any]:
        return [orjson.loads(line) for line in self.got.splitlines()]


def taking(*rules: str, reader: Reader) -> Bench:
    bench = Bench(*rules)
    bench.stage.table.begin(reader.send, b'"begun"\n')
    bench.load(*rules)
    return bench.stream()


def test_messages_pass_a_reader_who_is_told_of_stops_alone() -> None:
    reader = Reader()
    bench = Bench()
    bench.stage.table.begin(reader.send, b'"begun"\n', takes=False)
    bench.load()
    assert bench.stream() >> raftpb(6, term=4) << PASSES
    bench.stage.table.report_stop("t1", 5, 7)
    assert reader.told() == ["begun", {"stopped": "t1", "at": 1, "packet_ns": 5, "done_ns": 7}]


def test_a_message_waits_until_it_is_given() -> None:
    reader = Reader()
    bench = taking(reader=reader)
    message = raftpb(6, term=4)
    assert bench >> message << LOST
    begun, told = reader.told()
    assert begun == "begun"
    assert (told["source"], told["target"], told["kind"], told["term"]) == ("n1", "n2", "MsgVoteResp", 4)
    assert bytes.fromhex(told["raw"]) == message
    assert bench.agent.posted == []
    bench.stage.table.give(told["message"], keep=True)
    bench.stage.table.give(told["message"])
    assert [body for _, body, _ in bench.agent.posted] == [message, message]
    with pytest.raises(InputError, match="is not held"):
        bench.stage.table.give(told["message"])


def test_rules_come_first_and_what_is_lost_never_arrives() -> None:
    reader = Reader()
    bench = taking("MsgVote accept", "MsgHeartbeat drop", reader=reader)
    assert bench >> raftpb(5) << PASSES >> raftpb(8) << LOST
    bench.send(chunk(frame(raftpb(6))))
    assert [one["kind"] for one in reader.told()[1:]] == ["MsgVoteResp"]
    assert bench.stage.table.lose() == 1
    bench.stage.table.end()
    assert bench.agent.posted == []


def test_what_is_held_is_delivered_in_order_when_the_reader_goes() -> None:
    reader = Reader()
    bench = taking(reader=reader)
    messages = [raftpb(6, term=term) for term in (3, 4, 5)]
    for message in messages[:2]:
        bench.send(chunk(frame(message)))
    reader.gone = True
    bench.send(chunk(frame(messages[2])))
    assert not bench.stage.table.open
    assert [body for _, body, _ in bench.agent.posted] == messages
    assert bench >> raftpb(6) << PASSES


def test_a_slow_reader_is_told_the_rest_later() -> None:
    reader = Reader(room=20)
    bench = taking(reader=reader)
    bench.send(chunk(frame(raftpb(6, term=3))))
    reader.room = None
    bench.send(chunk(frame(raftpb(6, term=4))))
    assert [one["term"] for one in reader.told()[1:]] == [3, 4]


def test_a_slow_reader_can_ask_for_the_rest() -> None:
    reader = Reader(room=20)
    bench = taking(reader=reader)
    bench.send(chunk(frame(raftpb(6, term=3))))
    assert bench.stage.table.continue_reports() > 0

    reader.room = None
    assert bench.stage.table.continue_reports() == 0
    assert [one["term"] for one in reader.told()[1:]] == [3]


def test_one_reader_at_a_time() -> None:
    bench = taking(reader=Reader())
    with pytest.raises(InputError, match="another program already takes"):
        bench.stage.table.begin(Reader().send, b"")


def test_where_answers_are_counted_in_order_messages_are_taken_by_who_keeps_it() -> None:
    codec = codec_of("hashicorp-raft")
    assert codec is not None
    stage = SplicedRules(codec, present=lambda packet: packet, send=lambda _packet: None)
    with pytest.raises(InputError, match="in order"):
        stage.check_taking(in_order=False)
    stage.check_taking(in_order=True)


def open_table(reader, **options):
    """Return a table, and the list of the terms of the messages that it delivers."""
    delivered = []
    table = bound_rule.MessageTable(lambda message: delivered.append(message.head.term))
    table.begin(reader.send, b"", **options)
    return table, delivered


def make_vote(term=None, **fields):
    return bound_rule.KeptMessage(0, Link("n1", "n2"), MessageHead("MsgVote", "message", term=term, **fields))


def test_a_reader_gets_the_known_fields_and_zero_for_the_others():
    reader = Reader()
    table, _ = open_table(reader)
    numbers = {"term": 2, "log_term": 3, "index": 4, "entries": 5, "commit": 6}

    table.take(make_vote(context=b"\x07", **numbers))
    table.take(make_vote())

    known, unknown = reader.told()
    assert known.items() >= {"message": 1, "context": "07", **numbers}.items()
    assert unknown.items() >= {"message": 2, "context": "", **dict.fromkeys(numbers, 0)}.items()


def test_a_reader_takes_only_its_raft_groups():
    table, _ = open_table(Reader(), group="S-")

    assert table.wants(make_vote(group="S-1").head)
    assert not table.wants(make_vote(group="C-1").head)


def test_only_its_own_reader_ends_the_table():
    table, delivered = open_table(Reader())
    table.take(make_vote(1))
    table.end(Reader().send)
    assert delivered == []

    table.end()
    table.take(make_vote(2))  # its last byte has arrived only now

    assert delivered == [1, 2]


def test_the_oldest_message_is_lost_at_the_bound(monkeypatch):
    monkeypatch.setattr(bound_rule, "_MAX_HELD", 2)
    table, delivered = open_table(Reader())
    for term in (1, 2, 3):
        table.take(make_vote(term))

    assert table.lose([1, 2]) == 1
    table.end()
    assert delivered == [3]


def test_a_reader_that_lags_too_far_loses_the_table_and_leaves_nothing_to_the_next(monkeypatch):
    monkeypatch.setattr(bound_rule, "_MAX_UNSENT_BYTES", 300)  # between one line and two
    reader = Reader()
    table, delivered = open_table(reader)
    table.take(make_vote(1))
    reader.room = 0
    table.take(make_vote(2))
    assert table.open

    table.take(make_vote(3))
    assert delivered == [1, 2, 3]

    successor = Reader(room=0)
    table.begin(successor.send, b'"begun"\n')
    successor.room = None
    table.take(make_vote(4))
    assert successor.told()[0] == "begun"
    assert len(table) == 1
