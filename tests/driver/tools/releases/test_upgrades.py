"""``raftmon upgrade-check``: schedules that fit their runs, and one verdict of what the runs came to."""

import functools
import json
from types import SimpleNamespace

import pytest

from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.driver.cli import main
from raftmon.driver.run.faults.registry import fault_kind, random_faults
from raftmon.driver.run.faults.schedule import plan_faults
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.tools.releases import upgrade
from raftmon.driver.tools.releases.commands import two_servers, upgrade_check
from raftmon.driver.tools.releases.upgrade import judge_stage, stages, stages_with_a_past
from raftmon.driver.tools.search.api.program import program_of
from raftmon.driver.tools.search.api.records import ApiSearchResult, OpenFailure
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.setup.binaries.servers import resolve
from tests.support.fake_trials import fake_runs

NODES = ("n1", "n2", "n3")


def _fault(name="rolling-upgrade", did="upgrades n2", receipt="confirmed", **more):
    return {"name": name, "did": did, "receipt": {"verdict": receipt, "sentence": "n2 serves"}, **more}


@pytest.mark.parametrize(("asks_first", "back"), [(True, "rolling-downgrade"), (False, "rolling-upgrade")])
def test_every_fault_ends_before_its_run_and_the_way_back_is_the_system_s_own(asks_first, back):
    wanted = stages("etcd@3.5.30", "etcd@3.6.17", asks_first=asks_first)
    for stage in (*stages_with_a_past("etcd@3.6.17", EtcdAdapter(), leases=True), *wanted):
        planned = plan_faults(
            stage.faults,
            functools.partial(fault_kind, nodes=NODES),
            stage.duration_s,
            seed="1",
            random_from=random_faults(),
        )
        assert [fault.cut_short for fault in planned] == [""] * len(planned)
    last = [fault for fault in planned if fault.options.get("to") == "etcd@3.5.30"]
    assert [fault.name for fault in last] == [back]


@pytest.mark.parametrize(
    ("row", "answer", "why"),
    [
        ({"verdict": "valid", "results": {"faults": [_fault(), _fault("halves", receipt="mismatch")]}}, "safe", "said"),
        ({"verdict": "invalid", "results": {"faults": [_fault()]}}, "not safe", "said"),
        ({"verdict": "unknown", "results": {"faults": [_fault()]}}, "not known", "said"),
        ({"verdict": "error", "results": None}, "not known", "said"),
        ({"verdict": "valid", "results": {"faults": [_fault(receipt="mismatch")]}}, "not safe", "n2 serves"),
        (
            {
                "verdict": "unknown",
                "results": {"faults": [_fault(receipt="mismatch")], "deaths": ["n2: too many learners"]},
            },
            "not safe",
            "n2: too many learners",
        ),
        (
            {"verdict": "valid", "results": {"faults": [_fault("join-as-learners", receipt="mismatch"), _fault()]}},
            "not known",
            "join-as-learners",
        ),
        (
            {"verdict": "valid", "results": {"faults": [_fault(did=None, unavailable="refused")]}},
            "not known",
            "refused",
        ),
        ({"verdict": "valid", "results": {"faults": [_fault(receipt="inconclusive")]}}, "not known", "n2 serves"),
    ],
)
def test_no_fault_is_found_only_if_the_run_is_valid_and_every_node_serves_with_what_it_was_given(
    row, answer, why, tmp_path
):
    if row["results"]:
        (tmp_path / "results.json").write_text(json.dumps(row["results"]))
    found, said = judge_stage(RunRow(verdict=row["verdict"], sentence="said", path=str(tmp_path)))
    assert found == answer
    assert why in said


class _Runs:
    """Runs that are valid, but for the stage ``bad``. ``faults`` has the schedule of each."""

    def __init__(self):
        self.bad, self.faults = None, {}

    def run(self, cell, _store):
        self.faults[cell.workload] = cell.fault
        return RunRow(verdict="invalid" if cell.workload == self.bad else "valid", sentence="said")


def _searched(given, _listener, **more):
    """Instead of a search; it has the releases that the command was given."""
    assert (given.server, given.minutes) == ("etcd@3.5.30", 2.0)
    assert given.upgrade_to == "etcd@3.5.36"
    assert given.output.parent == given.store  # not in the user's folder
    return ApiSearchResult(server=given.server, seed=given.seed, programs=9, **more)


def _found(*faults):
    steps = [{"request": "put"}, *({"fault": kind, "node": "leader"} for kind in faults)]
    return SimpleNamespace(
        kind="nodes differ", text="n1 lacks a", file="found.py", program=program_of({"steps": steps})
    )


@pytest.mark.parametrize(
    ("result", "answer", "why"),
    [
        ({}, "safe", "9 programs"),
        ({"findings": [_found("kill", "upgrade")]}, "not safe", "nodes differ: n1 lacks a"),
        ({"findings": [_found("kill")]}, "safe", "9 programs"),  # the old version has it alone, too
        ({"vanished": [OpenFailure(FindingKind.DIFFER, "program 3: n1 lacks a")]}, "not known", "program 3"),
        ({"interrupted": True}, "not known", "interrupted"),
    ],
)
def test_a_program_counts_only_if_it_needs_a_node_of_the_new_version(pool, monkeypatch, tmp_path, result, answer, why):
    monkeypatch.setattr(upgrade_check, "search_api", lambda *given: _searched(*given, **result))
    command = ["--from", "etcd@3.5.30", "--to", "etcd@3.5.36", "--store", str(tmp_path)]
    found = upgrade_check.played_programs("etcd", upgrade_check.parser().parse_args(command))
    assert found["answer"] == answer
    assert why in found["why"]


