"""A message that is delivered later has the ids, the term and the index that its frame left out."""

from types import SimpleNamespace

import pytest

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing import redelivery as module
from raftmon.adapters.etcd.editing.redelivery import Redelivery
from raftmon.monitor.message_rules.bound_rule import KeptMessage
from raftmon.monitor.raft.message import MessageHead, StreamPosition
from raftmon.monitor.recorder.message_sink import MessageRecord
from tests.monitor.message_rules.bench import LINKS, Agent, S
from tests.monitor.raft.wire import A, B, Wire, append_entries, chunk, entry, raftpb

LINK = LINKS[0]
HEARTBEAT = MessageHead("MsgHeartbeat", "message", sender=11, receiver=12, term=4)
RAW = raftpb(3, to=0, sender=0, term=0, commit=31)


def empty_append(since_ns=S, raw=RAW, commit=31, **fields):
    position = StreamPosition(2380, 40000, 0)
    head = MessageHead("MsgApp", "msgapp", raw=raw, commit=commit, position=position, **fields)
    return KeptMessage(since_ns, LINK, head)


def read_last(agent):
    _, body, _ = agent.posted[-1]
    return read_message(body, 0, len(body))


def test_an_append_gets_ids_and_term_from_a_heartbeat_and_not_from_a_forwarded_proposal():
    redelivery = Redelivery(Agent())
    append = empty_append().head

    for head in HEARTBEAT, MessageHead("MsgProp", "message", sender=13, receiver=12, term=9), append:
        redelivery.observe(LINK, head)

    assert (append.sender, append.receiver, append.term) == (11, 12, 4)


@pytest.mark.parametrize(("is_flushed", "times_ns"), [(False, [5, 6, 7]), (True, [0, 0, 0])])
def test_appends_that_wait_for_a_term_keep_their_times_unless_they_are_flushed(is_flushed, times_ns):
    agent = Agent()
    redelivery = Redelivery(agent)
    redelivery.deliver(empty_append(term=3), 5)
    redelivery.deliver(empty_append(), 6)
    redelivery.deliver(empty_append(), 7)
    assert len(agent.posted) == 1

    if is_flushed:
        redelivery.flush()
    redelivery.observe(LINK, HEARTBEAT)
    redelivery.observe(LINK, HEARTBEAT)

    assert [due_ns for _, _, due_ns in agent.posted] == times_ns


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"term": 4}, (A, B, 4, 4, 31)),
        ({"term": 4, "commit": 0}, (A, B, 4, 4, 0)),
        ({"term": 4, "sender": 11, "receiver": 12}, (11, 12, 4, 4, 31)),
        ({"term": 4, "raw": raftpb(3, term=7, log_term=6, index=5)}, (A, B, 7, 6, 5)),
        ({"index": 0, "sender": 11}, (11, B, 0, 0, 0)),
        ({"index": 0, "receiver": 12}, (A, 12, 0, 0, 0)),
    ],
)
def test_only_missing_fields_are_filled_in(fields, expected):
    agent = Agent()

    Redelivery(agent).deliver(empty_append(**fields), 0)

    posted = read_last(agent)
    assert (posted.sender, posted.to, posted.term, posted.log_term, posted.index) == expected


@pytest.mark.parametrize("ids", [{"n1": A}, {"n2": B}])
def test_no_message_is_made_without_both_ids(ids):
    made = []
    agent = SimpleNamespace(post=lambda _target, make, _due_ns, **_options: made.append(make(ids)))

    Redelivery(agent).deliver(empty_append(index=3), 0)

    assert made == [None]


class Clock:
    def __init__(self, now_ns):
        self.now_ns = now_ns

    def monotonic_ns(self):
        return self.now_ns

    def sleep(self, _seconds):
        self.now_ns += S // 5


def test_appends_of_a_link_share_one_wait_for_the_recorder(tmp_path, monkeypatch):
    record = MessageRecord(tmp_path / "messages.sqlite", live=True)
    stream = chunk(append_entries([entry(2, 32)], 30)) + chunk(append_entries([], 31))
    record.packet(1, S, Wire().packet("server", stream), None, True)
    record.finish()

    clock = Clock(2 * S)
    monkeypatch.setattr(module, "time", clock)
    agent = Agent()
    agent.capture = tmp_path / "packets.pcapng"
    redelivery = Redelivery(agent)

    def measure_index_and_wait(since_ns, commit=31):
        start_ns = clock.now_ns
        redelivery.deliver(empty_append(since_ns, commit=commit, term=2), 0)
        return read_last(agent).index, (clock.now_ns - start_ns) / S

    assert measure_index_and_wait(S) == (32, 0)
    assert measure_index_and_wait(S, commit=20) == (20, 0)
    assert measure_index_and_wait(2 * S) == (31, 0.6)
    assert measure_index_and_wait(2 * S) == (31, 0)
    assert measure_index_and_wait(clock.now_ns) == (31, 0.6)
