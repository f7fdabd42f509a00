"""Experiments are run by the runner and the worker of scenarios."""

from pathlib import Path

import pytest

from raftmon.driver.scenarios.experiments.campaign import CampaignConfig, run_experiments
from raftmon.driver.scenarios.experiments.published import Contender, contender, experiment
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from tests.support.results import read_results


@pytest.mark.servers
def test_an_experiment_is_measured_and_its_run_is_saved(tmp_path):
    wanted = [(experiment("haoc21"), contender("etcd"), 2)]
    config = CampaignConfig([], [], tmp_path, tmp_path / "runs.csv", seed=5, cut_s=1.0, after_s=1.0)

    (row,) = run_experiments(config, wanted)

    assert row.measured is not None, row.why
    assert (row.scenario, row.round, row.verdict) == ("haoc21", 2, "valid")
    folder = RunFolder(Path(row.run))
    assert folder.load(CONFIG)["config"]["seed"] == "7"
    assert folder.load(RESULTS)["experiment"]["answered"] == row.measured.answered
    assert row.measured.longest_outage_ms == max((each["ms"] for each in read_results(folder)["outages"]), default=0)
    assert "at the sender" in (folder.path / "report.html").read_text()


def test_a_missing_server_does_not_end_the_comparison(tmp_path):
    missing = Contender("missing", "etcd", str(tmp_path / "no-etcd"))
    wanted = [(experiment("haoc21"), missing, number) for number in range(2)]

    rows = list(run_experiments(CampaignConfig([], [], tmp_path, tmp_path / "runs.csv"), wanted))

    assert [(row.round, row.verdict, row.measured) for row in rows] == [
        (0, "not set up", None),
        (1, "not set up", None),
    ]
    assert "no-etcd" in rows[0].why
