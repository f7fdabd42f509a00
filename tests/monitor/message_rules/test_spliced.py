"""Rules on messages of pysyncobj, whose compressed frames are cut out of their stream and put back."""

import dataclasses
import pickle
import struct
import zlib

import pytest

from raftmon.adapters.nats.codec import CODEC as NATS
from raftmon.adapters.pysyncobj.codec import CODEC
from raftmon.adapters.zookeeper.codec import QUORUM
from raftmon.monitor.message_rules.spliced import message_rules
from raftmon.monitor.packets.view import ACK, FIN, PSH, RST, SYN
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.splice.segments import OutgoingSegment, build, parse
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from tests.monitor.playbook import Playbook
from tests.monitor.splice.model import is_probe, template

NAMES = ("n1", "n2", "n3")
MS = 1_000_000


def frame(kind="response_vote", **content):
    body = zlib.compress(pickle.dumps({"type": kind, "term": 3, **content}, 2))
    return len(body).to_bytes(4, "little") + body


VOTE, APPEND = frame(), frame("append_entries", commit_index=7)


class Bench(Playbook):
    """n1 sends to n2 on one connection that n1 dialled; ``sent`` is what was put on the wire beside the packets.

    Plays bytes that n1 sends, or nanoseconds that pass, and gives the bytes that n2 gets.
    """

    def __init__(self, *rules, codec=CODEC, opened=True):
        self.sent = []
        self.stage = message_rules(codec, present=lambda packet: packet, send=self.sent.append)
        self.engine = RuleEngine([Link("n1", "n2"), Link("n2", "n1")], "seed", 0, message_stage=self.stage)
        self.now_ns, self.seq = MS, 101
        self.load(*rules)
        if not opened:  # the rules come while they speak
            return
        self.packet(0, 100, 0, flags=SYN)
        self.packet(1, 500, 101, flags=SYN | ACK)
        self.packet(0, 101, 501)

    def load(self, *rules):
        self.engine.load(ruleset_from_items(list(rules), NAMES), self.now_ns)

    def packet(self, link, seq, ack, data=b"", flags=ACK, ports=(9, 4000)):
        heads = template("10.0.0.1", "10.0.0.2", *ports), template("10.0.0.2", "10.0.0.1", *reversed(ports))
        self.now_ns += MS
        verdict = self.engine.chain(link)(
            build(heads[link], OutgoingSegment(seq, ack, flags, 60000, data, b"")), self.now_ns
        )
        return verdict, [parse(copy.data) if copy.data else None for copy in verdict.copies]

    def say(self, data):
        """n1's next bytes: the verdict, and what n2 gets, in order."""
        verdict, copies = self.packet(0, self.seq, 501, data, ACK | PSH)
        self.seq += len(data)
        unchanged = OutgoingSegment(self.seq - len(data), 501, ACK | PSH, 0, data, b"")
        beside = [parse(packet) for packet in verdict.inject if packet[12:16] == bytes((10, 0, 0, 1))]
        segments = sorted([copy or unchanged for copy in copies] + beside, key=lambda segment: segment.seq)
        out = [segment.payload for segment in segments if not is_probe(segment)]
        return verdict, b"".join(out)

    def play(self, event):
        return self.later(event) if isinstance(event, int) else self.say(event)[1]

    def later(self, wait_ns=0):
        self.now_ns += wait_ns
        due = self.stage.due_ns
        if due is not None and due <= self.now_ns:
            self.stage.tick(self.now_ns)
        out, self.sent[:] = [parse(packet).payload for packet in self.sent], []
        return b"".join(out)


def test_a_vote_is_lost_and_what_surrounds_it_arrives():
    bench = Bench("n1->n2 MsgVoteResp drop")
    verdict, got = bench.say(APPEND + VOTE + APPEND)
    assert got == APPEND + APPEND
    assert verdict.comment == "drop MsgVoteResp term 3 index 0 by r1 at 9>4000:180"
    assert bench.engine.stats()["r1"]["hits"] == 1


