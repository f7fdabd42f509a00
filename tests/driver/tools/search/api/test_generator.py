"""The programs that a search draws."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from raftmon.driver.tools.search.api.generator import ProgramGenerator
from raftmon.driver.tools.search.api.program import FaultStep, program_of
from raftmon.driver.tools.search.api.spec_loader import declared_api
from tests.driver.tools.search.api.lossy import LossyApi, LossyCluster


def test_the_same_seed_draws_the_same_program(tmp_path: Path) -> None:
    api = LossyApi(LossyCluster(tmp_path))
    one, same, other = (ProgramGenerator(api, Random(seed)).program({}) for seed in (1, 1, 2))
    assert one == same != other
    assert program_of(one.to_json(), api.requests) == one


@pytest.mark.slow
def test_a_node_that_is_far_behind_often_comes_back_to_restarted_ones() -> None:
    drawer = ProgramGenerator(declared_api("etcd"), Random(1))
    triples = [
        one
        for steps in (drawer.program({}).steps for _ in range(300))
        for one in zip(steps, steps[1:], steps[2:], strict=False)
    ]
    settle = FaultStep("settle")
    after = [last for first, many, last in triples if first == settle and getattr(many, "times", 1) == 60]
    assert after.count(FaultStep("restart-rest")) > len(after) / 2 > 5
