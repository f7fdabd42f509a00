"""What the row of a failed run says."""

from subprocess import CompletedProcess
from types import SimpleNamespace

from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.run_trial import RunTrial, select_last_lines


def test_the_output_of_a_failed_run_is_cut_between_lines():
    lines = [f"line {number}: see docs/troubleshooting.md" for number in range(100)]
    kept = select_last_lines("\n".join(lines) + "\n").split("\n")
    assert 10 < len(kept) < 100
    assert kept == lines[-len(kept) :]


def test_a_long_last_line_keeps_its_beginning():
    kept = select_last_lines("earlier\nraftmon run: " + "x" * 5000)
    assert kept.startswith("raftmon run: ")
    assert len(kept) == 1000


def test_the_output_of_a_failed_run_lacks_the_values_of_the_rules_options(tmp_path):
    ended = CompletedProcess([], 64, b"", b"configure() failed: cannot reach https://n1/Zq81")
    trial = RunTrial(cell=Cell(system="etcd", options=("--rule-option", "hook=https://n1/Zq81")), time_limit_s=1)
    row = trial.execute(tmp_path, SimpleNamespace(run_command=lambda *_: ended))
    assert row.sentence == "configure() failed: cannot reach (left out)"