def test_a_rule_may_ask_for_the_raft_group():
    def request(group):
        line = b"RMSG $SYS $NRG.V.%s + _INBOX.a 32\r\n" % group
        return line + (1).to_bytes(8, "little") * 3 + b"12345678\r\n"

    bench = Bench('MsgVote group has "S-R3F" drop', codec=NATS)
    assert bench.say(request(b"_meta_") + request(b"S-R3F-abc") + request(b"C-R3F-abc"))[1] == (
        request(b"_meta_") + request(b"C-R3F-abc")
    )
    assert Bench('group has "S" drop').say(APPEND)[1] == APPEND  # a system with one group has no name for it


@pytest.mark.parametrize("cut", range(1, len(VOTE), 7))
def test_a_message_in_two_segments_is_lost_whole_or_passes_whole(cut):
    for rule, wanted in (("MsgVoteResp drop", b""), ("MsgVote drop", VOTE)):
        bench = Bench(rule)
        assert bench >> VOTE[:cut] << b"" >> VOTE[cut:] << wanted >> APPEND << APPEND


def test_a_delayed_message_goes_back_into_its_stream_when_due():
    bench = Bench("MsgVoteResp delay 300ms")
    assert bench >> VOTE << b"" >> APPEND << APPEND >> 0 << b"" >> 300 * MS << VOTE
    assert bench.stage.stats()["undeliverable"] == 0


def test_held_messages_come_in_order_when_the_rule_is_removed():
    bench = Bench("MsgVoteResp hold")
    second = frame(term=4)
    bench.say(VOTE)
    bench.say(second)
    assert bench.stage.stats()["held"] == 2
    assert bench >> [] >> 0 << VOTE + second


def test_a_message_comes_twice_at_once_or_after_a_gap():
    assert Bench("MsgVoteResp duplicate").say(VOTE)[1] == VOTE * 2
    bench = Bench("MsgVoteResp duplicate 2 gap 20ms")
    assert bench >> VOTE << VOTE
    assert [bench.later(20 * MS), bench.later(20 * MS), bench.later(1000 * MS)][:2] == [VOTE, VOTE]


def test_after_bytes_that_are_no_message_everything_passes():
    bench = Bench("MsgVoteResp drop")
    assert bench >> b"\xff" * 40 << b"\xff" * 40 >> b"more of it" << b"more of it"


def test_forging_is_refused_in_words():
    with pytest.raises(InputError, match="a MsgTimeoutNow of pysyncobj cannot be forged"):
        Bench("n1->n2 forge MsgTimeoutNow")


def test_a_message_is_released_while_its_rule_stays_and_replayed_when_its_trigger_fires():
    bench = Bench("MsgVoteResp hold", "MsgHeartbeat replay last 1 when MsgVoteResp")
    assert bench >> APPEND << APPEND
    bench.say(VOTE)
    assert bench >> 0 << APPEND
    bench.stage.release("r1", 1)
    assert bench >> 0 << VOTE >> VOTE << b""


def recorded_vote():
    from raftmon.monitor.message_rules.spliced_connection import UnitReader
    from raftmon.monitor.packets.tcp_table import Flow

    reader = UnitReader(CODEC)
    flow = Flow("10.0.0.1", 4000, "10.0.0.2", 9, True, False)
    reader.taps_for(CODEC, flow, flow.reverse)[0].data(VOTE, 0)
    (message,) = reader.read
    message.source = "n1"
    return message


def test_a_recorded_message_is_put_into_an_open_stream_of_its_link():
    bench, message = Bench("MsgVote accept"), recorded_vote()
    bench.say(APPEND)
    bench.stage.deliver_again(message, "n2", bench.now_ns)
    assert bench >> 0 << VOTE
    with pytest.raises(InputError, match="no connection n1->n3"):
        bench.stage.deliver_again(message, "n3", bench.now_ns)


def test_it_is_put_where_the_link_s_messages_go_not_into_the_newest_connection():
    bench = Bench("MsgVote accept")
    bench.say(APPEND)
    back = {"ports": (4001, 10)}  # n2 dials n1 too, and answers there (dqlite)
    bench.packet(1, 700, 0, flags=SYN, **back)
    bench.packet(0, 800, 701, flags=SYN | ACK, **back)
    bench.packet(1, 701, 801, frame("next_node_idx", next_node_idx=3), **back)
    (direction,) = {bench.stage._inserter.open_stream(Link("n1", "n2"))}
    assert direction.last_unit == APPEND


