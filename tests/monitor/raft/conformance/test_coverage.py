"""A follower is sent every committed entry, or a snapshot: named where it is not so, silent wherever it may be."""

from random import Random

import pytest

from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.database.unsent import Coverage, continuous, unsent
from raftmon.monitor.raft.directory import Incarnations
from raftmon.monitor.raft.spans import Spans
from tests.monitor.raft.conformance.raft_model import Model
from tests.monitor.raft.wire import message

EPOCH = 1 << 32


def test_spans_are_a_set_of_integers():
    random, spans, known = Random(7), Spans(), set()
    for _ in range(400):
        first = random.randrange(1, 300)
        last = first + random.randrange(4)
        spans.add(first, last)
        known.update(range(first, last + 1))
        low = random.randrange(1, 300)
        high = low + random.randrange(60)
        there = {one for start, stop in spans.within(low, high) for one in range(start, stop + 1)}
        absent = {one for start, stop in spans.lacking(low, high) for one in range(start, stop + 1)}
        assert there == known.intersection(range(low, high + 1))
        assert absent == set(range(low, high + 1)) - known
        assert spans.last == max(known)


def append(first, last=None, *, to="n2", source="n1", term=2, commit=0, at_ms=0.0):
    entries = [(term, index, b"x") for index in range(first, (last or first) + 1)]
    return message(
        "MsgApp", source, to, term, index=first - 1, log_term=term, commit=commit, entries=entries, at_ms=at_ms
    )


def ack(index, *, source="n2", to="n1", term=2, at_ms=0.0, **more):
    return message("MsgAppResp", source, to, term, index=index, at_ms=at_ms, **more)


def snapshot(index, to="n2"):
    made = message("MsgSnap", "n1", to, 2)
    made.snapshot_index, made.snapshot_term = index, 2
    return made


def found(tmp_path, *messages, incarnations=None):
    """What the rule says of a record of these messages."""
    store = MessageStore(tmp_path / "messages.sqlite")
    for one in messages:
        store.add(one)
    store.settle()
    violations, _ = unsent(store.path, {}, incarnations or Incarnations())
    assert not violations or store.skips  # else the check would be left out
    store.finish([], {}, [])
    return [one.sentence for one in violations]


ALL_TO_N3 = [append(1, 9, to="n3", commit=9), ack(9, source="n3")]


def test_a_hole_in_what_a_follower_was_sent_is_named_with_its_messages(tmp_path):
    (sentence,) = found(tmp_path, *ALL_TO_N3, append(1, 3), ack(3), append(7, 9), ack(9))
    assert sentence == "n2 was never sent 3 committed entries (4 to 6), nor a snapshot, and acknowledged 9"


def test_zookeepers_zxids_have_gaps_between_epochs_and_are_written_as_it_writes_them(tmp_path):
    old, new = EPOCH + 1, 2 * EPOCH + 1
    whole = [append(old, old + 4, to="n3", term=1, commit=old + 4), append(new, new + 1, to="n3", commit=new + 1)]
    parts = [append(old, old + 1, term=1), ack(old + 1, term=1)]
    rest = [append(old + 2, old + 4), append(new, new + 1), ack(new + 1)]
    assert found(tmp_path, *whole, *parts, *rest) == []
    (sentence,) = found(tmp_path, *whole, *parts, *rest[1:])
    assert "3 committed entries (0x100000003 to 0x100000005), nor a snapshot, and acknowledged 0x200000002" in sentence


def test_a_batch_of_records_has_the_index_of_its_last_one(tmp_path):
    def batches(to, previous, *indexes):
        entries = [(2, index, b"x") for index in indexes]
        return message("MsgApp", "n1", to, 2, index=previous, log_term=2, commit=5, entries=entries)

    to_n2 = [batches("n2", 1, 2), ack(2), batches("n2", 2, 4), batches("n2", 4, 5), ack(5)]
    assert found(tmp_path, batches("n3", 1, 2, 4, 5), ack(5, source="n3"), *to_n2) == []


@pytest.mark.parametrize(
    "messages",
    [
        [append(1, 3), ack(3), append(7, 9), ack(6, reject=True)],  # it asks for the others first
        [append(1, 3), ack(3), append(7, 9), append(4, 6), ack(9)],
        [append(1, 3), ack(3), snapshot(8), append(9), ack(9)],
        [append(7, 9), ack(9)],  # what it had before is not in the record
        [append(1, 3), ack(9)],  # nothing later was sent to it: the record ends there
        [append(1, 3, source="n2", to="n3"), append(4, 9), ack(9)],
    ],
)
def test_nobody_is_accused_where_a_follower_may_have_all(tmp_path, messages):
    assert found(tmp_path, *ALL_TO_N3, *messages) == []


def test_a_node_that_is_sent_everything_in_order_needs_no_further_check(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite")
    for one in [append(3, 5, to="8e9e"), ack(5, source="8e9e"), append(4, 9), snapshot(20), append(21), append(22)]:
        store.add(one)
    assert not store.skips
    assert continuous(store.ranges, {"8e9e": "n2"})
    assert not continuous({("", "8e9e"): (2, 5), ("", "n2"): (6, 9)}, {"8e9e": "n2"})
    assert continuous({("", "8e9e"): (2, 5), ("", "n2"): (6, 9)}, {})
    store.add(append(24))
    assert store.skips
    store.finish([], {}, [])


def test_a_later_snapshot_does_not_hide_what_was_missing_before_it(tmp_path):
    hole = [append(1, 3), ack(3), append(7, 9), ack(9), snapshot(9)]
    assert len(found(tmp_path, *ALL_TO_N3, *hole)) == 1


def test_entries_that_were_never_committed_need_not_be_sent(tmp_path):
    lost = append(4, 6, to="n3", commit=3)
    kept = append(7, 8, to="n3", term=3, commit=8)
    assert found(tmp_path, append(1, 3, to="n3"), lost, kept, append(1, 3), append(7, 8, term=3), ack(8, term=3)) == []


def test_an_empty_node_that_took_a_name_begins_anew(tmp_path):
    rows = [*ALL_TO_N3, append(1, 3), ack(3), append(7, 9, at_ms=5), ack(9, at_ms=5)]
    assert len(found(tmp_path, *rows)) == 1
    assert found(tmp_path, *rows, incarnations=Incarnations(lambda: {"n2": [4_000_000]})) == []


def test_a_right_raft_with_losses_and_restarts_is_never_accused():
    asked = 0
    for seed in range(60):
        group = Coverage()
        for number, one in enumerate(Model(Random(seed)).run(500)):
            if one.kind == "MsgAppResp" and not one.reject and one.index:
                group.acknowledge(one.source, one.index, number)
            elif one.kind == "MsgApp" and one.entries:
                first, last = one.entries[0].index, one.entries[-1].index
                group.append(one.source, one.target, one.term, one.index, first, last, one.commit)
        assert list(group.missed()) == []
        asked += group.checked
    assert asked > 60


def test_a_snapshot_without_an_index_has_what_is_committed(tmp_path):
    sent = [append(1, 2), ack(2), append(10, 10, commit=9), ack(10)]
    assert found(tmp_path, *ALL_TO_N3, *sent)
    unnamed = message("MsgSnap", "n1", "n2", 2, commit=9)
    assert not found(tmp_path, *ALL_TO_N3, *sent[:2], unnamed, *sent[2:])
