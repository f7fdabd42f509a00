"""What messages prove about the logs: never more than is true, and all of it once the nodes have answered."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.analysis.logs.grid import describe_grid, format_grid
from raftmon.driver.analysis.logs.tracker import LogTracker
from tests.driver.analysis.logs.simulation import Simulation, make_message


def list_false_claims(log, terms, commit):
    """Yield how a node's true ``terms`` by index, and its true commit index, contradict its row."""
    end = max(terms, default=0)
    if log.last_index > end or (end > log.possible_index and not log.is_open):
        yield f"the log ends at {end}"
    if log.commit > commit:
        yield f"it has committed {commit}"
    for index, term in terms.items():
        if log.term_at(index) not in (None, term):
            yield f"entry {index} has term {term}"


def track(*messages, **options):
    tracker = LogTracker(**options)
    for message in messages:
        tracker.feed(message)
    return tracker


def elect(leader, term, end, *followers):
    log_term, index = end
    for follower in followers:
        yield make_message("MsgVote", leader, follower, term, index=index, log_term=log_term)


def replicate(leader, follower, term, previous, entries, **fields):
    log_term, index = previous
    yield make_message("MsgApp", leader, follower, term, index=index, log_term=log_term, entries=entries, **fields)
    if "arrival" not in fields:
        yield make_message("MsgAppResp", follower, leader, term, index=index + len(entries))


START = [*elect("n1", 2, (1, 1), "n2"), *replicate("n1", "n2", 2, (1, 1), [2, 2], commit=1)]


@pytest.mark.parametrize("skipped", [0, 60], ids=["whole", "from the middle"])
@pytest.mark.parametrize("size", [3, 5])
def test_no_row_ever_contradicts_a_simulated_cluster(size, skipped):
    proven = entries = divergences = snapshots = 0
    for seed in range(6):
        simulation, tracker, fed = Simulation(seed, size), LogTracker(), skipped
        for _ in range(700):
            simulation.step()
            if len(simulation.sent) == skipped > 0:
                simulation.links.clear()
            for message in simulation.sent[fed:]:
                tracker.feed(message)
            if len(simulation.sent) <= fed:
                continue
            fed = len(simulation.sent)
            grid = tracker.read_grid()
            for name, log in grid.items():
                server = simulation.servers[name]
                assert list(list_false_claims(log, dict(enumerate(server.log, 1)), server.commit)) == [], (seed, log)
                proven += sum(map(bool, log.terms(1)))
                entries += len(server.log)
                snapshots += bool(log.snapshot)
            divergences += bool(grid.divergence)
    assert proven > 0.6 * entries
    assert divergences
    assert snapshots or skipped


def test_a_lost_acknowledgement_proves_the_entries_and_a_lost_append_casts_no_doubt():
    append, response = replicate("n1", "n2", 2, (2, 3), [2])
    lost = replicate("n1", "n2", 2, (2, 4), [2], arrival="lost")
    grid = track(*START, append, response | {"arrival": "lost"}, *lost).read_grid()
    assert [(log.terms(1), log.possible_index, log.is_open) for log in grid.values()] == [
        ([1, 2, 2, 2, 2], 5, True),
        ([1, 2, 2, 2], 4, False),
    ]


def test_a_conflicting_append_makes_entries_unknown_from_its_arrival_to_its_response():
    append, response = replicate("n3", "n2", 3, (2, 2), [3, 3])
    tracker = track(*START, *elect("n3", 3, (2, 2), "n2"), append | {"arrival": "late", "late_ms": 5})
    assert tracker.read("n2", 4_000_000).terms(1) == [1, 2, 2]
    in_doubt = tracker.read("n2", 6_000_000)
    assert (in_doubt.terms(1), in_doubt.possible_index) == ([1, 2], 4)
    tracker.feed(response)
    assert tracker.read("n2").terms(1) == [1, 2, 3, 3]


def test_a_held_append_has_not_arrived():
    held = replicate("n1", "n2", 2, (2, 3), [2], arrival="unknown", action="hold")
    assert track(*START, *held).read("n2").possible_index == 3


