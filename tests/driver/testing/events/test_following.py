"""A pair fails on a broken server, and so does the test that it prints. An event without an effect is no pass."""

import os
import re
import subprocess
import sys
import textwrap

import pytest

from raftmon.adapters.etcd.features import background
from raftmon.driver.testing.events import catalog
from raftmon.driver.testing.outcomes import HasKnownBug
from raftmon.testing import InputError, NotSetUp, RuleBroken, eventually, follow_node, needs_events
from tests.mutants.edits import Edit, apply_edits
from tests.mutants.toy import build_toy
from tests.support.command_line import command_line

pytestmark = pytest.mark.servers

_EARLY_COMMIT = Edit("commit=self.commit,", 'commit=len(self.journal.log) if bug("announces_early") else self.commit,')
"""Each new entry is announced as committed. The seeded bugs of the toy need a race, which a pair may not meet."""


@pytest.mark.sandbox
def test_a_failed_pair_prints_a_test_that_fails_on_the_bug_and_passes_without_it(tmp_path):
    _, system, _, codec = build_toy(tmp_path / "toy")
    server = tmp_path / "toy" / "toy_raft.py"
    server.write_text(apply_edits(server.read_text(), [_EARLY_COMMIT], server.name))

    def run(command, bugs):
        environment = os.environ | {"SEEDED_BUGS": bugs}
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    name, bug = "leader-crash-during-cut", "announces_early"
    done = run(command_line("test", "pairs", "--only", name, "--system", system, "--codec", codec), bug)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "commit_majority" in done.stdout
    assert f"repeat: raftmon test pairs --only {name} " in done.stdout

    (source,) = re.findall(r"to keep it as a test of your own:\n((?: {8}.*\n)+)", done.stdout)
    (tmp_path / "test_kept.py").write_text(textwrap.dedent(source))
    options = [f"--raftmon-system={system}", f"--raftmon-codec={codec}", "--raftmon-attempts=3"]
    command = [sys.executable, "-m", "pytest", "test_kept.py", *options]
    assert "commit_majority" in run(command, bug).stdout
    control = run(command, "")
    assert "1 passed" in control.stdout, control.stdout


@pytest.mark.net
@pytest.mark.cluster(judge=False)
@needs_events("lost-appends")
def test_an_event_without_an_effect_is_not_set_up(cluster, monkeypatch):
    monkeypatch.setattr(catalog.EVENTS["lost-appends"], "kind", "MsgTimeoutNow")  # which no node sends
    monkeypatch.setattr(catalog, "_EFFECT_S", 0.1)

    def play():
        with follow_node(cluster, "follower") as node:
            with pytest.raises(InputError, match=r"mark the test needs_events\('stalled-sync'\)"):
                node.undergo("stalled-sync")
            node.undergo("lost-appends")

    with pytest.raises(NotSetUp, match=r"during lost-appends of n\d: .* had no effect"):
        play()


@pytest.mark.net
@pytest.mark.cluster(attempts=4)
@needs_events("snapshot", "power-cut")
def test_a_snapshot_that_a_power_cut_takes_back_is_the_known_bug_of_etcd(cluster, monkeypatch):
    # The default disk forgets the rename only if the cut comes before the journal's next commit.
    monkeypatch.setattr(catalog, "draw_power_cut", lambda _cluster, node: f"power-cut(node={node},disk=renames)")
    # Further entries would let the node take a snapshot of its own before the cut. It then crashes, and loses nothing.
    monkeypatch.setattr(background, "_PAUSE_S", 3600)

    def play():
        with follow_node(cluster, "follower") as node:
            node.undergo("snapshot")
            node.undergo("power-cut")
        raise NotSetUp("the node got a second snapshot, or the disk wrote the rename back before the cut")

    with pytest.raises(HasKnownBug, match=r"(?s)issues/22498 .* acknowledged writes are lost"):
        play()


@pytest.mark.net
@pytest.mark.cluster(judge=False, attempts=4)
@needs_events("power-cut")
def test_a_write_that_is_lost_otherwise_fails(cluster):
    def play():
        with follow_node(cluster, "follower") as node:
            node.undergo("power-cut")
            eventually(lambda: cluster.client(cluster.leader()).write("once-1", -1) is None, "a write")
        raise NotSetUp("the first write of once-1 was not acknowledged, so it may be lost")

    with pytest.raises(RuleBroken, match=r"1 of \d+ acknowledged writes are lost; the first is once-1"):
        play()
