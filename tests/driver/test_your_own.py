"""One thing of each kind in a package that raftmon does not know, used from the command line by its entry point."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support import command_line

PACKAGE = '''
from raftmon.adapters.pysyncobj.adapter import PySyncObjAdapter
from raftmon.checkers import Result, Valid
from raftmon.faults import Effect, FaultKind, FaultOption
from raftmon.topologies import Placement, TopologyKind
from raftmon.workloads import Call, Outcome, WorkloadKind


class TheirSystem(PySyncObjAdapter):
    """A register that they named"""

    name = "their-system"


class Nudge:
    def __init__(self, name, word):
        self.name, self._word = name, word

    def available(self, target):
        return None

    def start(self, target, random):
        return Effect(f"nudged n1 {self._word}", ("n1",))

    def stop(self, target):
        pass


their_fault = FaultKind(Nudge, "a nudge", {"word": FaultOption("gently", "how")}, least_nodes=2)


class Plan:
    def next(self):
        return Call("read", "theirs", None)

    def observe(self, call, outcome, result):
        assert outcome in Outcome


class TheirWorkload:
    name = "their-workload"

    def __init__(self, *, depth: int = 1):
        self._depth = depth

    def parameters(self):
        return {"depth": self._depth}

    def slot(self, slot, slots, random):
        return Plan()

    def perform(self, client, call):
        return client.read(call.key)


their_workload = WorkloadKind(TheirWorkload, "reads of one key", {"depth": "of nothing"})


class TheirChecker:
    """Whether anything was read"""

    name = "their-checker"

    def check(self, history):
        count = sum(one.f == "read" for one in history.operations)
        return Result(Valid.YES if count else Valid.NO, self.name, f"valid: {count} reads")


def place(topology, quality, argument):
    return Placement(topology, sites={host.name: argument for host in topology.hosts()})


their_topology = TopologyKind(place, "all hosts on one planet", "PLANET")
'''
POINTS = """
[raftmon.systems]
their-system = theirs:TheirSystem
[raftmon.faults]
their-fault = theirs:their_fault
[raftmon.workloads]
their-workload = theirs:their_workload
[raftmon.checkers]
their-checker = theirs:TheirChecker
[raftmon.topologies]
their-topology = theirs:their_topology
"""


@pytest.fixture(scope="module")
def package(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("package")
    (folder / "theirs.py").write_text(PACKAGE)
    info = folder / "theirs-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: theirs\nVersion: 1\n")
    (info / "entry_points.txt").write_text(POINTS)
    return folder


def beside(package: Path, folder: Path) -> Callable[..., subprocess.CompletedProcess[str]]:
    """raftmon's command line, called in ``folder`` where that package is installed."""

    def run(*words: str) -> subprocess.CompletedProcess[str]:
        return command_line.raftmon(*words, env={**os.environ, "PYTHONPATH": str(package)}, cwd=folder)

    return run


@pytest.fixture(scope="module")
def raftmon(package, tmp_path_factory):
    return beside(package, tmp_path_factory.mktemp("elsewhere"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("what", "name", "words"),
    [
        ("systems", "their-system", "A register that they named"),
        ("faults", "their-fault", "a nudge"),
        ("workloads", "their-workload", "reads of one key"),
        ("checkers", "their-checker", "Whether anything was read"),
        ("topologies", "their-topology[:PLANET]", "all hosts on one planet"),
    ],
)
def test_each_is_listed(raftmon, what, name, words):
    done = raftmon("list", what)
    assert done.returncode == 0, done.stderr
    (line,) = [line for line in done.stdout.splitlines() if line.startswith(name)]
    assert words in line


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (("--fault", "their-fault(colour=red)"), "--fault their-fault has no option 'colour'; it has word"),
        (("--fault", "their-fault", "--nodes", "1"), "their-fault needs at least 2 nodes; this cluster has 1"),
        (("--workload", "their-workload", "--workload-option", "height=1"), "their-workload has depth"),
        (("--topology", "their-topolgy"), "unknown topology 'their-topolgy': did you mean their-topology?"),
    ],
)
def test_what_is_wrong_with_one_is_said_before_anything_starts(raftmon, words, sentence):
    done = raftmon("run", "--system", "their-system", *words)
    assert done.returncode == 64
    assert sentence in done.stderr


