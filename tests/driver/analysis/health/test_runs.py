"""``runs/`` has runs of etcd with a mild rule beside a real trouble, and default runs of other systems.

The firewall in n3 and its stalls, of 400 in every 450 ms, were made from outside, so the runs have no record of them.
"""

import shutil
from pathlib import Path

import pytest

from raftmon.driver.analysis.health.diagnose import diagnose_if_readable
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.storage.recording import Recording
from tests.tools.soak_verdicts.recorded import unpack


@pytest.fixture
def diagnose_run(tmp_path):
    def run(name):
        shutil.unpack_archive(Path(__file__).with_name("runs") / f"{name}.tar.xz", tmp_path)
        return diagnose_if_readable(Recording.open(tmp_path))

    return run


@pytest.mark.parametrize(
    ("name", "member", "cause", "fault"),
    [
        ("firewall-cut", "n3", "one-way-loss", ""),
        ("firewall-loss", "n3", "one-way-loss", ""),
        ("stalls-beside-delay", "n3", "slow-process", ""),
        ("stalls-beside-drops", "n3", "slow-process", ""),
        ("disk-beside-delay", "n1", "slow-leader-disk", "slow-disk"),
        ("pause-beside-rules", "n3", "paused", "pause-n3"),
    ],
)
def test_a_mild_rule_neither_hides_a_trouble_nor_takes_the_blame(name, member, cause, fault, diagnose_run):
    first = diagnose_run(name).findings[0]
    assert (first.member, first.cause, (first.injected or "").partition(":")[0]) == (member, cause, fault)
    assert "rule" not in first.reason
    assert "raftmon itself" not in first.reason


@pytest.mark.parametrize(
    ("system", "ending"),
    [
        ("kafka", "n3 leads the unnamed Raft group."),
        ("pysyncobj", "n2 leads."),
        ("redis", "It is over."),
    ],
)
def test_a_default_run_has_its_two_faults_and_only_a_leader_that_the_protocol_shows(system, ending, diagnose_run):
    diagnosis = diagnose_run(system)
    found = {(each.cause, str(each.injected).partition(":")[0]) for each in diagnosis.findings}
    assert found == {("unreachable", "partial-partition"), ("dead", "kill-leader")}
    assert diagnosis.headline.endswith(ending)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "reason"),
    [
        (
            "logged-cut-follower",
            "partial-partition: cut n1<->n3.",
        ),
        ("logged-paused-leader", "pause-leader: paused n1 (leader)."),
    ],
)
def test_the_finding_of_a_fault_has_two_lines(name, reason, tmp_path):
    unpack(name, tmp_path)
    assert diagnose_if_readable(Recording.open(tmp_path)).findings[0].format_lines()[1:] == [
        f"  cause: raftmon injected {reason}"
    ]


@pytest.mark.slow
def test_posted_appends_are_no_snapshot_in_a_run_that_decodes_all_messages(tmp_path, monkeypatch):
    unpack("logged-cut-follower", tmp_path)
    monkeypatch.setattr(PeerTraffic, "is_sending_bulk", lambda *_: True)
    assert diagnose_if_readable(Recording.open(tmp_path)).notes == []


def test_the_pause_of_a_peer_does_not_make_a_killed_member_a_slow_process(diagnose_run):
    """n1 is dead from 1 s to 4 s, and n2 is paused for a second meanwhile."""
    assert [(each.member, each.cause) for each in diagnose_run("killed-and-paused").findings] == [("n1", "dead")]
