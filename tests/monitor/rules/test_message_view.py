"""The view of a passing message behaves like a view that a unit test builds."""

from dataclasses import replace

import pytest

from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.rules.message_view import MessageView, PassingView, TextBytes
from tests.monitor.rules.chains import THERE

HEAD = MessageHead("MsgVote", "message", term=3, context=b"transfer")
BUILT = MessageView(THERE, "MsgVote", 3, None, None, None, None, (), None, 5, "transfer", channel="message")


@pytest.mark.parametrize("make", [MessageView.of, PassingView.over])
def test_the_view_of_a_message_equals_a_view_with_the_same_fields(make):
    view = make(HEAD, THERE, 5, None)

    assert (view, repr(view), hash(view)) == (BUILT, repr(BUILT), hash(BUILT))
    assert view not in (replace(BUILT, term=4), "MsgVote")
    assert (view.source, view.target) == ("n1", "n2")


def test_a_kind_equals_only_its_own_names():
    assert [BUILT.kind != other for other in ("MsgVote", "RequestVote", "MsgApp", None)] == [False, False, True, True]


def test_bytes_end_with_any_of_several_texts():
    assert TextBytes(b"user/1").endswith((b"/2", "/1"))
    assert not TextBytes(b"user/1").endswith("user")


def test_an_assignment_to_a_misspelt_field_raises():
    view = PassingView.over(HEAD, THERE, 5, None)
    assert view.show_to(lambda _view: None) is None
    assert view.show_to(lambda view: setattr(view, "term", 4)) == (None, {"term": 4})

    with pytest.raises(AttributeError, match="no attribute 'trem'"):
        view.show_to(lambda view: setattr(view, "trem", 4))
