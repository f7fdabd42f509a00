"""A part of each shipped script passes on etcd. ``make test-all`` runs the whole of ``raftmon test all``."""

import re

import pytest

from tests.command_line import raftmon
from tests.retries import record_retries_in

pytestmark = [pytest.mark.servers, pytest.mark.sandbox]


@pytest.mark.parametrize(
    ("script", "selection", "count"),
    [
        ("sanity", "", 5),
        ("multi-client", "one-key", 1),
        ("restart", "kill-leader or pause-minority or restart-all-twice", 3),
        ("partition", "isolate-leader or halves", 2),
        ("features", "leases-and-snapshot", 1),
        ("requests", "extreme-arguments", 1),
        ("operations", "watch-progress or lock-queue", 2),
        ("regressions", "etcd-18089", 1),
        ("raft", "commit_needs_majority or no_vote_for_shorter_log", 2),
    ],
    ids=["sanity", "multi-client", "restart", "partition", "features", "requests", "operations", "regressions", "raft"],
)
def test_the_script_passes_on_etcd(tmp_path, script, selection, count):
    selecting = ["-k", selection] if selection else []
    done = raftmon("test", script, *selecting, "--jobs", 1, "-v", cwd=tmp_path, timeout=800)

    record_retries_in(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(rf"\b{count} passed", done.stdout), done.stdout
