"""Six short generated runs on real servers, about which raftmon says nothing wrong."""

import shutil
import time

import pytest

from tests.command_line import command_line
from tests.retries import record_retry
from tests.tools.soak_verdicts.plans import draw_plan
from tests.tools.soak_verdicts.trial import try_plan

pytestmark = [pytest.mark.servers, pytest.mark.sandbox, pytest.mark.extended]
SEEDS = {
    13: "a partition and a pause",
    37: "another system loses its leader",
    54: "etcd 3.4 with a tab in its keys",
    91: "a dead majority and a slow link",
    526: "TLS, watches and a paused majority",
    363: "a rule delays appends",
}


@pytest.mark.parametrize("seed", SEEDS, ids=SEEDS.values())
def test_nothing_that_raftmon_says_is_wrong(seed, tmp_path, pytestconfig):
    failures = try_plan(command_line(), draw_plan(seed), tmp_path / "run").failures
    if failures and all(failure.check in ("causes", "account") for failure in failures):
        # A busy machine may stall a server without a trace in its log. But a rare fault of ours looks the same.
        kept = pytestconfig.rootpath / ".cache" / "retried-runs" / f"{seed}-{time.time_ns()}"
        kept.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(tmp_path / "run", kept)  # pytest removes the folder of a test that passes
        record_retry(f"look into {kept}: {failures}")
        failures = try_plan(command_line(), draw_plan(seed), tmp_path / "again").failures
    assert failures == []
