"""Local reads may be stale. Everything else is still checked."""

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.registry import checker
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import LAST_READS, Operation, Outcome

FINAL = LAST_READS.start
WRITES = [(0, "write", 1, Outcome.OK), (0, "write", 2, Outcome.OK), (0, "write", 3, Outcome.FAIL)]


@pytest.mark.parametrize(
    ("steps", "verdict"),
    [
        pytest.param([(1, "read", 1), (1, "read", None), (FINAL, "read", 2)], Valid.YES, id="stale"),
        pytest.param([(FINAL, "read", 1)], Valid.NO, id="lost"),
        pytest.param([(1, "read", 3)], Valid.NO, id="refused"),
        pytest.param([(1, "read", 9)], Valid.NO, id="invented"),
        pytest.param([(1, "read", 4), (0, "write", 4)], Valid.NO, id="future"),
        pytest.param([(1, "cas", (1, 4))], Valid.NO, id="stale cas"),
    ],
)
def test_only_stale_reads_are_excused(steps, verdict):
    rows = [*WRITES, *((*step, Outcome.OK) for step in steps)]
    history = History(
        [
            Operation(process, f, "k", value, 10 * index, 10 * index + 5, outcome, index)
            for index, (process, f, value, outcome) in enumerate(rows)
        ]
    )

    assert checker("local-reads").check(history).valid is verdict
    assert checker("register").check(history).valid is Valid.NO
