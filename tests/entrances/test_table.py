"""The table of bugs and entrances: each entrance that provokes a bug reports it, and a correct server passes them all.

The runs that they store have the same checks, with the same verdicts.
The entrances are ``raftmon run``, a shipped script, a user's plain test and a scenario. This file knows only their
command lines, so it can test any installation of raftmon. In the root of this checkout:

    cd tests/entrances; OTHER/.venv/bin/python -P -m pytest -c /dev/null --confcutdir . test_table.py -k quick
"""

import ctypes.util
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from textwrap import indent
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
    work_s: float = WORK_S


SITUATIONS = {
    "load": Situation("none", ("multi-client", "many keys"), "test_load"),
    "harmless-lines": Situation(None, None, "test_load_among_harmless_lines"),
    "slow-disk": Situation("slow-disk(delay=300ms)@1s..3s", None, "test_slow_disk", needs_disks=True),
    "cut": Situation("full-partition-one@1s..3s", ("partition", "only the majority serves"), "test_cut"),
    "stop": Situation("stop-follower@1s..2s", ("restart", "graceful"), "test_stop"),
    "kill": Situation("kill-leader@1s..2s", ("restart", "kill leader"), "test_kill"),
    "failover": Situation(None, ("restart", "kill leader"), "test_failover"),
    "lasting-kill": Situation(None, None, "test_leader_stays_dead"),
    "new-member": Situation("member-replace@6s..20s", None, "test_new_member", work_s=20),
    "long-kill": Situation("kill-follower@0.5s..3.5s", ("restart", "kill follower"), "test_long_kill"),
    "restart-of-all": Situation("restart-all@2s..3s", ("restart", "restart all twice"), "test_restart_of_all"),
    "power-cut": Situation(
        "power-cut(node=all)@2s..3s", ("restart", "power cut of all"), "test_power_cut", needs_disks=True
    ),
}


class Bug(NamedTuple):
    """A flag of project/faulty.py or etcd.sh. An entrance must end with one of ``statuses``, and print ``report``."""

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
    Bug("freezes", "load", "n3 ran .* did not serve|not every node served again"),
    Bug("etcd-new-member-aborts", "new-member", r"n\d ended"),
    Bug("panics-on-slow-disk", "slow-disk", r"n\d ended"),
    Bug("panics-at-refusals", "long-kill", r"n\d ended"),
    Bug("reads-need-all-nodes", "failover", "answered no read"),
    # at a stop
    Bug("panics-at-stop", "stop", "crashed in its graceful stop"),
    Bug("raises-at-stop", "stop", "crashed in its graceful stop"),
    Bug("aborts-at-stop", "stop", "crashed in its graceful stop"),
    Bug("trips-sanitizer-at-stop", "stop", "crashed in its graceful stop"),
    Bug("hangs-at-stop", "stop", "did not end within 32 s"),
    # after a restart
    Bug("panics-at-restart", "kill", r"n\d ended"),
    Bug("hangs-at-restart", "kill", "did not serve within|not every node served again"),
    Bug("loses-raft-at-restart", "kill", "did not show within .* that it has a write"),
    Bug("fails-reads-after-restart", "kill", "did not answer a read|answered no read"),
    Bug("etcd-read-only-after-restart", "kill", "committed no write|writes were acknowledged"),
    Bug("forgets-its-journal", "restart-of-all", ANOMALY),
    Bug("never-syncs", "power-cut", ANOMALY),
    # in the data
    Bug("invents-values", "load", ANOMALY),
    Bug("invents-values", "harmless-lines", ANOMALY),
    Bug("drops-writes", "load", ANOMALY),
    Bug("reads-locally", "cut", ANOMALY),
]
CORRECT = [
    *(("correct", situation) for situation in SITUATIONS if situation != "new-member"),
    *(("etcd-correct", situation) for situation in ("kill", "lasting-kill", "new-member", "stop")),
    ("exits-with-1-at-stop", "stop"),
    ("exits-with-143-at-stop", "stop"),
    ("declares-local-reads", "cut"),
]
QUICK = {
    ("panics-at-stop", "stop", RUN),
    ("panics-at-stop", "stop", SCRIPT),
    ("exits-with-0", "load", TEST),
    ("loses-raft-at-restart", "kill", TEST),
    ("invents-values", "harmless-lines", TEST),
    ("panics-at-restart", "kill", SCENARIO),
    ("exits-with-1-at-stop", "stop", RUN),
    ("correct", "kill", TEST),
    ("declares-local-reads", "cut", SCENARIO),
}
"""The cells that CI runs. The others belong to ``make test-long``."""

