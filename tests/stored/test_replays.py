"""A replay draws its faults and calls from the stored seed, so a seed must keep its meaning."""

import json
from pathlib import Path

import pytest

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import fault_kind, random_faults
from raftmon.driver.run.faults.schedule import PlannedFault, plan_faults
from raftmon.driver.run.plan import calls_digest
from raftmon.driver.run.replay import replayed
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.driver.workloads.registry import workload

CALLS = json.loads((Path(__file__).with_name("formats") / "calls.json").read_text())
"""By workload: the parameters in a ``plan.json`` of 1.4.0, and the digest of the calls that seed 1 gave."""


@pytest.mark.parametrize("name", CALLS)
def test_a_replay_makes_the_calls_of_the_recorded_run(name, tmp_path):
    run = RunFolder.create(tmp_path, name)
    run.save(CONFIG, {"config": RunConfig(workload=name).to_json()})
    run.save("plan.json", {"workload": CALLS[name]["parameters"]})

    parameters = replayed(run, trusted=False).workload_parameters()

    assert calls_digest(workload(name, parameters), "1", 5) == CALLS[name]["sha256"]


def test_a_seed_gives_a_long_run_the_same_random_faults():
    faults = plan_faults("random", fault_kind, 600, seed="1", random_from=random_faults())
    assert (len(faults), faults[-1]) == (62, PlannedFault("pause-one", 535.129, 540.02))
