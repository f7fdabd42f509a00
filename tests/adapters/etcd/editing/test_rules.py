"""Rules follow etcd's connections from their SYN to their end, and hand the agent what no stream can carry."""

from contextlib import closing

import pytest
from msgspec import structs

from raftmon.adapters.etcd.editing.agent import PostAgent
from raftmon.adapters.etcd.editing.rules import EditedRules, edited_rules
from raftmon.adapters.etcd.editing.skimmer import PACKETS_BEFORE_BYPASS
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN, PacketView
from raftmon.monitor.raft.treatment import HELD, SAME
from raftmon.monitor.rules.verdict import ACCEPT
from raftmon.monitor.splice.segments import OutgoingSegment, build
from raftmon.setup.errors import InputError
from tests.adapters.etcd.editing.test_agent import eventually
from tests.adapters.etcd.editing.test_whole_messages import (
    FIRST_APPEND,
    LARGE,
    SNAPSHOT,
    SNAPSHOT_REQUEST,
    OpenConnection,
    chunked,
    split,
    writes_of,
)
from tests.monitor.message_rules.bench import LINKS, LOST, PASSES, Agent, Bench, S
from tests.monitor.raft.wire import STREAM_ANSWER, A, B, Wire, append_entries, chunk, entry, frame, message, put, raftpb

VOTE = chunk(frame(raftpb(5)))
LARGE_APPEND = chunked(append_entries([entry(2, 10, put(b"k", LARGE))], 9))
WHOLE_SNAPSHOT = SNAPSHOT_REQUEST + chunked(frame(SNAPSHOT) + b"database") + chunk(b"")
ACCEPTANCE = b"HTTP/1.1 204 No Content\r\n\r\n"


def post_proposal(value):
    proposal = raftpb(2, entries=[entry(0, 0, put(b"k", value))])
    return b"POST /raft HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(proposal) + proposal


def send_from(bench, side, payload=b"", flags=ACK, seq=None):
    """Return the verdict on a packet that does not advance its stream."""
    return bench.engine.chain(int(side == "client"))(bench.wire.packet(side, payload, flags, seq), bench.now_ns)


def is_queued_without_rules(bench):
    bench.load()
    for seconds in (2, 3):
        bench.engine.settle(bench.now_ns + seconds * S)
    return any(map(bench.engine.chain, (0, 1)))


def test_the_agent_gets_the_peer_ports_of_the_nodes_and_the_capture(monkeypatch, tmp_path):
    agent = Agent()

    def create_agent(peers, down):
        agent.peers, agent.down = peers, down
        return agent

    monkeypatch.setattr("raftmon.adapters.etcd.editing.rules.PostAgent", create_agent)
    hosts = {"n1": ("first", None), "n2": ("second", 7000), "c1": ("client", None)}

    edited_rules(hosts, present=bytes, nodes=None, clients=["c1"]).use_capture(tmp_path)

    assert agent.peers == {"n1": ("first", 2380), "n2": ("second", 7000)}
    assert (agent.capture, agent.down("n1")) == (tmp_path, False)


def test_the_stage_counts_the_deliveries_of_its_agent_and_closes_it(peer, connections):
    with closing(EditedRules(PostAgent({"n1": peer.address}))) as stage:
        stage.deliver_again(message("MsgVote"), "n1", 0)
        eventually(lambda: stage.stats()["sent"] == 1, "the delivery")

    assert {connection.fileno() for connection in connections} == {-1}


def test_a_recorded_message_is_delivered_again_with_all_its_fields():
    connection = OpenConnection()
    fields = {"term": 5, "log_term": 4, "index": 9, "commit": 8, "reject": True, "context": b"c"}

    connection.stage.deliver_again(message("MsgApp", target="n3", entries=[(5, 10, b"data")], **fields), "n2", 0)

    (posted,) = connection.posted()
    assert structs.asdict(posted).items() >= {"type": 3, "sender": A, "to": B, **fields}.items()
    assert [item.data for item in posted.entries] == [b"data"]


@pytest.mark.parametrize(("kind", "reason"), [("MsgSnap", "its database"), ("MsgDiff", "no such message")])
def test_a_snapshot_or_a_foreign_message_is_not_delivered_again(kind, reason):
    with pytest.raises(InputError, match=reason):
        Bench().stage.deliver_again(message(kind), "n2", 0)


def test_a_flush_ends_the_delay_of_a_message():
    bench = Bench("MsgVote delay 9s").stream()
    bench.send(VOTE)
    assert bench.agent.posted == [("n2", raftpb(5), bench.now_ns + 9 * S)]

    bench.stage.flush()

    assert bench.agent.posted == [("n2", raftpb(5), 0)]


