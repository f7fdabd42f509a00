"""Programs written after the documentation of released mains run as they did.

Those of a release are in ``programs/COMMIT``, as their users wrote them; several share a cluster.
"""

from __future__ import annotations

import contextlib
import csv
import json
import runpy
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.setup.process import sandbox
from tests.promises import fields
from tests.promises.kept import RELEASES, reasons_missing, unpacked

PROGRAMS = Path(__file__).with_name("programs")
OLDEST, OLDER = PROGRAMS / "786a936", PROGRAMS / "1aaecc3"
RAFTMON = Path(sys.executable).with_name("raftmon")
NAME = "kill-n(n=1),late"


@pytest.fixture(scope="module")
def run(old_python: Callable[..., str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, str]]:
    """The folder of one run with every rules file, and what the program that talked to its monitor printed."""
    store = tmp_path_factory.mktemp("store")
    words = [f"--rules={OLDEST / name}.py" for name in ("packets", "appends", "hooks", "budget", "beats")]
    words += [f"--fault={OLDEST / 'faults.toml'}", f"--topology={OLDEST / 'two.toml'}", "--seed=5"]
    words += ["--duration=6", "--rate=40", "--clients=6"]
    command = [RAFTMON, "run", "--store", store, "--name", NAME, "--json", *words]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        while process.poll() is None and "workload began" not in _events(store):
            time.sleep(0.05)
        (folder,) = (store / NAME).iterdir()
        said = old_python(OLDEST / "control.py", folder) if process.poll() is None else ""
        output, errors = process.communicate(timeout=120)
        # Any verdict may be right: two rules raise on purpose, and a truncated log can lose a committed entry.
        assert process.returncode in (0, 1, 2), errors + output
        yield folder, said
    finally:
        process.kill()
        process.wait()


