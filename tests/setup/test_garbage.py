"""The search for garbage goes on afterwards, unless it was off before."""

from __future__ import annotations

import gc
import subprocess
import sys

import pytest

from raftmon.setup.process.limits import uncollected


def fails() -> None:
    with uncollected():
        assert not gc.isenabled()
        raise KeyError


@pytest.mark.parametrize("before", [True, False])
def test_it_is_as_it_was_afterwards(before: bool) -> None:
    (gc.enable if before else gc.disable)()
    try:
        with pytest.raises(KeyError):
            fails()
        assert gc.isenabled() is before
    finally:
        gc.enable()


@pytest.mark.slow
@pytest.mark.parametrize(("call", "hides"), [("main()", True), ("main(['runs'])", False)])
def test_a_command_hides_objects_only_in_its_own_process(call, hides, tmp_path):
    program = f"""
import gc
from raftmon.driver.cli import main
before = gc.get_freeze_count()
{call}
print(gc.get_freeze_count() > before)
"""
    command = [sys.executable, "-c", program, "runs"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout.split()[-1] == str(hides)
