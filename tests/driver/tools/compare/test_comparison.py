"""Published experiments are attempts on the pool, and their CSV file is continued."""

from dataclasses import asdict, replace
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.compare.campaign import CampaignConfig, run_campaign
from raftmon.driver.tools.compare.published import Contender, contender, experiment
from raftmon.driver.tools.compare.tables import read_csv, write_csv
from raftmon.driver.tools.trials.worker import say_nothing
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


def test_resume_finds_its_campaign_whatever_ran_in_between(tmp_path, seeds):
    first = make_config(tmp_path, repeat=2)
    results = run_campaign(first, say_nothing)
    for other in ({"experiments": [experiment("deaf-leader")]}, {"cut_s": 20.0, "resume": True}, {"repeat": 0}):
        run_campaign(replace(first, **other), say_nothing)
    assert len(seeds) == 6

    assert run_campaign(replace(first, resume=True), say_nothing) == results
    assert len(seeds) == 6


def test_the_rows_of_a_removed_csv_file_can_be_resumed(tmp_path, seeds):
    config = make_config(tmp_path, csv=tmp_path / "runs.csv")
    run_campaign(config, say_nothing)
    content = config.csv.read_text()
    config.csv.unlink()

    run_campaign(replace(config, resume=True), say_nothing)
    assert (seeds, config.csv.read_text()) == (["1"], content)


def test_the_shared_ledger_of_release_2_is_resumed_only_by_its_own_experiments(tmp_path, seeds):
    config = make_config(tmp_path, resume=True)
    results = run_campaign(config, say_nothing)
    (ledger,) = tmp_path.glob("ledgers/*.sqlite")
    ledger.rename(ledger.with_name("compare-scenarios.sqlite"))

    assert (run_campaign(config, say_nothing), seeds) == (results, ["1"])
    (other,) = run_campaign(replace(config, experiments=[experiment("deaf-leader")]), say_nothing)
    assert other.scenario == "deaf-leader"


@pytest.mark.parametrize(("verdict", "status"), [("valid", 0), ("invalid", 1), ("unknown", 2)])
def test_the_table_and_the_status_show_a_bad_verdict(tmp_path, capsys, verdict, status):
    csv = tmp_path / "runs.csv"
    csv.write_text(write_csv([replace(MEASURED, verdict="valid"), replace(MEASURED, round=9, verdict=verdict)]))
    asked = ["compare", "--scenarios=all", "--systems=etcd@3.5.30", "--repeat=0", f"--csv={csv}", f"--store={tmp_path}"]
    assert main(asked) == status
    assert (f"{MEASURED.system}, 1 {verdict}" in capsys.readouterr().out) is (verdict != "valid")


@pytest.mark.parametrize(("stored_ms", "is_lower_bound"), [(None, True), (0.0, False)])
def test_a_stored_outage_of_0_is_short_and_not_missing(stored_ms, is_lower_bound):
    measured = replace(MEASURED.measured, longest_outage_ms=stored_ms, outage_at_least=False)
    assert measured.is_lower_bound is is_lower_bound
