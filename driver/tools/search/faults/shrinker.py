"""Shrinks a failing run to a scenario: removes and simplifies parts, and replaces times by messages.

``Oracle`` decides whether a smaller run still fails. The time is limited by a budget in minutes.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault, schedule_text
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import options_of, replayed
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.run_folder import RunFolder, check_store, find_run
from raftmon.driver.tools.search.engine.budget import MAX_SHRINK_MINUTES
from raftmon.driver.tools.search.engine.report import check_scenario_file
from raftmon.driver.tools.search.faults.recorded import recorded_faults, trigger_variants
from raftmon.driver.tools.search.faults.scenario_file import scenario_text, server_spec, steps_of
from raftmon.driver.tools.trials.oracle import Oracle
from raftmon.driver.tools.trials.repeats import Policy, Repeats
from raftmon.driver.tools.trials.rows import find_violations
from raftmon.driver.tools.trials.scenario_runner import play_on
from raftmon.driver.tools.trials.shrinker import Shrinker
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.driver.tools.trials.worker import Say, say_nothing
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.shell_commands import format_command

Change = Callable[[RunConfig], dict[str, Any]]

_MIN_DURATION_S = 1.0
"""The minimum duration of a run, in seconds."""
_TAIL_S = 1.0  # clients work for this long after the last fault
_MAX_GAP_S = 0.5
_TRIGGER_WAIT_S = 3.0  # time for a trigger to fire


def with_faults(config: RunConfig, faults: Sequence[PlannedFault]) -> RunConfig:
    """Return the configuration with these faults and no others."""
    return replace(config, faults=schedule_text(faults))


def move_faults_early(faults: Sequence[PlannedFault]) -> tuple[list[PlannedFault], float]:
    """Return the same faults as early as possible, at most 0.5 s apart, and the duration that the run needs (s)."""
    moved = list(faults)
    shift_s = 0.0  # the idle time that was cut out so far
    end_s = 0.0  # the latest end of the moved faults
    timed = [index for index, fault in enumerate(faults) if fault.when is None]
    for index in sorted(timed, key=lambda index: faults[index].start_s):
        fault = faults[index]
        gap_s = fault.start_s - shift_s - end_s
        if gap_s > _MAX_GAP_S:
            shift_s += gap_s - _MAX_GAP_S

        start_s = max(fault.start_s - shift_s, 0.0)
        stop_s = start_s + (fault.stop_s - fault.start_s)
        moved[index] = replace(fault, start_s=start_s, stop_s=stop_s)
        end_s = max(end_s, stop_s)

    # Faults that wait for a trigger are not moved, but the run must leave time for them.
    triggered_ends_s = [fault.stop_s + _TRIGGER_WAIT_S for fault in faults if fault.when is not None]
    return moved, max(_MIN_DURATION_S, end_s + _TAIL_S, *triggered_ends_s)


def _set_fields(**fields: Any) -> Change:
    return lambda config: {name: value for name, value in fields.items() if getattr(config, name) != value}


def _reduce(field: str, least: int | None = None) -> Change:
    """Return a change that sets ``field`` to ``least``, or halves it if there is no ``least``."""

    def change(config: RunConfig) -> dict[str, Any]:
        current = getattr(config, field)
        value = current // 2 if least is None else least
        return {field: value} if 0 < value < current else {}

    return change


def _halve_duration(config: RunConfig) -> dict[str, Any]:
    if config.faults != "none" or config.duration_s <= _MIN_DURATION_S:
        return {}
    return {"duration_s": max(_MIN_DURATION_S, round(config.duration_s / 2, 1))}


REDUCTIONS: tuple[tuple[str, Change], ...] = (
    ("half as long", _halve_duration),
    ("one client host", _set_fields(client_hosts=1)),
    (
        "without link latency, jitter and loss",
        _set_fields(link_latency_ms=0.0, link_jitter_ms=0.0, link_loss_percent=0.0),
    ),
    ("all hosts on one switch", _set_fields(topology="simple")),
    ("without rules files", _set_fields(scripts=(), rule_options=())),
    ("clients spread over all nodes", _set_fields(pin=None)),
    ("as fast as answers come", _set_fields(rate=None, arrival="uniform")),
    ("with the workload's own options", _set_fields(workload_options=())),
    ("three nodes", _reduce("nodes", 3)),
    ("two clients", _reduce("clients", 2)),
    ("half the clients", _reduce("clients")),
    ("one key", _reduce("keys", 1)),
    ("half the keys", _reduce("keys")),
)
"""(description, change) in the order in which they are tried. A change is repeated as long as the run still fails. It
returns the fields that make the configuration smaller. There are none if it does not apply."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShrinkConfig:
    """The options of ``raftmon shrink RUN``. ``run`` is a folder or a part of its name, or None for the newest run."""

    run: str | None = None
    output: Path | None = None
    minutes: float = 15.0
    trials: int = 5
    dask: str | None = None
    trust: bool = False
    store: Path = Path("store")

    def __post_init__(self) -> None:
        if not 0 < self.minutes <= MAX_SHRINK_MINUTES or self.trials < 1:
            raise InputError("raftmon shrink needs --minutes above 0 (at most 1440) and --trials of at least 1")


