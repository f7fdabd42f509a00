"""The table of bugs and entrances: each entrance that provokes a bug reports it, and a correct server passes them all.

The runs that they store have the same checks, with the same verdicts.
The entrances are ``raftmon run``, a shipped script, a user's plain test and a scenario. This file knows only their
command lines, so it can test any installation of raftmon. In the root of this checkout:

    OTHER/.venv/bin/python -P -m pytest -c /dev/null --confcutdir tests/entrances tests/entrances -k quick
"""

import ctypes.util
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

pytestmark = pytest.mark.sandbox

PROJECT = Path(__file__).parent / "project"
EXAMPLE = Path(__file__).parents[2] / "examples" / "my-raft"
ENTRANCES = RUN, SCRIPT, TEST, SCENARIO = ("run", "script", "test", "scenario")
WORK_S = 4
START_TIMEOUT_S = 20
"""For a server that hangs, whose entrances wait so long. The others keep the default, for the sake of busy machines."""


class Situation(NamedTuple):
    """How the entrances provoke a bug: by a ``fault`` of a run or a scenario, a ``script``, or a plain ``test``.

    An entrance whose field is None has no way to do so.
    """

    fault: str | None
    script: tuple[str, str] | None  # its name, and its -k
    test: str | None  # of project/plain_tests.py
    needs_disks: bool = False


SITUATIONS = {
    "load": Situation("none", ("multi-client", "many keys"), "test_load"),
    "harmless-lines": Situation(None, None, "test_load_among_harmless_lines"),
    "slow-disk": Situation("slow-disk(delay=300ms)@1s..3s", None, "test_slow_disk", needs_disks=True),
    "cut": Situation("full-partition-one@1s..3s", ("partition", "only the majority serves"), "test_cut"),
    "stop": Situation("stop-follower@1s..2s", ("restart", "graceful"), "test_stop"),
    "kill": Situation("kill-leader@1s..2s", ("restart", "kill leader"), "test_kill"),
    "failover": Situation(None, ("restart", "kill leader"), "test_failover"),
    "long-kill": Situation("kill-follower@0.5s..3.5s", ("restart", "kill follower"), "test_long_kill"),
    "restart-of-all": Situation("restart-all@2s..3s", ("restart", "restart all twice"), "test_restart_of_all"),
    "power-cut": Situation(
        "power-cut(node=all)@2s..3s", ("restart", "power cut of all"), "test_power_cut", needs_disks=True
    ),
}


class Bug(NamedTuple):
    """A flag of project/faulty.py. An entrance must end with one of ``statuses``, and print ``report``."""

    flag: str
    situation: str
    report: str
    statuses: tuple[int, ...] = (1,)


ANOMALY = r"invalid|INVALID|(was|were) lost"
NOT_STARTED = (1, 2, 70)  # a test, a scenario, a run
BUGS = [
    # at the start
    Bug("panics-at-start", "load", "n3 ended with exit code 2", NOT_STARTED),
    Bug("hangs-at-start", "load", "n3 (was not ready|did not join)", NOT_STARTED),
    # under load
    Bug("panics", "load", "n3 ended"),
    Bug("exits-with-0", "load", "n3 ended"),
    Bug("is-killed", "load", "n3 ended"),
    Bug("deadlocks", "load", "n3 ran .* did not serve"),
    Bug("panics-on-slow-disk", "slow-disk", r"n\d ended"),
    Bug("panics-at-refusals", "long-kill", r"n\d ended"),
    Bug("reads-need-all-nodes", "failover", "answered no read"),
    # at a stop
    Bug("panics-at-stop", "stop", "crashed in its graceful stop"),
    Bug("raises-at-stop", "stop", "crashed in its graceful stop"),
    Bug("aborts-at-stop", "stop", "crashed in its graceful stop"),
    Bug("hangs-at-stop", "stop", "did not end within 32 s"),
    # after a restart
    Bug("panics-at-restart", "kill", r"n\d ended"),
    Bug("hangs-at-restart", "kill", "did not serve within|not every node served again"),
    Bug("forgets-its-journal", "restart-of-all", ANOMALY),
    Bug("never-syncs", "power-cut", ANOMALY),
    # in the data
    Bug("invents-values", "load", ANOMALY),
    Bug("invents-values", "harmless-lines", ANOMALY),
    Bug("drops-writes", "load", ANOMALY),
    Bug("reads-locally", "cut", ANOMALY),
]
CORRECT = [
    *(("correct", situation) for situation in SITUATIONS),
    ("exits-with-1-at-stop", "stop"),
    ("exits-with-143-at-stop", "stop"),
    ("declares-local-reads", "cut"),
]
QUICK = {
    ("panics-at-stop", "stop", RUN),
    ("panics-at-stop", "stop", SCRIPT),
    ("exits-with-0", "load", TEST),
    ("invents-values", "harmless-lines", TEST),
    ("panics-at-restart", "kill", SCENARIO),
    ("exits-with-1-at-stop", "stop", RUN),
    ("correct", "kill", TEST),
    ("declares-local-reads", "cut", SCENARIO),
}
"""The cells that CI runs. The others belong to ``make test-long``."""

CAS = """cas = 'POST http://{host}:8000/cas {"key": "{key}", "expected": "{expected}", "new": "{value}"}'\n"""
SCENARIO_FILE = """\
from raftmon.scenario import Scenario

SCENARIO = Scenario(system="my-raft.toml", title="a check fails", seen="a failure", needs="a fault", disks={disks})


def play(stage):
    stage.work_under({fault!r}, {seconds}, rate=30)
    return stage.broken()
"""


