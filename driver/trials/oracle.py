"""Decides whether a run still fails in the same way. It is repeated as often as necessary, and results are cached."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import options_of
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.pools import run_once
from raftmon.driver.trials.repeats import Policy, Repeats

SPARE_S = 120.0
"""Time limit of a run, in addition to the clients' work."""


def failing_checkers(results: Mapping[str, Any] | None) -> frozenset[str]:
    """Return the names of the checkers that returned *invalid*. The availability checker never does."""
    checkers = (results or {}).get("checkers") or {}
    return frozenset(
        name for name, one in checkers.items() if isinstance(one, Mapping) and one.get("valid") == "invalid"
    )


@dataclass(slots=True)
class Oracle:
    """Executes configurations as separate runs, ``at_once`` at a time, and counts those that fail.

    A run fails if one of the ``wanted`` checkers returns *invalid*. ``once`` is ``run_once``, here or on another
    machine. ``say`` gets each result. ``last_failing`` is the folder of the newest failed run. All others are removed.
    """

    wanted: frozenset[str]
    store: Path
    say: Callable[[str], None]
    once: Callable[..., dict[str, Any]] = run_once
    at_once: int = 1
    runs: int = 0
    last_failing: Path | None = None
    _known: dict[tuple[str, ...], Repeats] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def fails(self, config: RunConfig, what: str) -> bool:
        """Whether a configuration fails often (see ``Repeats.often``). ``what`` describes it in messages."""
        options = tuple(options_of(config))
        known = self._known.get(options, Repeats())
        while (often := Policy.SEQUENTIAL.decide_early(known)) is None:
            known += self.repeats(config, min(self.at_once, 2))  # two equal results are often enough
        self._known[options] = known
        self.say(f"{what}: {'still fails' if often else 'does not fail'} ({known.shown} of {known.of})")
        return often

    def repeats(self, config: RunConfig, times: int) -> Repeats:
        """Execute a configuration ``times`` times, each with another seed, and count the failures."""
        with ThreadPoolExecutor(max(1, min(times, self.at_once))) as pool:
            shown = sum(pool.map(self._try_once, [config] * times))
        return Repeats(shown, times - shown)

    def _try_once(self, config: RunConfig) -> bool:
        with self._lock:
            self.runs += 1
            # The recorded seed comes first. A failure that needs one seed is not a failure of the system.
            seeded = config if self.runs == 1 else replace(config, seed=f"{config.seed}-{self.runs}")
        row = self.once(options_of(seeded), self.store, timeout_s=config.duration_s + SPARE_S)
        failed = bool(failing_checkers(row.get("results")) & self.wanted)
        if row.get("path"):
            removed: Path | None = Path(row["path"])
            if failed:
                with self._lock:
                    removed, self.last_failing = self.last_failing, removed
            if removed is not None and RunFolder(removed).is_run:
                RunFolder(removed).remove()
        return failed
