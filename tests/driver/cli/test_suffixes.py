"""A user's file may have its suffix in capitals."""

import shutil
from pathlib import Path

from raftmon import examples
from raftmon.adapters.registry import loads_user_code, system_kind
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import code_of
from raftmon.driver.workloads.registry import workload_kind
from raftmon.monitor.rules.sources import is_python, split_window

WORKLOAD = """
class Mine:
    'One register that all share.'
    name = "mine"
    needs = ()
    def parameters(self): ...
    def slot(self, slot, slots, random): ...
    def perform(self, client, call): ...
"""


def test_a_described_system(tmp_path):
    shutil.copytree(Path(*examples.__path__, "my-raft"), tmp_path, dirs_exist_ok=True)
    usual = tmp_path / "my-raft.toml"
    capitals = shutil.copy(usual, tmp_path / "MY.TOML")
    assert system_kind(str(capitals)).summary
    assert loads_user_code(str(capitals)) == loads_user_code(str(usual))


def test_rules_with_a_window():
    assert split_window("RULES.PY@0s..") == (Path("RULES.PY"), split_window("rules.py@0s..")[1])
    assert is_python("RULES.PY")


def test_python_code_loads_and_needs_trust_in_a_replay(tmp_path):
    workload = str(tmp_path / "LOG.PY")
    Path(workload).write_text(WORKLOAD)
    assert workload_kind(workload).summary
    assert code_of(RunConfig(workload=workload, faults="F.PY@1s..2s")) == [workload, "F.PY"]
