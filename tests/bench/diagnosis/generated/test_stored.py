"""``data/`` has generated captures that ``explain`` must get right. Each ``truth.json`` begins with its plan."""

from pathlib import Path

import pytest

from tests.bench.diagnosis.generated.explain_all import explain
from tests.bench.diagnosis.generated.judge import count_explained, judge
from tests.bench.diagnosis.generated.score import list_cases

CASES = list(list_cases(Path(__file__).with_name("data")))


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES, ids=[case.name for case in CASES])
def test_explain_makes_no_mistake_and_gives_the_causes(case):
    answer = explain(case.list_arguments())
    assert answer is not None
    assert judge(case.sight, answer) == []
    assert count_explained(case.sight, answer) == len(list(case.sight.list_absences()))
