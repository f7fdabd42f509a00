"""``make faults-table`` keeps what runs reported, and nothing else."""

import pytest

from raftmon.driver.run.faults.registry import catalogue
from tests.tools import faults_table
from tests.tools.faults_schedule import groups_of, rows, schedule
from tests.tools.faults_table import SEEN, Seen, cell, read_seen, seen_in, write_seen

GOOD = {"receipt": {"verdict": "confirmed", "sentence": "it was seen"}, "health_after": True}


def test_a_cell_names_the_receipt_and_every_flaw_and_says_why():
    assert cell(GOOD, []) == ("confirmed", "it was seen")
    assert cell({**GOOD, "health_after": False}, ["a process"]) == (
        "confirmed, not healed, left something",
        "it was seen; a process",
    )
    assert cell({**GOOD, "error": "no"}, []) == ("confirmed, failed", "it was seen; no")
    assert cell({"unavailable": "no leader"}, []) == ("not possible then", "no leader")
    assert cell({"health_after": True}, []).word == "no receipt"


def test_faults_follow_each_other_and_end_before_the_run_does():
    text, duration_s = schedule(["jam", "upgrade"], "nats")
    assert text == "jam@1s..2.5s,upgrade(to=nats@2.10.27)@4s..10s"
    assert duration_s == 11.5
    assert schedule(["full-disk", "throttle"], "nats")[0] == (
        "full-disk(node=all)@1s..2.5s,throttle(node=all,share=5%)@27.5s..29s"
    )
    assert schedule(["full-disk"], "etcd")[0] == "full-disk@1s..2.5s"


def test_an_upgrade_has_a_run_of_its_own_and_the_leader_stands_for_all_selectors():
    assert groups_of(["jam", "upgrade", "full-disk", "mute", "deaf"], 2) == [
        ["jam", "mute"],
        ["deaf"],
        ["full-disk"],
        ["upgrade"],
    ]
    assert {"kill-leader", "defragment", "bit-flip"} <= set(rows())
    assert not {"kill-all", "pause-one", "defragment-leader"} & set(rows())


def test_what_was_seen_is_kept(tmp_path):
    cells = {("jam", "etcd"): Seen("confirmed", "queued 3")}
    assert read_seen(tmp_path / "seen.json") == {}
    write_seen(tmp_path / "seen.json", cells)
    assert read_seen(tmp_path / "seen.json") == cells


def test_the_others_are_run_together_without_a_fault_that_is_refused(monkeypatch):
    asked = []

    def run(_system, names, _settle_s):
        asked.append(list(names))
        if "compact" in names:
            return 64, "raftmon run: --fault compact cannot be done here: no such operation", {}
        return 0, "", dict.fromkeys(names, Seen("confirmed", ""))

    monkeypatch.setattr(faults_table, "run", run)
    assert seen_in("nats", ["jam", "compact", "mute"], 0.0) == {
        "jam": ("confirmed", ""),
        "compact": ("n/a", "no such operation"),
        "mute": ("confirmed", ""),
    }
    assert asked == [["jam", "compact", "mute"], ["jam", "mute"]]


def test_each_is_asked_alone_where_a_refusal_does_not_say_which_it_is_about(monkeypatch):
    def run(_system, names, _settle_s):
        return (64, "no", {}) if "compact" in names else (0, "", dict.fromkeys(names, Seen("confirmed", "")))

    monkeypatch.setattr(faults_table, "run", run)
    assert seen_in("nats", ["jam", "compact"], 0.0) == {"jam": ("confirmed", ""), "compact": ("n/a", "no")}


def test_runs_on_two_systems_keep_their_cells_in_one_file(tmp_path):
    kept = tmp_path / "seen.json"
    faults_table.keep(kept, {("jam", "etcd"): Seen("confirmed", "one")})
    cells = faults_table.keep(kept, {("jam", "nats"): Seen("confirmed", "two")})
    assert cells == read_seen(kept)
    assert len(cells) == 2


def test_what_provokes_a_fault_happens_while_it_is_on():
    text, duration_s = schedule(["star"], "zookeeper")
    assert text == "star@1s..5s,restart-leader@1.5s..2s"
    assert duration_s == 6.5


def test_a_system_with_one_version_is_not_upgraded(monkeypatch):
    monkeypatch.setattr(faults_table, "run", None)
    assert seen_in("dqlite", ["upgrade"], 0.0) == {"upgrade": ("n/a", "raftmon knows one version of dqlite")}


def test_every_fault_that_was_seen_is_there():
    assert {name for name, _ in read_seen(SEEN)} <= set(catalogue())


@pytest.mark.slow
def test_the_command_is_really_run_and_a_system_without_nodes_refuses_the_fault():
    found = seen_in("memory", ["kill-leader"], 1.0)["kill-leader"]
    assert found.word == "n/a"
    assert "nodes" in found.why