@pytest.fixture
def pool(monkeypatch):
    """Instead of clusters; servers are what their names say."""
    runs = _Runs()
    fake_runs(monkeypatch, runs.run)
    monkeypatch.setattr(upgrade_check, "check_cells", list)
    monkeypatch.setattr(upgrade_check, "search_api", _searched)
    monkeypatch.setattr(two_servers, "with_server", lambda system, spec, options: {"server": f"/{spec}"})
    versions = {"etcd": "3.4.23"}
    monkeypatch.setattr(
        upgrade, "resolve", lambda spec: SimpleNamespace(version=versions.get(spec, spec.partition("@")[2]))
    )
    return runs


@pytest.mark.parametrize(("bad", "status", "answer"), [(None, 0, "safe"), ("there and back", 1, "not safe")])
def test_one_unsafe_run_makes_the_upgrade_unsafe(pool, monkeypatch, tmp_path, capfd, bad, status, answer):
    monkeypatch.setattr(pool, "bad", bad)
    command = ["upgrade-check", "--from", "etcd@3.5.30", "--to", "etcd@3.5.36", "--store", str(tmp_path), "--json"]
    assert main(command) == status
    found = json.loads(capfd.readouterr().out)
    assert found["answer"] == answer
    tried = [
        "mixed versions",
        "upgrade node by node",
        "there and back",
        "members that joined as learners, a compacted store, a defragmented store",
        "authentication, leases",
        "API programs",
    ]
    assert [one["what"] for one in found["stages"]] == tried

    pool.faults.clear()
    assert main([*command, "--resume"]) == status
    assert (json.loads(capfd.readouterr().out), pool.faults) == (found, {})
    assert found["sentence"] == (f"no bug found in: {'; '.join(tried)}" if bad is None else f"not safe: {bad}")


def test_servers_that_fail_for_a_full_disk_do_not_make_the_upgrade_unsafe(pool, monkeypatch, tmp_path, capfd):
    monkeypatch.setattr(pool, "bad", "mixed versions")
    monkeypatch.setattr(upgrade_check.StoreRoom, "_free_bytes", lambda _: 100 << 20)
    assert main(["upgrade-check", "--from", "etcd@3.5.30", "--to", "etcd@3.5.36", "--store", str(tmp_path)]) == 70
    output, errors = capfd.readouterr()
    assert "not known" in output
    assert "only 105 MB are free on the disk that holds" in errors


def test_people_are_told_what_was_tried_and_never_that_it_is_safe(pool, tmp_path, capfd):
    command = ["upgrade-check", "--from", "etcd@3.5.30", "--to", "etcd@3.5.36", "--store", str(tmp_path)]
    assert main([*command, "--", "--workload", "set"]) == 0
    said = "".join(capfd.readouterr())
    assert "etcd@3.5.30 to etcd@3.5.36: no bug found in: mixed versions; " in said
    assert "authentication" in said
    assert "leases" not in said  # the workload is the user's
    assert "safe" not in said


@pytest.mark.parametrize(("old", "asked"), [("etcd@3.6.4", False), ("etcd@3.5.30", True), ("etcd", True)])
def test_a_cluster_is_asked_before_it_goes_back_to_another_line(pool, tmp_path, old, asked):
    command = ["upgrade-check", "--from", old, "--to", "etcd@3.6.17", "--programs", "0", "--store", str(tmp_path)]
    assert main(command) == 0
    assert (f"rolling-downgrade(to={old})" in pool.faults["there and back"]) == asked


@pytest.mark.servers
def test_options_that_no_run_takes_are_refused_before_any(tmp_path, capfd):
    binary = resolve("etcd").path
    (tmp_path / "etcd").write_text(f'#!/bin/sh\nexec {binary} "$@"\n')
    (tmp_path / "etcd").chmod(0o755)
    command = ["upgrade-check", "--system", "etcd", "--from", str(binary), "--to", str(tmp_path / "etcd")]
    assert main([*command, "--store", str(tmp_path / "store"), "--", "--rule", "port 2380 MsgVote drop"]) == 64
    assert "which only packets have" in capfd.readouterr().err
    assert not (tmp_path / "store").exists()


def test_the_same_server_twice_is_refused(monkeypatch, capfd):
    monkeypatch.setattr(two_servers, "with_server", lambda system, spec, options: {"server": "/the/same"})
    assert main(["upgrade-check", "--from", "etcd@3.5", "--to", "etcd@3.5.36"]) == 64
    assert "are the same server" in capfd.readouterr().err


@pytest.mark.parametrize(("old", "goes_back"), [("etcd@3.4.23", False), ("etcd@3.5.16", True)])
def test_a_rollback_is_tried_only_where_it_is_possible(pool, tmp_path, capfd, old, goes_back):
    command = ["upgrade-check", "--from", old, "--to", "etcd@3.5.36", "--programs", "0", "--store", str(tmp_path)]
    assert main(command) == 0
    assert ("there and back" in pool.faults) == goes_back
    assert ("The rollback was not tried" in capfd.readouterr().out) != goes_back