def list_cells(flag, name, *more):
    """Yield the parameters for each entrance that has a way to bring a situation about."""
    situation = SITUATIONS[name]
    ways = {RUN: situation.fault, SCRIPT: situation.script, TEST: situation.test, SCENARIO: situation.fault}
    has_fuse = ctypes.util.find_library("fuse3") and os.access("/dev/fuse", os.R_OK | os.W_OK)
    marks = pytest.mark.skipif(situation.needs_disks and not has_fuse, reason="no FUSE")
    for entrance in filter(ways.get, ENTRANCES):
        speed = "quick" if (flag, name, entrance) in QUICK else "long"
        yield pytest.param(flag, situation, entrance, *more, id=f"{speed}-{flag}-{name}-{entrance}", marks=marks)


def make_project(folder, flag, situation):
    """Write what a user has: the server, its TOML file, tests and a scenario."""
    shutil.copytree(PROJECT, folder, dirs_exist_ok=True)
    shutil.copy(EXAMPLE / "server.py", folder)
    description = (EXAMPLE / "my-raft.toml").read_text()
    description = description.replace("server.py", "faulty.py").replace("{others}", f"{{others}} {flag}")
    if flag == "declares-local-reads":
        description += 'reads = "local"\n'
    if flag == "exits-with-1-at-stop":
        description += "clean_exit_codes = [1]\n"
    if flag == "has-cas":
        description += CAS
    (folder / "my-raft.toml").write_text(description)
    scenario = SCENARIO_FILE.format(fault=situation.fault, seconds=WORK_S, disks=situation.needs_disks)
    (folder / "scenario.py").write_text(scenario)


def choose_command(entrance, situation):
    system = ("--system", "my-raft.toml")
    if entrance == RUN:
        return "raftmon", "run", *system, "--fault", situation.fault, "--duration", str(WORK_S), "--rate", "30"
    if entrance == SCRIPT:
        script, selection = situation.script
        return "raftmon", "test", script, *system, "-k", selection
    if entrance == TEST:
        return "pytest", f"plain_tests.py::{situation.test}", *system
    return "raftmon", "reproduce", "./scenario.py"


def enter(folder, flag, situation, entrance):
    """Return the exit status, and the output without its line breaks and borders.

    A scenario's status is turned round, so that 0 always means that nothing was found.
    """
    make_project(folder, flag, situation)
    command = [sys.executable, "-m", *choose_command(entrance, situation)]
    if "hangs" in flag or flag == "deadlocks":
        command += ["--start-timeout", str(START_TIMEOUT_S)]
    keeping = {**os.environ, "PYTEST_ADDOPTS": "--raftmon-keep=all"}
    process = subprocess.run(
        command, cwd=folder, env=keeping, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    print(process.stdout)
    status = {0: 1, 1: 0}.get(process.returncode, process.returncode) if entrance == SCENARIO else process.returncode
    return status, " ".join(process.stdout.replace("│", " ").split())


@pytest.mark.parametrize(
    ("flag", "situation", "entrance", "bug"),
    [cell for bug in BUGS for cell in list_cells(bug.flag, bug.situation, bug)],
)
def test_a_bug_is_reported(tmp_path, flag, situation, entrance, bug):
    status, output = enter(tmp_path, flag, situation, entrance)

    assert status in bug.statuses
    assert re.search(bug.report, output)


@pytest.mark.parametrize(
    ("flag", "situation", "entrance"), [cell for flag, name in CORRECT for cell in list_cells(flag, name)]
)
def test_a_correct_server_passes(tmp_path, flag, situation, entrance):
    status, output = enter(tmp_path, flag, situation, entrance)

    assert status == 0
    assert re.search({RUN: "VALID", SCENARIO: "not shown"}.get(entrance, r"\d+ passed"), output)


def check_stored_run(folder):
    """Return the verdict of ``raftmon check`` on a project's latest run, and that of each check of the cluster."""
    command = [sys.executable, "-m", "raftmon", "check", "--json"]
    answer = json.loads(subprocess.run(command, cwd=folder, capture_output=True, check=False).stdout)
    assert json.loads((Path(folder, answer["file"]) / "results.json").read_text())["valid"] == answer["valid"]
    return answer["valid"], {name: row["valid"] for name, row in answer["checkers"].items() if name != "test"}


@pytest.mark.parametrize(
    ("flag", "verdict", "decisive_check"),
    [
        pytest.param("panics", "invalid", "recovery", id="quick-crash"),
        pytest.param("has-cas", "valid", "register", id="long-healthy"),
        pytest.param("correct", "valid", "register", id="long-missing-cas"),
        pytest.param("declares-local-reads", "valid", "local-reads", id="long-local-reads"),
    ],
)
def test_all_entrances_have_equal_checks_and_verdicts(tmp_path, flag, verdict, decisive_check):
    statuses, stored = {}, {}
    for entrance in ENTRANCES:
        statuses[entrance], _ = enter(tmp_path / entrance, flag, SITUATIONS["load"], entrance)
        stored[entrance] = check_stored_run(tmp_path / entrance)

    _, checks = stored[RUN]
    assert checks[decisive_check] == verdict
    assert stored == dict.fromkeys(ENTRANCES, (verdict, checks))
    assert statuses == dict.fromkeys(ENTRANCES, 0 if verdict == "valid" else 1)
