"""On any network, message rules change what they say, and nothing else. Judged by both ends of a simulated transfer."""

import random
from dataclasses import dataclass

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from raftmon.adapters.etcd.editing.rules import EditedRules
from raftmon.adapters.pysyncobj.codec import CODEC
from raftmon.monitor.fidelity import disturbances
from raftmon.monitor.message_rules.spliced import message_rules
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.monitor.packets.view import RST
from raftmon.monitor.rules import resequencer
from raftmon.monitor.rules.actions.kinds import Call, Drop, MessageCall
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.splice.segments import parse
from tests.adapters.etcd.editing.test_whole_messages import FIRST_APPEND, chunked, split, writes_of
from tests.monitor.message_rules import test_spliced
from tests.monitor.message_rules.bench import Agent
from tests.monitor.message_rules.lossy_link import BACK, FORTH, MS, Network, Transfer
from tests.monitor.raft.wire import STREAM_ANSWER, Wire, append_entries, chunk, entry, frame, put, raftpb
from tests.monitor.rules.actions.test_changed_packets import slice_segment
from tests.support.counters import make_counters

SEEDS = given(seed=st.integers(0, 1 << 32))
FEW = settings(max_examples=6, deadline=None, phases=[Phase.generate])
MESSAGES = 12


@dataclass
class Etcd:
    """Messages are pairs of a commit index and a value. ``idle_rule`` matches none of them."""

    carrier: str
    idle_rule: str

    def create_stage(self, send):
        stage = EditedRules(Agent())
        stage.send = send
        return stage

    @property
    def greeting(self):
        return STREAM_ANSWER + chunk(FIRST_APPEND if self.carrier == "msgapp" else frame(raftpb(8)))

    def encode(self, messages, rng):
        frames = []
        for commit, value in messages:
            entries = [entry(2, 9 + commit, put(b"k", value))]
            if self.carrier == "msgapp":
                frames.append(append_entries(entries, commit))
            else:
                frames.append(frame(raftpb(3, index=8 + commit, commit=commit, entries=entries)))
        return chunked(b"".join(frames), rng.choice([90, 2048, 30_000]))

    def decode(self, stream):
        receiver = Wire().stream(self.carrier)
        for payload in split(stream.removeprefix(STREAM_ANSWER), 1400):
            receiver.server(payload)
        assert receiver.decoder.taps.unparsed == 0
        appends = [message for message in receiver.messages if message.kind == "MsgApp" and message.entries]
        return [(message.commit, writes_of(message)[b"k"]) for message in appends]


class PySyncObj:
    """Stands for all systems whose messages are spliced."""

    idle_rule = "MsgVote drop"
    greeting = test_spliced.VOTE

    def __init__(self):
        self._messages = {}

    def create_stage(self, send):
        return message_rules(CODEC, present=bytes, send=send)

    def encode(self, messages, _rng):
        frames = [test_spliced.frame("append_entries", commit_index=commit, filler=value) for commit, value in messages]
        self._messages.update(zip(frames, messages, strict=True))
        return b"".join(frames)

    def decode(self, stream):
        stream = stream.removeprefix(self.greeting)
        messages = []
        while stream:
            size = 4 + int.from_bytes(stream[:4], "little")
            messages.append(self._messages[stream[:size]])
            stream = stream[size:]
        return messages


SYSTEMS = {
    "etcd, headers": Etcd("message", "MsgApp term > 99 drop"),
    "etcd, whole messages": Etcd("msgapp", "MsgApp key = absent drop"),
    "spliced": PySyncObj(),
}
ROUGH = Network(rule_loss=0.1, real_loss=0.1, reordering=0.2, duplication=0.1, loss_behind=0.05, window=20_000)
every_system = pytest.mark.parametrize("system", SYSTEMS.values(), ids=SYSTEMS)


def draw_messages(rng, first=1):
    sizes = [rng.choice([1, 40, 300, 1400, 9000]) for _ in range(MESSAGES)]
    return [(commit, rng.randbytes(size)) for commit, size in enumerate(sizes, first)]


def connect(system, network, seed, *rules):
    return Transfer(system.create_stage, network, seed, *rules).write(system.greeting, [500]).run()


