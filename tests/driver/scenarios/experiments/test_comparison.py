"""Published experiments are attempts on the pool, and their CSV file is continued."""

from dataclasses import asdict, replace
from pathlib import Path

import pytest

from raftmon.driver.scenarios.experiments.campaign import CampaignConfig, run_campaign
from raftmon.driver.scenarios.experiments.published import Contender, contender, experiment
from raftmon.driver.scenarios.experiments.tables import read_csv, write_csv
from raftmon.driver.storage.recording import Recording
from raftmon.driver.trials.worker import say_nothing
from tests.support.fake_trials import attempt_row, fake_attempts

STORED_CSV = Path(__file__).parents[3] / "data" / "compared.csv"
STORED = read_csv(STORED_CSV.read_text(), "compared.csv")
MEASURED = next(result for result in STORED if result.measured)


@pytest.mark.servers
def test_an_experiment_is_measured_and_its_run_is_saved(tmp_path):
    config = CampaignConfig([experiment("haoc21")], [contender("etcd")], tmp_path, seed=7, cut_s=1.0, after_s=1.0)

    (row,) = run_campaign(config, say_nothing)

    assert row.measured is not None, row.why
    assert (row.scenario, row.round, row.verdict) == ("haoc21", 0, "valid")
    recording = Recording.open(Path(row.run))
    assert recording.settings.seed == "7"
    assert recording.results.experiment["answered"] == row.measured.answered
    assert row.measured.longest_outage_ms >= round(max(row.measured.outage_ms, row.measured.outage_after_ms)) - 1 > 0
    assert "at the sender" in Path(row.run, "report.html").read_text()


def test_a_missing_server_does_not_end_the_comparison(tmp_path):
    missing = Contender("missing", "etcd", str(tmp_path / "no-etcd"))

    rows = run_campaign(CampaignConfig([experiment("haoc21")], [missing], tmp_path, repeat=2), say_nothing)

    assert [(row.round, row.verdict, row.measured) for row in rows] == [
        (0, "not set up", None),
        (1, "not set up", None),
    ]
    assert "no-etcd" in rows[0].why


@pytest.fixture
def seeds(monkeypatch):
    """The seeds of the attempts that were made."""
    made = []

    def play(attempt, _store):
        made.append(attempt.request.seed)
        findings = {"measured": asdict(MEASURED.measured), "verdict": "valid", "broken": None, "busy_percent": None}
        return attempt_row("not shown", experiment=findings)

    fake_attempts(monkeypatch, play)
    return made


def make_config(store, **fields):
    return CampaignConfig([experiment(MEASURED.scenario)], [Contender(MEASURED.system, "etcd", None)], store, **fields)


@pytest.mark.parametrize("is_named", [True, False])
def test_the_csv_file_of_an_earlier_release_is_continued(tmp_path, seeds, is_named):
    csv = tmp_path / "compared.csv"
    csv.write_bytes(STORED_CSV.read_bytes())
    config = make_config(tmp_path, repeat=2, csv=csv if is_named else None, resume=not is_named)

    for _ in range(2):
        results = run_campaign(config, say_nothing)
        assert seeds == ["2"]
        assert len(results) == len(STORED) + 1
        assert all(result in results for result in STORED)
    assert len(read_csv(csv.read_text(), "")) == len(STORED) + is_named


def test_only_resume_counts_the_rows_of_the_ledger(tmp_path, seeds):
    for resume, repeat in ((False, 1), (True, 2), (False, 1)):
        assert len(run_campaign(make_config(tmp_path, repeat=repeat, resume=resume), say_nothing)) == repeat
    assert seeds == ["1", "2", "1"]


def test_a_round_that_a_file_has_twice_counts_twice_and_a_failed_one_is_repeated(tmp_path, seeds):
    failed = replace(MEASURED, round=0, verdict="not set up", measured=None)
    csv = tmp_path / "runs.csv"
    csv.write_text(write_csv([failed, replace(MEASURED, round=1), replace(MEASURED, round=1)]))

    results = run_campaign(make_config(tmp_path, repeat=3, csv=csv), say_nothing)

    assert seeds == ["1"]
    assert sorted(result.round for result in results if result.measured) == [0, 1, 2]
