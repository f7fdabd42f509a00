"""Programs, tests and command lines that were written after the manual of c7af43e have the effect that they had."""

import shutil
import sys
import time
from pathlib import Path

import pytest

from raftmon.driver.run.faults.registry import fault_kind, random_faults
from raftmon.driver.run.faults.schedule import PlannedFault, plan_faults
from raftmon.driver.run.faults.worker import FaultWorkers
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.util.eventlog import open_event_log
from raftmon.testing import eventually
from tests.driver.run.faults.fake_target import FakeTarget

PROGRAMS = Path(__file__).with_name("programs") / "c7af43e"
RAFTMON = Path(sys.executable).with_name("raftmon")


def begin(fault: PlannedFault, target: FakeTarget, folder: Path) -> FaultWorkers:
    workers = FaultWorkers(target, [fault], "1")
    workers.log = open_event_log(folder / "events.jsonl", "test")
    workers.begin(time.monotonic_ns())
    return workers


def test_a_seed_gives_a_long_run_the_same_random_faults():
    faults = plan_faults("random", fault_kind, 600, seed="1", random_from=random_faults())
    assert (len(faults), faults[-1]) == (62, PlannedFault("pause-one", 535.129, 540.02))


def test_a_users_fault_is_asked_at_the_start_of_the_run_whether_it_is_available(tmp_path):
    target = FakeTarget()
    target.kill("n1")
    workers = begin(PlannedFault(str(PROGRAMS / "needs_three.py"), 3000.0, 3600.0), target, tmp_path)
    try:
        assert eventually(lambda: workers.records[0].unavailable, "its answer") == "it needs three nodes"
    finally:
        workers.end()


def test_a_fault_that_was_never_due_has_its_row_with_the_reason(tmp_path):
    workers = begin(PlannedFault("halves", 3000.0, 3600.0), FakeTarget(), tmp_path)
    workers.end()
    assert workers.records[0].to_json()["unavailable"] == "the run ended before its start time"


@pytest.mark.slow
def test_a_checker_can_end_its_own_processes(old_python):
    history = PROGRAMS.with_name("786a936") / "good.jsonl"
    assert "verdict: valid" in old_python(RAFTMON, "check", history, "--checker", PROGRAMS / "helped_checker.py")


@pytest.mark.servers
@pytest.mark.extended
def test_an_unclean_stop_is_shown_and_fails_no_test(old_python, tmp_path):
    shutil.copy(PROGRAMS / "unclean_stop.py", tmp_path / "test_stop.py")
    server = shutil.copy(PROGRAMS / "unclean_etcd.sh", tmp_path)
    (tmp_path / "etcd").symlink_to(resolve("etcd").path)

    output = old_python("-m", "pytest", f"--server={server}", "-Werror::raftmon.testing.RaftmonWarning", cwd=tmp_path)

    assert "n2 ended with exit code 1 after SIGTERM" in output