@every_system
@pytest.mark.parametrize(
    "network",
    [Network(), Network(rule_loss=0.1), Network(real_loss=0.1), Network(mss=524, window=4000, scale=0)],
    ids=["clean", "loss by a rule", "real loss", "small segments and window"],
)
@FEW
@SEEDS
def test_an_idle_rule_changes_no_byte_and_costs_no_retransmission(system, network, seed):
    rng = random.Random(seed)
    data = system.encode(draw_messages(rng), rng)
    sizes = [rng.choice([network.mss, rng.randint(1, network.mss)]) for _ in range(1000)]

    control = connect(system, network, seed).write(data, sizes).run()
    transfer = connect(system, network, seed, system.idle_rule).write(data, sizes).run()

    assert transfer.received == system.greeting + data
    assert transfer.stage.stats()["links"]["n1->n2"]["read"] == 1 + MESSAGES
    assert transfer.retransmissions == transfer.losses == control.losses
    assert transfer.needless_timeouts == control.needless_timeouts == 0


@every_system
@pytest.mark.parametrize(
    "packet_rule", ["accept", "delay 5ms +-4ms", "reorder 7ms 30%", "corrupt 10%", "duplicate 30%"]
)
@FEW
@SEEDS
def test_on_a_rough_network_exactly_the_matching_messages_are_dropped(system, packet_rule, seed):
    rng = random.Random(seed)
    messages = draw_messages(rng)
    rule = "MsgApp index > 8 drop every 3" if system is SYSTEMS["etcd, headers"] else "commit > 0 drop every 3"

    transfer = connect(system, ROUGH, seed, f"tcp {packet_rule}", rule).write(system.encode(messages, rng)).run()

    assert system.decode(transfer.received) == [message for message in messages if message[0] % 3]


@every_system
@pytest.mark.parametrize("step", [1, -1], ids=["in order", "reversed"])
@settings(FEW, max_examples=2)
@SEEDS
def test_exactly_the_matching_messages_are_dropped_if_a_rule_slices_their_segments(system, step, seed):
    messages = draw_messages(rng := random.Random(seed))
    rule = "MsgApp index > 8 drop every 3" if system is SYSTEMS["etcd, headers"] else "commit > 0 drop every 3"
    transfer = connect(system, ROUGH, seed, rule)
    slicer = Rule("slicer", ALWAYS, Call(lambda view: slice_segment(view, 700)[::step]))
    transfer.engine.load(transfer.engine.ruleset.with_rule(slicer), transfer.now_ns)

    transfer.write(system.encode(messages, rng)).run()

    assert system.decode(transfer.received) == [message for message in messages if message[0] % 3]


def connect_with_function(system, network, seed, function):
    transfer = Transfer(system.create_stage, network, seed)
    transfer.engine.load(transfer.engine.ruleset.with_rule(Rule("own", ALWAYS, MessageCall(function))), 0)
    return transfer.write(system.greeting, [500]).run()


@pytest.mark.parametrize("carrier", ["message", "msgapp"])
@pytest.mark.parametrize(
    "network",
    [Network(), Network(room=3), Network(mss=524, window=4000, scale=0), ROUGH],
    ids=["clean", "little room", "small window", "rough"],
)
@FEW
@SEEDS
def test_a_function_gets_each_message_once_wherever_segments_and_chunks_end(carrier, network, seed):
    system, messages = Etcd(carrier, ""), draw_messages(rng := random.Random(seed))
    dropped = set(rng.sample(range(1, MESSAGES + 1), 2))
    seen = []

    def message(view):
        seen.append(view.commit)
        return Drop() if view.commit in dropped else None

    transfer = connect_with_function(system, network, seed, message).write(system.encode(messages, rng)).run()

    assert seen == list(range(MESSAGES + 1))
    assert system.decode(transfer.received) == [message for message in messages if message[0] not in dropped]


@pytest.mark.parametrize("carrier", ["message", "msgapp"])
def test_messages_that_share_segments_need_no_editor_and_do_not_wait_for_the_next(carrier, monkeypatch):
    system, messages = Etcd(carrier, ""), [(commit, bytes(3300)) for commit in (1, 2, 3)]
    data = system.encode(messages, random.Random(0))  # in chunks of 2,048 bytes
    transfer = connect_with_function(system, Network(), 1, lambda _view: None)
    transfer.in_flight = 20
    with monkeypatch.context() as patch:
        patch.delattr(EditedRules, "_read_segment")
        transfer.write(data[:-1000], [1448] * 8).run(limit_ms=3)

    assert system.decode(transfer.run().received) == messages[:2]
    assert transfer.write(data[-1000:]).run().received == system.greeting + data


@pytest.mark.parametrize("carrier", ["message", "msgapp"])
@FEW
@SEEDS
def test_on_a_rough_network_a_rewrite_may_have_any_length(carrier, seed):
    system, rng = Etcd(carrier, ""), random.Random(seed)
    messages = draw_messages(rng)
    new = b"n" * 300

    transfer = connect(system, ROUGH, seed, f'MsgApp key = k rewrite value "{new.decode()}" every 2')
    transfer.write(system.encode(messages, rng)).run()

    assert system.decode(transfer.received) == [(commit, old if commit % 2 else new) for commit, old in messages]