@dataclass(slots=True)
class ShrinkResult:
    """The result. ``path`` is the scenario file, and ``steps`` describes its lines.

    ``of`` counts the scenario's runs, and ``fails`` counts the runs that failed. ``curve`` has (description, failures,
    trials) for each prefix of the schedule. ``runs`` counts all runs. ``why_not`` is the reason if there is no
    scenario, or None.
    """

    path: str | None = None
    steps: list[str] = field(default_factory=list)
    fails: int = 0
    of: int = 0
    curve: list[tuple[str, int, int]] = field(default_factory=list)
    runs: int = 0
    seconds: float = 0.0
    checkers: list[str] = field(default_factory=list)
    why_not: str | None = None

    @property
    def repeatable(self) -> bool:
        """Whether the scenario failed in most of its runs."""
        return Policy.MAJORITY.accepts(Repeats(self.fails, self.of - self.fails))

    def to_json(self) -> dict[str, Any]:
        """Return the fields for ``--json``."""
        curve = [{"prefix": prefix, "fails": fails, "of": trials} for prefix, fails, trials in self.curve]
        return {**asdict(self), "curve": curve}


def shrink_run(config: ShrinkConfig, say: Say = say_nothing) -> ShrinkResult:
    """Shrink an invalid run of the store to a scenario file, as ``raftmon shrink`` does. Raises InputError."""
    folder = find_run(config.run, config.store)
    run_config = replayed(folder, trusted=config.trust)
    began = folder.path.name[: len("YYYYMMDDTHHMMSS")]
    target = config.output or Path(f"shrunk-{folder.path.parent.name}-{began}.py")
    check_scenario_file(target)
    check_store(config.store)

    with TrialPool(config.store, say, dask=config.dask) as pool:
        oracle = Oracle(frozenset(), pool, say)
        return shrink(folder, run_config, target=target, minutes=config.minutes, trials=config.trials, oracle=oracle)


def shrink(
    folder: RunFolder, config: RunConfig, *, target: Path, minutes: float, trials: int, oracle: Oracle
) -> ShrinkResult:
    """Shrink a run, write the scenario, and run it ``trials`` times. Raises InputError if the run is not *invalid*."""
    results = Recording(folder).results
    oracle.wanted = frozenset(find_violations(results))
    if not oracle.wanted:
        raise InputError(f"{folder.path} is {results.valid}: only a run that is invalid can be shrunk")

    began_s = time.monotonic()
    shrinker = Shrinker(stop=lambda: time.monotonic() - began_s > minutes * 60)
    passes = _ShrinkPasses(folder, replace(config, name=None), results, oracle, shrinker)
    fails_again = oracle.fails(passes.config, "the run as it was")
    if fails_again:
        passes.run()

    result = ShrinkResult(
        checkers=sorted(oracle.wanted), runs=oracle.runs, seconds=round(time.monotonic() - began_s, 1)
    )
    if not fails_again:
        result.why_not = "it does not fail again: of its repeats too few were invalid"
        return result
    if shrinker.stop():
        oracle.say(f"the {minutes:g} minutes are over: the smallest that was found so far is taken")

    result.steps = steps_of(passes.config, passes.faults)
    sentence = next(check.sentence for check in results.checkers.values() if check.checker in oracle.wanted)
    try:
        text = scenario_text(passes.config, passes.faults, result.checkers, sentence, str(folder.path), target.parent)
    except InputError as error:
        result.why_not = f"{error}. This runs it: {format_command('raftmon', 'run', *options_of(passes.config))}"
        return result

    target.parent.mkdir(parents=True, exist_ok=True)
    write_whole(target, text)
    result.path = str(target)
    oracle.say(f"written to {target}: played {trials} times")
    _measure_scenario(result, passes.config, passes.faults, trials, oracle)
    return result