def test_a_heartbeat_of_zab_tells_who_leads_though_nobody_saw_who_dialled():
    ping = struct.pack(">iqii", 5, 1 << 32, -1, -1)
    bench = Bench("n1->n2 MsgHeartbeat delay 50ms", codec=QUORUM, opened=False)
    assert bench >> ping << b""
    bench.packet(1, 501, 101)  # what may be sent to n2 is known from now on
    assert bench >> 60 * MS << ping


@pytest.mark.slow
def test_a_recorded_message_goes_where_messages_go_and_not_into_a_newer_connection():
    """nats-server has several routes between two nodes, and Raft's messages on one of them only."""
    request = b"RMSG $SYS $NRG.V.S-R3F + _INBOX.a 32\r\n" + (1).to_bytes(8, "little") * 3 + b"12345678\r\n"
    bench = Bench("MsgVote accept", codec=NATS)
    bench.say(request)
    newer = {"ports": (10, 4000)}
    for link, seq, ack, flags in ((0, 900, 0, SYN), (1, 300, 901, SYN | ACK), (0, 901, 301, ACK)):
        bench.packet(link, seq, ack, flags=flags, **newer)
    bench.packet(0, 901, 301, b"PING\r\n", **newer)
    direction = bench.stage._inserter.open_stream(Link("n1", "n2"))
    assert direction.last_unit == request


def test_triggers_are_fed_by_what_passes():
    from raftmon.monitor.message_rules.triggers import parse_trigger

    bench = Bench("MsgVote drop")
    one = bench.stage.arm(parse_trigger("when MsgVoteResp", NAMES), bench.now_ns)
    bench.load()  # no rule is left: the trigger alone has the messages read
    bench.say(APPEND)
    bench.say(VOTE)
    assert one.fired == 1


def test_a_forged_message_follows_the_first_that_passes():
    bench = Bench("n1->n2 forge MsgVoteResp term 9", "MsgVote accept")
    assert bench >> APPEND << APPEND
    (body,) = [bench.later()]
    assert pickle.loads(zlib.decompress(body[4:])) == {"type": "response_vote", "term": 9}
    bench.say(APPEND)
    assert bench >> 0 << b""


IN_ORDER = dataclasses.replace(CODEC, in_order=True, instead_of=lambda unit: unit.upper() if len(unit) > 4 else None)


def test_where_units_keep_their_order_a_delayed_one_holds_back_those_behind():
    bench = Bench("MsgVoteResp delay 50ms", codec=IN_ORDER)
    assert bench >> VOTE << b"" >> APPEND << b"" >> 0 << b"" >> 60 * MS << VOTE + APPEND >> APPEND << APPEND


def test_where_units_keep_their_order_a_held_one_holds_back_those_behind_until_it_is_released():
    bench = Bench("MsgVoteResp hold", codec=IN_ORDER)
    bench.say(VOTE + APPEND)
    bench.say(VOTE)
    assert bench >> 60 * MS << b""
    bench.stage.release("r1", 1)
    assert bench >> 0 << VOTE + APPEND >> [] >> 0 << VOTE >> APPEND << APPEND


def test_where_a_lost_unit_needs_something_in_its_place_the_receiver_gets_that():
    bench = Bench("MsgVoteResp drop", codec=IN_ORDER)
    assert bench >> APPEND + VOTE + APPEND << APPEND + VOTE.upper() + APPEND


def test_what_a_protocol_does_not_allow_is_refused_with_its_reason():
    with pytest.raises(InputError, match="drop is impossible with zookeeper: Zab relies on FIFO channels"):
        Bench("MsgApp drop", codec=QUORUM)
    with pytest.raises(InputError, match="not corrupt"):
        Bench("MsgApp corrupt")