@every_system
@FEW
@SEEDS
def test_a_rule_that_comes_and_goes_during_losses_damages_no_message(system, seed):
    rng = random.Random(seed)
    transfer = connect(system, Network(rule_loss=0.2), seed)
    messages = draw_messages(rng) + draw_messages(rng, 1 + MESSAGES)

    for message in messages:
        transfer.load(*rng.choice([[], ["commit in (3, 6, 9, 12, 15, 18, 21, 24) drop"]]))
        transfer.write(system.encode([message], rng), [1448]).run(rng.choice([2, 5, 300]))
        transfer.engine.settle(transfer.now_ns)

    received = system.decode(transfer.run().received)
    assert [message for message in messages if message[0] % 3 or message in received] == received


def test_a_drop_that_has_begun_is_completed_without_its_rule():
    system = Etcd("msgapp", "")
    data = system.encode([(1, bytes(3000)), (2, b"next")], random.Random(1))
    transfer = connect(system, Network(), 1, "MsgApp index > 8 drop").write(data[:1000], [1448]).run()

    transfer.load()
    for part in data[1000:2000], data[2000:]:
        transfer.engine.settle(transfer.now_ns)
        transfer.write(part, [1448]).run()

    assert system.decode(transfer.received) == [(2, b"next")]


@every_system
def test_a_complete_message_does_not_wait_for_the_next(system):
    rng = random.Random(1)
    first, second = (1, rng.randbytes(3000)), (2, rng.randbytes(3000))
    data = system.encode([first, second], rng)

    transfer = connect(system, Network(), 1, system.idle_rule).write(data[:-1000]).run()

    assert system.decode(transfer.received) == [first]


@every_system
@pytest.mark.parametrize(("window", "withholds"), [("", True), ("@60s..", False)])
def test_a_rule_withholds_nothing_outside_its_time(system, window, withholds):
    rng = random.Random(1)
    beginning = system.encode([(1, rng.randbytes(3000))], rng)[:-1000]

    transfer = connect(system, Network(), 1, f"commit = 99 drop {window}").write(beginning).run()

    assert (transfer.received != system.greeting + beginning) == withholds


@every_system
def test_rules_and_triggers_meet_a_message_only_when_its_cut_has_healed(system):
    transfer = connect(system, Network(), 1, system.idle_rule)
    trigger = transfer.stage.arm(parse_trigger("commit = 2", ("n1", "n2")), 0)
    transfer.load("late: commit > 0 delay 1ms", "hole: payload > 999 drop")
    rng = random.Random(1)

    transfer.write(system.encode([(1, rng.randbytes(1000))], rng), [1448])
    transfer.write(system.encode([(2, b"small")], rng), [1448]).run(1000)
    assert transfer.engine.count_gaps()["gap_waited"] == 1
    assert (transfer.received, trigger.fired, transfer.engine.stats()["late"]["hits"]) == (system.greeting, 0, 0)

    transfer.load("late: commit > 0 delay 1ms")
    transfer.run()
    assert (trigger.fired, transfer.engine.stats()["late"]["hits"]) == (1, 2)


@every_system
def test_no_acknowledgement_crosses_a_cut_of_the_way_back(system):
    rng = random.Random(1)
    data = system.encode([(1, rng.randbytes(40_000))], rng)

    def count_sent(*rules):
        transfer = connect(system, Network(), 1, *rules)
        transfer.load("n2->n1 drop", *rules)
        return len(transfer.write(data).run(1000).attempts)

    assert count_sent(system.idle_rule) == count_sent()


@every_system
def test_a_rule_that_begins_at_a_retransmission_does_not_wait_for_what_has_arrived(system):
    rng = random.Random(1)
    messages = [(1, rng.randbytes(1000)), (2, b"passed"), (3, b"dropped"), (4, b"last")]
    transfer = connect(system, Network(), 1, "payload > 999 drop")
    for message in messages[:2]:
        transfer.write(system.encode([message], rng), [1448])
    transfer.run(50).load()
    transfer.engine.settle(200_000 * MS)  # forgets the loss, as if it had happened before the monitor
    transfer.load("commit = 3 drop")
    timeouts = transfer.run(1000).needless_timeouts

    for message in messages[2:]:
        transfer.write(system.encode([message], rng), [1448]).run(1000)

    assert [commit for commit, _ in system.decode(transfer.received)] == [1, 2, 4]
    assert transfer.needless_timeouts == timeouts