def _measure_scenario(
    result: ShrinkResult, config: RunConfig, faults: Sequence[PlannedFault], trials: int, oracle: Oracle
) -> None:
    """Add to ``result`` how often its scenario fails, and how often each prefix of the faults does."""
    attempts = play_on(server_spec(config), load_scenario(str(result.path)), trials, oracle.pool, oracle.say)
    result.fails = attempts.shown
    result.of = attempts.of

    for length in range(len(faults)):
        prefix = faults[:length]
        repeats = oracle.repeats(with_faults(config, prefix), trials)
        result.curve.append((_list_names(prefix), repeats.shown, trials))
    result.curve.append((_list_names(faults), result.fails, result.of))
    result.runs = oracle.runs + result.of


class _ShrinkPasses:
    """Gives the parts of a run to the shrinker in turn. ``config`` and ``faults`` are the smallest run that failed."""

    def __init__(
        self, folder: RunFolder, config: RunConfig, results: Results, oracle: Oracle, shrinker: Shrinker
    ) -> None:
        self._folder = folder
        self._oracle = oracle
        self._shrinker = shrinker
        self._recorded = recorded_faults(config, results)
        self.config = config
        self.faults = [fault for fault, _row in self._recorded]

    def run(self) -> None:
        """Remove and simplify parts while the run fails."""
        if self.faults and not self._keep_if_fails("its faults as they were done", self.faults):
            return  # only the original plan fails, so keep it

        # Remove the faults and rules that the failure does not need.
        needed = self._shrinker.remove(range(len(self._recorded)), self._try_faults)
        self._shrinker.remove(self.config.rules, self._try_rules)

        # Cut out idle time.
        early_faults, duration_s = move_faults_early(self.faults)
        if self.faults and duration_s < self.config.duration_s:
            self._keep_if_fails(f"its faults early, in {duration_s:g} s", early_faults, duration_s=duration_s)

        # Try fewer nodes, clients, keys and options.
        for description, change in REDUCTIONS:
            self._reduce(description, change)

        # Let each remaining fault wait for a message instead of a time, which is more repeatable.
        for index, recorded_index in enumerate(needed):
            _fault, record = self._recorded[recorded_index]
            self._replace_time_with_trigger(index, record)

    def _try_faults(self, indexes: list[int]) -> list[int] | None:
        faults = [self._recorded[index][0] for index in indexes]
        return indexes if self._keep_if_fails(f"with {_list_names(faults)}", faults) else None

    def _try_rules(self, rules: list[str]) -> list[str] | None:
        return rules if self._keep_if_fails(f"with {len(rules)} rules", rules=tuple(rules)) else None

    def _reduce(self, description: str, change: Change) -> None:
        """Apply one change to the configuration as often as the run still fails."""

        def variants(config: RunConfig) -> Iterator[RunConfig]:
            with contextlib.suppress(InputError):  # the changed fields contradict others
                yield replace(config, **change(config))

        def attempt(config: RunConfig) -> RunConfig | None:
            return config if self._fails(config, description) else None

        self.config = self._shrinker.simplify(self.config, variants, attempt)

    def _replace_time_with_trigger(self, index: int, record: FaultRecord) -> None:
        """Let one fault wait for a message, if the run then still fails. ``record`` is from the original run."""

        def variants(fault: PlannedFault) -> Iterator[PlannedFault]:
            return trigger_variants(self._folder, fault, record)

        def attempt(fault: PlannedFault) -> PlannedFault | None:
            faults = [*self.faults[:index], fault, *self.faults[index + 1 :]]
            return fault if self._keep_if_fails(f"{fault.name} when {fault.when}", faults) else None

        self._shrinker.simplify(self.faults[index], variants, attempt)

    def _keep_if_fails(self, description: str, faults: Sequence[PlannedFault] | None = None, **fields: Any) -> bool:
        """Try the run with other faults or fields. If it still fails, keep it as the smallest, and return True."""
        try:
            config = self.config if faults is None else with_faults(self.config, faults)
            config = replace(config, **fields)
        except InputError:
            return False
        if not self._fails(config, description):
            return False

        self.config = config
        if faults is not None:
            self.faults = list(faults)
        return True

    def _fails(self, config: RunConfig, description: str) -> bool:
        """Whether a run is possible, and fails like the original. False once the time is over."""
        if self._shrinker.stop():
            return False
        try:
            make_plan(config)
        except InputError:
            return False
        return self._oracle.fails(config, description)


def _list_names(faults: Sequence[PlannedFault]) -> str:
    return ", ".join(fault.name for fault in faults) or "no fault"