@pytest.mark.parametrize("breaks", ["before the release", "after it"])
def test_a_released_message_goes_into_the_next_connection_where_its_own_breaks(breaks):
    """The receiver was started again: its kernel resets the old connection as soon as something comes on it."""
    bench = Bench("n1->n2 MsgVoteResp hold", "MsgApp accept")
    bench.say(APPEND + VOTE)
    bench.packet(1, 501, 101 + len(APPEND))
    if breaks == "after it":
        bench.stage.release("r1", 1)
        assert bench >> 0 << VOTE
    bench.packet(1, 501, 0, flags=RST)
    if breaks == "before the release":
        bench.stage.release("r1", 1)
    assert bench >> 20 * MS << b""
    newer = {"ports": (10, 4000)}
    for link, seq, ack, flags in ((0, 900, 0, SYN), (1, 300, 901, SYN | ACK), (0, 901, 301, ACK)):
        bench.packet(link, seq, ack, flags=flags, **newer)
    assert bench >> 20 * MS << VOTE
    bench.packet(1, 301, 901 + len(VOTE), **newer)
    assert bench >> 20 * MS << b""
    assert bench.stage.stats()["undeliverable"] == 0


@pytest.mark.parametrize("ending", [RST, FIN | ACK])
def test_a_released_message_waits_for_a_connection_that_the_same_node_dialled(ending):
    bench = Bench("n1->n2 MsgVoteResp hold")
    bench.say(VOTE)
    bench.packet(0, bench.seq, 501, flags=ending)
    for link, seq, ack, flags in ((1, 900, 0, SYN), (0, 300, 901, SYN | ACK), (1, 901, 301, ACK)):
        bench.packet(link, seq, ack, flags=flags, ports=(4000, 11))
    bench.stage.release("r1", 1)
    assert bench >> 20 * MS << b""

    for link, seq, ack, flags in ((0, 900, 0, SYN), (1, 300, 901, SYN | ACK), (0, 901, 301, ACK)):
        bench.packet(link, seq, ack, flags=flags, ports=(10, 4000))
    assert bench >> 20 * MS << VOTE


def test_the_same_ports_again_are_a_new_connection():
    """Nobody reset the old one: it was closed, or its end died without a word."""
    bench = Bench("n1->n2 MsgVoteResp drop")
    assert bench.say(VOTE + APPEND)[1] == APPEND
    bench.packet(0, 7000, 0, flags=SYN)
    bench.packet(0, 7000, 0, flags=SYN)  # the SYN again
    bench.packet(1, 300, 7001, flags=SYN | ACK)
    bench.seq = 7001
    assert bench.say(APPEND + VOTE + APPEND)[1] == APPEND + APPEND


@pytest.mark.parametrize("part", ["unit", "taps"])
def test_what_a_codec_raises_is_told_and_the_stream_stays_whole(part):
    """The message passes unjudged: taking it out of the stream had begun already."""

    def broken(data):
        raise KeyError("planted")

    def taps(output):
        class Tap:
            data = staticmethod(lambda payload, mark: broken(payload))

        return lambda client, server, joined: (Tap(), Tap())

    codec = dataclasses.replace(CODEC, **{part: broken if part == "unit" else taps})
    bench = Bench("n1->n2 MsgVoteResp drop", codec=codec)
    bench.stage.failed = bench.engine.unread
    got = b"".join(bench.say(part)[1] for part in (VOTE[:9], VOTE[9:], APPEND))
    assert got == VOTE + APPEND
    assert bench.engine.codec_failures["codec_failures"] >= 2
    assert bench.engine.codec_failures["codec_failure"].startswith("KeyError: 'planted' (test_spliced.py:")


@pytest.mark.parametrize("in_order", [False, True])
def test_a_flush_delivers_a_delayed_message_which_is_reported_when_acknowledged(in_order):
    bench = Bench("MsgVoteResp delay 300s", codec=dataclasses.replace(CODEC, in_order=in_order))
    assert bench.play(VOTE) + bench.later(MS) == b""
    bench.stage.flush()
    assert bench.later() == VOTE
    assert not bench.stage.deliveries
    bench.packet(1, 501, 101 + len(VOTE))
    assert bench.stage.deliveries.take_comment(bench.now_ns) == "monitor delivered 9>4000:101 1000 us ago"
