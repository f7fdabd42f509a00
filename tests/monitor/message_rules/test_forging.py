"""When a rule forges its message, and when that counts as an action."""

from dataclasses import replace

import pytest

from raftmon.monitor.rules.language import parse_rule
from raftmon.monitor.stored_counters import RuleOwner
from tests.monitor.message_rules.simulated_network import ADDRESSES, Network, transmit
from tests.monitor.message_rules.toy_protocol import APPEND, RESPONSE, SECOND_VOTE, STREAMS, VOTE, make_codec


def test_a_forged_message_is_announced_once_per_kind_and_recorded():
    network = Network(STREAMS, "n1->n2 forge MsgVote term 2", "n1->n2 forge MsgVote term 1")
    announced = []
    network.stage.on_first_forge = announced.append

    assert transmit(*network.connect(), APPEND) == APPEND + SECOND_VOTE + VOTE
    assert announced == ["MsgVote"]
    counts = {"packets": 1, "hits": 1, "bytes": 0, "errors": 0, "changed": 1, "first_change_ns": 1_000_000_000}
    assert network.counters() == counts
    assert network.take_reports()[0] == (
        "forged MsgVote n1->n2 term 2 log_term 0 index 0 commit 0 reject 0 by r1",
        True,
        0,
    )


def test_a_message_that_sets_the_cluster_up_is_not_recorded():
    rule = parse_rule("leader-choice: n1->n2 forge MsgVote term 1", tuple(ADDRESSES))
    network = Network(STREAMS, replace(rule, owner=RuleOwner.SETUP))

    assert transmit(*network.connect(), APPEND) == APPEND + VOTE
    assert network.take_reports() == []


def test_a_message_that_the_codec_cannot_forge_is_reported():
    network = Network(STREAMS, "n1->n2 forge MsgVote term 100")

    assert transmit(*network.connect(), APPEND) == APPEND
    assert network.counters()["unable"] == {"the message could not be forged (too many digits)": 1}
    assert network.undeliverable == 1


def test_rules_that_wait_for_their_time_or_their_link_do_not_hold_up_the_next():
    network = Network(
        STREAMS, "n1->n2 forge MsgVote term 3", "n1->n3 forge MsgVote term 2 after 1s", "n1->n3 forge MsgVote term 1"
    )
    caller, server = network.connect("n1", "n3")

    assert transmit(caller, server, APPEND) == APPEND + VOTE
    network.wait(1000)
    assert transmit(caller, server, APPEND) == APPEND + SECOND_VOTE


def test_a_removed_rule_forges_nothing():
    network = Network(STREAMS, "n1->n2 forge MsgVote term 1")
    network.load("MsgSnap drop")

    assert transmit(*network.connect(), APPEND) == APPEND


def test_a_rule_that_finds_no_occasion_for_five_seconds_is_reported_once():
    network = Network(make_codec(forged_after=lambda _kind, unit: unit == RESPONSE), "n1->n2 forge MsgVote term 1")
    caller, server = network.connect()
    caller.send(APPEND)
    network.wait(5000)
    caller.send(APPEND)
    assert "unable" not in network.counters()

    network.wait(1)
    transmit(caller, server, APPEND, APPEND)

    assert network.counters()["unable"] == {"no message passed on its links after which this kind can be forged": 1}
    assert transmit(caller, server, RESPONSE) == RESPONSE + VOTE


@pytest.mark.parametrize(("election_ms", "hits"), [(1999, 1), (2000, 0)])
def test_a_forged_timeout_counts_only_if_an_election_follows_soon(election_ms, hits):
    network = Network(STREAMS, "n1->n2 forge MsgTimeoutNow term 1")
    caller, server = network.connect()
    server.send(VOTE)  # an earlier election proves nothing
    network.wait(3000)
    caller.send(APPEND)
    network.load("n1->n2 forge MsgTimeoutNow term 1")

    network.wait(election_ms)
    server.send(VOTE)

    assert network.counters() == {"packets": 1, "hits": hits, "bytes": 0, "errors": 0}
    assert not network.stage.watch.waiting


def test_a_rule_that_is_removed_and_added_again_waits_for_its_own_election():
    rule = "n1->n2 forge MsgTimeoutNow term 1"
    network = Network(STREAMS, rule)
    caller, server = network.connect()
    caller.send(APPEND)
    network.load()
    assert not network.stage.watch.waiting

    network.load(rule)
    server.send(VOTE)
    caller.send(APPEND)
    assert network.counters()["hits"] == 0

    server.send(VOTE)
    assert network.counters()["hits"] == 1
