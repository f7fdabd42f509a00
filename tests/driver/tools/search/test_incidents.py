"""A broken property and a cluster that does not recover are findings of a search, and their runs are kept."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import subprocess
from collections.abc import Callable
from copy import deepcopy
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Any

import psutil
import pytest

from raftmon.driver.tools.search.commands import search, search_messages
from raftmon.driver.tools.search.messages import worker
from raftmon.driver.tools.search.messages.records import ClusterResult
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.violations import Violation, Witness
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import until
from tests.support.command_line import command_line

EXAMPLES = Path(__file__).parents[4] / "examples"
CODEC = str(EXAMPLES / "codecs" / "my_codec.py")
HEALTHY = ClusterResult(schedules=9, seconds=60.0)
LOST = ClusterResult(schedules=1, seconds=1.0, stopped="n2 answered no read within 10 s")


def fake_workers(clusters: list[tuple[list[str], ClusterResult | None]]) -> type:
    """Return a fake ``SandboxWorker``. Each cluster records violations of rules, and fails if it has no result."""

    class Worker:
        def __init__(self, _serve: object, log: Path) -> None:
            self.folder = log.parent
            self.rules, self.result = clusters.pop(0)

        def close(self) -> None: ...

        def execute(self, _request: object, say: Callable[[str], None]) -> ClusterResult:
            say("three nodes")
            store = MessageStore(self.folder / "messages.sqlite")
            for rule in self.rules:
                store.add_violation(Violation(rule, "by n1", (Witness(1, 1, 1, "a message"),)))
            store.finish([], {}, [])
            if self.result is None:
                raise RaftmonError("no node leads")
            return deepcopy(self.result)

    return Worker


@pytest.mark.parametrize(
    ("clusters", "kinds", "status"),
    [
        ([([], HEALTHY)], [], 0),
        ([(["one_vote", "one_vote"], HEALTHY)], ["broken rule"], 1),
        ([([], LOST), ([], HEALTHY)], ["not recovered"], 2),
        ([(["vote_log"], LOST), ([], None)], ["broken rule", "not recovered"], 1),
        ([(["vote_log"], None), ([], HEALTHY)], ["broken rule", "not recovered"], 1),
    ],
)
def test_a_search_of_orders_reports_what_each_cluster_showed(
    clusters: list[Any],
    kinds: list[str],
    status: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(worker, "SandboxWorker", fake_workers(list(clusters)))
    monkeypatch.setattr(search_messages, "end_as_by_ctrl_c", lambda: None)
    monkeypatch.chdir(tmp_path)
    options = ["--system", str(EXAMPLES / "systems" / "toy_system.py"), "--codec", CODEC, "--store", str(tmp_path)]
    report = search_messages.search_orders(search.parser().parse_args([*options, "--seed", "1", "--minutes", "1"]))
    report.show()

    output = capsys.readouterr().out
    assert report.status == status
    assert [incident["kind"] for incident in report.value["incidents"]] == kinds
    assert ("nothing was found" in output) == (not kinds)
    for incident in report.value["incidents"]:
        assert f"{incident['kind']}: {incident['sentence']}" in output
        assert Path(incident["run"], "messages.sqlite").exists()


@pytest.mark.servers
def test_a_node_that_cannot_restart_is_a_finding_of_an_exploration(tmp_path: Path) -> None:
    system = shutil.copy(EXAMPLES / "systems" / "toy_system.py", tmp_path)
    bug = 'import os, sys\nif os.path.exists(sys.argv[2] + "/journal"): sys.exit("cannot read my journal")\n'
    (tmp_path / "toy_raft.py").write_text(bug + (EXAMPLES / "systems" / "toy_raft.py").read_text())

    options = ["--system", system, "--codec", CODEC, "--faults", "restart-one", "--rate", "10", "--seed", "1"]
    command = command_line("explore", *options, "--confirm", "0", "--minutes", "3", "--json")
    process = subprocess.run([*command, "--store", tmp_path / "store"], capture_output=True, check=False, timeout=400)

    assert process.returncode == 1, process.stderr
    (finding,) = json.loads(process.stdout)["found"]
    assert finding["checkers"] == ["recovery"]
    assert any("cannot read my journal" in log.read_text() for log in Path(finding["cluster"]).glob("nodes/*/*.log"))


@pytest.mark.servers
def test_an_exploration_does_not_blame_the_cluster_for_a_monitor_that_died(tmp_path: Path) -> None:
    # The first trial begins at once, and runs to its end however short the budget is.
    command = command_line("explore", "--faults", "halves", "--rate", "10", "--minutes", "0.02")
    with subprocess.Popen([*command, "--store", tmp_path], stdout=PIPE, stderr=STDOUT, text=True) as process:
        assert until(lambda: list(tmp_path.glob("**/trials/*")), 120)
        for child in psutil.Process(process.pid).children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess):
                if "raftmon.monitor" in child.cmdline():
                    child.kill()
        output, _ = process.communicate(timeout=300)

    assert "not recovered" not in output
    (kept_run,) = re.findall(r"a trial was skipped, because raftmon failed: the monitor .*\n.* kept in (\S+)", output)
    assert Path(kept_run, "messages.sqlite").exists()
