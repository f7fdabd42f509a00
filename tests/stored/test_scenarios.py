"""A scenario that an earlier search saved still shows its bug."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.support.command_line import command_line
from tests.support.retries import attempts

FOUND = Path(__file__).with_name("scenarios") / "found_by_0340026.py"


def reproduce(store):
    """Return the result of one attempt."""
    command = command_line("reproduce", FOUND, "--repeat", "1", "--json", "--store", store)
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)["affected"]


@pytest.mark.servers
def test_the_finding_of_a_search_shows_its_bug(tmp_path):
    assert any(reproduce(tmp_path)["shown"] for _ in attempts(3, "the server's timing hid the bug"))
