"""Registers that count their values: what is lost, invented or ignored is found; reads may be late."""

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.checkers.versioned_registers import CountedRegisters
from raftmon.driver.histories.history import History, Meta
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.config import Config, save_config
from raftmon.driver.storage.run_folder import RunFolder

MS = 1_000_000


def done(f, value, version, call_ms, return_ms, outcome=Outcome.OK, **extra):
    more = {} if version is None else {"version": version, **extra}
    return Operation(call_ms, f, "k", value, call_ms * MS, return_ms * MS, outcome, extra=more)


FIRST, SECOND = done("write", 1, 1, 0, 1), done("write", 2, 2, 2, 3)


def judged(*operations):
    return CountedRegisters().check(History([*operations]))


def test_a_late_read_is_counted_and_right():
    result = judged(FIRST, SECOND, done("read", 1, 1, 5, 6), done("read", None, 0, 7, 8), done("read", 2, 2, 9, 10))
    assert result.valid is Valid.YES
    assert result.details["late"] == 2
    assert result.details["late_ms"] == 6.0  # null at 7 ms, and 1 was there at 1 ms


def test_a_read_that_waited_must_see_what_was_acknowledged():
    result = judged(FIRST, SECOND, done("read", 1, 1, 5, 6, synced=True))
    assert result.valid is Valid.NO
    assert result.details["anomalies"] == {"lost": 1}
    assert judged(FIRST, SECOND, done("read", 1, 1, 2, 6, synced=True)).valid is Valid.YES


def test_two_writes_that_made_the_same_version_lost_one():
    result = judged(FIRST, done("write", 2, 1, 2, 3))
    assert result.details["anomalies"] == {"two-values": 1}
    assert "were both the value number 1" in result.sentence


def test_a_value_that_came_twice_or_from_nowhere():
    assert judged(FIRST, done("read", 1, 2, 2, 3)).details["anomalies"] == {"two-versions": 1}
    assert judged(done("read", 9, 1, 2, 3)).details["anomalies"] == {"never-written": 1}
    failed = done("write", 1, None, 0, 1, Outcome.FAIL)
    assert judged(failed, done("read", 1, 1, 2, 3)).details["anomalies"] == {"never-written": 1}
    unknown = done("write", 1, None, 0, 1, Outcome.INFO)
    assert judged(unknown, done("read", 1, 1, 2, 3)).valid is Valid.YES


def test_a_compare_and_set_replaces_what_it_expected():
    assert judged(FIRST, done("cas", (1, 2), 2, 2, 3)).valid is Valid.YES
    assert judged(done("cas", (None, 2), 1, 2, 3)).valid is Valid.YES
    assert judged(FIRST, SECOND, done("cas", (1, 3), 3, 4, 5)).details["anomalies"] == {"condition-ignored": 1}


def test_without_versions_nothing_can_be_said():
    assert judged(done("read", None, None, 0, 1)).valid is Valid.UNKNOWN


def test_a_run_is_judged_by_what_its_system_promises(tmp_path):
    promises = {"register": "counted-registers", "list-append": "list-append:level=snapshot-isolation"}
    save_config(RunFolder(tmp_path), Config(promises=promises))
    history = History([FIRST], meta=Meta(folder=tmp_path))
    assert [one.name for one in checkers_for("register", history)] == ["assumptions", "counted-registers"]
    assert [one.name for one in checkers_for("register", history, level="linearizable")][1] == "register"
    assert [one.name for one in checkers_for("bank", history)][1] == "bank"
