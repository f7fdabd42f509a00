"""The changes that make the configuration of a run smaller."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault, schedule_text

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
