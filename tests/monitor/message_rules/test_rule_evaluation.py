"""Which rule decides about a message, and what its side effects do and record."""

from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmon.monitor.message_rules import bound_rule
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.monitor.raft.codecs.table import codec_of
from raftmon.monitor.raft.treatment import parse_treatment
from raftmon.monitor.rules import api
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.language import parse_rule
from raftmon.monitor.rules.verdict import ACCEPT
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError
from tests.monitor.message_rules.simulated_network import ADDRESSES, LINKS, START_NS, Network, transmit
from tests.monitor.message_rules.toy_protocol import APPEND, SECOND_VOTE, STREAMS, VOTE
from tests.monitor.raft.wire import STREAM_ANSWER, chunk, frame, raftpb, stream_request


def test_a_fault_decides_before_a_users_rule():
    rule = parse_rule("lose: MsgVote drop", tuple(ADDRESSES))
    fault = replace(rule, owner=RuleOwner.FAULT)

    assert transmit(*Network(STREAMS, "MsgVote accept", rule).connect(), VOTE) == VOTE
    assert transmit(*Network(STREAMS, "MsgVote accept", fault).connect(), VOTE) == b""


def test_a_rule_that_is_spent_or_only_replays_leaves_the_message_to_the_next():
    network = Network(STREAMS, "MsgVote accept count 1", "MsgVote replay when MsgSnap", "MsgVote drop")
    caller, server = network.connect()
    caller.send(VOTE)

    steps = parse_treatment(caller.send(SECOND_VOTE).comment).steps

    assert [step.effect for step in steps] == ["replay", "drop"]
    assert server.read() == VOTE


def test_a_rule_records_the_links_on_which_it_acted():
    network = Network(STREAMS, "MsgVote drop")
    transmit(*network.connect("n1", "n2"), APPEND)
    transmit(*network.connect("n1", "n3"), VOTE)

    (window,) = network.engine.windows(network.now_ns)

    assert (window["hit_links"], window["mechanisms"]) == (["n1->n3"], ["messages"])
    assert window["hit_kinds"] == ["MsgVote"]


def test_the_traffic_of_clients_is_left_alone():
    network = Network(STREAMS, "MsgVote drop", clients=["n3"])

    assert transmit(*network.connect("n3", "n1"), VOTE) == VOTE
    assert transmit(*network.connect("n2", "n1"), VOTE) == b""
    with pytest.raises(InputError, match="single messages of clients"):
        network.load("n3->n1 MsgVote drop")


@pytest.mark.parametrize(("is_running", "comment"), [(True, "kill n2"), (False, "kill n2: was not there")])
def test_a_kill_is_recorded_and_its_message_passes(is_running, comment):
    signals = []

    def act(_action, node, rule, packet_ns):
        signals.append((node, rule, packet_ns))
        return is_running

    caller, server = Network(STREAMS, "MsgVote kill n2", nodes=SimpleNamespace(act=act)).connect()

    assert caller.send(APPEND + VOTE).comment == f"{comment}, by rule r1"
    assert signals == [("n2", "r1", START_NS)]
    assert server.read() == APPEND + VOTE


def test_held_messages_of_all_links_are_listed_and_released_by_their_age():
    network = Network(STREAMS, "MsgVote hold")
    caller, server = network.connect()
    server.send(VOTE)
    network.wait(1)
    caller.send(SECOND_VOTE)
    assert [held["link"] for held in network.stage.held()] == ["n2->n1", "n1->n2"]

    network.stage.release("r1", 1)

    assert (caller.read(), server.read()) == (VOTE, b"")


@pytest.mark.parametrize(("release", "count"), [(api.release(), 2), (api.release(1), 1)])
def test_a_function_releases_what_it_holds(release, count):
    network = Network(STREAMS, lambda view: api.hold() if view.kind == "MsgVote" else release)
    caller, server = network.connect()
    assert caller.send(APPEND) is ACCEPT
    transmit(caller, server, VOTE, VOTE)

    assert caller.send(APPEND).comment == f"release {count}, by rule mine"
    assert server.read() == APPEND + VOTE * count


@pytest.mark.parametrize(
    ("action", "error"),
    [
        (api.forge("MsgHeartbeat"), "cannot be forged"),
        (api.rewrite(commit=1), "only in MsgApp"),
        (api.kill("n3"), "n3"),
        (api.replay("n9 is catching up"), "unknown host 'n9'"),
    ],
)
def test_an_impossible_result_of_a_function_is_an_error_of_its_rule(action, error):
    caller, _ = Network(STREAMS, lambda _view: action, clients=["n3"]).connect()

    with pytest.raises(UserCodeError, match=f"(?s)rule mine: .*{error}"):
        caller.send(VOTE)


def test_a_function_may_wait_for_a_bounded_number_of_different_replays(monkeypatch):
    monkeypatch.setattr(bound_rule, "_MAX_REPLAYS", 1)
    network = Network(STREAMS, lambda view: api.replay(f"MsgApp term <= {view.term}"))
    caller, server = network.connect()
    transmit(caller, server, VOTE, SECOND_VOTE, b"MsgSnap term=1\n")

    assert transmit(caller, server, APPEND) == APPEND + VOTE + b"MsgSnap term=1\n"


def test_a_replay_keeps_its_messages_for_as_long_as_its_rule_stays():
    rule = "MsgVote replay when MsgApp"
    network = Network(STREAMS, rule)
    assert network.stage.watch.waiting
    caller, server = network.connect()
    transmit(caller, server, VOTE)

    network.load()
    network.load(rule)
    transmit(caller, server, SECOND_VOTE)
    network.load(rule, "MsgSnap drop")

    assert transmit(caller, server, APPEND) == APPEND + SECOND_VOTE


def test_edits_beyond_the_splicers_bound_are_counted(monkeypatch):
    monkeypatch.setattr("raftmon.monitor.splice.splicer.MAX_OWNED", 1)
    network = Network(STREAMS, "MsgVote duplicate")

    assert transmit(*network.connect(), VOTE, VOTE) == VOTE * 2
    assert network.stage.stats()["edits_refused"] == 2


def test_without_a_codec_the_stage_has_no_work_and_refuses_each_request():
    stage = Network(None).stage
    assert not stage.must_catch_up
    assert not stage.has_idle_work
    assert not stage.settle(START_NS)

    with pytest.raises(InputError, match="cannot be taken here: no codec"):
        stage.check_taking(in_order=True)
    with pytest.raises(InputError, match="cannot be delivered here: no codec"):
        stage.deliver_again(None, "n2", START_NS)
    with pytest.raises(InputError, match="impossible here: no codec"):
        stage.arm(parse_trigger("MsgVote", ()), START_NS)


def test_no_message_skips_the_editor_while_a_trigger_or_a_program_waits():
    idle, watched, taken = (Network(STREAMS) for _ in range(3))
    watched.stage.arm(parse_trigger("MsgVote", ()), START_NS)
    taken.take_messages()

    passes = [network.stage.preview(LINKS[0], [None], START_NS) for network in (idle, watched, taken)]

    assert passes == [True, False, False]


def test_an_editing_codec_repeats_the_withheld_bytes_that_were_lost():
    network = Network(codec_of("etcd"), "MsgVoteResp drop")
    with closing(network.stage):
        caller, server = network.connect()
        caller.send(stream_request())
        transmit(server, caller, STREAM_ANSWER)
        heartbeat = chunk(frame(raftpb(8)))
        server.send(heartbeat[:13])
        caller.is_deaf = True
        server.send(heartbeat[13:])
        caller.is_deaf = False

        network.wait(1000)

        assert caller.read().startswith(heartbeat[:13])
