"""Six short generated runs on real servers, about which raftmon says nothing wrong."""

import pytest

from tests.support.command_line import command_line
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
def test_nothing_that_raftmon_says_is_wrong(seed, tmp_path):
    assert try_plan(command_line(), draw_plan(seed), tmp_path / "run").failures == []