CAS = """cas = 'POST http://{host}:8000/cas {"key": "{key}", "expected": "{expected}", "new": "{value}"}'\n"""
SCENARIO_FILE = """\
import time
from pathlib import Path

from raftmon.scenario import Scenario

SCENARIO = Scenario(system={system!r}, title="a check fails", seen="a failure", needs="a fault", disks={disks})


def play(stage):
    cluster, monitor = stage.cluster, stage.monitor
{before}
    stage.work_under({fault!r}, {seconds}, rate=30)
{after}
    return stage.broken()
"""
CONFTEST_FILE = """\
import time
from pathlib import Path

import pytest


@pytest.fixture(autouse=True)
def additions(cluster, monitor):
{before}
    yield
{after}
"""
FIND_ETCD = "from raftmon.setup.binaries.servers import resolve; print(resolve('etcd').path)"
WAITING_BUGS = re.compile("hangs|deadlocks|freezes|loses-raft|after-restart")


class Additions(NamedTuple):
    """What a user does beside provoking the bug (test_additions.py).

    A command gets the ``options``. A test or a scenario executes the lines ``before`` and ``after`` its own.
    """

    options: tuple[str, ...] = ()
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    has_start_script: bool = False


NO_ADDITIONS = Additions()


def list_cells(flag, name, *more):
    """Yield the parameters for each entrance that has a way to bring a situation about."""
    situation = SITUATIONS[name]
    ways = {RUN: situation.fault, SCRIPT: situation.script, TEST: situation.test, SCENARIO: situation.fault}
    has_fuse = ctypes.util.find_library("fuse3") and os.access("/dev/fuse", os.R_OK | os.W_OK)
    marks = [pytest.mark.skipif(situation.needs_disks and not has_fuse, reason="no FUSE")]
    marks += [pytest.mark.servers] if flag.startswith("etcd-") else []
    for entrance in filter(ways.get, ENTRANCES):
        speed = "quick" if (flag, name, entrance) in QUICK else "long"
        yield pytest.param(flag, situation, entrance, *more, id=f"{speed}-{flag}-{name}-{entrance}", marks=marks)


def make_project(folder, flag, situation, additions):
    """Write what a user has: the server, its TOML file, tests and a scenario."""
    shutil.copytree(PROJECT, folder, dirs_exist_ok=True)
    if flag.startswith("etcd-"):
        write_etcd_script(folder / "etcd.sh", flag, additions)
    else:
        write_description(folder, flag, additions)

    lines = {name: indent("\n".join(getattr(additions, name)), "    ") for name in ("before", "after")}
    (folder / "conftest.py").write_text(CONFTEST_FILE.format(**lines) if any(lines.values()) else "")
    system = "etcd" if flag.startswith("etcd-") else "my-raft.toml"
    plan = {"system": system, "fault": situation.fault, "seconds": situation.work_s, "disks": situation.needs_disks}
    (folder / "scenario.py").write_text(SCENARIO_FILE.format(**plan, **lines))


def write_etcd_script(path, flag, additions):
    etcd = subprocess.check_output([sys.executable, "-c", FIND_ETCD], text=True).strip()
    start = ("" if additions.has_start_script else "exec ") + shlex.quote(etcd)
    path.write_text(path.read_text().replace("@FLAG@", flag).replace("@START@", start))
    path.chmod(0o755)


def write_description(folder, flag, additions):
    shutil.copy(EXAMPLE / "server.py", folder)
    description = (EXAMPLE / "my-raft.toml").read_text()
    program = "sh start.sh" if additions.has_start_script else "python3 faulty.py"
    description = description.replace("python3 server.py", program).replace("{others}", f"{{others}} {flag}")
    if flag == "declares-local-reads":
        description += 'reads = "local"\n'
    if flag == "exits-with-1-at-stop":
        description += "clean_exit_codes = [1]\n"
    if flag == "has-cas":
        description += CAS
    (folder / "my-raft.toml").write_text(description)


def choose_command(entrance, flag, situation, options):
    system = ("--server", "./etcd.sh") if flag.startswith("etcd-") else ("--system", "my-raft.toml")
    if entrance == RUN:
        faults = () if situation.fault == "none" and "--fault" in options else ("--fault", situation.fault)
        return "raftmon", "run", *system, *faults, "--duration", str(situation.work_s), "--rate", "30", *options
    if entrance == SCRIPT:
        script, selection = situation.script
        return "raftmon", "test", script, *system, "-k", selection, *options
    if entrance == TEST:
        return "pytest", f"plain_tests.py::{situation.test}", *system
    return "raftmon", "reproduce", "./scenario.py", *(("--affected", "./etcd.sh") if flag.startswith("etcd-") else ())


def enter(folder, flag, situation, entrance, additions=NO_ADDITIONS):
    """Return the exit status, and the output without its line breaks and borders.

    A scenario's status is turned round, so that 0 always means that nothing was found.
    """
    make_project(folder, flag, situation, additions)
    command = [sys.executable, "-m", *choose_command(entrance, flag, situation, additions.options)]
    if WAITING_BUGS.search(flag):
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
