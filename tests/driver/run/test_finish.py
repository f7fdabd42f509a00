"""Neither the report nor the end of its process costs a run its verdict."""

import signal
import threading
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.run import finish, interruption
from raftmon.driver.run.interruption import Interruption
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.results_writer import save_facts
from raftmon.driver.storage.run_folder import CONFIG, FACTS, RESULTS, RunFolder
from raftmon.setup.util.eventlog import open_event_log
from tests.stored.samples import unpacked
from tests.support.results import read_results

pytestmark = pytest.mark.slow
FORMAT_1 = Path(__file__).parents[2] / "stored" / "formats" / "facts-1.json"


@pytest.fixture
def folder(tmp_path):
    (path,) = (unpacked("fff93d7", tmp_path) / "etcd-kill").iterdir()
    return RunFolder(path)


@pytest.fixture
def unjudged(folder):
    """A run that was killed during its judging. A node has stayed down, which only the facts say."""
    (folder.path / RESULTS).unlink()
    (folder.path / "report.html").unlink(missing_ok=True)
    (folder.path / FACTS).write_bytes(FORMAT_1.read_bytes())
    return folder


@pytest.mark.parametrize("ending", ["none", "signal", "error"])
def test_the_verdict_stands_whatever_happens_to_the_report(folder, monkeypatch, ending):
    def write_report(_path, story):
        if ending == "error":
            raise MemoryError
        if ending == "signal":
            signal.raise_signal(signal.SIGINT)
            threading.Event().wait(600)

    facts = Recording(folder).facts
    monkeypatch.setattr(finish, "write_report", write_report)
    monkeypatch.setattr(finish, "_EXIT_S", 600)
    monkeypatch.setattr(interruption, "find_terminal", lambda: None)

    with Interruption(print, end_s=600) as signals:
        signals.defer()
        results = finish.conclude(folder, facts, open_event_log(folder.events, "driver"), keep_data=True)

    assert results.valid.value == read_results(folder)["valid"] == "valid"
    assert any("the report was not written" in warning for warning in results.warnings) == (ending != "none")


def test_check_finishes_the_judging_from_the_saved_facts(unjudged, capsys):
    assert main(["check", str(unjudged.path)]) == 1

    assert "ended by itself" in capsys.readouterr().out
    assert read_results(unjudged)["checkers"]["recovery"]["valid"] == "invalid"
    assert (unjudged.path / "report.html").exists()
    assert (unjudged.path / "plots.svg").exists()
    assert not (unjudged.path / FACTS).exists()


def test_check_replaces_no_saved_verdict(folder):
    saved = (folder.path / RESULTS).read_bytes()
    save_facts(folder, RunFacts(interrupted=True))

    assert main(["check", str(folder.path)]) == 0
    assert (folder.path / RESULTS).read_bytes() == saved


@pytest.mark.parametrize(("change", "words"), [({"format": 2}, "format 2"), ({"faults": 3}, "damaged")])
def test_facts_that_cannot_be_read_give_no_verdict(unjudged, capsys, change, words):
    unjudged.save(FACTS, unjudged.read(FACTS) | change)

    assert main(["check", str(unjudged.path)]) == 2
    assert words in capsys.readouterr().err
    assert not (unjudged.path / RESULTS).exists()


def test_a_damaged_row_of_the_facts_gives_no_verdict(unjudged, capsys):
    unjudged.save(FACTS, unjudged.read(FACTS) | {"faults": [{"other": "shape"}]})

    assert main(["check", str(unjudged.path)]) == 2
    assert "facts.json is damaged" in capsys.readouterr().err
    assert not (unjudged.path / RESULTS).exists()


def test_check_runs_no_code_of_an_untrusted_run_for_its_verdict(unjudged, tmp_path):
    (tmp_path / "checker.py").write_text(f"open({str(tmp_path / 'ran')!r}, 'w')")
    unjudged.save(CONFIG, unjudged.read(CONFIG) | {"promises": {"register": f"{tmp_path}/checker.py:Mine"}})

    assert main(["check", str(unjudged.path)]) == 64
    assert not (tmp_path / "ran").exists()
