"""A part of the four main scripts passes on etcd. ``make test-all`` runs the whole of ``raftmon test all``."""

import re

import pytest

from tests.support.command_line import raftmon
from tests.support.retries import record_retries_in

pytestmark = [pytest.mark.servers, pytest.mark.sandbox]


@pytest.mark.parametrize(
    ("script", "selection", "count"),
    [
        ("sanity", "", 5),
        ("multi-client", "one-key", 1),
        ("restart", "pause-minority or restart-all-twice", 2),
        ("partition", "isolate-leader", 1),
    ],
    ids=["sanity", "multi-client", "restart", "partition"],
)
def test_the_script_passes_on_etcd(tmp_path, script, selection, count):
    selecting = ["-k", selection] if selection else []
    done = raftmon("test", script, *selecting, "--jobs", 1, "-v", cwd=tmp_path, timeout=800)

    record_retries_in(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(rf"\b{count} passed", done.stdout), done.stdout
