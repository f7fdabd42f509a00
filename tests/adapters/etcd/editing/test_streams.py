"""A link keeps an editor or a splicer as long as its connection needs it, and no longer."""

from functools import partial

import pytest

from raftmon.adapters.etcd.editing.stream_editor import StreamEditor
from raftmon.adapters.etcd.editing.streams import LinkStreams
from raftmon.monitor.packets.view import PacketView
from tests.monitor.message_rules.bench import S
from tests.monitor.raft.wire import STREAM_ANSWER, Wire, chunk, frame, raftpb

FLOW = b"flow"
START_NS = 5000 * S
PACKET = Wire().packet("server", b"", seq=100)


@pytest.fixture
def streams():
    """A link with one flow, all of whose messages are dropped."""
    streams = LinkStreams(partial(StreamEditor, lambda _head: True))
    streams.open(FLOW, 100, joined=False)
    streams.note_packet(FLOW, PacketView(PACKET, None, START_NS))
    return streams


def test_at_the_bound_the_oldest_flow_without_messages_is_forgotten(streams, monkeypatch):
    monkeypatch.setattr("raftmon.adapters.etcd.editing.streams._MAX_EDITORS", 4)
    streams.begin_splice(FLOW, 100)
    streams.open(b"with messages", 0, joined=False).carries = True

    for ports, seconds in (b"recent", 2), (b"old", 1), (b"new", 3):
        streams.open(ports, 0, joined=False)
        streams.note_packet(ports, PacketView(PACKET, None, START_NS + seconds * S))

    assert set(streams.editors) == {FLOW, b"with messages", b"recent", b"new"}


def test_a_new_connection_does_not_inherit_the_splicer_of_its_ports(streams):
    streams.begin_splice(FLOW, 100)

    streams.open(FLOW, 7000, joined=False)

    assert streams.splices == {}


@pytest.mark.parametrize(
    ("is_wanted", "silent_s", "is_kept"), [(False, 900, True), (False, 1001, False), (True, 1001, True)]
)
def test_edits_are_kept_until_their_sender_has_given_up(streams, is_wanted, silent_s, is_kept):
    streams.editors[FLOW].segment(100, STREAM_ANSWER + chunk(frame(raftpb(5))))

    streams.settle(START_NS + silent_s * S, is_wanted=is_wanted)

    assert (FLOW in streams.editors) == is_kept


@pytest.mark.parametrize(("silent_s", "editors", "splices"), [(900, 1, 1), (1001, 0, 0)])
def test_a_lengthened_flow_is_kept_until_its_sender_must_have_given_up(streams, silent_s, editors, splices):
    splicer = streams.begin_splice(FLOW, 100)
    splicer.packet(True, PACKET, START_NS)
    splicer.insert(True, b"x", START_NS)

    streams.settle(START_NS + silent_s * S, is_wanted=True)

    assert (len(streams.editors), len(streams.splices)) == (editors, splices)


def test_a_spliced_flow_is_forgotten_after_its_reset(streams):
    streams.begin_splice(FLOW, 100).reset()

    streams.settle(START_NS, is_wanted=True)

    assert (streams.editors, streams.splices, list(streams.reset_half_edited())) == ({}, {}, [])


@pytest.mark.parametrize(("received", "expected"), [(99, 100), (101, 101)])
def test_editor_and_splicer_skip_together_and_only_forwards(streams, received, expected):
    splicer = streams.begin_splice(FLOW, 100)

    streams.skip_received(FLOW, received)

    assert streams.editors[FLOW].next_seq == splicer.next_seq(True) == expected
