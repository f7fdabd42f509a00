"""A stored diagnosis equals a computed one, spares the computation, and is used only while it is current."""

import subprocess
import sys
import zipfile
from unittest.mock import Mock

import pytest

from raftmon.driver.analysis.exports.archive import pack
from raftmon.driver.analysis.health import diagnose
from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.analysis.stored_diagnosis import DIAGNOSIS_FILE, load_diagnosis
from raftmon.driver.cli import main
from raftmon.driver.run.finish import conclude
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, RunFolder, is_own_file
from raftmon.setup.util.eventlog import open_event_log
from tests.stored.samples import unpacked

pytestmark = pytest.mark.slow

MARK = "only the stored diagnosis says this"


@pytest.fixture
def finished(tmp_path):
    (path,) = (unpacked("b0011e4", tmp_path / "store") / "etcd-kill").iterdir()
    run = RunFolder(path)
    conclude(run, Recording(run).facts, open_event_log(run.events, "driver"), keep_data=True)
    return run


@pytest.fixture
def marked(finished):
    stored = finished.read(DIAGNOSIS_FILE)
    stored["diagnosis"]["headline"] = MARK
    finished.save(DIAGNOSIS_FILE, stored)
    assert load_diagnosis(Recording(finished)).headline == MARK
    return finished


def ask(run, capsys):
    questions = ["explain", "explain --findings --json", "timeline"]
    return [(main([*question.split(), str(run.path)]), capsys.readouterr().out) for question in questions]


def test_a_run_stores_the_diagnosis_that_would_be_computed(finished, capsys, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(diagnose, "read_clusters", lambda *_: pytest.fail("computed again"))
        stored = ask(finished, capsys)
        diagnosis = load_diagnosis(Recording(finished))
        assert render_report(Recording(finished)) == (finished.path / "report.html").read_text()

    (finished.path / DIAGNOSIS_FILE).unlink()
    assert stored == ask(finished, capsys)
    assert diagnosis.findings
    assert diagnosis == diagnose.diagnose_if_readable(Recording(finished))
    assert not (finished.path / DIAGNOSIS_FILE).exists()


CHANGES = {
    "another version": lambda run: run.save(DIAGNOSIS_FILE, run.read(DIAGNOSIS_FILE) | {"raftmon_version": "0.1"}),
    "damaged": lambda run: run.save(DIAGNOSIS_FILE, run.read(DIAGNOSIS_FILE) | {"diagnosis": {"findings": [1]}}),
    "a shorter history": lambda run: run.history.write_text(run.history.read_text()[:-1]),
}


@pytest.mark.parametrize("change", CHANGES)
def test_an_outdated_diagnosis_is_computed_again(marked, change):
    CHANGES[change](marked)
    assert load_diagnosis(Recording(marked)) == diagnose.diagnose(Recording(marked))


def test_no_file_of_a_concluded_run_is_taken_for_the_users(finished):
    names = [path.name for path in finished.path.iterdir() if path.is_file()]
    assert DIAGNOSIS_FILE in names
    assert [name for name in names if not is_own_file(name)] == []


def test_another_database_is_diagnosed_by_itself(marked):
    assert load_diagnosis(Recording.open(marked.messages)).headline != MARK


def test_a_diagnosis_that_was_skipped_for_its_size_is_made_on_request(finished):
    stored = finished.read(DIAGNOSIS_FILE)
    finished.save(DIAGNOSIS_FILE, stored | {"diagnosis": {"is_skipped": True}})
    assert load_diagnosis(Recording(finished)).is_skipped
    assert load_diagnosis(Recording(finished), any_size=True).findings


@pytest.mark.parametrize("is_private", [False, True])
def test_the_export_of_a_private_run_has_nothing_of_the_stored_diagnosis(marked, tmp_path, is_private):
    if is_private:
        config = marked.read(CONFIG)
        config["config"]["rule_options"] = ["token=hunter2"]
        marked.save(CONFIG, config)
    pack(marked, tmp_path / "run.zip")

    with zipfile.ZipFile(tmp_path / "run.zip") as archive:
        assert any(MARK.encode() in archive.read(name) for name in archive.namelist()) != is_private
    assert (MARK in render_report(Recording(marked))) != is_private


def test_the_page_and_the_terminal_share_one_diagnosis(finished, tmp_path, monkeypatch):
    (finished.path / DIAGNOSIS_FILE).unlink()
    monkeypatch.setattr(diagnose, "read_clusters", Mock(wraps=diagnose.read_clusters))
    main(["explain", str(finished.path), "--html", str(tmp_path / "page.html")])
    assert diagnose.read_clusters.call_count == 1


def test_the_commands_start_without_the_analyses():
    program = "import sys, raftmon.driver.cli.messages, raftmon.driver.cli.explain; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-P", "-c", program], text=True).split()
    assert not {"numpy", "raftmon.monitor.rules.engine", "raftmon.monitor.raft.checks"} & set(modules)
