"""Dragonboat's frames, from a capture of a store on Dragonboat 4 with two groups, and made up."""

from collections import Counter

import pytest

from raftmon.adapters.dragonboat.codec import CODEC, write_frame
from raftmon.monitor.raft.codecs.protobuf import write_fields
from raftmon.monitor.raft.codecs.table import all_codecs
from raftmon.monitor.raft.decoder import Decoder
from raftmon.setup.errors import InputError
from tests.adapters.dragonboat.frames import HEARTBEAT, NO_OP, QUIESCE, REPLICATE, VOTE, batch, entry, message
from tests.monitor.message_rules.simulated_network import Network, transmit
from tests.monitor.raft.wire import DATA, Wire, decode

FIRST, SECOND, IDLE = message(HEARTBEAT, 1), message(HEARTBEAT, 2), message(QUIESCE, 3)


def read(*segments, syn=True):
    wire = Wire(Decoder(), syn=syn)
    for segment in segments:
        wire.client(segment)
    return wire


def test_every_byte_of_a_real_cluster_is_read():
    decoder, messages = decode(DATA / "dragonboat-4.pcap.gz")
    counters = decoder.counters()
    assert [counters[name] for name in ("unparsed_bytes", "skipped_bytes", "foreign_bytes")] == [0] * 3
    assert {message.group for message in messages} == {"1", "2"}
    kinds = Counter(message.kind for message in messages)
    assert kinds.keys() >= {"MsgPreVote", "MsgVoteResp", "MsgApp", "MsgHeartbeat", "MsgSnap"}

    appends = [message for message in messages if message.kind == "MsgApp" and message.entries]
    assert all(append.entries[0].index == append.index + 1 for append in appends)
    assert {append.entries[0].data[:7] for append in appends} == {b"", b'{"op":"'}
    led = {(append.source, append.group, append.term) for append in appends}
    for snapshot in (sent for sent in messages if sent.kind == "MsgSnap"):
        assert (snapshot.source, snapshot.group, snapshot.term) in led
        assert snapshot.snapshot_index > 3


def test_a_batch_has_messages_of_several_groups_in_segments_of_any_size():
    frame = batch(FIRST, IDLE, message(VOTE, 2, 5, log_term=4, index=9, hint=1), message(NO_OP, 1, 6))
    wire = read(*(frame[place : place + 1] for place in range(len(frame))), b"\0\0")
    assert [(each.kind, each.group, each.term, each.reject, each.context) for each in wire.messages] == [
        ("MsgHeartbeat", "1", 2, False, b""),
        ("MsgVote", "2", 5, False, b"CampaignTransfer"),
        ("MsgAppResp", "1", 6, True, b""),
    ]
    assert wire.decoder.what_is_missing() == ""


def test_a_stream_is_joined_at_its_next_frame():
    wire = read(batch(FIRST)[7:] + batch(SECOND), syn=False)
    assert [message.group for message in wire.messages] == ["2"]


def test_a_damaged_frame_is_counted_and_costs_no_other():
    damaged = batch(FIRST)[:-1] + b"1"
    wire = read(batch(FIRST), damaged, batch(SECOND))
    assert ([message.group for message in wire.messages], wire.decoder.taps.unparsed) == (["1", "2"], len(damaged))


@pytest.mark.parametrize(
    ("kind", "command", "operation"),
    [
        (2, b"\0put", ("opaque", b"put", "")),
        (2, b"\x02\x03\x08put", ("opaque", b"", "compressed")),
        (0, b"", ("noop", b"", "")),
        (1, write_fields([(2, 1), (3, 4)]), ("conf_change", b"", "remove replica 4")),
    ],
)
def test_an_entry_has_the_applications_command(kind, command, operation):
    (append,) = read(batch(message(REPLICATE, 1, entries=[entry(2, 1, kind, command)]))).messages
    assert [(each.name, each.value, each.detail) for each in append.entries[0].operations] == [operation]


@pytest.mark.parametrize(("kind", "is_doubted"), [(3, True), (0, False)])
def test_the_empty_entries_of_a_witness_are_not_compared(kind, is_doubted):
    wire = read(batch(message(REPLICATE, 1, entries=[entry(2, 1, kind, b"")])))
    assert wire.decoder.taps.inferences.is_doubted("log_matching") == is_doubted


def test_a_snapshot_is_its_last_chunk():
    chunks = [write_frame(write_fields([(1, 1), (4, number), (6, 2), (8, 40), (9, 1)]), 200) for number in (0, 1)]
    _, snapshot = read(batch(FIRST), *chunks).messages
    assert (snapshot.kind, snapshot.term, snapshot.snapshot_index, snapshot.snapshot_term) == ("MsgSnap", 2, 40, 1)


@pytest.mark.parametrize(
    ("rule", "at_once", "later"),
    [
        ("group = 1 drop", [SECOND, IDLE], []),
        ("group = 2 delay 5ms", [FIRST, IDLE], [SECOND]),
        ("group = 1 duplicate", [FIRST, FIRST, SECOND, IDLE], []),
        ("MsgHeartbeat drop", [IDLE], []),
    ],
)
def test_a_rule_acts_on_one_message_of_a_batch(rule, at_once, later):
    network = Network(CODEC, rule)
    caller, server = network.connect()
    assert transmit(caller, server, batch(FIRST, IDLE, SECOND)) == b"".join(map(batch, at_once))
    network.wait(10)
    assert server.read() == b"".join(map(batch, later))


def test_a_batch_on_which_no_rule_acts_keeps_its_bytes():
    frame = batch(FIRST, IDLE, SECOND)
    assert transmit(*Network(CODEC, "group = 7 drop").connect(), frame) == frame


def test_a_file_replaces_the_codec_of_a_library_but_not_that_of_a_system(tmp_path):
    source = "from dataclasses import replace\nfrom raftmon.adapters.{}.codec import CODEC\n"
    for name in ("dragonboat", "etcd"):
        (tmp_path / f"my_{name}.py").write_text(source.format(name) + "CODEC = replace(CODEC, summary='mine')")
    codecs = all_codecs([str(tmp_path / "my_dragonboat.py")])
    assert [codec.summary for codec in codecs if codec.name == "dragonboat"] == ["mine"]
    with pytest.raises(InputError, match="two codecs are called 'etcd'"):
        all_codecs([str(tmp_path / "my_etcd.py")])
