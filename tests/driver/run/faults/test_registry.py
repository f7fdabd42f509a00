"""A user's fault whose constructor does not fit is bad input."""

import pytest

from raftmon.driver.run.faults.registry import make_fault
from raftmon.setup.errors import InputError
from tests.support import command_line

FAULT = """
from raftmon.faults import FaultKind, FaultOption

class Nudge:
    def available(self, target): ...
    def start(self, target, random): ...
    def stop(self, target): ...
    {}
"""
DECLARED = '\nFAULT = FaultKind(Nudge, "a nudge", {"word": FaultOption("gently", "how")})'


def write_fault(folder, constructor):
    path = folder / "nudge.py"
    path.write_text(FAULT.format(constructor))
    return str(path)


@pytest.mark.parametrize(
    ("constructor", "parameters"),
    [
        ("", "self, name"),
        ("def __init__(self): ...", "self, name"),
        ("def __init__(self, *, name): ...", "self, name"),
        ("def __init__(self, name): ..." + DECLARED, "self, name, word='gently'"),
        ("def __init__(self, word): ..." + DECLARED, "self, name, word='gently'"),
    ],
)
def test_the_error_shows_the_constructor_to_write(tmp_path, constructor, parameters):
    with pytest.raises(InputError, match=rf"nudge.py: its constructor .* `def __init__\({parameters}\)`"):
        make_fault(write_fault(tmp_path, constructor), {}, ("n1",))


def test_a_fitting_constructor_gets_the_name_and_the_options(tmp_path):
    path = write_fault(tmp_path, "def __init__(self, name, word='gently'): self.given = (name, word)")
    assert make_fault(path, {"word": "hard"}, ("n1",)).given == (path, "hard")


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_run_with_such_a_fault_exits_with_64(tmp_path):
    done = command_line.raftmon("run", "--fault", write_fault(tmp_path, ""), cwd=tmp_path)
    assert done.returncode == 64, done.stderr
    assert "its constructor must take the fault's name" in done.stderr
