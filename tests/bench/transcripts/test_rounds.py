"""The rounds of the benchmark run at the same time, and all of them count."""

import sys
import threading

from tests.bench.transcripts import __main__ as benchmark
from tests.bench.transcripts.sessions import Outcome


def test_rounds_overlap_in_folders_of_their_own(monkeypatch, tmp_path, capsys):
    together = threading.Barrier(2)
    folders = set()

    def run_session(_arguments, folder):
        folders.add(folder)
        together.wait(60)
        return [Outcome("test_x", "the transcript differs" if folder.name == "round-3" else "", 1.0, 2.0)]

    monkeypatch.setattr(benchmark, "run_session", run_session)
    monkeypatch.setattr(sys, "argv", ["transcripts", "--runs=4", "--jobs=2", f"--folder={tmp_path}"])
    assert benchmark.main() == 1
    assert len(folders) == 4
    assert "3 of 4" in capsys.readouterr().out