@pytest.fixture(scope="module")
def sample_run(old_python: Callable[..., str], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of a run like the releases' ``etcd-kill``, in which compare-and-sets succeed and are refused.

    It keeps its quorum throughout. Under the rules and faults of ``run``, hardly any write may succeed.
    """
    words = ["--fault=kill-follower@0.5s..1.2s", "--duration=4", "--rate=100", "--clients=6", "--keys=2", "--seed=5"]
    said = old_python(RAFTMON, "run", "--store", tmp_path_factory.mktemp("store"), "--json", *words)
    return Path(json.loads(said)["path"])


def _events(store: Path) -> str:
    return "".join(file.read_text() for file in store.glob("*/*/events.jsonl"))


needs_cluster = pytest.mark.skipif(sandbox.inside(), reason="makes a sandbox of its own")


@pytest.mark.servers
@needs_cluster
def test_rules_files_act_and_the_control_socket_answers(run: tuple[Path, str]) -> None:
    folder, said = run
    assert "(available: rules, set, add, remove, heal, stats, " in said
    rules = json.loads((folder / "monitor.json").read_text())["rules"]
    scripted = {name for name, rule in rules.items() if rule.get("scripted") and rule["hits"]}
    assert scripted == {"packets", "appends", "hooks.Counting", "budget.Budget1", "budget.Budget2", "beats.Beats"}
    assert {name for name, rule in rules.items() if rule["errors"]} == {
        "budget.Budget1",
        "budget.Budget2",
    }  # on purpose
    assert "on purpose" in (folder / "monitor.log").read_text()
    assert "a budget of 50 for n1" in _events(folder.parents[1])


@pytest.mark.servers
@needs_cluster
def test_faults_of_a_file_are_done(run: tuple[Path, str]) -> None:
    faults = {fault["name"]: fault for fault in json.loads((run[0] / "results.json").read_text())["faults"]}
    assert set(faults) == {"slow-links", "kill-leader", "wal-truncate"}
    assert faults["slow-links"]["did"]
    assert faults["kill-leader"]["did"]
    assert "MsgHeartbeat" in faults["kill-leader"]["trigger_message"]


@pytest.mark.servers
@needs_cluster
def test_a_program_reads_and_judges_a_run(
    run: tuple[Path, str], old_python: Callable[..., str], tmp_path: Path
) -> None:
    said = old_python(OLDEST / "stored_history.py", run[0], cwd=tmp_path)
    assert said.splitlines()[0] == "True 0 True"
    assert "GONE" not in old_python(OLDEST / "results.py", run[0])


@pytest.mark.servers
@needs_cluster
def test_a_run_is_exported_and_loaded(run: tuple[Path, str], tmp_path: Path) -> None:
    folder = str(run[0])

    def export(*words: str) -> None:
        assert main(["export", folder, *words]) == 0

    export("--perfetto", f"{tmp_path}/trace.json")
    export("--csv", f"{tmp_path}/tables")
    assert {file.name for file in (tmp_path / "tables").iterdir()} >= {"operations.csv", "messages.csv", "events.csv"}
    export("--otlp", f"{tmp_path}/spans.json")
    spans = json.loads((tmp_path / "spans.json").read_text())["resourceSpans"][0]["scopeSpans"][0]["spans"]
    assert {"traceId", "spanId", "name", "startTimeUnixNano", "endTimeUnixNano"} <= set(spans[0])
    export("--jaeger", f"{tmp_path}/jaeger.json")
    export("--zip", f"{tmp_path}/run.zip")
    verdict = main(["check", folder])
    assert verdict in (0, 2)
    assert main(["check", f"{tmp_path}/run.zip"]) == verdict
    export("--pcapng", f"{tmp_path}/raft.pcapng", "--lua", f"{tmp_path}/raft.lua")
    assert "raft.term" in (tmp_path / "raft.lua").read_text()
    again = tmp_path / "again.sqlite"
    status = main(["decode", f"{tmp_path}/raft.pcapng", "-o", str(again)])
    with contextlib.closing(sqlite3.connect(again)) as record:
        assert record.execute("SELECT count(*) FROM messages").fetchone()[0] > 100
        broken = record.execute("SELECT count(*) FROM violations").fetchone()[0]
    assert status == bool(broken)  # the capture does not say that a fault truncated a node's log


@pytest.mark.servers
@needs_cluster
@pytest.mark.parametrize("release", RELEASES)
def test_a_run_has_every_field_that_it_had(release: str, sample_run: Path, tmp_path: Path) -> None:
    (then,) = (unpacked(release, tmp_path) / "etcd-kill").iterdir()
    lost = fields.gone(fields.files(then), fields.files(sample_run), "files")
    assert reasons_missing(release, lost) == []


@pytest.mark.slow
@pytest.mark.parametrize(("checker", "words"), [("Reads", "14 reads"), ("Anything", "valid: ")])
def test_a_checker_and_a_model_judge_a_run(
    checker: str, words: str, old_python: Callable[..., str], tmp_path: Path
) -> None:
    store = unpacked(RELEASES[0], tmp_path)
    options = ["check", "etcd-kill", "--store", store, "--checker", f"{OLDEST / 'judges.py'}:{checker}"]
    assert words in old_python(RAFTMON, *options)


@pytest.mark.slow
def test_histories_are_made_written_read_and_judged(old_python: Callable[..., str], tmp_path: Path) -> None:
    said = old_python(OLDEST / "library.py", tmp_path / "history.edn")
    assert said.splitlines() == ["edn", "False (5.0,)", "True ()"]


@pytest.mark.slow
@needs_cluster
def test_an_adapter_is_watched(old_python: Callable[..., str], tmp_path: Path) -> None:
    words = ["--workload", "watch", "--duration", "1", "--rate", "50", "--fault", "none", "--json"]
    said = old_python(RAFTMON, "run", "--system", OLDEST / "system.py", "--store", tmp_path, *words)
    results = json.loads(said.splitlines()[-1])
    assert results["valid"] == "valid", results["sentences"]
    assert results["operations"]["watch"]["ok"] > 0
    assert results["operations"]["watch"]["info"] == 0


@pytest.mark.servers
@needs_cluster
def test_tests_with_fixtures_pass(old_python: Callable[..., str], tmp_path: Path) -> None:
    tests = [
        f"{OLDEST / 'cluster_fixtures.py'}::test_cas_and_faults",
        f"{OLDER / 'recorded_fixtures.py'}::test_recorded",
    ]
    assert "2 passed" in old_python(
        "-m", "pytest", "-q", "-p", "no:cacheprovider", "--rootdir", tmp_path, *tests, cwd=tmp_path
    )


@pytest.mark.slow
@needs_cluster
def test_an_adapter_with_every_capability_of_its_time_is_valid(old_python: Callable[..., str], tmp_path: Path) -> None:
    """Its clients lack what workloads for locks and leases use today."""
    words = ["--workloads", "append,lock,lease,watch", "--faults", "none", "--jobs", "2", "--store", tmp_path, "--json"]
    more = ["--duration", "1", "--rate", "200", "--clients", "6"]
    said = old_python(RAFTMON, "sweep", "--systems", "./shelf.py", *words, "--", *more, cwd=OLDEST)
    assert {row["workload"]: row["verdict"] for row in json.loads(said)["runs"]} == {
        "append": "valid",
        "lock": "valid",
        "lease": "valid",
        "watch": "valid",
    }


@pytest.mark.slow
@needs_cluster
def test_a_matrix_is_swept(tmp_path: Path) -> None:
    table = tmp_path / "runs.csv"
    words = ["sweep", "--matrix", "matrix.toml", "--name", "sw", "--store", str(tmp_path), "--csv", str(table)]
    done = subprocess.run([RAFTMON, *words], cwd=OLDER, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 1, done.stderr  # the system that keeps nothing is found out
    rows = list(csv.DictReader(table.open()))
    assert [(row["system"], row["workload"], row["verdict"]) for row in rows] == [
        ("memory", "register", "valid"),
        ("memory", "set", "valid"),
        ("nothing", "register", "invalid"),
        ("nothing", "set", "invalid"),
    ]


@pytest.mark.sandbox
@needs_cluster
def test_a_cluster_of_ones_own_is_valid(old_python: Callable[..., str], tmp_path: Path) -> None:
    faults = "pause-n2@500ms..1s,restart-n1@1s..2s,client-from-node@2s..3s"
    words = ["--fault", faults, "--duration", "3", "--rate", "100", "--seed", "2", "--json"]
    said = old_python(RAFTMON, "run", "--system", "./kv_system.py", "--store", tmp_path, *words, cwd=OLDEST)
    results = json.loads(said)
    assert results["valid"] == "valid", results["sentences"]
    assert [fault["name"] for fault in results["faults"]] == ["pause-n2", "restart-n1", "client-from-node"]


@pytest.mark.servers
@needs_cluster
def test_faults_a_workload_a_topology_and_rules_of_ones_own(old_python: Callable[..., str], tmp_path: Path) -> None:
    words = ["--fault", "./plain_fault.py(node=n3,times=2)@500ms..1500ms,./my_fault.py@1600ms..2s"]
    words += ["--workload", "./log_workload.py", "--workload-option", "share=0.3", "--topology", "./far_topology.py"]
    words += ["--rules", "acts.py", "--rule", "when MsgVoteResp: n1->n2 drop for 50ms", "--duration", "3", "--json"]
    results = json.loads(old_python(RAFTMON, "run", "--store", tmp_path, "--rate", "60", *words, cwd=OLDER))
    assert results["valid"] == "valid", results["sentences"]
    assert [fault["did"] for fault in results["faults"]] == ["n3 naps 2", "n2 naps 1"]
    folder = Path(results["path"])
    assert {act["node"] for act in json.loads((folder / "monitor.json").read_text())["node_acts"]} == {"n3"}
    assert json.loads((folder / "plan.json").read_text())["workload"] == {"share": 0.3}
    assert '"colour":"red"' in (folder / "history.jsonl").read_text()


@pytest.mark.servers
@needs_cluster
def test_a_scenario_of_ones_own_is_shown(old_python: Callable[..., str], tmp_path: Path) -> None:
    said = old_python(RAFTMON, "reproduce", "./etcd_one.py", "--repeat", "1", "--json", "--store", tmp_path, cwd=OLDER)
    affected = json.loads(said)["affected"]
    assert (affected["shown"], affected["sentences"]) == (1, ["x is there, term more than 1: True"])


def test_a_stand_in_for_the_cluster_subclasses_target(capsys):
    program = runpy.run_path(str(Path(__file__).with_name("programs") / "0340026" / "fake_target.py"))
    assert capsys.readouterr().out == "n1\n"

    real_cluster = object.__new__(Cluster)
    assert isinstance(real_cluster, program["Target"])
    assert not isinstance(real_cluster, program["Fake"])
