"""Less information never makes a violation: no incomplete capture of a valid run shows one.

``data/`` has a valid run of each codec (``record.py``). In ``data/operations/``, an operator did what the file's name
says to unmodified servers. ``data/bugs/`` has directed tests of etcd with one seeded bug (``tests/mutants``).

``make properties ARGS=tests/monitor/raft/cuts`` tries other cuts, for as long as it is asked to.
"""

import os
from random import Random

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from raftmon.driver.cli import main
from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.recorder.recorder import default_sink
from tests.monitor.raft.cuts.cuts import DATA, TRACELESS, capture_on, cut, draw, find_violations, load

pytestmark = pytest.mark.extended

VALID = sorted(
    str(path.relative_to(DATA)).removesuffix(".pcapng.zst")
    for path in (*DATA.glob("*.pcapng.zst"), *DATA.glob("operations/*.pcapng.zst"))
)
CUTS = 125 if "RAFTMON_RANDOM" in os.environ else 3
"""Of each recording."""


@pytest.mark.parametrize("recording", VALID)
def test_a_whole_capture_of_a_valid_run_is_complete_and_has_no_violation(recording):
    violations, summary = find_violations(load(recording), recording, is_named=True)

    assert violations == []
    assert summary["conformance"]["complete"]
    assert summary["invariants"]["log_matching"]["checked"] > 0


@pytest.mark.parametrize("recording", VALID)
@pytest.mark.timeout(120 + 10 * CUTS)
@settings(max_examples=CUTS, phases=[Phase.explicit, Phase.generate], database=None)  # a smaller seed is no simpler
@given(seed=st.integers(0, 2**32), is_named=st.booleans())
@example(seed=2, is_named=False)  # begins late, and has two pre-candidates of hashicorp/raft in one term
@example(seed=5, is_named=False)  # on a host that is cut off from a later leader
@example(seed=12, is_named=False)  # lacks the last request of a connection of hashicorp/raft
@example(seed=46, is_named=False)  # lacks the entry that scales a stream of NATS down
@example(seed=105, is_named=True)  # joins a connection on which a deposed leader's old appends are still waiting
def test_no_cut_of_a_valid_run_has_a_violation(recording, seed, is_named):
    description, packets = draw(load(recording), seed)

    violations, _ = find_violations(packets, recording, is_named=is_named)

    assert violations == [], f"{recording} {description}"


@pytest.mark.parametrize("omission", TRACELESS)
@pytest.mark.parametrize("recording", VALID)
@pytest.mark.timeout(120 + 10 * CUTS)
@settings(max_examples=CUTS, phases=[Phase.generate], database=None)
@given(seed=st.integers(0, 2**32))
def test_no_omission_that_leaves_no_trace_makes_a_violation(recording, omission, seed):
    description, packets = cut(load(recording), omission, Random(seed))

    violations, _ = find_violations(packets, recording, is_named=True)

    assert violations == [], f"{recording} {description}"


@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        ("votes_twice", "one_vote"),
        ("vote_ignores_log", "vote_log"),
        ("wins_without_majority", "leader_majority"),
        ("commits_without_majority", "commit_majority"),
    ],
)
def test_raftmon_s_own_recording_of_a_seeded_bug_shows_it(bug, rule):
    violations, _ = find_violations(load(f"bugs/{bug}"), is_own=True)

    assert rule in [violation.partition(":")[0] for violation in violations]


def test_a_foreign_capture_shows_a_bug_that_its_messages_prove():
    violations, _ = find_violations(load("bugs/votes_twice"))

    assert "one_vote" in [violation.partition(":")[0] for violation in violations]


def test_a_foreign_capture_leaves_a_bug_unknown_that_only_missing_messages_suggest(tmp_path, capsys):
    capture = DATA / "bugs" / "commits_without_majority.pcapng.zst"

    assert main(["decode", str(capture), "-o", str(tmp_path / "messages.sqlite")]) == 2

    output = capsys.readouterr().out
    assert "per-node properties: none broken" in output
    assert "where a connection that was not captured would explain that n2, leader of term 2, committed" in output


def test_two_followers_of_five_do_not_show_a_leader_that_acts_alone():
    violations, summary = find_violations(capture_on(["10.77.4.2", "10.77.5.2"], load("etcd")), is_named=True)

    assert (violations, summary["conformance"]["unproven"]) == ([], ["commit_majority"])


@pytest.mark.parametrize(("mode", "is_accused"), [("attach", False), ("transparent", True)])
def test_only_the_monitor_of_a_run_knows_that_no_link_passes_it_by(tmp_path, mode, is_accused):
    config = MonitorConfig(1, (), str(tmp_path), "", 0, 0, mode=mode, decode="etcd")
    record = default_sink(config).record
    for number, packet in enumerate(capture_on(["10.77.4.2", "10.77.5.2"], load("etcd")), start=1):
        record.packet(number, packet.time_ns, packet.data, None, None)

    summary = record.finish()

    assert bool(summary["violations"]) == is_accused
    assert ("commit_majority" in summary["conformance"]["unproven"]) != is_accused
