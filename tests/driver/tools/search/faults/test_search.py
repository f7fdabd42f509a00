"""An exploration on clusters whose answers are known: it keeps what is new, changes clusters when one is odd, and
tries every violation again.
"""

import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import MagicMock

import pytest

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.run.config import RunConfig
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.driver.tools.search.commands import explore as command
from raftmon.driver.tools.search.corpus import Corpus
from raftmon.driver.tools.search.engine.records import Slot, Trial
from raftmon.driver.tools.search.faults import executor, worker
from raftmon.driver.tools.search.faults.config import FaultSearchConfig, FaultSearchResult, trial_config
from raftmon.driver.tools.search.faults.executor import FaultCase, FaultTrialResult
from raftmon.driver.tools.search.faults.generator import FaultGenerator, Schedule
from raftmon.driver.tools.search.faults.runner import possible_pool, run_fault_search
from raftmon.driver.tools.search.faults.search import FaultSearch
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import InputError, RaftmonError
from tests.support.fake_trials import fake_runs

POOL = [("halves", {}), ("kill-leader", {}), ("pause-all", {})]


class Cluster:
    """States are the faults' names and how many there are; ``broken`` faults together break it."""

    def __init__(self, broken: frozenset[str] = frozenset(), odd_every: int = 0, gone_at: int = 0) -> None:
        self.broken, self.odd_every, self.gone_at, self.closed = broken, odd_every, gone_at, False

    def execute(self, case: FaultCase | None, _say: object) -> FaultTrialResult:
        assert not self.closed
        if case is None:
            return FaultTrialResult()

        number = case.number
        faults = case.schedule.faults
        if number == self.gone_at:
            raise RaftmonError("it is gone\nand more")
        names = {fault.name for fault in faults}
        failing = {"register": "invalid: stale"} if self.broken and self.broken <= names else {}
        odd = "n1 ended by itself" if self.odd_every and number % self.odd_every == 0 else None
        checkers = {name: Result(Valid.NO, name, sentence).to_row() for name, sentence in failing.items()}
        return FaultTrialResult(failing, frozenset({*names, str(len(faults))}), trouble=odd, checkers=checkers)

    def close(self) -> None:
        self.closed = True


