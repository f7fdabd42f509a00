"""What the row of a directed test says if the test was not set up."""

from types import SimpleNamespace

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.adapters.registry import system
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.steering.advice import describe_missing_election, suggest_traits
from raftmon.driver.testing.steering.network import SteeredNetwork

TRAITS = RaftTraits(election_timeout_s=(1.0, 2.0))
FILE = 'node = "true"\nput = "true {key} {value}"\nget = "true {key}"\nelection_timeout_ms = [1000, 2000]\n'


def sent(second, source, kind, term):
    target = "n2" if source == "n1" else "n1"
    return SimpleNamespace(
        time_ns=int(second * 1e9), source=source, target=target, kind=kind, term=term, delivered=True
    )


LEADS = sent(0, "n1", "MsgHeartbeat", 1)
REQUEST = sent(1, "n2", "MsgVote", 2)
STANDS = sent(5, "n1", "MsgVote", 3)


@pytest.mark.parametrize(
    ("messages", "trait"),
    [
        ([LEADS, REQUEST, sent(5, "n1", "MsgHeartbeat", 1)], "leader_stickiness"),
        ([LEADS, STANDS], "check_quorum"),
        ([LEADS, REQUEST, STANDS], "refuses_silently"),
    ],
)
def test_a_contradicted_trait_is_named_until_the_advice_is_pasted(tmp_path, messages, trait):
    (line,) = suggest_traits(messages, TRAITS)
    assert line.endswith(f"try traits.{trait} = true")

    (tmp_path / "mine.toml").write_text(FILE + line.partition(": try ")[2])
    assert suggest_traits(messages, system(str(tmp_path / "mine.toml")).raft_traits) == []


def test_the_raft_of_the_paper_and_a_restarted_leader_get_no_advice():
    assert suggest_traits([LEADS, REQUEST, sent(1.1, "n1", "MsgVoteResp", 2), STANDS], TRAITS) == []
    assert suggest_traits([LEADS, STANDS], TRAITS, restarted=["n1"]) == []


@pytest.mark.parametrize(("timeout_s", "fits"), [(0.2, False), (1.5, True), (6.0, False)])
def test_timeouts_outside_the_declared_range_are_named(timeout_s, fits):
    lines = suggest_traits([sent(term * timeout_s, "n1", "MsgVote", term) for term in range(6)], TRAITS)

    advice = f"nodes campaigned about every {1000 * timeout_s:.0f} ms: check election_timeout_ms = [1000, 2000]"
    assert lines == ([] if fits else [advice])


def test_requests_that_waited_in_a_buffer_show_no_timeout():
    bursts = [sent(1.5 * burst + 0.001 * place, "n1", "MsgPreVote", 1) for burst in range(6) for place in range(3)]
    assert suggest_traits(bursts, TRAITS) == []


def test_an_unanswered_request_of_an_earlier_step_is_not_the_obstacle():
    assert suggest_traits([LEADS, REQUEST, STANDS], TRAITS, step_ns=REQUEST.time_ns + 1) == []


def test_a_failed_delivery_is_not_blamed_on_the_server():
    network = SteeredNetwork.__new__(SteeredNetwork)
    network.monitor = SimpleNamespace(stats=lambda: {"messages": {"failed": 1, "errors": ["n2: Connection refused"]}})

    with pytest.raises(NotSetUp) as raised:
        network.need(False, "n2 did not respond to a late append")

    assert str(raised.value) == "raftmon could not deliver 1 held or copied message (n2: Connection refused)"


def test_the_declared_timeout_is_doubted_only_if_no_node_starts_an_election():
    assert describe_missing_election("n1", [], TRAITS).endswith("check election_timeout_ms = [1000, 2000]")
    assert describe_missing_election("n1", [REQUEST], TRAITS).endswith("as n2 did: see the log of n1")


@pytest.mark.parametrize(
    ("starved_s", "hint"), [([(91, 99)], "starved of CPU"), ([(10, 80)], "check_quorum"), ([], "check_quorum")]
)
def test_a_monitor_that_starved_during_the_wait_is_named_in_place_of_a_trait(starved_s, hint):
    starved_ns = [(start_s * 10**9, end_s * 10**9) for start_s, end_s in starved_s]
    network = SteeredNetwork.__new__(SteeredNetwork)
    network.now = lambda: 100 * 10**9
    network.patience_s = 10
    load = {"wait_ms": {}, "busy": 0, "busy_most": 0, "starved_ns": starved_ns}
    network.monitor = SimpleNamespace(stats=lambda: {"messages": {}, "load": load})
    network.cluster = SimpleNamespace(inner=SimpleNamespace(restarted=dict))
    network.traits = TRAITS
    network.peek = lambda *_: [LEADS, STANDS]
    network._log = SimpleNamespace(list_corrections=list)
    network.step_ns = 0

    with pytest.raises(NotSetUp) as raised:
        network.need(False, "timed out")

    _, line = str(raised.value).splitlines()
    assert hint in line


def test_a_request_that_is_repeated_in_its_term_does_not_shorten_the_timeout():
    messages = [sent(1.5 * term + 0.3 * copy, "n1", "MsgVote", term) for term in range(6) for copy in range(5)]
    assert suggest_traits(messages, TRAITS) == []


def test_a_former_leader_that_does_not_stand_is_named_as_such():
    assert "n1 stepped down in term 1, and started no" in describe_missing_election("n1", [REQUEST], TRAITS, 1)
