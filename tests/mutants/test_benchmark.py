"""The benchmark counts only what was measured, and its catalog fits the servers and the directed tests."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from raftmon.driver.testing.scripts import raft
from raftmon.setup.errors import RaftmonError
from tests.mutants import __main__ as benchmark
from tests.mutants import etcd_build, toy
from tests.mutants.bugs import BUGS
from tests.mutants.edits import Edit, apply_edits
from tests.mutants.trials import Detection, Trial, classify

EMPTY_PAGE = "above\n<!-- written by make mutants -->\n<!-- end -->\nbelow\n"


def test_every_bug_has_a_switch_and_a_directed_test() -> None:
    scripts = "".join(path.read_text() for path in Path(raft.__file__).parent.glob("test_*.py"))

    assert etcd_build.list_switches(()) == sorted(BUGS)
    assert set(toy.list_switches()) <= BUGS.keys()
    assert {bug.test for bug in BUGS.values()} - set(re.findall(r"def test_(\w+)", scripts)) == set()


def test_the_edits_fit_the_toy_raft(tmp_path: Path) -> None:
    toy.build_toy(tmp_path)

    assert "bug" in compile((tmp_path / "toy_raft.py").read_text(), "toy_raft.py", "exec").co_names


def test_an_edit_changes_the_first_anchor_after_its_landmark() -> None:
    assert apply_edits("x f x x", [Edit("x", "(@)", after="f")], "a.go") == "x f (x) x"


@pytest.mark.parametrize("edit", [Edit("x", ""), Edit("y", ""), Edit("x", "", after="f")])
def test_an_edit_without_a_clear_place_is_refused(edit: Edit) -> None:
    with pytest.raises(RaftmonError, match=r"a\.go has"):
        apply_edits("x x f", [edit], "a.go")


@pytest.mark.parametrize(
    ("status", "is_reached", "output", "failures", "detection"),
    [
        (1, True, "", "n1 voted twice\n#7 n1->n2 MsgVoteResp term 3", Detection.NAMED),
        (1, True, "Raft property one_vote (…) violated", "", Detection.NAMED),
        (1, True, "Raft property read_index (…) violated", "", Detection.CAUGHT),
        (1, True, "", "n1 ended by itself", Detection.CAUGHT),
        (1, False, "Raft property one_vote (…) violated", "", Detection.UNDECIDED),
        (2, True, "", "not set up", Detection.UNDECIDED),
        (0, True, "", "", Detection.PASSED),
        (0, False, "", "", Detection.NOT_REACHED),
    ],
)
def test_a_detection_needs_a_failure_and_a_reached_bug(status, is_reached, output, failures, detection) -> None:
    reached = ["votes_twice"] if is_reached else []

    assert classify(BUGS["votes_twice"], status, reached, output, failures) is detection


class FakeBench:
    """Runs the benchmark with trials that name every bug, except for ``results``. Time is up after ``most`` trials."""

    def __init__(self, folder: Path) -> None:
        self.page = folder / "page.md"
        self.page.write_text(EMPTY_PAGE)
        self.results = {"": Detection.PASSED}
        self.calls: list[tuple[str, str]] = []
        self.most = 1000
        self.coverage_pages: list[Path] = []
        self.coverage_status = 0

    def measure_coverage(self, _options, page, _deadline_s) -> int:
        self.coverage_pages.append(page)
        return self.coverage_status

    def run_trial(self, command, bug, _options, timeout_s) -> Trial:
        if len(self.calls) >= self.most:
            raise subprocess.TimeoutExpired(command, timeout_s)
        name = bug.name if bug else ""
        self.calls.append((command, name))
        return Trial(command, name, self.results.get(name, Detection.NAMED), ["never_syncs"])

    def measure(self) -> int:
        return benchmark.main(["--jobs", "1", "--write", str(self.page)])


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeBench:
    fake = FakeBench(tmp_path)
    monkeypatch.setattr(benchmark, "run_trial", fake.run_trial)
    monkeypatch.setattr(benchmark, "measure_coverage", fake.measure_coverage)
    monkeypatch.setattr(benchmark, "build_etcd", lambda: tmp_path / "etcd")
    return fake


def test_a_measurement_resumes_and_writes_only_a_complete_table(bench: FakeBench, capsys) -> None:
    bench.most = 10
    assert bench.measure() == 2
    assert bench.page.read_text() == EMPTY_PAGE

    bench.most = 1000
    assert bench.measure() == 0
    assert bench.calls == [("raft", ""), *(("raft", name) for name in BUGS), ("run", ""), ("run", "never_syncs")]
    assert "| `one_vote` | named | not reached |" in capsys.readouterr().out
    assert f"| {len(BUGS)} | 0 | 0 | 0 | 0 |" in bench.page.read_text()
    assert bench.coverage_pages == [bench.page]


def test_a_survivor_fails_the_benchmark_and_is_in_the_table(bench: FakeBench, capsys) -> None:
    bench.results["votes_twice"] = Detection.PASSED

    assert bench.measure() == 1
    assert "| `one_vote` | passed | not reached |" in capsys.readouterr().out
    assert f"| {len(BUGS) - 1} | 0 | 1 | 0 | 0 |" in bench.page.read_text()


def test_a_test_that_fails_on_the_etcd_with_counters_fails_the_benchmark(bench: FakeBench) -> None:
    bench.coverage_status = 1

    assert bench.measure() == 1


def test_nothing_is_measured_if_the_control_fails(bench: FakeBench) -> None:
    bench.results[""] = Detection.CAUGHT

    assert bench.measure() == 1
    assert bench.calls == [("raft", "")]
    assert bench.page.read_text() == EMPTY_PAGE
