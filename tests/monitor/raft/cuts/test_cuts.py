"""Less information never makes a violation: no incomplete capture of a valid run shows one.

``data/`` has a valid run of each codec (``record.py``). In ``data/operations/``, an operator did what the file's name
says to unmodified servers. ``data/bugs/`` has directed tests of etcd with one seeded bug (``tests/mutants``).

``make properties ARGS=tests/monitor/raft/cuts`` tries other cuts, for as long as it is asked to.
"""

import os

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from raftmon.monitor.raft.conformance.rules import WHOLE_RECORD
from tests.monitor.raft.cuts.cuts import DATA, draw, find_violations, lacks_a_connection, load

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

    violations, summary = find_violations(packets, recording, is_named=is_named)

    if violations and summary["conformance"]["complete"] and lacks_a_connection(load(recording), packets):
        # It left no trace, and messages that were not sent look the same. All other rules must still hold.
        violations = [violation for violation in violations if violation.partition(":")[0] not in WHOLE_RECORD]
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
def test_a_whole_capture_of_a_seeded_bug_shows_it(bug, rule):
    violations, _ = find_violations(load(f"bugs/{bug}"))

    assert rule in [violation.partition(":")[0] for violation in violations]
