"""Decides whether a run still fails in the same way. It is repeated as often as necessary, and results are cached."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import options_of
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.trials.repeats import Policy, Repeats, confirm
from raftmon.driver.tools.trials.run_trial import RunTrial
from raftmon.driver.tools.trials.trial_pool import TrialPool

_SEQUENTIAL_BATCH = 2  # runs at a time in a sequential test, for which two equal results are often enough


@dataclass(slots=True)
class Oracle:
    """Executes configurations as separate runs on ``pool``, and counts those that fail.

    A run fails if one of the ``wanted`` checkers returns *invalid*. ``say`` gets each result. ``last_failing`` is the
    folder of the newest failed run. All others are removed.
    """

    wanted: frozenset[str]
    pool: TrialPool
    say: Callable[[str], None]
    runs: int = 0
    last_failing: Path | None = None
    _cache: dict[tuple[str, ...], Repeats] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def fails(self, config: RunConfig, description: str) -> bool:
        """Whether a configuration fails often, by ``Policy.SEQUENTIAL``. ``description`` names it in the message."""
        options = tuple(options_of(config))
        if options not in self._cache:
            batch_sizes = itertools.repeat(min(self.pool.jobs, _SEQUENTIAL_BATCH))
            self._cache[options] = confirm(lambda size: self.repeats(config, size), batch_sizes, Policy.SEQUENTIAL)

        repeats = self._cache[options]
        fails_often = Policy.SEQUENTIAL.accepts(repeats)
        self.say(f"{description}: {'still fails' if fails_often else 'does not fail'} ({repeats})")
        return fails_often

    def repeats(self, config: RunConfig, times: int) -> Repeats:
        """Execute a configuration ``times`` times, each with another seed, and count the failures."""
        return confirm(self.fails_once, [config] * times, Policy.MAJORITY, jobs=self.pool.jobs, exhaustive=True)

    def fails_once(self, config: RunConfig) -> bool:
        """Execute one run with a new seed, and return whether it failed."""
        with self._lock:
            self.runs += 1
            # The recorded seed comes first. A failure that needs one seed is not a failure of the system.
            if self.runs > 1:
                config = replace(config, seed=f"{config.seed}-{self.runs}")

        row = self.pool.execute(RunTrial.from_config(config))
        failed = not self.wanted.isdisjoint(row.violations)
        if row.path:
            self._keep_newest_failure(Path(row.path), failed=failed)
        return failed

    def _keep_newest_failure(self, run: Path, *, failed: bool) -> None:
        """Remove a run that passed. One that failed replaces ``last_failing``."""
        obsolete: Path | None = run
        if failed:
            with self._lock:
                obsolete = self.last_failing
                self.last_failing = run

        if obsolete is not None and RunFolder(obsolete).is_run:
            RunFolder(obsolete).remove()
