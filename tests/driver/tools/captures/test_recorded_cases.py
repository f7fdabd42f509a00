"""Small captures of real servers, each aimed at one way to misread a request."""

from __future__ import annotations

import json
import re

import pytest

from tests.driver.tools.captures.test_verdicts import CAPTURES, checked

pytestmark = pytest.mark.extended

EXPECTED = json.loads((CAPTURES / "cases" / "expected.json").read_text())
VERDICTS = ["valid", "invalid", "unknown"]  # by exit status


@pytest.mark.parametrize("name", EXPECTED)
def test_a_case_has_its_verdict(name):
    case = EXPECTED[name]
    verdict, sentence, history = checked(CAPTURES / "cases" / name, closed="--closed" in case["args"])
    output = " ".join([sentence, *map(str, history.notes)])
    assert VERDICTS.index(verdict) in case["exit"], f"{case['why']}: {output}"
    assert re.search(case.get("says", ""), output), output


@pytest.mark.parametrize("closed", [False, True])
@pytest.mark.parametrize("name", sorted(path.name for path in (CAPTURES / "healthy").iterdir()))
def test_a_healthy_server_is_valid(name, closed):
    verdict, sentence, _ = checked(CAPTURES / "healthy" / name, closed=closed)
    assert verdict == "valid", sentence
