"""What the commands say of a capture with three Raft groups. Group 1 is the busiest."""

import json

import pytest

from raftmon.driver.cli import main
from tests.adapters.dragonboat.frames import NODES, VOTE, VOTED, campaign, lead, message, write_capture

HEALTHY = [*lead(1, 1, 2, 0, 9000, writes=True), *lead(3, 3, 2, 0, 9000), *lead(2, 2, 2, 0, 2000)]
STUCK = list(campaign(2, 1, 3, 3000, 9000))


def elect(at_ms):
    """Return how n1 takes over group 2."""
    votes = [(at_ms, 1, 3, message(VOTE, 2, 3)), (at_ms + 2, 3, 1, message(VOTED, 2, 3))]
    return [*votes, *lead(2, 1, 3, at_ms + 5, 9000)]


@pytest.fixture
def call(tmp_path, capsys):
    def call(traffic, command, *words):
        assert main([command, write_capture(tmp_path / "groups.pcap", *HEALTHY, *traffic), *NODES, *words]) in (0, 1)
        return " ".join(capsys.readouterr().out.split())

    return call


@pytest.mark.parametrize(
    ("traffic", "seconds"), [(STUCK, "6.1"), ([*campaign(2, 1, 3, 3000, 6000), *elect(6000)], "4.1")]
)
def test_explain_examines_the_group_that_was_longest_without_a_leader(call, traffic, seconds):
    text = call(traffic, "explain")
    assert f"The Raft group 2 was longest without a leader ({seconds} s)" in text
    assert "all groups but the Raft group 2" in text


@pytest.mark.parametrize("traffic", [[], elect(1950)], ids=["idle", "handed over"])
def test_explain_examines_the_busiest_group_if_none_held_elections_for_long(call, traffic):
    text = call(traffic, "explain")
    assert "n1 leads the Raft group 1" in text
    assert "without a leader" not in text


def test_statistics_name_the_group_of_an_election(call):
    assert "n1 won term 3 of group 2" in call(elect(6000), "messages", "--stats")


@pytest.mark.parametrize(
    ("selection", "kinds", "elections", "lagging_groups"),
    [
        (["--where", "group = 3"], {"MsgHeartbeat": 180, "MsgHeartbeatResp": 180}, 0, set()),
        (["--where", "group = 2 and term = 3", "--until", "6.004"], {"MsgVote": 1, "MsgVoteResp": 1}, 1, set()),
        (["--kind", "MsgApp", "--to", "n2", "--since", "1", "--until", "2"], {"MsgApp": 10}, 0, {"1"}),
        (["--term", "9"], {}, 0, set()),
    ],
)
def test_statistics_are_those_of_the_selected_messages(call, selection, kinds, elections, lagging_groups):
    stats = json.loads(call(elect(6000), "messages", "--stats", "--format", "json", *selection))
    assert (stats["kinds"], stats["messages"], len(stats["elections"])) == (kinds, sum(kinds.values()), elections)
    assert {row["group"] for row in stats["lag"]} == lagging_groups


def test_a_selection_without_responses_has_their_round_trips_and_no_silence(call):
    words = ["--stats", "--where", "kind = MsgHeartbeat and from = n3"]
    stats = json.loads(call([], "messages", *words, "--format", "json"))
    assert {link: times["max"] for link, times in stats["heartbeat_round_trip_ms"].items()} == {
        "n3->n1": 2,
        "n3->n2": 2,
    }
    assert stats["unanswered"] == []
    assert call([], "messages", *words).startswith("180 messages in 8.900 s, 20/s, selected from 1,160")
