"""Rules can be tried on lines of text."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.dry_run.samples import Sample, craft, parse_packet
from raftmon.monitor.packets.view import PSH, PacketView
from raftmon.monitor.recorder.message_sink import MessageSink
from raftmon.monitor.recorder.pipe import RecordedPacket
from raftmon.monitor.rules.rule import RuleSet
from raftmon.rules import drop
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from tests.monitor.raft.wire import Wire, append_entries, chunk, entry


def test_lines_are_judged_one_after_the_other() -> None:
    outcomes = replay(
        ["a: n1->n2 port 2380 delay 5ms every 2", "b: udp reject"],
        ["n1->n2 syn", '1ms n1->n2 tcp 40000->2380 psh ack "hi"', "n2->n1 udp 1->2 bytes 100"],
    )
    assert [str(outcome) for outcome in outcomes] == [
        "0.000ms n1->n2 40 B: accept",
        "1.000ms n1->n2 42 B: delay 5.000 ms (a)",
        "1.000ms n2->n1 128 B: reject (b)",
    ]
    assert [outcome.dropped for outcome in outcomes] == [False, False, True]
    assert outcomes[1].delays_ms == (5,)
    assert outcomes[0].data == (outcomes[0].sample.data,)


def test_one_line_a_set_and_own_bytes_do_too() -> None:
    sample = Sample(Link("n1", "n2"), 5, craft(Link("n1", "n2"), payload=b"x"))
    assert replay("drop", [sample])[0].dropped
    assert not replay(RuleSet(), [sample])[0].dropped


def test_a_packet_line_says_everything() -> None:
    sample = parse_packet(r'2s n3->n1 tcp 5->6 psh "a\x00"')
    view = PacketView(sample.data)
    assert (str(sample.link), sample.time_ns) == ("n3->n1", 2_000_000_000)
    assert (view.source_port, view.target_port, view.flags, view.payload) == (5, 6, PSH, b"a\0")
    assert (view.source_address, view.target_address) == ("10.77.3.2", "10.78.1.2")


@pytest.mark.parametrize("line", ["n1", "*->n2", "n1,n2->n3", "n1->n2 what", "n1->n2 bytes", "n1->n2 5"])
def test_a_wrong_packet_line_is_refused(line: str) -> None:
    with pytest.raises(InputError, match="column"):
        parse_packet(line)


def test_a_rules_file_is_loaded(tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text(
        "from raftmon.monitor.rules.api import drop\ndef packet(view):\n    return drop() if view.syn else None\n"
    )
    assert [str(outcome) for outcome in replay(path, ["n1->n2 syn", "n1->n2"])] == [
        "0.000ms n1->n2 40 B: drop (mine)",
        "0.000ms n1->n2 40 B: accept",
    ]


def test_the_messages_of_a_recording_are_evaluated(tmp_path):
    path = tmp_path / "messages.sqlite"
    sink = MessageSink(path, {"10.77.1.2:2380": "n1"})
    data = Wire(syn=False).packet("server", chunk(append_entries([entry(5, 21)], 9)))
    sink.packet(RecordedPacket(1, 1, Link("n1", "n2"), data, "", delivered=True, sent=None))
    sink.close()

    (result,) = replay(["votes: MsgVote drop", "appends: MsgApp drop"], path)

    assert (result.dropped, result.rules) == (True, ("appends",))


@pytest.mark.parametrize(("hook", "sample"), [("packet", "n1->n2"), ("message", "n1->n2 MsgApp")])
@pytest.mark.parametrize(("window", "acts"), [("", [1, 1, 1]), ("@1s..", [0, 1, 1]), (" @1s..2s", [0, 1, 0])])
def test_a_rules_file_acts_only_in_its_window(tmp_path, hook, sample, window, acts):
    path = tmp_path / "me@home.py"
    path.write_text(f"from raftmon.rules import drop\ndef {hook}(view):\n    return drop()\n")

    results = replay(f"{path}{window}", [f"{second}s {sample}" for second in range(3)])

    assert [result.dropped for result in results] == acts


@pytest.mark.parametrize("window", ["@", "@5s", "@0..", "@2s..1s", "@1s..2s..3s"])
def test_a_wrong_window_of_a_rules_file_is_refused(window):
    with pytest.raises(InputError, match=r"the time of mine\.py is wrong"):
        replay(f"mine.py{window}", "n1->n2")


def test_a_line_continues_its_flow_unless_it_repeats_a_packet():
    lines = ['n1->n2 "ab"', 'n1->n2 "cde"', 'n1->n2 5->6 "ab"', 'n2->n1 "ab"', '1s n1->n2 "cde"', 'n1->n2 "f"']

    numbers = [PacketView(result.sample.data).seq for result in replay("accept", lines)]

    assert numbers == [1000, 1002, 1000, 1000, 1002, 1005]


def test_a_repeated_line_is_a_retransmission():
    seen = set()

    def packet(view):
        is_first = (view.flow, view.seq) not in seen
        seen.add((view.flow, view.seq))
        return drop() if is_first else None

    line = 'n1->n2 tcp 40000->2380 psh ack "hi"'
    assert [result.dropped for result in replay(packet, [line, f"200ms {line}"])] == [True, False]


def test_equal_packets_get_their_full_delay():
    lines = [f"{ms}ms n1->n2 bytes 200" for ms in (0, 10, 100)]
    assert [result.delays_ms for result in replay("payload > 100 delay 50ms", lines)] == [(50.0,)] * 3
