"""A function cannot tell whether a message came by the skimmer, which decodes lazily, or by the editor."""

import copy
from dataclasses import replace

import pytest

from raftmon.adapters.etcd.editing import scanner
from raftmon.adapters.etcd.editing.skimmer import PACKETS_BEFORE_BYPASS
from raftmon.monitor.packets.view import ACK, FIN, RST
from raftmon.monitor.rules.actions.kinds import Drop, MessageCall
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.message_view import MessageView
from raftmon.monitor.rules.rule import Rule, RuleSet
from tests.adapters.etcd.editing.test_whole_messages import FIRST_APPEND, OpenConnection, transaction
from tests.monitor.message_rules.bench import LINKS, NAMES, Bench, S
from tests.monitor.raft.wire import append_entries, chunk, entry, frame, put, raftpb, scalar

FIRST_FRAMES = {"msgapp": FIRST_APPEND, "message": frame(raftpb(4))}
FRAMES = {
    "msgapp": [
        append_entries([entry(2, 10, put(b"k", b"v")), entry(2, 11, transaction((b"a", b"1")))], 9),
        append_entries([], 10),
        append_entries([entry(2, 12)], 11),
    ],
    "message": [
        frame(raftpb(2, entries=[entry(0, 0, put(b"k", b"v"))], commit=9)),
        frame(raftpb(9, context=b"read", commit=10)),
        frame(raftpb(4, index=7, commit=11)),
    ],
}


def transmit(carrier, function, segment_bytes=1448):
    connection = OpenConnection()
    connection.engine.load(RuleSet((Rule("own", ALWAYS, MessageCall(function)),), NAMES), 0)
    connection.transmit(chunk(FIRST_FRAMES[carrier]))
    connection.transmit(chunk(b"".join(FRAMES[carrier])), segment_bytes)
    return connection


@pytest.mark.parametrize("carrier", FRAMES)
def test_views_are_equal_on_both_paths_also_after_their_call(carrier):
    skimmed, edited = [], []
    transmit(carrier, skimmed.append)
    transmit(carrier, edited.append, segment_bytes=7)

    assert [replace(view, now_ns=0) for view in skimmed] == [replace(view, now_ns=0) for view in edited]
    assert skimmed[1].keys[0] == "k"
    assert type(copy.deepcopy(skimmed[1])) is MessageView
    assert {copy.deepcopy(skimmed[1])} == {skimmed[1]}


@pytest.mark.parametrize("carrier", FRAMES)
@pytest.mark.parametrize("dropped", [9, 10, 11])
def test_a_function_that_acts_within_a_packet_gets_each_message_once(carrier, dropped):
    seen = []

    def message(view):
        seen.append(view.commit)
        return Drop() if view.commit == dropped else None

    connection = transmit(carrier, message)

    assert seen == [0, 9, 10, 11]
    assert [got.commit for got in connection.decode(carrier)] == [commit for commit in seen if commit != dropped]
    assert connection.stage.stats()["links"]["n1->n2"]["read"] == 4


@pytest.mark.parametrize(("field", "decoded_entries"), [("index", 0), ("keys", 3)])
def test_entries_are_decoded_only_if_a_function_reads_them(field, decoded_entries, monkeypatch):
    decoded, values = [], []
    monkeypatch.setattr(scanner, "add_key", lambda _head, raw: decoded.append(raw))

    transmit("msgapp", lambda view: values.append(getattr(view, field)))

    assert (len(values), len(decoded)) == (4, decoded_entries)


def test_an_assignment_to_an_unknown_field_is_an_error_of_the_rule():
    connection = transmit("msgapp", lambda view: setattr(view, "comit", 0))

    assert "no attribute 'comit'" in connection.engine.stats()["own"]["first_error"]


def open_stream(rule, carrier="message"):
    """Return a bench whose editor has read the first frame of a stream, and the skimmer of its link."""
    bench = Bench(rule).stream()
    bench.send(chunk(FIRST_FRAMES[carrier]))
    skim = bench.stage.skimmer(LINKS[0])
    return bench, lambda packet, now_ns: skim(packet, now_ns) is not None


@pytest.mark.parametrize(
    ("raw", "flags", "passes"),
    [
        pytest.param(raftpb(4), ACK, True, id="another kind"),
        pytest.param(raftpb(5, term=3), ACK, True, id="no match"),
        pytest.param(raftpb(5, term=3, log_term=2, index=7), ACK, False, id="match"),
        pytest.param(raftpb(99), ACK, False, id="unknown kind"),
        pytest.param(scalar(1, 4), ACK, False, id="no ids"),
        pytest.param(raftpb(4), FIN, False, id="fin"),
        pytest.param(raftpb(4), RST, False, id="reset"),
    ],
)
def test_only_plain_messages_on_which_no_rule_acts_skip_the_editor(raw, flags, passes):
    bench, skim = open_stream("MsgVote term = 3 and log_term = 2 and index = 7 drop")

    assert skim(bench.wire.packet("server", chunk(frame(raw)), flags), S) is passes


def test_an_acknowledgement_passes_unless_it_is_truncated():
    bench, skim = open_stream("MsgVote drop")
    acknowledgement = bench.wire.packet("server", b"")

    assert (skim(acknowledgement, S), skim(acknowledgement[:30], S)) == (True, False)


def test_the_editor_gets_the_first_heartbeat_of_each_term():
    bench, skim = open_stream("MsgVote drop")

    passed = []
    for term in (1, 1, 3, 3, 0, 0):
        payload = chunk(frame(raftpb(8, term=term)))
        passed.append(skim(bench.wire.packet("server", payload), S))
        bench.send(payload)

    assert passed == [False, True, False, True, False, False]


def test_the_kernel_is_asked_again_and_again_to_forward_a_stream_without_rules():
    bench, skim = open_stream("MsgVote drop", "msgapp")
    packet = bench.wire.packet("server", b"unread")
    asked_at = []
    bench.stage.bypass = lambda _addresses, _ports: asked_at.append(len(passed) + 1)

    passed = []
    while len(passed) < 1100:
        passed.append(skim(packet, S))

    assert all(passed)
    assert asked_at == [PACKETS_BEFORE_BYPASS, PACKETS_BEFORE_BYPASS + 1024]


def test_a_message_without_the_key_of_a_rule_is_not_decoded(monkeypatch):
    bench, skim = open_stream('MsgApp key has "pods" drop', "msgapp")
    decoded = []
    monkeypatch.setattr(scanner, "add_key", lambda _head, raw: decoded.append(raw))
    entries = [entry(2, 10, put(b"/nodes/1", b"v")), entry(2, 11, put(b"/pods/1", b"v"))]

    skim(bench.wire.packet("server", chunk(b"".join(append_entries([item], 9) for item in entries))), S)

    assert decoded == entries[1:]


@pytest.mark.parametrize(("key", "passes"), [(b"other", True), (b"pods", False)])
def test_a_large_put_of_another_key_needs_no_editor(key, passes):
    bench, skim = open_stream('MsgApp key has "pods" drop', "msgapp")
    data = chunk(append_entries([entry(2, 10, put(key, b"pods" * 1000))], 9))

    skimmed = []
    for start in (0, 1400, 2800):
        skimmed.append(skim(bench.wire.packet("server", data[start : start + 1400]), S))
        bench.wire.seq["server"] += 1400

    assert skimmed == [passes] * 3