def test_a_flush_ends_the_delay_of_withheld_bytes():
    bench = Bench("tcp delay 9s", "MsgVote term = 99 drop").stream()
    sent = []
    bench.stage.send = sent.append
    bench.send(VOTE[:20])
    bench.send(VOTE[20:])

    bench.stage.flush()
    bench.stage.tick(bench.now_ns)

    assert [PacketView(packet).payload for packet in sent] == [VOTE[4:20]]


def test_a_forge_that_waits_for_its_time_asks_for_a_tick_soon():
    bench = Bench("n1->n2 forge MsgTimeoutNow term 5 after 9s")

    bench.stage.tick(S)

    assert S < bench.stage.due_ns < 1.1 * S


def test_a_message_is_delivered_if_its_hold_is_removed_before_its_end():
    connection = OpenConnection("MsgApp hold")
    connection.transmit(LARGE_APPEND[:5000])

    connection.load()
    connection.transmit(LARGE_APPEND[5000:])

    assert (connection.decode(), list(map(writes_of, connection.posted()))) == ([], [{b"k": LARGE}])


def test_a_message_too_large_to_keep_is_counted_and_recorded_as_lost(monkeypatch):
    monkeypatch.setattr("raftmon.adapters.etcd.editing.scanner._MAX_COLLECTED", 20)
    bench = Bench("MsgVote delay 1s").stream()
    arrivals = []
    bench.stage.deliveries.add = lambda _position, _time_ns, has_arrived: arrivals.append(has_arrived)

    bench.send(VOTE)

    assert (bench.agent.posted, bench.stage.stats()["undeliverable"], arrivals) == ([], 1, [False])


@pytest.mark.parametrize(
    "data",
    [post_proposal(b"v"), WHOLE_SNAPSHOT, chunk(append_entries([entry(2, 10)], 9))],
    ids=["post", "snapshot", "append without ids"],
)
def test_the_agent_delivers_a_rewrite_that_its_stream_cannot_carry(data):
    connection = OpenConnection("term > 0 rewrite term 700")

    verdict = connection.send(data)

    assert [(posted.term, posted.sender) for posted in connection.posted()] == [(700, A)]
    assert verdict.copies[0].data is not None, "the original must lose its effect"
    assert (HELD in verdict.comment) == (data is WHOLE_SNAPSHOT)


@pytest.mark.parametrize(
    ("data", "taken"),
    [(VOTE, 1), (chunk(FIRST_APPEND), 1), (chunk(append_entries([entry(2, 10)], 9)), 0), (WHOLE_SNAPSHOT, 0)],
    ids=["vote", "append", "append without ids", "snapshot"],
)
def test_a_program_takes_only_messages_that_it_could_deliver(data, taken):
    connection = OpenConnection()
    connection.stage.table.begin(len, b"")
    connection.load()

    connection.transmit(data)

    assert (len(connection.stage.table), connection.received != data) == (taken, taken)


def test_a_late_copy_of_a_syn_does_not_undo_edits():
    bench = Bench("MsgVote drop count 1")
    syn_seq = bench.wire.seq["server"] - 1
    vote_seq = bench.stream().wire.seq["server"]
    assert bench.play(raftpb(5)) == LOST

    send_from(bench, "server", flags=SYN, seq=syn_seq)
    repeated = send_from(bench, "server", VOTE, seq=vote_seq)

    assert (bench.kind(repeated), repeated.comment) == (LOST, SAME)


@pytest.mark.parametrize(
    ("side", "flags", "is_queued"),
    [("server", RST, False), ("client", RST, False), ("client", SYN, False), ("client", SYN | ACK, True)],
)
def test_unacknowledged_edits_end_with_their_connection(side, flags, is_queued):
    bench = Bench("MsgVote drop").stream()
    bench.send(VOTE)

    send_from(bench, side, flags=flags)

    assert is_queued_without_rules(bench) == is_queued
    assert not bench.engine.settle(9 * S)


def test_the_reset_of_a_shortened_stream_has_the_receivers_number():
    connection = OpenConnection("MsgHeartbeat rewrite commit 0")
    first_seq = connection.wire.seq["server"]
    connection.transmit(chunk(frame(raftpb(8, commit=300))))

    (reset,) = connection.send(b"", RST).copies

    assert PacketView(reset.data).seq == (first_seq + len(connection.received)) % 2**32