@pytest.fixture
def explorer(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that creates a search whose workers have a ``Cluster`` instead of a sandbox."""

    def create(store: Path, once: Any = None, **cluster: Any) -> tuple[FaultSearch, list[Cluster], list[str]]:
        started: list[Cluster] = []
        said: list[str] = []

        def start(*_: object) -> Cluster:
            started.append(Cluster(**cluster))
            return started[-1]

        monkeypatch.setattr(worker, "SandboxWorker", start)
        fake_runs(monkeypatch, lambda cell, store: once(cell.options, store) if once else RunRow(verdict="error"))
        config = FaultSearchConfig(run=RunConfig(system="memory", seed="s"), store=store)
        search = FaultSearch(
            config,
            Corpus.open(store / "c", Schedule.reader(3.0)),
            FaultGenerator(POOL, 3.0, Random(1)),
            WorkerPool(partial(worker.FaultWorker, config.run), 1, store),
            TrialPool(store),
            said.append,
        )
        return search, started, said

    return create


def explore(search: FaultSearch, trials: int, **options: Any) -> FaultSearchResult:
    """Run a search on a clock by which each trial takes a minute."""
    search.config = replace(search.config, minutes=trials, **options)
    with search.pool:
        return run_fault_search(search, clock=lambda: 60.0 * len(search.corpus.curve))


def test_new_states_are_kept_and_known_ones_are_not_counted_again(explorer, tmp_path: Path) -> None:
    search, started, said = explorer(tmp_path)
    result = explore(search, 12)
    assert result.trials > 5
    assert result.clusters == len(started) == 1
    assert started[0].closed
    assert result.states == result.new <= len(POOL) + 4
    again, *_ = explorer(tmp_path)
    assert len(again.corpus.states) == result.states
    assert [one.schedule for one in again.corpus.kept] == [one.schedule for one in search.corpus.kept]
    assert explore(again, 12).new <= 7 - result.states
    assert any("new" in line for line in said)


def test_a_corpus_of_a_newer_raftmon_is_refused_and_one_without_a_number_goes_on(tmp_path: Path) -> None:
    Corpus.open(tmp_path / "c", Schedule.reader(3.0))
    (tmp_path / "c" / "states.txt").write_text("0099ec21\n")
    (tmp_path / "c" / "format").unlink()
    assert Corpus.open(tmp_path / "c", Schedule.reader(3.0)).states == {"0099ec21"}
    (tmp_path / "c" / "format").write_text("2\n")
    with pytest.raises(InputError, match="c is of format 2, and this raftmon reads formats up to 1"):
        Corpus.open(tmp_path / "c", Schedule.reader(3.0))


def test_an_odd_cluster_or_one_that_is_gone_is_replaced(explorer, tmp_path: Path) -> None:
    search, started, said = explorer(tmp_path, odd_every=3, gone_at=4)
    result = explore(search, 12)
    assert len(started) == result.clusters > 2
    assert all(one.closed for one in started)
    assert any("a fresh cluster: it is gone" in line for line in said)


def test_a_violation_is_kept_tried_again_and_ends_it(explorer, tmp_path: Path) -> None:
    tried: list[tuple[str, ...]] = []

    def once(options: tuple[str, ...], store: Path) -> RunRow:
        tried.append(tuple(options))
        failed = len(tried) % 2 == 0
        folder = RunFolder.create(store, "again")
        violations = {"register": "stale"} if failed else {}
        return RunRow(verdict="invalid" if failed else "valid", violations=violations, path=str(folder.path))

    search, _, _ = explorer(tmp_path, once, broken=frozenset({"halves", "kill-leader"}))
    (found,) = explore(search, 1000).findings
    assert "halves" in found.schedule
    assert "kill-leader" in found.schedule
    assert (found.again, found.of) == (2, 5)
    assert len({options[options.index("--seed") + 1] for options in tried}) == 5
    assert all(found.schedule in options for options in tried)
    assert RunFolder(Path(found.path)).is_run
    assert sum(path.is_dir() for path in (tmp_path / "again").iterdir()) == 1  # the newest that failed


def test_one_that_never_fails_again_is_still_a_run_that_can_be_looked_at(explorer, tmp_path: Path) -> None:
    search, _, _ = explorer(tmp_path, broken=frozenset({"halves"}))
    (found,) = explore(search, 1000).findings
    assert found.again == 0
    results = RunFolder(Path(found.path)).load(RESULTS)
    assert results["valid"] == "invalid"
    assert results["config"]["faults"] == found.schedule


def test_it_goes_on_where_it_is_told_to(explorer, tmp_path: Path) -> None:
    search, _, _ = explorer(tmp_path, broken=frozenset({"halves"}))
    result = explore(search, 12, go_on=True)
    assert len(result.findings) == 1  # of its kind
    assert result.trials > 5


@pytest.mark.slow
def test_what_brings_new_states_is_done_more_often(explorer, tmp_path: Path) -> None:
    search, *_ = explorer(tmp_path)
    seen = {False: 0, True: 0}
    for number in range(300):  # a system where only mutated schedules reach anything new
        case = search.generate(Slot(number, 0, number))
        schedule = case.schedule
        seen[schedule.mutated] += number >= 100
        states = [f"{number}-{each}" for each in range(5)] if schedule.mutated or not number else []
        search.observe(Trial(number, case, FaultTrialResult(states=frozenset(states)), float(number)))
    assert seen[True] > 3 * seen[False] > 0
    search.config = replace(search.config, blind=True)
    assert not any(search.generate(Slot(1, 0, 0)).schedule.mutated for _ in range(30))


def test_the_pool_is_what_the_cluster_can_do() -> None:
    config = RunConfig(server=sys.executable, nodes=2)
    names = {name for name, _ in possible_pool(config)}
    assert "halves" in names
    assert "bridge" not in names  # it needs three nodes
    assert possible_pool(config, ("slow-links(delay=7ms)",)) == [("slow-links", {"delay": "7ms"})]
    with pytest.raises(InputError, match="bridge"):
        possible_pool(config, ("bridge",))
    with pytest.raises(InputError, match="unknown fault"):
        possible_pool(replace(config, nodes=3), ("no-such-fault",))


def test_a_cluster_that_is_lost_in_a_trial_is_reported(explorer, tmp_path: Path) -> None:
    search, _, _ = explorer(tmp_path, gone_at=1)
    (incident,) = explore(search, 12).incidents
    assert incident["kind"] == "not recovered"
    assert "it is gone" in incident["sentence"]


def test_a_cluster_that_need_not_recover_is_only_replaced(explorer, tmp_path: Path) -> None:
    search, _, _ = explorer(tmp_path, odd_every=1)
    assert explore(search, 12).incidents == []


def test_a_violation_is_shrunk_and_written_as_a_scenario_on_request(explorer, tmp_path: Path) -> None:
    def once(options: tuple[str, ...], store: Path) -> RunRow:
        fails = "halves" in options[options.index("--fault") + 1]
        verdict = "invalid" if fails else "valid"
        return RunRow(verdict=verdict, violations={"register": "stale"} if fails else {})

    search, _, _ = explorer(tmp_path, once, broken=frozenset({"halves", "kill-leader"}))
    (violation,) = explore(search, 1000, shrink_minutes=1, output=tmp_path / "bug.py").findings
    assert (violation.verdict, violation.again) == ("new", 5)
    assert load_scenario(str(tmp_path / "bug.py")).scenario.needs == "halves"


def test_a_cluster_that_cannot_start_ends_the_search_and_keeps_its_folder(
    explorer, tmp_path: Path, monkeypatch
) -> None:
    def refuse(*_: object) -> None:
        raise RaftmonError("n1 did not start")

    monkeypatch.setattr(Cluster, "execute", refuse)
    search, _, _ = explorer(tmp_path)
    with pytest.raises(RaftmonError, match="n1 did not start"):
        explore(search, 12)
    assert list(tmp_path.glob("warm-memory/*"))


def test_python_has_the_defaults_of_the_command() -> None:
    arguments = command.parser().parse_args(["--system", "memory", "--seed", "1"])
    assert command._read_config(arguments) == FaultSearchConfig(run=trial_config("memory", seed="1"))


@pytest.fixture
def late_clients(monkeypatch, tmp_path: Path) -> MagicMock:
    """Let an executor whose clients time out run the first trial. Return its cluster, whose nodes serve."""
    for name in ("new_violations", "open_messages", "mark"):
        monkeypatch.setattr(executor, name, MagicMock())

    run = MagicMock(folder=RunFolder(tmp_path), check_voters=lambda: MagicMock(has_passed=True))
    run.create_trial().connect.side_effect = RaftmonError("client host c1 was not connected within 25 s")
    cluster = run.cluster
    cluster.lives.list_exits.return_value = []
    cluster.why_monitor_died.return_value = None
    first_executor = executor.FaultExecutor(run, MagicMock(config=RunConfig(system="memory")))
    execute_others = Cluster.execute

    def execute(self: Cluster, case: FaultCase | None, say: object) -> FaultTrialResult:
        if case is not None and case.number == 1:
            return first_executor.execute(case)
        return execute_others(self, case, say)

    monkeypatch.setattr(Cluster, "execute", execute)
    return cluster


def test_clients_that_time_out_on_a_serving_cluster_are_no_finding(explorer, late_clients, tmp_path: Path) -> None:
    search, _, said = explorer(tmp_path)
    result = explore(search, 3)
    assert (result.incidents, result.exit_status, result.trials) == ([], 0, 3)
    assert "skipped" in said[0]
    assert not list(tmp_path.glob("warm-memory/*"))


def test_a_dead_node_that_keeps_clients_from_connecting_is_reported(explorer, late_clients, tmp_path: Path) -> None:
    late_clients.lives.list_exits.return_value = [MagicMock(describe=lambda: "n2 ended by itself")]
    search, _, _ = explorer(tmp_path)
    (incident,) = explore(search, 3).incidents
    assert "n2 ended by itself" in incident["sentence"]


def test_an_exploration_whose_clients_never_connected_fails(explorer, late_clients, tmp_path: Path) -> None:
    search, _, said = explorer(tmp_path)
    with search.pool, pytest.raises(RaftmonError, match="was not connected"):
        run_fault_search(search, clock=lambda: 3600.0 * len(said))
