"""A run that outgrows its disk or its memory: an estimate warns, and only the measured space ends the work."""

from unittest.mock import Mock

import pytest

from raftmon.driver.run.cluster import disk_space
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.run_folder import RunFolder
from tests.stored.samples import unpacked
from tests.support.recordings import judge_anew
from tests.support.results import make_results, read_results


@pytest.mark.parametrize(
    ("free_mb", "memory_mb", "needs"), [(5000, 5000, []), (40, 5000, ["of disk space"]), (5000, 1, ["of memory"])]
)
def test_the_growth_is_warned_of_once_and_ends_nothing(simulated_run, monkeypatch, free_mb, memory_mb, needs):
    def record_20_mb():
        with simulated_run.folder.history.open("wb") as history:
            history.truncate(20_000_000)

    monkeypatch.setattr(disk_space, "free_memory", lambda: memory_mb * 1_000_000)
    simulated_run.free_mb = free_mb
    simulated_run.at["first progress"] = record_20_mb

    facts = simulated_run.execute(duration_s=120)

    assert len(simulated_run.messages) == len(needs)
    assert all(need in warning for need, warning in zip(needs, simulated_run.messages, strict=True))
    assert simulated_run.progress[-1][0] > 119
    assert not facts.out_of_space


def test_a_nearly_full_disk_ends_the_work_and_the_usual_phases_follow(simulated_run):
    simulated_run.at["first progress"] = lambda: setattr(simulated_run, "free_mb", 5)

    facts = simulated_run.execute(duration_s=120)

    assert facts.out_of_space
    assert simulated_run.messages == ["finishing early, because only 5.0 MB are free on the disk"]
    assert len(simulated_run.progress) == 1
    assert {"final reads", "judging"} < set(simulated_run.steps)


@pytest.mark.parametrize(("free_mb", "is_wanted"), [(5000, False), (40, True)])
def test_postponed_messages_are_decoded_before_the_disk_is_nearly_full(tmp_path, monkeypatch, free_mb, is_wanted):
    folder = RunFolder(tmp_path)
    growth = disk_space.RunGrowth(folder, 60)
    folder.packets.write_bytes(bytes(15_000_000))
    monkeypatch.setattr(RunFolder, "free_bytes", free_mb * 1_000_000)
    monkeypatch.setattr(disk_space, "want", want := Mock())

    assert not growth.is_disk_nearly_full()
    assert want.called == is_wanted


NEVER_DUE = FaultRecord(
    "halves", planned_s=(60, 70), is_named=True, unavailable="the run ended before it", never_due=True
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ending", "verdict", "words"),
    [
        ({"out_of_space": True}, "unknown", "its disk was nearly full"),
        ({"faults": [NEVER_DUE] * 3000}, "valid", "the run ended before"),
    ],
)
def test_the_results_say_what_an_early_end_left_out(tmp_path, ending, verdict, words):
    (path,) = (unpacked("fff93d7", tmp_path) / "etcd-kill").iterdir()
    folder = RunFolder(path)

    results = judge_anew(folder, RunFacts(**make_results(read_results(folder) | ending).list_facts()))

    assert results.valid == verdict
    assert sum(words in sentence for sentence in [*results.reasons, *results.sentences, *results.warnings]) == 1