@pytest.mark.parametrize("value", [b"v", LARGE], ids=["in place", "withheld"])
def test_an_idle_connection_whose_dropped_post_was_answered_leaves_the_queue(value):
    connection = OpenConnection("MsgProp key = k drop")
    connection.transmit(post_proposal(value))
    send_from(connection, "client", ACCEPTANCE)

    assert connection.received != post_proposal(value)
    assert not is_queued_without_rules(connection)


def test_an_acknowledgement_in_a_lengthened_stream_does_not_end_the_edits_behind_it():
    connection = OpenConnection(f'MsgHeartbeat rewrite context "{"c" * 100}"', "MsgVote drop")
    connection.transmit(chunk(frame(raftpb(8))))
    send_from(connection, "server", VOTE)  # lost behind the monitor

    connection.transmit(VOTE, segment_bytes=5)

    assert [received.kind for received in connection.decode("message")] == ["MsgHeartbeat"]


def test_a_response_after_a_splice_does_not_wait_for_those_during_it():
    connection = OpenConnection("MsgProp key = absent drop")

    for value in (b"v", LARGE, b"v"):
        connection.transmit(post_proposal(value))
        verdict = send_from(connection, "client", ACCEPTANCE)
        connection.wire.seq["client"] += len(ACCEPTANCE)
        connection.now_ns += 2 * S
        connection.engine.settle(connection.now_ns)

        assert [copy.data for copy in verdict.copies] == [None]


@pytest.mark.parametrize(("offset", "byte"), [(6, 0x20), (9, 17), (32, 0x10)], ids=["fragment", "udp", "malformed"])
def test_only_complete_tcp_segments_are_read(offset, byte):
    bench = Bench("MsgVote drop").stream()
    packet = bytearray(bench.wire.packet("server", VOTE))
    packet[offset] = byte

    assert bench.kind(bench.engine.chain(0)(bytes(packet), S)) == PASSES
    assert (bench.play(raftpb(5)), bench.shown) == (LOST, [])


def test_a_skipped_stream_is_read_again_when_a_rule_needs_it():
    connection = OpenConnection("MsgVote drop", "tcp accept")
    connection.transmit(chunk(FIRST_APPEND))
    connection.transmit(chunk(append_entries([entry(2, 10)], 9)))
    assert connection.stage.stats()["links"]["n1->n2"]["read"] == 1

    connection.load("MsgApp index = 11 drop")
    for entries, commit in ([entry(2, 11)], 10), ([], 11):
        connection.transmit(chunk(append_entries(entries, commit)))

    assert [append.commit for append in connection.decode()] == [0, 9, 10]


def test_beside_a_splice_only_the_acknowledgements_of_a_skipped_stream_bypass_the_queue():
    bench = Bench("MsgVote drop").stream()
    table = []
    bench.stage.bypass = lambda _addresses, ports: table.append(ports)
    bench.stage.end_bypasses = table.clear
    bench.send(VOTE[:20])

    bench.wire = Wire(port=40001)
    for expected in [], [bench.wire.packet("client", b"")[20:24]]:  # the first append shows the kind of the stream
        bench.send(chunk(FIRST_APPEND))
        for _ in range(PACKETS_BEFORE_BYPASS):
            send_from(bench, "client")
        assert table == expected

    bench.wire = Wire(port=40002)
    bench.stream().send(VOTE[:20])
    assert table == expected


def test_acknowledgements_come_back_from_the_kernel_at_a_gap_once_for_each_set_of_rules():
    bench = Bench()
    ended_at = []
    bench.stage.end_bypasses = lambda: ended_at.append(bench.wire.port)

    for ports in (1, 2), (3, 4):
        bench.load("MsgVote drop")
        for port in ports:
            bench.wire = Wire(port=port)
            bench.stream().wire.seq["server"] += 1
            bench.send(VOTE)

    assert ended_at == [1, 3]


@pytest.mark.parametrize("earlier_rules", [[], ["MsgVote drop"]], ids=["unread", "skipped"])
@pytest.mark.parametrize(("copied", "index"), [((0, 1, 2), 11), ((0, 2), 11), ((), None)])
def test_an_added_rule_finds_the_index_of_an_empty_append_in_recent_packets(earlier_rules, copied, index):
    bench = Bench(*earlier_rules)
    views = []
    for append in FIRST_APPEND, append_entries([entry(2, 10)], 9), append_entries([entry(2, 11)], 9):
        views.append(PacketView(bench.wire.packet("server", chunk(append)), LINKS[0]))
        if earlier_rules:
            send_from(bench, "server", chunk(append))
        bench.wire.seq["server"] += len(chunk(append))
    bench.stage.observe((views[number] for number in copied), 0)
    assert not bench.stage.must_catch_up

    bench.load("n1->n2 MsgApp hold")
    bench.send(chunk(append_entries([], 11)))
    assert [held["index"] for held in bench.stage.held()] == [index]

    bench.load("n1->n2 MsgApp drop", catches_up=False)
    assert not bench.stage.must_catch_up


