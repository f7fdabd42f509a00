"""What a plain ``pytest`` prints about raftmon's failures and known bugs."""

import sys

import pytest

from tests.support.terminal import Terminal

CASES = """
import pytest
from raftmon.driver.testing.outcomes import HasKnownBug, RuleBroken

pytestmark = pytest.mark.net

def test_known():
    raise HasKnownBug("bug-1 (version 1.0)\\nit panics" + " again" * 20)

def test_broken(request):
    request.node.add_report_section("call", "own", "x " * 50)
    raise RuleBroken("it votes" + " again" * 20)

@pytest.mark.xfail(reason="the user's own")
def test_marked():
    raise RuleBroken("expected")
"""


@pytest.mark.sandbox
def test_a_known_bug_is_named_and_raftmons_lines_are_wrapped(tmp_path):
    (tmp_path / "test_cases.py").write_text(CASES)
    command = [sys.executable, "-m", "pytest", "-q", "-rN", "-p", "no:cacheprovider", "--junit-xml=results.xml"]
    with Terminal(command, cwd=tmp_path, columns=80) as terminal:
        assert terminal.wait() == 1, terminal.text

    assert "test_cases.py::test_known: bug-1 (version 1.0) it panics again" in terminal.words
    assert "test_marked" not in terminal.words
    assert "it votes again" in terminal.words
    assert [line[:4] for line in terminal.overflows] == ["x x "]  # the user's own output
    assert "it votes" + " again" * 20 in (tmp_path / "results.xml").read_text()