@pytest.mark.net
def test_a_run_is_made_of_all_of_them_and_their_checker_judges_it(raftmon, tmp_path):
    done = raftmon(
        "run",
        "--system",
        "their-system",
        "--fault",
        "their-fault(word=hard)@0s..1s",
        "--workload",
        "their-workload",
        "--topology",
        "their-topology:mars",
        "--duration",
        "3",
        "--rate",
        "100",
        "--store",
        str(tmp_path),
        "--json",
    )
    assert done.stdout, done.stderr
    found = json.loads(done.stdout)
    assert found["valid"] == "valid", done.stderr
    (run,) = tmp_path.glob("*/*/config.json")
    config = json.loads(run.read_text())
    assert config["config"]["system"] == "their-system"
    assert config["workload"] == {"depth": 1}
    assert set(config["sites"].values()) == {"mars"}
    (fault,) = found["faults"]
    assert fault["did"] == "nudged n1 hard"
    done = raftmon("check", str(run.parent), "--checker", "their-checker")
    assert done.returncode == 0, done.stderr
    assert "their-checker  valid: " in done.stdout


BROKEN = """
[raftmon.systems]
broken = brokenness:Thing
[raftmon.faults]
broken = brokenness:Thing
[raftmon.workloads]
broken = brokenness:Thing
[raftmon.checkers]
broken = brokenness:Thing
unmade = theirs:Unmade
[raftmon.topologies]
broken = brokenness:Thing
[raftmon.codecs]
broken = brokenness:Thing
"""
UNMADE = """
from raftmon.driver.checkers.registry import CheckerKind

def make():
    raise OSError("no licence")

Unmade = CheckerKind(make, "what nobody can use", frozenset({"write"}), asked_by=frozenset({"write"}))
"""


@pytest.fixture(scope="module")
def beside_a_broken_one(tmp_path_factory):
    folder = tmp_path_factory.mktemp("broken")
    info = folder / "broken-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: broken\nVersion: 1\n")
    (info / "entry_points.txt").write_text(BROKEN)
    (folder / "theirs.py").write_text(UNMADE)
    (folder / "history.jsonl").write_text(
        '{"index":0,"type":"invoke","process":0,"f":"write","key":"x","value":1,"time_ns":1}\n'
        '{"index":1,"type":"ok","process":0,"f":"write","key":"x","value":1,"time_ns":2}\n'
    )
    return beside(folder, folder)


@pytest.mark.slow
def test_everything_is_listed_beside_a_package_that_cannot_be_loaded(beside_a_broken_one):
    done = beside_a_broken_one("list")
    assert done.returncode == 0
    assert "linearizable-register" in done.stdout
    told = [line for line in done.stderr.splitlines() if line.endswith("; fix the package or uninstall it")]
    assert {line.split(" broken")[0] for line in told} >= {
        f"raftmon: left out: the {noun}" for noun in ("system", "fault", "workload", "checker", "topology")
    }
    assert len(done.stderr.splitlines()) == 7  # a codec, and the checker that cannot be made


@pytest.mark.slow
def test_a_history_is_checked_beside_a_checker_that_cannot_be_made(beside_a_broken_one):
    done = beside_a_broken_one("check", "history.jsonl")
    assert done.returncode == 0, done.stderr
    assert "register" in done.stdout
    assert "left out: the checker unmade cannot be made: OSError: no licence" in done.stderr


@pytest.mark.slow
def test_a_broken_one_that_is_asked_for_is_refused(beside_a_broken_one):
    done = beside_a_broken_one("check", "history.jsonl", "--checker", "broken")
    assert done.returncode == 64
    (line,) = done.stderr.splitlines()
    assert "the checker broken of the package broken cannot be loaded: ModuleNotFoundError: " in line
