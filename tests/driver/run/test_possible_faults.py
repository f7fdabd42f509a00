"""Faults that look for a leader are refused before the run where nobody can say who leads."""

from pathlib import Path

import pytest

from raftmon.adapters.registry import system
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.plan import make_plan, plan_without_leader
from raftmon.setup.errors import InputError

SYSTEM = """
class Mine:
    name = "mine"
    def command(self, node, topology, folder): ...
    def ready(self, node, topology, timeout_s): ...
    def connect(self, node, timeout_s): ...
"""
LEADERSHIP = "    def leadership(self, node, timeout_s): ...\n"
CODEC = """
from raftmon.codecs import Codec, CodecTap, taps_of
class Tap(CodecTap):
    codec = "mine"
CODEC = Codec("mine", "mine", lambda start, from_start: False, taps_of(Tap), systems=("mine",), why_not="it is a test")
"""


@pytest.fixture
def planned(tmp_path):
    def names(faults, *, more="", codec=False, **changes):
        path = tmp_path / "mine.py"
        path.write_text(SYSTEM + more)
        (tmp_path / "codec.py").write_text(CODEC)
        codecs = (str(tmp_path / "codec.py"),) if codec else ()
        config = RunConfig(system=str(path), faults=faults, codecs=codecs, **changes)
        return [fault.name for fault in make_plan(config, system(config.system)).faults]

    return names


@pytest.mark.parametrize("fault", ["kill-leader", "full-partition", "power-cut(node=leader)", "cut(links=leader->n2)"])
def test_the_cures_are_named(planned, monkeypatch, fault):
    monkeypatch.setattr("raftmon.driver.run.faults.disks.why_not", lambda: None)  # a plan needs no FUSE
    with pytest.raises(InputError, match=r"the leader cannot be determined.*kill-one.*--codec.*in Python.*leadership"):
        planned(fault)


def test_either_cure_helps(planned):
    assert planned("kill-leader", more=LEADERSHIP) == ["kill-leader"]
    assert planned("kill-leader", codec=True) == ["kill-leader"]
    with pytest.raises(InputError, match="the leader cannot be determined"):
        planned("kill-leader", codec=True, record=False)


def test_the_default_and_the_random_faults_are_done_to_any_node(planned):
    assert planned(RunConfig().faults) == ["full-partition-one", "kill-one"]
    drawn = set(planned("random", duration_s=600.0))
    assert drawn
    assert not {
        name for name in drawn if "leader" in name or name in ("full-partition", "partial-partition", "one-way")
    }
    assert planned(RunConfig().faults, more=LEADERSHIP) == ["partial-partition", "kill-leader"]


def test_only_the_faults_that_the_user_did_not_name_change_if_the_running_cluster_names_no_leader():
    described = str(Path(__file__).parents[3] / "examples/my-raft/my-raft.toml")

    def list_faults(**changes):
        plan = make_plan(RunConfig(system=described, **changes))
        return [fault.name for fault in plan_without_leader(plan, system(described)).faults]

    assert list_faults() == ["full-partition-one", "kill-one"]
    named, *drawn = list_faults(faults="kill-leader@0s..1s,random", duration_s=500)
    assert named == "kill-leader"
    assert drawn
    assert not any(fault_kind(name).asks_for_leader({}) for name in drawn)
