"""A rewrite changes the fields and writes that it names, and lists what it has changed."""

import pytest

from raftmon.adapters.etcd.editing.rewriting import MessageRewriter
from raftmon.monitor.message_rules.comments import FieldChange
from tests.adapters.etcd.editing.test_whole_messages import transaction
from tests.monitor.raft.wire import entry, put, raftpb, scalar, sized


def append_of(*requests):
    return raftpb(3, entries=[entry(2, index, request) for index, request in enumerate(requests, 10)])


def test_an_omitted_field_counts_as_zero_and_an_unknown_one_stays():
    rewriter = MessageRewriter("MsgVote", {"term": 7, "commit": 0, "context": b""}, bool)

    assert rewriter.rewrite(scalar(4, 2) + scalar(15, 1)) == scalar(4, 7) + scalar(15, 1)
    assert rewriter.changes == [FieldChange("term", 2, 7)]


def test_the_context_of_a_read_is_changed_in_its_entry():
    rewriter = MessageRewriter("MsgReadIndex", {"context": b"new"}, bool)

    assert rewriter.rewrite(raftpb(15, entries=[entry(0, 0, b"old")])) == raftpb(15, entries=[entry(0, 0, b"new")])


@pytest.mark.parametrize(("field", "write"), [("key", (b"new", b"2")), ("value", (b"b", b"new"))])
def test_a_write_is_selected_by_its_key_and_its_transaction(field, write):
    def selects(operations):
        return operations[0].name == "txn" and operations[-1].key == b"b"

    original = append_of(b"", put(b"b", b"0"), transaction((b"a", b"1"), (b"b", b"2"), (b"c", b"3")))

    rewritten = MessageRewriter("MsgApp", {field: b"new"}, selects).rewrite(original)

    assert rewritten == append_of(b"", put(b"b", b"0"), transaction((b"a", b"1"), write, (b"c", b"3")))


def test_a_deletion_has_a_key_but_no_value_and_foreign_data_has_neither():
    rewriter = MessageRewriter("MsgApp", {"key": b"new", "value": b"v"}, bool)

    rewritten = rewriter.rewrite(append_of(sized(5, sized(1, b"old")), b"\xff"))

    assert rewritten == append_of(sized(5, sized(1, b"new")), b"\xff")