def test_a_restarted_leader_may_have_lost_what_it_only_sent():
    tracker = track(*START, *replicate("n1", "n2", 2, (2, 3), [], commit=2))
    tracker.set_role("n1", "down", 2)
    assert tracker.read("n1").terms(1) == [1, 2, 2]
    tracker.set_role("n1", "follower", 2)
    assert (tracker.read("n1").terms(1), tracker.read("n1").possible_index) == ([1, 2], 3)
    tracker.feed(make_message("MsgPreVote", "n1", "n2", 3, index=2, log_term=2))
    assert tracker.read("n1")[5:8] == (2, 2, False)


def test_a_pre_vote_that_has_waited_does_not_shorten_a_log():
    stale = make_message("MsgPreVote", "n2", "n1", 3, index=1, log_term=1)
    assert track(*START, stale).read("n2").last_index == 3


def test_a_node_that_rejects_what_it_had_acknowledged_is_unknown_again():
    append, _ = replicate("n1", "n2", 2, (2, 3), [2])
    log = track(*START, append, make_message("MsgAppResp", "n2", "n1", 2, index=3, reject=True)).read("n2")
    assert (log.last_index, log.is_open) == (0, True)


@pytest.mark.parametrize("action", ["forge", "rewrite"])
def test_what_the_monitor_wrote_proves_nothing(action):
    forged = make_message("MsgVote", "n2", "n1", 9, index=50, log_term=8, action=action)
    assert track(*START, forged).read("n2").terms(1) == [1, 2, 2]


def test_a_capture_without_the_link_to_the_new_leader_leaves_a_log_open():
    messages = [*START, *elect("n3", 3, (2, 2), "n1"), *replicate("n3", "n1", 3, (2, 2), [3])]
    assert track(*messages).read("n2")[5:8] == (3, 3, False)
    assert track(*messages, sees_all_links=False).read("n2")[5:8] == (2, 3, True)


def test_the_grid_shows_the_divergence_and_the_ends_of_long_logs_within_its_width():
    snapshot = make_message("MsgSnap", "n3", "n4", 3, snapshot_index=3, snapshot_term=3)
    tracker = track(
        *START,
        *elect("n3", 3, (2, 2), "n1"),
        *replicate("n3", "n1", 3, (2, 2), [3] * 998, commit=900),
        snapshot,
        make_message("MsgAppResp", "n4", "n3", 3, index=3),
        make_message("MsgApp", "n3", "n4", 3, index=3, log_term=3, entries=[3]),
    )
    tracker.set_role("n3", "leader", 3)
    assert format_grid(tracker.read_grid(), width=69).splitlines() == [
        "node role    term commit snapshot last │ 1 2 3 4 5 … 998 999 1000",
        "n1   unknown         900          1000 │ 1 2 3 3 3     3   3    3",
        "n2   unknown           1             3 │ 1 2 2",
        "n3   leader     3    900          1000 │ 1 2 3 3 3     3   3    3 +",
        "n4   unknown           3        3    3 │ s s s ?",
        "The logs diverge at index 3.",
        "? not proven by the messages",
        "s received in a snapshot",
        "+ may have more entries",
    ]
    assert describe_grid(tracker.read_grid())["nodes"]["n2"]["spans"] == [
        {"first": 1, "last": 1, "term": 1},
        {"first": 2, "last": 3, "term": 2},
    ]


_SMALL = st.integers(0, 5)
_NONSENSE = st.builds(
    make_message,
    st.sampled_from(["MsgApp", "MsgAppResp", "MsgHeartbeat", "MsgHeartbeatResp", "MsgSnap", "MsgVote", "MsgPreVote"]),
    *[st.sampled_from(["n1", "n2", "n3", None])] * 2,
    _SMALL,
    entries=st.lists(_SMALL, max_size=3),
    reject=st.booleans(),
    **dict.fromkeys(("index", "log_term", "commit", "snapshot_index", "snapshot_term"), _SMALL),
)


@given(st.lists(_NONSENSE, max_size=12))
def test_the_messages_of_a_broken_server_still_give_a_grid(messages):
    grid = track(*messages).read_grid()
    assert len(format_grid(grid).splitlines()) > len(grid)
    for log in grid.values():
        assert log.last_index <= log.possible_index
        assert list(log.spans) == sorted(log.spans)


def test_a_forged_append_of_a_later_term_shortens_no_log():
    forged = make_message("MsgApp", "n1", "n2", 9, index=2, log_term=2, action="forge")
    assert track(*START, forged, make_message("MsgAppResp", "n2", "n1", 9, index=2)).read("n2").terms(1) == [1, 2, 2]
