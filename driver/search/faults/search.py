"""Explores a system: draws schedules of faults, runs them, and keeps those that reached new states of the cluster.

Every violation on a warm cluster is repeated in separate runs. A confirmed one is an ordinary run, which can be
checked, shrunk and replayed. With Dask, each worker runs batches on its own cluster, and the corpus stays in this
process.
"""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.hooks import CRASH, POWER_CUT, hooks
from raftmon.adapters.registry import system, system_kind
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.faults.schedule import PlannedFault, fault_and_options, schedule_text
from raftmon.driver.run.plan import make_plan
from raftmon.driver.search.corpus import Corpus, Guide
from raftmon.driver.search.faults.generator import POOL, TRIGGERS, FaultDrawer, Schedule
from raftmon.driver.search.incidents import NOT_RECOVERED, Incident, read_broken_rules
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.driver.trials.oracle import Oracle
from raftmon.driver.trials.pools import DaskWorkers, run_once, worker_folder
from raftmon.driver.trials.worker_process import Apart
from raftmon.setup.errors import InputError, RaftmonError

CONFIRM = 5
"""Number of separate runs that repeat a violation."""


Trials = Generator[tuple[Schedule, dict[str, Any]], None, None]
"""Yields each schedule with the result of ``Arena.trial``."""


class WarmCluster:
    """A cluster in its own process and sandbox, which runs one schedule after another (``arena``).

    ``close`` removes its folder in the store. The folder stays, with the messages and the nodes' logs, if the cluster
    cannot start, if a trial failed, or if the cluster has not recovered.
    """

    def __init__(self, config: RunConfig, store: Path, name: str) -> None:
        self._folder = RunFolder.create(store, name)
        self._keeps_folder = False
        self._folder.save("config.json", {"config": config.to_json()})
        self._process = Apart("raftmon.driver.search.faults.worker", self._folder.path / "arena.log")
        try:
            self._process.ask({"config": config.to_json(), "folder": str(self._folder.path)})
        except BaseException:
            self._process.close()
            raise

    def play(self, number: int, faults: Sequence[PlannedFault]) -> dict[str, Any]:
        """Return the result of ``Arena.trial``, with ``history`` (bytes) if it failed.

        ``cluster`` is the cluster's folder, if that is kept.
        """
        try:
            answer = self._process.ask({"number": number, "faults": [fault.to_json() for fault in faults]})
        except RaftmonError as error:
            answer = _aborted_trial(error)
            for incident in read_broken_rules(self._folder.path)[:1]:
                answer["failing"]["invariants"] = f"invalid: {incident['sentence']}"
        else:
            if answer["failing"]:
                answer["history"] = RunFolder(Path(answer["folder"])).history.read_bytes()

        if answer["failing"] or answer["unrecovered"]:
            self._keeps_folder = True
            answer["cluster"] = str(self._folder.path)
        return answer

    def close(self) -> None:
        """End the cluster, and remove its folder unless that is evidence."""
        self._process.close()
        if not self._keeps_folder:
            self._folder.remove()


@dataclass(slots=True)
class FoundViolation:
    """A violation. ``path`` is a run that shows it. It failed again in ``again`` of ``of`` separate runs.

    ``cluster`` is the folder of the warm cluster on which it was first seen, or None if that was on a Dask worker.
    """

    path: str
    schedule: str
    checkers: list[str]
    sentence: str
    again: int
    of: int
    trial: int
    seconds: float
    cluster: str | None = None


@dataclass(slots=True)
class Explored:
    """The result of an exploration. ``states`` counts all states of the corpus, ``new`` only the new ones."""

    trials: int = 0
    clusters: int = 0
    seconds: float = 0.0
    states: int = 0
    new: int = 0
    kept: int = 0
    found: list[FoundViolation] = field(default_factory=list)
    unavailable: int = 0
    incidents: list[Incident] = field(default_factory=list)


