"""The order of a frozen cluster's messages does not depend on which came first."""

from itertools import permutations
from types import SimpleNamespace

from raftmon.driver.testing.frozen.journal import Journal
from raftmon.monitor.control.client import TakenMessage
from raftmon.monitor.raft.treatment import STEPPING


def take(number, target, index):
    return TakenMessage(number, "n1", target, "MsgApp", 2, 2, index, 1, 0, "", "", "", b"", time_ns=100 + number)


def order(messages, *, keep_order):
    journal = Journal(keep_order=keep_order)
    journal.begin_step(0)
    journal.add_sent(list(messages))
    return [held.taken.message for held in journal.in_flight]


def test_simultaneous_messages_are_ordered_by_link_and_content():
    messages = [take(1, "n2", 5), take(2, "n2", 6), take(3, "n3", 5), take(4, "n10", 5)]
    for arrival in permutations(messages):
        assert order(arrival, keep_order=False) == [1, 2, 3, 4]


def test_a_stream_keeps_its_own_order():
    assert order([take(1, "n3", 5), take(2, "n2", 6), take(3, "n2", 5)], keep_order=True) == [2, 3, 1]


def test_a_recorded_message_is_a_held_one_or_belongs_to_the_step_of_its_time():
    def record(number, time_ns, rule):
        return SimpleNamespace(id=number, source="n1", target="n2", kind="MsgApp", time_ns=time_ns, rule=rule)

    journal = Journal(keep_order=False)
    first = journal.begin_step(50)
    journal.add_sent([take(1, "n2", 6), take(2, "n2", 5)])
    second = journal.begin_step(200)
    journal.add_recorded([record(6, 10, None), record(7, 60, "r1"), record(8, 101, STEPPING)])
    assert not journal.is_recorded
    journal.add_recorded([record(9, 102, STEPPING), record(10, 210, "r1")])
    assert journal.is_recorded
    assert [held.id for held in journal.in_flight] == [9, 8]
    assert (first.ruled, second.ruled) == ([7], [10])
