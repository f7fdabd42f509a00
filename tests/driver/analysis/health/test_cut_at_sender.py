"""In this run, the senders dropped all packets to and from the leader n1 for 10 s, so no packet shows the stall."""

import shutil
from pathlib import Path

import pytest

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.health.diagnose import diagnose_if_readable
from raftmon.driver.analysis.health.observations import connections
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder

STEP_DOWN_NS = 2_266_000_000  # by n1's log


@pytest.fixture
def folder(tmp_path):
    shutil.unpack_archive(Path(__file__).with_name("runs") / "cut-at-sender.tar.xz", tmp_path)
    return RunFolder(tmp_path)


def test_messages_of_a_stream_that_resumes_late_do_not_prolong_a_leadership(folder):
    (step_down,) = (change for change in recall_raft(Recording(folder)).roles if change.node == "n1" and change.ends)
    assert step_down.earliest_ns <= Recording(folder).began_ns + STEP_DOWN_NS <= step_down.latest_ns


def test_resets_of_the_abandoned_connections_are_no_symptom(folder, monkeypatch):
    select = connections._select_aborts
    resets = []
    monkeypatch.setattr(connections, "_select_aborts", lambda *given: resets.append(select(*given)) or resets[-1])
    diagnose_if_readable(Recording(folder))
    assert set(map(len, resets)) == {0}
