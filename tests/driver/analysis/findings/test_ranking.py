"""The order of findings: a cause comes before its effect, even if the effect lasts longer."""

import pytest

from raftmon.driver.analysis.findings.ranking import rank_suspicions
from raftmon.driver.analysis.findings.record import Cause
from raftmon.driver.analysis.findings.series import Period
from raftmon.driver.analysis.findings.traffic import Suspicion


@pytest.mark.parametrize(
    ("candidate", "start_s", "first"),
    [("n2", 6.5, Cause.UNREACHABLE), ("n2", 20, Cause.ELECTIONS), ("n3", 6.5, Cause.ELECTIONS)],
    ids=["during its partition", "long afterwards", "another member"],
)
def test_elections_rank_below_the_trouble_during_which_they_began(candidate, start_s, first):
    partition = Suspicion(Cause.UNREACHABLE, Period(5, 8), "", "", (), "n2")
    elections = Suspicion(Cause.ELECTIONS, Period(start_s, start_s + 6), "", "", (), candidate)

    assert rank_suspicions(None, [elections, partition])[0].cause is first
