"""The plugin records the outcomes of a real ``raftmon test all``, here on the toy Raft."""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path

import pytest

from raftmon.driver.testing.outcomes import Ending
from tests.mutants.real.measurement import RealMeasurement, run_tests
from tests.mutants.toy import build_toy
from tests.mutants.trials import Detection

pytestmark = [pytest.mark.servers, pytest.mark.extended]


def test_a_bug_is_caught_by_the_test_that_reached_it_in_the_control(tmp_path: Path) -> None:
    options = [*build_toy(tmp_path), "--attempts", "6", "-k", "test_one_vote"]
    measurement = RealMeasurement(tmp_path / "outcomes", partial(run_tests, options, time.monotonic() + 240))

    control = measurement.run_control()
    finding = measurement.run_bug("votes_twice", control)

    assert [(outcome.test, outcome.ending) for outcome in control] == [("test_votes::test_one_vote", Ending.OK)]
    assert (finding.detection, finding.test) == (Detection.CAUGHT, "test_votes::test_one_vote")
