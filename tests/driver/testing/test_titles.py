"""``raftmon test -k`` takes the titles that its table prints."""

import json
import subprocess
import sys

import pytest

from tests.support.command_line import command_line

pytestmark = pytest.mark.slow

SELECT_BY_EACH_TITLE = """
import json, sys, pytest
from _pytest.mark import KeywordMatcher
from _pytest.mark.expression import Expression
from raftmon.driver.testing import scripts
from raftmon.driver.testing.reporting.script_output import keyword_of, replace_titles, title_of

def select(expression, tests):
    try:
        compiled = Expression.compile(expression)
    except Exception:
        return None
    return [title_of(test) for test, matcher in tests.items() if compiled.evaluate(matcher)]

class Selector:
    def pytest_collection_finish(self, session):
        for test in session.items:
            test.extra_keyword_matches.add(keyword_of(test))
        tests = {test: KeywordMatcher.from_item(test) for test in session.items}
        titles = map(title_of, tests)
        rows = {title: [select(title, tests), select(replace_titles(title, tests), tests)] for title in titles}
        json.dump(rows, open("selected.json", "w"))

options = ["--collect-only", "--import-mode=importlib", "-c", "/dev/null", "-p", "no:cacheprovider"]
sys.exit(pytest.main([*options, *scripts.__path__], plugins=[Selector()]))
"""


def test_each_title_selects_its_test_and_one_that_is_an_expression_selects_as_in_pytest(tmp_path):
    subprocess.run([sys.executable, "-c", SELECT_BY_EACH_TITLE], cwd=tmp_path, check=True)
    rows = json.loads((tmp_path / "selected.json").read_text())

    assert {"rolling restart", "leases and pause", "leader is not heard", "one_vote"} <= set(rows)
    for title, (by_pytest, by_raftmon) in rows.items():
        assert title in by_raftmon
        assert by_pytest in (None, by_raftmon), title


def test_titles_are_parts_of_an_expression(tmp_path):
    expression = "rolling restart or leader is not heard or (kill all and not kill one)"
    command = command_line("test", "restart", "partition", "--list", "-k", expression)
    listing = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    assert listing.split() == ["restart", "kill-all", "rolling-restart", "partition", "leader-is-not-heard"]
