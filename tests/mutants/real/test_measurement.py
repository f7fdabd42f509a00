"""The measurement of real bugs counts only what the bug caused, resumes, and keeps the share of unseen bugs."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from raftmon.driver.testing.outcomes import Ending
from tests.mutants import __main__ as benchmark
from tests.mutants.real import command, report
from tests.mutants.real.catalog import OPEN_SETS, BugSet, RealBug
from tests.mutants.real.measurement import judge
from tests.mutants.real.outcomes import Outcome, OutcomeFolder
from tests.mutants.trials import Detection

OK, FAILED, UNKNOWN = Ending.OK, Ending.FAILED, Ending.UNKNOWN
BUGS = {
    BugSet.DESCRIBED: ["common", "rare", "remote"],
    BugSet.DEVELOPMENT: ["known"],
    BugSet.HELD_BACK: ["withheld"],
    BugSet.BLIND: ["secret"],
}
REACHED = {
    "a::test_one": ["common", "secret"],
    "a::test_two": ["common", "rare"],
    "b::test_three": ["common", "known"],
}


@pytest.mark.parametrize(
    ("control", "ending", "reached", "detection"),
    [
        (OK, FAILED, ["bug"], Detection.CAUGHT),
        (OK, FAILED, ["other"], Detection.UNDECIDED),
        (FAILED, FAILED, ["bug"], Detection.UNDECIDED),
        (UNKNOWN, FAILED, ["bug"], Detection.UNDECIDED),
        (OK, UNKNOWN, ["bug"], Detection.UNDECIDED),
        (OK, Ending.NOT_SET_UP, ["bug"], Detection.UNDECIDED),
        (OK, Ending.ERROR, ["bug"], Detection.UNDECIDED),
        (OK, OK, ["bug"], Detection.PASSED),
        (OK, OK, [], Detection.NOT_REACHED),
    ],
)
def test_a_failure_counts_if_the_control_passed_and_the_bug_was_reached(control, ending, reached, detection) -> None:
    finding = judge("bug", [Outcome("test", control, ["bug"])], [Outcome("test", ending, reached)])

    assert finding.detection is detection


class FakeBench:
    """Runs the benchmark on the tests of REACHED, which pass except for ``outcomes``. Time is up after ``most``."""

    def __init__(self, folder: Path) -> None:
        self.page = folder / "page.md"
        self.unseen_page = folder / "unseen.md"
        for page, names in ((self.page, BugSet), (self.unseen_page, [command.UNSEEN])):
            page.write_text("".join(f"<!-- written by make mutants: {name} -->\n<!-- end -->\n" for name in names))
        self.folder = folder
        self.outcomes: dict[tuple[str, str], Outcome] = {}
        self.calls: list[tuple[str, str]] = []
        self.builds: list[set[BugSet]] = []
        self.source = ("1111", "")
        self.most = 1000

    def fail(self, bug: str, test: str, reached: list[str] | None = None) -> None:
        self.outcomes[bug, test] = Outcome(test, FAILED, REACHED[test] if reached is None else reached)

    def build_etcd(self, sets) -> Path:
        self.builds.append(set(sets))
        return self.folder / "etcd"

    def run_tests(self, _options, _deadline_s, bug: str, folder: OutcomeFolder) -> None:
        if folder.read_plan() is None:
            folder.plan(list(REACHED))
        for test in folder.list_open_tests():
            if len(self.calls) >= self.most:
                raise subprocess.TimeoutExpired(test, 0)
            self.calls.append((bug, test))
            outcome = self.outcomes.get((bug, test), Outcome(test, OK, REACHED[test]))
            folder.add(outcome)
            if bug and outcome.ending is FAILED:
                return

    def measure(self, bug_set: str, *words: str) -> int:
        return benchmark.main(["--real", bug_set, *words, "--write", str(self.page)])

    def read_section(self, name: str) -> str:
        page = self.unseen_page if name == command.UNSEEN else self.page
        return page.read_text().partition(f": {name} -->")[2].partition("<!-- end")[0].strip()

    def tests_of(self, bug: str) -> list[str]:
        return [test for name, test in self.calls if name == bug]


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeBench:
    fake = FakeBench(tmp_path)
    for module in (command, report):
        monkeypatch.setattr(module, "read_bugs", lambda bug_set: [RealBug(name, "", "", ()) for name in BUGS[bug_set]])
    monkeypatch.setattr(command, "run_tests", fake.run_tests)
    monkeypatch.setattr(command, "build_etcd", fake.build_etcd)
    monkeypatch.setattr(command, "identify_source", lambda: fake.source)
    monkeypatch.setattr(command, "FIRST_MEASUREMENT", tmp_path / "first.json")
    monkeypatch.setattr(command, "UNSEEN_PAGE", fake.unseen_page)
    return fake


def test_a_bug_runs_on_the_tests_that_reach_it_until_one_fails(bench: FakeBench, capsys) -> None:
    bench.fail("common", "a::test_two")

    assert bench.measure("described") == 1
    assert [bench.tests_of(bug) for bug in BUGS[BugSet.DESCRIBED]] == [list(REACHED)[:2], ["a::test_two"], []]
    assert "1 of 3 bugs (33%)" in bench.read_section("described")
    assert "| 3 | caught | `two` |" in capsys.readouterr().out
    assert "`common`" not in bench.read_section("described")
    assert "| 1 | passed |" in bench.read_section("described")
    assert "| 1 | 1 | 1 | 0 |" in bench.read_section("described")


@pytest.mark.parametrize(("failing", "runs"), [("b::test_three", 1), ("a::test_two", 3)])
def test_the_expected_test_runs_first_and_replaces_no_other(bench: FakeBench, monkeypatch, failing, runs) -> None:
    monkeypatch.setattr(command, "read_bugs", lambda _set: [RealBug("common", "", "", (), first_test="three")])
    bench.fail("common", failing)

    assert bench.measure("described") == 0
    assert bench.tests_of("common") == ["b::test_three", "a::test_one", "a::test_two"][:runs]


def test_a_failure_without_the_bug_does_not_end_its_trial(bench: FakeBench) -> None:
    bench.fail("common", "a::test_one", reached=[])
    bench.fail("common", "b::test_three")

    assert bench.measure("described", "common") == 0
    assert bench.tests_of("common") == list(REACHED)


def test_a_test_that_fails_in_the_control_is_left_out(bench: FakeBench) -> None:
    bench.fail("", "a::test_two")

    assert bench.measure("described") == 1
    assert bench.tests_of("common") == ["a::test_one", "b::test_three"]
    assert "2 of its 3 tests passed" in bench.read_section("described")


@pytest.mark.parametrize(("ending", "reached"), [(FAILED, ["common"]), (OK, [])])
def test_nothing_is_measured_if_most_of_the_control_fails_or_records_nothing(bench: FakeBench, ending, reached) -> None:
    for test in ("a::test_two", "b::test_three"):
        bench.outcomes["", test] = Outcome(test, ending, reached)

    assert bench.measure("blind") == 1
    assert bench.tests_of("secret") == []
    assert not command.FIRST_MEASUREMENT.exists()


@pytest.mark.parametrize("most", [2, 4])
def test_a_measurement_resumes_and_runs_no_test_twice(bench: FakeBench, most: int) -> None:
    bench.most = most
    assert bench.measure("described") == 2
    assert bench.read_section("described") == ""

    bench.most = 1000
    assert bench.measure("described") == 1
    assert len(bench.calls) == len(set(bench.calls)) == 7


def test_the_sets_share_a_control_until_raftmon_changes(bench: FakeBench) -> None:
    bench.measure("described")
    bench.measure("development")
    assert bench.tests_of("") == list(REACHED)

    bench.source = ("1111", "a changed test")
    bench.measure("development")
    assert bench.tests_of("") == 2 * list(REACHED)
    assert "1111 with changes" in bench.read_section("development")


@pytest.mark.parametrize("words", [("common",), ("-k", "one")])
def test_a_part_of_a_measurement_is_not_published(bench: FakeBench, words) -> None:
    bench.measure("described", *words)

    assert bench.tests_of("common")
    assert bench.read_section("described") == ""


@pytest.mark.parametrize("bug_set", [BugSet.HELD_BACK, BugSet.BLIND])
def test_a_set_that_is_not_open_is_built_and_run_only_if_it_is_named(bench: FakeBench, bug_set: BugSet) -> None:
    bench.measure("described", "--real", "development")
    assert bench.measure("described", *BUGS[bug_set]) == 64
    assert bench.tests_of(*BUGS[bug_set]) == []

    bench.measure(bug_set)
    assert bench.builds == [set(OPEN_SETS), {*OPEN_SETS, bug_set}]


def test_only_the_blind_set_gives_the_share_of_unseen_bugs(bench: FakeBench) -> None:
    bench.measure("held-back")

    assert "0 of 1 bugs" in bench.read_section("held-back")
    assert bench.read_section("unseen") == ""
    assert not command.FIRST_MEASUREMENT.exists()


@pytest.mark.parametrize(("words", "changes"), [(("secret",), ""), (("-k", "one"), ""), ((), "a changed test")])
def test_the_first_measurement_is_whole_and_of_a_commit(bench: FakeBench, words, changes) -> None:
    bench.source = ("1111", changes)

    assert bench.measure("blind", *words) == 64
    assert bench.calls == []


def test_a_later_measurement_does_not_replace_the_share_of_unseen_bugs(bench: FakeBench) -> None:
    assert bench.measure("blind") == 1
    first = command.FIRST_MEASUREMENT.read_text()
    unseen = bench.read_section("unseen")
    assert "`blind`, `raftmon test all` caught 0 of 1" in unseen
    assert "commit 1111" in unseen

    bench.source = ("2222", "")
    bench.fail("secret", "a::test_one")
    assert bench.measure("blind", "--again") == 0
    assert command.FIRST_MEASUREMENT.read_text() == first
    assert bench.read_section("unseen") == unseen
    assert "`blind`, `raftmon test all` caught 1 of 1" in bench.read_section("blind")
    assert "commit 2222" in bench.read_section("blind")


def test_a_set_without_a_section_is_only_printed(bench: FakeBench, capsys) -> None:
    bench.page.write_text("no section")
    bench.measure("described")

    assert "0 of 3 bugs" in capsys.readouterr().out
    assert bench.page.read_text() == "no section"


def test_the_page_has_the_kept_share_of_unseen_bugs_or_none() -> None:
    unseen = "The set has not been measured yet."
    if command.FIRST_MEASUREMENT.exists():
        unseen = report.SetReport.load(command.FIRST_MEASUREMENT).format_tables(only_misses=True)

    assert f": {command.UNSEEN} -->\n{unseen}\n<!-- end -->" in command.UNSEEN_PAGE.read_text()
