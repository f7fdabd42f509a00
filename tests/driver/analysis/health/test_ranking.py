"""The order of findings: a cause comes before its effect, even if the effect lasts longer."""

import pytest

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.candidates import CAUSES
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.explanation.ranking import rank_explanations
from raftmon.driver.analysis.health.observations.observation import Observation, Sign


def make_trouble(sign, period, member):
    return Explanation(
        causes=CAUSES[sign], members=(member,), period=period, observation=Observation(sign, period, member=member)
    )


@pytest.mark.parametrize(
    ("candidate", "start_s", "first"),
    [("n2", 6.5, Cause.UNREACHABLE), ("n2", 20, Cause.ELECTIONS), ("n3", 6.5, Cause.ELECTIONS)],
    ids=["during its partition", "long afterwards", "another member"],
)
def test_elections_rank_below_the_trouble_during_which_they_began(candidate, start_s, first):
    partition = make_trouble(Sign.NO_ROUTE, Interval(5, 8), "n2")
    elections = make_trouble(Sign.CAMPAIGNS, Interval(start_s, start_s + 6), candidate)

    assert rank_explanations([elections, partition])[0].cause is first
