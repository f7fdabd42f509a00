"""``raftmon change-check`` by its own decisions: how often it accuses a server that is its base, and what it finds."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from raftmon.driver.tools.releases.regression import (
    FEWEST_RUNS,
    MAX_RUNS,
    ChangeVerdict,
    FaultComparison,
    combine_verdicts,
    compare_runs,
)
from raftmon.driver.tools.trials.rows import RunRow

VALID = RunRow(verdict="valid", path="/run")
INVALID = replace(VALID, verdict="invalid", violations={"register": "stale"})


def a_run(chance: random.Random, invalid: float, outage_ms: float) -> RunRow:
    """Outages differ from run to run by a factor of 3 and more, as those of elections do."""
    row = INVALID if chance.random() < invalid else VALID
    return replace(row, outage_ms=outage_ms and chance.lognormvariate(0, 0.6) * outage_ms)


def one_fault(
    chance: random.Random, faults: int, base: tuple[float, float], change: tuple[float, float]
) -> FaultComparison:
    """Runs of both servers, as many as are asked for."""
    rows: tuple[list[RunRow], list[RunRow]] = ([], [])
    more = FEWEST_RUNS
    while more:
        for made, kind in zip(rows, (base, change), strict=True):
            made += [a_run(chance, *kind) for _ in range(more)]
        found = compare_runs("halves", *rows, faults, MAX_RUNS)
        more = found.more
    return found


def answers(times: int, faults: int, base: tuple[float, float], change: tuple[float, float]) -> Counter[ChangeVerdict]:
    chance = random.Random(f"{faults} {base} {change}")
    return Counter(
        combine_verdicts([one_fault(chance, faults, base, change) for _ in range(faults)]) for _ in range(times)
    )


@pytest.mark.slow
@pytest.mark.parametrize("faults", [1, 3])
@pytest.mark.parametrize("invalid", [0.05, 0.13, 0.2, 0.33, 0.5])
def test_a_server_is_called_worse_than_itself_in_at_most_1_of_100_comparisons(invalid: float, faults: int) -> None:
    assert answers(2000, faults, (invalid, 0.0), (invalid, 0.0))[ChangeVerdict.WORSE] <= 20


@pytest.mark.slow
@pytest.mark.parametrize("faults", [1, 3])
def test_its_outages_are_not_called_longer_than_its_own_either(faults: int) -> None:
    assert answers(600, faults, (0.13, 1000.0), (0.13, 1000.0))[ChangeVerdict.WORSE] <= 6


@pytest.mark.slow
@pytest.mark.parametrize("faults", [1, 3])
@pytest.mark.parametrize(
    ("base", "change", "least"),
    [
        ((0.0, 0.0), (1.0, 0.0), 1.0),
        ((0.0, 0.0), (0.5, 0.0), 0.8),
        ((0.13, 0.0), (0.8, 0.0), 0.9),
        ((0.0, 1000.0), (0.0, 5000.0), 0.9),
    ],
)
def test_a_server_that_is_worse_is_found(
    base: tuple[float, float], change: tuple[float, float], least: float, faults: int
) -> None:
    """Under one fault of ``faults``."""
    chance = random.Random(f"{base} {change}")
    found = Counter(one_fault(chance, faults, base, change).answer for _ in range(200))
    assert found[ChangeVerdict.WORSE] >= 200 * least, found