@every_system
@pytest.mark.parametrize("packet_rule", ["n2->n1 drop", "payload > 999 drop count 1"])
def test_a_new_rule_leaves_a_message_alone_of_which_the_receiver_has_a_part(system, packet_rule):
    rng = random.Random(1)
    messages = [(1, rng.randbytes(1500)), (2, b"dropped"), (3, b"last")]
    transfer = connect(system, Network(), 1)
    transfer.load(packet_rule)
    transfer.write(system.encode(messages[:1], rng), [1200, 1448]).run(4)

    transfer.load("commit in (1, 2) drop")
    for message in messages[1:]:
        transfer.run().write(system.encode([message], rng), [1448])

    assert system.decode(transfer.run().received) == [messages[0], messages[2]]


@every_system
def test_a_removed_rule_leaves_the_link_to_the_kernel(system):
    rng = random.Random(1)
    transfer = connect(system, Network(), 1, system.idle_rule).write(system.encode(draw_messages(rng), rng)).run()

    transfer.load()
    for seconds in (2, 3):
        transfer.engine.settle(transfer.now_ns + seconds * 1000 * MS)

    assert (transfer.engine.chain(FORTH), transfer.engine.chain(BACK)) == (None, None)


def test_a_retransmission_gets_the_edits_of_a_removed_rule():
    system, rng = Etcd("msgapp", ""), random.Random(1)
    transfer = connect(system, Network(), 1, "MsgApp index > 8 drop")
    transfer.network = Network(loss_behind=1)
    transfer.write(system.encode([(1, b"v")], rng), [1448]).run(50).load()
    transfer.network = Network()

    assert not transfer.engine.settle(transfer.now_ns)
    assert system.decode(transfer.run().received) == []
    assert transfer.engine.settle(transfer.now_ns)


def test_after_a_flush_no_packet_waits_for_a_lifted_delay():
    transfer = Transfer(PySyncObj().create_stage, Network(), 1, "tcp delay 300s").write(b"data").run(50)

    transfer.load()
    transfer.engine.flush()

    assert transfer.run(1000).received == b"data"


def test_a_gap_keeps_its_links_in_the_queue_until_its_sender_has_given_up():
    system, rng = Etcd("msgapp", ""), random.Random(1)
    transfer = connect(system, Network(), 1, "MsgApp term > 99 drop", "payload > 999 drop")
    transfer.write(system.encode([(1, bytes(1200))], rng), [1000, 900]).run(50).load()

    transfer.engine.settle(transfer.now_ns + 100_000 * MS)
    assert transfer.engine.chain(BACK) is not None
    transfer.engine.settle(transfer.now_ns + 200_000 * MS)
    assert transfer.engine.chain(BACK) is None


def test_segments_beyond_the_bound_are_dropped_and_reported(monkeypatch):
    monkeypatch.setattr(resequencer, "MAX_WAITING_BYTES", 1)
    system, rng = PySyncObj(), random.Random(1)
    messages = draw_messages(rng)

    transfer = connect(system, Network(real_loss=0.2), 1, system.idle_rule).write(system.encode(messages, rng)).run()

    assert system.decode(transfer.received) == messages
    (sentence,) = disturbances(make_counters({"finished": True, **transfer.engine.count_gaps()}))
    assert sentence.startswith("the monitor itself dropped")


@pytest.mark.parametrize(
    ("system", "rule", "unsent_bytes", "is_reset"),
    [
        ("etcd, whole messages", "key = k drop", 0, False),
        ("etcd, whole messages", "key = k drop", 500, True),
        ("etcd, whole messages", "MsgApp drop", 500, True),
        ("etcd, whole messages", 'MsgApp rewrite value "other"', 0, True),
        ("spliced", "commit = 1 drop", 0, True),
        ("spliced", "commit = 2 drop", 0, False),
    ],
)
def test_leaving_resets_only_the_connections_that_depend_on_the_monitor(system, rule, unsent_bytes, is_reset):
    system, rng = SYSTEMS[system], random.Random(1)
    data = chunked(append_entries([entry(2, 10, put(b"k", bytes(5000)))], 1))
    if isinstance(system, PySyncObj):
        data = system.encode([(1, rng.randbytes(5000))], rng)
    transfer = connect(system, Network(), 1, rule).write(data[: len(data) - unsent_bytes]).run()

    resets = [parse(packet) for packets in transfer.stage.list_resets() for packet in packets]

    assert bool(resets) == is_reset
    assert any(reset.flags & RST and reset.seq == transfer.receiver_seq for reset in resets) == is_reset
