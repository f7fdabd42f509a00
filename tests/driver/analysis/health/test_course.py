"""A trouble is over once its member has recovered, however soon after that the recording ends."""

from dataclasses import replace

import pytest

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.condition import assess
from raftmon.driver.analysis.health.explanation.course import Course, find_course
from raftmon.driver.analysis.health.observations.detectors import observe
from raftmon.driver.analysis.health.visibility.reading import read_clusters
from raftmon.driver.storage.recording import Recording
from tests.tools.soak_verdicts.recorded import unpack


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "cause"), [("logged-cut-follower", Cause.UNREACHABLE), ("lifted-black-hole", Cause.MTU)]
)
def test_a_recovery_in_the_last_moment_ends_a_trouble(name, cause, tmp_path):
    unpack(name, tmp_path)
    recording = Recording.open(tmp_path)
    (traffic,) = read_clusters(recording)
    trouble = next(each for each in assess(traffic, observe(traffic)).explanations if each.cause is cause)

    for after_s, course in ((0.2, Course.OVER), (-0.5, Course.ONGOING)):
        recorded = Interval(traffic.period.start_s, trouble.period.end_s + after_s)
        seen = replace(trouble, period=trouble.period.clip(recorded))
        assert find_course(replace(traffic, period=recorded), seen) is course
