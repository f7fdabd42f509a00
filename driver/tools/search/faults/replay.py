"""Executes a recorded run again, with each fault after the same message or at the same time."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from pathlib import Path

from raftmon.driver.analysis.run_diff import differences
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import schedule_text
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import replayed
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, check_store
from raftmon.driver.tools.search.faults.recorded import recorded_faults, with_nth_trigger
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.run_trial import RunTrial
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import InputError


@dataclasses.dataclass(frozen=True, slots=True)
class RunReplay:
    """The new run's row, its faults, whether they began ``by messages`` or ``by time``, and what differed."""

    row: RunRow
    schedule: str
    how: str
    differences: list[str]


def replay_run(
    folder: RunFolder, store: Path, say: Callable[[str], None], *, by_time: bool = False, trusted: bool = False
) -> RunReplay:
    """Execute a recorded run again, and compare the two. Raises InputError if the recorded run has not ended."""
    config = replayed(folder, trusted=trusted)
    results = Recording(folder).results
    if not results:
        raise InputError(f"{folder.path} has no results: only a run that ended can be replayed")
    check_store(store)

    # Faults that wait for the same message as before are more repeatable. The recorded times are the fallback.
    how = "by time"
    if not by_time and (with_triggers := _add_message_triggers(folder, config)) is not None:
        how = "by messages"
        config = with_triggers
    elif timed_faults := [fault for fault, _ in recorded_faults(config, results)]:
        config = dataclasses.replace(config, faults=schedule_text(timed_faults))
    say(f"{how}: {config.faults}")

    with TrialPool(store) as pool:
        row = pool.execute(RunTrial.from_config(config))
    if row.path is None:
        raise row.to_error()
    return RunReplay(row, config.faults, how, differences(Recording(folder), Recording.open(Path(row.path))))


def _add_message_triggers(folder: RunFolder, config: RunConfig) -> RunConfig | None:
    """Return the configuration with faults that wait for messages. None if the system does not support that."""
    results = Recording(folder).results
    faults = []
    for fault, row in recorded_faults(config, results):
        triggered = None
        if fault.when is None:
            triggered = with_nth_trigger(folder, fault, row, results.began_ns or 0)
        faults.append(fault if triggered is None else triggered)
    if not any(fault.when for fault in faults):
        return None

    changed = dataclasses.replace(config, faults=schedule_text(faults))
    try:
        make_plan(changed)
    except InputError:
        return None
    return changed