@pytest.mark.parametrize("earlier_rules", [[], ["n2->n1 MsgApp drop"]], ids=["unread", "skipped"])
@pytest.mark.parametrize("later_batches", [0, 20])
def test_an_added_rule_spares_the_retransmission_of_a_message_that_has_passed(earlier_rules, later_batches):
    """Linux repeats its last segment if an acknowledgement is a few ms late. Its receiver has that message."""
    bench = Bench(*earlier_rules)
    for commit in 14, 15:
        heartbeat = chunk(frame(raftpb(8, commit=commit)))
        packet = bench.wire.packet("server", heartbeat)
        if earlier_rules:
            send_from(bench, "server", heartbeat)
        bench.wire.seq["server"] += len(heartbeat)
        bench.stage.observe(iter([PacketView(packet, LINKS[0])]), len(packet))
    for _ in range(later_batches):
        bench.stage.observe(iter([]), 1000)

    bench.load("MsgHeartbeat delay 200ms")
    assert bench.engine.chain(0)(packet, bench.now_ns) is ACCEPT
    bench.send(chunk(frame(raftpb(8, commit=16))))
    assert [body for _, body, _ in bench.agent.posted] == [raftpb(8, commit=16)]


def test_a_message_is_forged_only_when_the_responses_come_to_the_queue():
    bench = Bench()
    bench.load("n1->n2 forge MsgTimeoutNow", catches_up=False)
    assert bench.stage.must_catch_up
    assert not bench.agent.posted

    bench.stage.catch_up()
    assert len(bench.agent.posted) == 1


@pytest.mark.parametrize("action", ["drop", "duplicate"])
def test_a_verdict_names_a_rule_only_if_it_acted(action):
    bench = Bench(f"mine: MsgVote {action}").stream()

    assert bench.send(VOTE).rule == "mine"
    assert bench.send(chunk(frame(raftpb(8)))) is ACCEPT


def test_withheld_bytes_leave_with_the_segment_size_of_the_handshake():
    bench = Bench("MsgApp key = absent drop")
    mss_of_100 = bytes([2, 4, 0, 100])
    for link_id, side, flags in (1, "client", SYN), (0, "server", SYN | ACK):
        syn = OutgoingSegment(bench.wire.seq[side] - 1, 0, flags, 9000, b"", mss_of_100)
        assert bench.engine.chain(link_id)(build(bench.wire.packet(side, b""), syn), S) is ACCEPT
    bench.send(STREAM_ANSWER)
    append = chunk(append_entries([entry(2, 10, put(b"k", bytes(300)))], 9))

    verdicts = [bench.send(payload) for payload in split(append, 50)]

    assert max(PacketView(packet).payload_size for verdict in verdicts for packet in verdict.inject) == 88


def test_withheld_bytes_precede_the_fin_of_their_stream():
    bench = Bench("MsgVote drop").stream()
    bench.send(VOTE[:20])

    verdict = bench.send(b"", FIN | ACK)

    assert [PacketView(packet).payload for packet in verdict.inject] == [VOTE[4:20]]


@pytest.mark.parametrize("value", ["", "same", "much longer"])
@pytest.mark.parametrize("segment_bytes", [11, 1448])
def test_a_rewrite_across_chunks_stays_in_its_stream_and_leaves_a_drop_before_it_alone(value, segment_bytes):
    connection = OpenConnection("MsgVote drop", f'MsgProp rewrite value "{value}"')
    connection.transmit(VOTE)
    proposal = frame(raftpb(2, entries=[entry(0, 0, put(b"k", b"four"))]))

    connection.transmit(chunked(frame(raftpb(5)) + proposal * 2, 30), segment_bytes)

    assert list(map(writes_of, connection.decode("message"))) == [{b"k": value.encode()}] * 2
    assert connection.posted() == []


@pytest.mark.parametrize("unsent_bytes", [5, 50], ids=["withheld", "in place"])
def test_leaving_in_the_middle_of_a_drop_resets_its_connection_once(unsent_bytes):
    connection = OpenConnection("MsgApp drop")
    connection.transmit(chunk(FIRST_APPEND))
    append = chunk(append_entries([entry(2, 10, bytes(300))], 9))

    connection.transmit(append[:-unsent_bytes])

    assert len(connection.stage.list_resets()) == 1
