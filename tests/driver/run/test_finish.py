"""The report of an interrupted run does not cost its verdict."""

import threading
import time

import pytest

from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.run import finish
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.eventlog import open_event_log
from tests.promises.kept import unpacked

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("left_s", "report_s", "is_written"), [(0, 60, False), (600, 0, True)])
def test_a_report_is_given_up_at_the_deadline(tmp_path, monkeypatch, left_s, report_s, is_written):
    (path,) = (unpacked("fff93d7", tmp_path) / "etcd-kill").iterdir()
    folder = RunFolder(path)
    written = []
    monkeypatch.setattr(finish, "write_report", lambda _, story: written.append(threading.Event().wait(report_s)))
    log = open_event_log(folder.events, "driver")

    results = finish.conclude(
        folder, RunFacts(interrupted=True), log, keep_data=True, deadline_s=time.monotonic() + left_s
    )

    assert folder.results()["interrupted"]
    assert bool(written) == is_written
    assert any("the report was not written" in warning for warning in results.warnings) != is_written