@dataclass(slots=True)
class Explorer:
    """Explores a system until the time is over or a violation was found. If ``blind``, all schedules are new."""

    config: RunConfig
    corpus: Corpus[Schedule]
    drawer: FaultDrawer
    store: Path
    start: Callable[[], WarmCluster]
    say: Callable[[str], None]
    warm: bool = True
    blind: bool = False
    go_on: bool = False
    confirm: int = CONFIRM
    once: Callable[..., dict[str, Any]] = run_once
    _guide: Guide[Schedule] = field(init=False)

    def __post_init__(self) -> None:
        self._guide = Guide(self.corpus, self.drawer.random)

    def explore(self, minutes: float, trials: Callable[[Explored, float], Trials] | None = None) -> Explored:
        """Run schedules for ``minutes``. ``trials`` can run them on other machines (``trials_far_away``)."""
        result, began_s = Explored(states=len(self.corpus.states)), time.monotonic()
        with contextlib.closing((trials or self._trials)(result, minutes * 60)) as played:
            for schedule, answer in played:
                if self.take(result, schedule, answer, time.monotonic() - began_s):
                    break
        result.seconds = round(time.monotonic() - began_s, 1)
        result.new = len(self.corpus.states) - result.states
        result.states, result.kept = len(self.corpus.states), len(self.corpus.kept)
        return result

    def _trials(self, result: Explored, seconds: float) -> Trials:
        until_s = time.monotonic() + seconds
        cluster: WarmCluster | None = None
        try:
            while time.monotonic() < until_s:
                if cluster is None:
                    cluster = self.start()
                    result.clusters += 1
                schedule = self.next_schedule()
                answer = _played(cluster, result.trials + 1, schedule.faults)
                if _is_over(answer) or not self.warm:
                    cluster.close()  # before a violation is tried again
                    cluster = None
                yield schedule, answer
        finally:
            if cluster is not None:
                cluster.close()

    def take(self, result: Explored, schedule: Schedule, answer: dict[str, Any], seconds: float) -> bool:
        """Learn from a trial, and confirm a new kind of violation. Return whether the exploration ends with it."""
        result.trials += 1
        failing = tuple(sorted(answer["failing"]))
        new = self._guide.learn(schedule, set(answer["states"]), seconds, "+".join(failing))
        self._tell(result.trials, schedule, answer, new)
        if not failing:
            if answer.get("unrecovered"):
                sentence = f"after {schedule.text}: {answer['odd']}"
                incident = Incident(kind=NOT_RECOVERED, rule="", sentence=sentence, run=answer.get("cluster"))
                result.incidents.append(incident)
            return False
        if list(failing) in [one.checkers for one in result.found]:
            if answer.get("cluster"):
                RunFolder(Path(answer["cluster"])).remove()  # the first one of this kind is kept
            return False
        result.found.append(self._confirmed(schedule, answer, result.trials, seconds))
        return not self.go_on

    def next_schedule(self) -> Schedule:
        """Return the next schedule (see ``Guide``)."""
        return self.drawer.fresh() if self.blind else self._guide.next(self.drawer.fresh, self.drawer.mutated)

    def _tell(self, number: int, schedule: Schedule, answer: dict[str, Any], new: int) -> None:
        states = f"{len(self.corpus.states)} states" + (f", {new} new" if new else "")
        self.say(f"{number:>4}  {states:<22}  {schedule.text}")
        if answer["odd"]:
            self.say(f"      a fresh cluster: {answer['odd'].splitlines()[0][:200]}")

    def _confirmed(self, schedule: Schedule, answer: dict[str, Any], trial: int, seconds: float) -> FoundViolation:
        """Save the violation as a run's folder, and repeat its schedule in runs of their own."""
        sentences = answer["failing"]
        sentence = next(iter(sentences.values()))
        self.say(f"      {sentence}")
        config = replace(self.config, faults=schedule_text(schedule.faults), duration_s=schedule.seconds)
        path = self._kept(config, answer)
        oracle = Oracle(frozenset(sentences), self.store, self.say, self.once)
        again = oracle.repeats(replace(config, name=path.parent.name), self.confirm).shown
        best = oracle.last_failing or path
        if self.confirm:
            self.say(f"      it failed again in {again} of {self.confirm} runs of its own: {best}")
        return FoundViolation(
            str(best),
            schedule.text,
            sorted(sentences),
            sentence,
            again,
            self.confirm,
            trial,
            round(seconds, 1),
            cluster=answer.get("cluster"),
        )

    def _kept(self, config: RunConfig, answer: dict[str, Any]) -> Path:
        """Save the trial as a run's folder, with its history, configuration and verdict. Return the path."""
        kept = RunFolder.create(self.store, f"found-{config.system_name}-{config.workload}")
        kept.save("config.json", {"config": config.to_json(), "nodes": {}})
        kept.history.write_bytes(answer.get("history", b""))
        checkers = {
            name: {"valid": "invalid", "checker": name, "sentence": sentence}
            for name, sentence in answer["failing"].items()
        }
        results = {
            "valid": "invalid",
            "sentences": list(answer["failing"].values()),
            "reasons": [],
            "checkers": checkers,
            "faults": answer["faults"],
            "began_ns": answer.get("began_ns"),
            "config": config.to_json(),
        }
        kept.save(RESULTS, results)
        return kept.path


