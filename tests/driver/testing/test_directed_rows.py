"""Each directed test says *kept* on the messages of a correct Raft, and *broken* on those of its bugs.

The messages come from simulated nodes, so a test takes milliseconds. The tests of disks and of awkward states need real
servers. ``make mutants`` shows the same on etcd.
"""

import importlib
import pkgutil
from pathlib import Path

import pytest

from raftmon.driver.testing.scripts import raft as scripts
from tests.driver.testing.simulated_steering import run_directed

ATTEMPTS = 6
DESIGNS = {"paper": (), "etcd": ("like_etcd",)}
TESTS = {
    name.removeprefix("test_"): test
    for module in pkgutil.iter_modules(scripts.__path__)
    if module.name.startswith("test_") and module.name not in ("test_disks", "test_awkward_states")
    for name, test in vars(importlib.import_module(f"{scripts.__name__}.{module.name}")).items()
    if name.startswith("test_")
}
BUGS = [line.split(maxsplit=3) for line in Path(__file__).with_name("simulated_bugs.txt").read_text().splitlines()[1:]]

NOT_APPLICABLE = {
    "paper": """
        no_pre_vote_for_shorter_log pre_vote_is_no_vote pre_vote_of_lagging_voter_counts leaderless_node_answers
        pre_vote_keeps_timer pre_vote_keeps_term vote_in_known_term_is_durable isolated_leader_steps_down
        leader_is_not_disrupted old_read_index_not_used old_leader_relays_read read_waits_for_apply
        forwarded_write_appended_once old_entry_not_committed_by_counting log_outlasts_snapshot
    """,
    "etcd": """
        refused_append_resets_timer worse_log_in_later_term_keeps_timer old_entry_not_committed_by_counting
        log_outlasts_snapshot
    """,
}
NEED_OWN_HEARTBEATS = ("one_change_at_a_time", "inherited_change_blocks_next", "snapshot_keeps_later_entries")
"""These tests keep a follower with its leader while no append, or no response to one, arrives."""


def run(name, switches, **options):
    parameters = {"answer": "granted"} if name == "pre_vote_keeps_timer" else {}
    return run_directed(TESTS[name], switches, **parameters | options)


def decide(name, switches, **options):
    """Return the row of the first attempt that is set up, as ``raftmon test`` does."""
    for seed in range(ATTEMPTS):
        word, text = run(name, switches, seed=seed, **options)
        if word != "not set up":
            break
    return word, text


def test_every_directed_test_has_a_bug():
    assert {name for name, *_ in BUGS} == TESTS.keys()


@pytest.mark.parametrize("design", DESIGNS)
@pytest.mark.parametrize("name", TESTS)
def test_a_correct_raft_keeps_the_rule(name, design):
    expected = "not applicable" if name in NOT_APPLICABLE[design].split() else "kept"
    if design == "paper" and name in NEED_OWN_HEARTBEATS:
        expected = "not set up"

    word, text = decide(name, DESIGNS[design])

    assert word == expected, text


@pytest.mark.parametrize(("name", "designs", "switches", "words"), BUGS, ids=[f"{bug[0]}-{bug[2]}" for bug in BUGS])
def test_a_bug_breaks_the_rule(name, designs, switches, words):
    for design in DESIGNS if designs == "both" else [designs]:
        word, text = decide(name, [*DESIGNS[design], *switches.split("+")])

        assert (word, words in text) == ("broken", True), f"{design}: {text}"


@pytest.mark.parametrize(
    ("name", "switches", "expected"),
    [
        ("old_entry_not_committed_by_counting", "short_appends", "kept"),
        ("old_entry_not_committed_by_counting", "no_entry_at_election", "kept"),
        ("leader_finds_matching_entry", "no_entry_at_election", "kept"),  # the follower refuses only heartbeats
        ("lost_append_is_repeated", "like_etcd+probes_log_end", "kept"),
        ("leader_finds_matching_entry", "leader_begins_at_one", "not applicable"),
        ("term_of_append_is_durable", "leader_begins_at_one", "kept"),
        ("no_vote_for_longer_older_log", "no_entry_at_election", "kept"),
        ("log_outlasts_snapshot", "like_etcd+defers_compaction", "kept"),
    ],
)
def test_a_legal_choice_is_not_accused(name, switches, expected):
    word, text = decide(name, switches.split("+"))

    assert word == expected, text


def test_refused_pre_votes_keep_the_timer_too():
    word, text = decide("pre_vote_keeps_timer", DESIGNS["etcd"], answer="refused")

    assert (word, "refused pre-votes" in text) == ("kept", True), text


@pytest.mark.parametrize("design", DESIGNS)
@pytest.mark.parametrize("name", TESTS)
def test_a_correct_raft_on_a_busy_machine_is_not_accused(name, design):
    word, text = run(name, DESIGNS[design], stalls_per_s=0.5)

    assert word in ("kept", "not set up", "not applicable"), text


NEED_ORPHANS = """
    follower_commits_only_matching truncation_is_durable previous_term_checked conflict_truncated
    leader_finds_matching_entry worse_log_in_later_term_keeps_timer no_vote_for_shorter_log no_vote_for_longer_older_log
"""


@pytest.mark.parametrize("name", NEED_ORPHANS.split())
def test_a_node_that_dropped_its_uncommitted_entries_was_not_tested(name):
    word, text = run(name, ["drops_own_entries_late"])

    assert (word, "did not keep its uncommitted entry" in text) == ("not set up", True), text


EXCLUDED_BY = {
    "in_order": """
        vote_in_known_term_is_durable old_heartbeat_confirms_no_read old_leader_relays_read late_append_cuts_nothing
        late_heartbeat_cuts_nothing old_snapshot_ignored snapshot_keeps_later_entries old_candidate_refused
        old_vote_not_counted vote_outlasts_leader own_vote_outlasts_candidacy
    """,
    "one_write_at_a_time": """
        ack_covers_only_its_entries old_ack_not_counted self_overwritten_write_not_acknowledged previous_term_checked
        late_append_cuts_nothing snapshot_keeps_later_entries no_vote_for_longer_older_log
    """,
}


@pytest.mark.parametrize("switch", EXCLUDED_BY)
def test_a_test_does_not_apply_if_the_system_excludes_its_situation(switch):
    words = {name: run(name, [*DESIGNS["etcd"], switch])[0] for name in EXCLUDED_BY[switch].split()}

    assert set(words.values()) == {"not applicable"}, words