def possible_pool(config: RunConfig, names: tuple[str, ...] | None = None) -> list[tuple[str, dict[str, str]]]:
    """Return possible faults of ``POOL``, or ``names``. Raises InputError if a name is impossible or none is left."""
    adapter = system(config.system, config.adapter_options())
    kind_of = partial(fault_kind, nodes=tuple(f"n{number}" for number in range(1, config.nodes + 1)))
    wanted = POOL if names is None else [fault_and_options(name, kind_of) for name in names]
    if names is None and system_kind(config.system).server_is_command:
        unclaimed = {CRASH, POWER_CUT}.difference(hooks(adapter).survives)
        wanted = [(name, dict(options)) for name, options in wanted if kind_of(name).hard not in unclaimed]

    found = []
    for name, options in wanted:
        fault = PlannedFault(name, 0.1, 0.2, options)
        try:
            make_plan(replace(config, faults=schedule_text([fault])), adapter)
        except InputError:
            if names is not None:
                raise
            continue
        found.append((name, dict(options)))
    if not found:
        raise InputError(f"--faults: none of them can be done to {config.system} with {config.nodes} nodes")
    return found


def possible_triggers(config: RunConfig, pool: Sequence[tuple[str, dict[str, str]]]) -> list[str]:
    """Return the triggers that faults can wait for. Empty if the monitor does not decode messages live."""
    adapter = system(config.system, config.adapter_options())
    found = []
    for when in TRIGGERS:
        name, options = pool[0]
        with contextlib.suppress(InputError):
            make_plan(replace(config, faults=schedule_text([PlannedFault(name, 0.0, 0.2, options, when)])), adapter)
            found.append(when)
    return found


def _played(cluster: WarmCluster, number: int, faults: Sequence[PlannedFault]) -> dict[str, Any]:
    try:
        return cluster.play(number, faults)
    except RaftmonError as error:
        return _aborted_trial(error)


def _aborted_trial(error: RaftmonError) -> dict[str, Any]:
    """Return the result of a trial that could not be completed, as when no node answers the clients any more."""
    return {"failing": {}, "states": [], "odd": str(error), "unrecovered": True, "faults": []}


def _is_over(answer: Mapping[str, Any]) -> bool:
    """Whether a cluster cannot be used any more after this trial."""
    return bool(answer["odd"] or answer["failing"])


BATCH = 6
"""The number of schedules per task, which share one start of a cluster."""


def played_far_away(
    arena: RunConfig, name: str, first: int, schedules: Sequence[Sequence[PlannedFault]]
) -> list[dict[str, Any]]:
    """Run schedules on a warm cluster of this worker, and return the results of ``Arena.trial``.

    Trials are numbered from ``first``. If the cluster cannot be used any more, the other schedules have no result.
    """
    answers: list[dict[str, Any]] = []
    with worker_folder("explore") as folder, contextlib.closing(WarmCluster(arena, folder, name)) as cluster:
        for number, faults in enumerate(schedules, first):
            answers.append({**_played(cluster, number, faults), "cluster": None})  # the worker's folder is removed
            if _is_over(answers[-1]):
                break
    return answers


def trials_far_away(
    explorer: Explorer, pool: DaskWorkers, arena: RunConfig, result: Explored, seconds: float, *, batch: int = BATCH
) -> Trials:
    """Run schedules on every worker of ``pool``, with ``batch`` schedules per task (1 if clusters are cold)."""
    size, name = batch if explorer.warm else 1, f"warm-{explorer.config.system_name}"

    def batches() -> Iterator[tuple[Sequence[Schedule], tuple[Any, ...]]]:
        for first in itertools.count(1, size):
            schedules = [explorer.next_schedule() for _ in range(size)]
            yield schedules, (arena, name, first, [one.faults for one in schedules])

    for schedules, future in pool.stream(played_far_away, batches(), seconds):
        result.clusters += 1
        if (error := future.exception()) is None:
            yield from zip(schedules, future.result(), strict=False)
        else:
            explorer.say(f"      a worker's batch failed: {type(error).__name__}: {str(error)[:200]}")
