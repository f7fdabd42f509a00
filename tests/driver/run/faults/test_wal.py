from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from raftmon.driver.run.faults import disks as wal
from raftmon.driver.run.faults.base import Unavailable, receipt_of
from raftmon.driver.run.faults.registry import make_fault
from raftmon.setup.errors import InputError, RaftmonError
from tests.driver.run.faults.fake_target import FakeTarget, Refusing, no_waiting  # noqa: F401

NODES = ("n1", "n2", "n3")
WRITTEN = 5000


def log_of(target: FakeTarget, node: str) -> Path:
    return target.log_folder(node) / "0.wal"


@pytest.mark.parametrize("size", [0, 1, 4096, (1 << 20) + 1, 3 << 20])
@pytest.mark.parametrize("written", [0, 1, 4095, (1 << 20) - 1, 1 << 20])
def test_the_written_part_ends_at_the_last_byte_that_is_not_zero(tmp_path: Path, size: int, written: int):
    path = tmp_path / "0.wal"
    path.write_bytes(b"x" * min(written, size) + bytes(max(0, size - written)))
    assert wal.written_bytes(path) == min(written, size)


def test_truncate_cuts_the_tail_of_what_was_written_and_starts_the_node(tmp_path: Path):
    target = FakeTarget()
    target.with_system(tmp_path)
    before = log_of(target, "n2").read_bytes()
    effect = make_fault("wal-truncate", {"node": "n2", "bytes": "100"}, NODES).start(target, Random(1))
    assert log_of(target, "n2").read_bytes() == before[: WRITTEN - 100]
    assert target.log == ["kill n2", "start n2"]
    assert target.other_data == ["n2"]
    assert "the last 100 bytes of 0.wal cut off; it came up on that" in effect.sentence


@pytest.mark.parametrize("name", ["wal-truncate", "wal-flip", "bit-flip"])
def test_a_log_outside_the_run_is_not_damaged(tmp_path_factory, name: str):
    target = FakeTarget()
    target.with_system(tmp_path_factory.mktemp("run"))
    mine = log_of(target, "n2").rename(tmp_path_factory.mktemp("mine") / "notes.txt")
    log_of(target, "n2").symlink_to(mine)
    before = mine.read_bytes()
    with pytest.raises(Unavailable, match=r"damages no file outside the run|has written no file"):
        make_fault(name, {"node": "n2"}, NODES).start(target, Random(1))
    assert mine.read_bytes() == before


def test_a_log_is_damaged_while_the_nodes_folders_are_in_memory(tmp_path_factory):
    target = FakeTarget()
    target.with_system(tmp_path_factory.mktemp("run"))
    folder = target.log_folder("n2")
    folder.symlink_to(folder.rename(tmp_path_factory.mktemp("memory") / "n2"))
    before = log_of(target, "n2").read_bytes()
    make_fault("wal-flip", {"node": "n2"}, NODES).start(target, Random(1))
    assert log_of(target, "n2").read_bytes() != before


def test_flip_inverts_one_bit_of_the_tail(tmp_path: Path):
    target = FakeTarget()
    target.with_system(tmp_path)
    before = log_of(target, "n2").read_bytes()
    make_fault("wal-flip", {"node": "n2", "bytes": "10"}, NODES).start(target, Random(1))
    after = log_of(target, "n2").read_bytes()
    different = [place for place, (a, b) in enumerate(zip(before, after, strict=True)) if a != b]
    assert len(different) == 1
    assert WRITTEN - 10 <= different[0] < WRITTEN
    assert (before[different[0]] ^ after[different[0]]).bit_count() == 1


@pytest.mark.parametrize("name", ["wal-truncate", "wal-flip", "bit-flip"])
def test_a_node_that_refuses_its_log_gets_the_undamaged_one_back(tmp_path: Path, name: str):
    target = Refusing()
    target.with_system(tmp_path)
    target.good = log_of(target, "n2").read_bytes()
    fault = make_fault(name, {"node": "n2"}, NODES)
    assert "it died on that" in fault.start(target, Random(1)).sentence
    assert target.dead == {"n2"}
    assert receipt_of(fault, target).sentence.endswith("n2 died of it")
    (target.log_folder("n2") / "0.wal.broken").write_bytes(b"put aside by the system")
    fault.stop(target)
    assert target.dead == set()
    assert [path.name for path in target.log_folder("n2").iterdir()] == ["0.wal"]
    assert log_of(target, "n2").read_bytes() == target.good


def test_a_node_that_came_up_keeps_the_log_it_has(tmp_path: Path):
    target = FakeTarget()
    target.with_system(tmp_path)
    fault = make_fault("wal-truncate", {"node": "n2"}, NODES)
    fault.start(target, Random(1))
    log_of(target, "n2").write_bytes(b"went on")
    fault.stop(target)
    assert log_of(target, "n2").read_bytes() == b"went on"


@pytest.mark.parametrize("name", ["wal-flip", "bit-flip"])
def test_a_node_that_lives_on_an_inverted_bit_and_does_not_serve_gets_the_good_one_back(tmp_path: Path, name: str):
    """PySyncObj tries to apply an entry that it cannot read for ever, and hears nobody meanwhile."""
    target = FakeTarget()
    target.with_system(tmp_path)
    good = log_of(target, "n2").read_bytes()
    fault = make_fault(name, {"node": "n2"}, NODES)
    fault.start(target, Random(1))
    target.deaf.add("n2")
    with log_of(target, "n2").open("ab") as log:
        log.write(b"written since")
    assert receipt_of(fault, target).sentence.endswith("n2 is running but does not serve")
    fault.stop(target)
    assert log_of(target, "n2").read_bytes() == good + b"written since"
    assert target.log == ["kill n2", "start n2"] * 2


@pytest.mark.parametrize(("name", "what"), [("wal-flip", "log"), ("bit-flip", "file")])
def test_a_node_that_refuses_the_undamaged_log_too_is_told(tmp_path: Path, name: str, what: str):
    target = Refusing()
    target.with_system(tmp_path)
    target.good = b"nothing is good"
    fault = make_fault(name, {"node": "n2"}, NODES)
    fault.start(target, Random(1))
    with pytest.raises(RaftmonError, match=f"undamaged {what} either"):
        fault.stop(target)


def test_a_log_without_a_byte_cannot_be_damaged(tmp_path: Path):
    target = FakeTarget()
    target.with_system(tmp_path)
    log_of(target, "n2").write_bytes(bytes(100))
    fault = make_fault("wal-truncate", {"node": "n2"}, NODES)
    with pytest.raises(Unavailable, match="written nothing"):
        fault.start(target, Random(1))
    fault.stop(target)
    assert target.dead == set()


def test_what_was_not_synced_is_gone_when_the_node_starts_again():
    target = FakeTarget()
    fault = make_fault("wal-unsynced", {"node": "n1"}, NODES)
    assert "lost 1,234 B of wal" in fault.start(target, Random(1)).sentence
    assert target.log == ["kill n1", "cut n1 keep 0 torn 0", "start n1"]
    assert receipt_of(fault, target).verdict == "confirmed"
    fault.stop(target)
    assert target.log[-1] == "start n1"
    assert len(target.log) == 3


def test_a_system_that_does_not_tell_where_its_log_is_has_no_such_fault():
    reason = make_fault("wal-flip", {}, NODES).available(FakeTarget())
    assert reason == "this system does not say where its log is stored"


def test_bytes_must_be_a_number():
    with pytest.raises(InputError, match="bytes=many is not a whole number"):
        make_fault("wal-truncate", {"bytes": "many"}, NODES)
    with pytest.raises(InputError, match="at least 1"):
        make_fault("wal-truncate", {"bytes": "0"}, NODES)


@pytest.mark.parametrize("name", ["wal-truncate", "wal-flip"])
def test_a_damaged_log_is_confirmed_by_what_is_in_the_file(tmp_path: Path, name: str, monkeypatch):
    target = FakeTarget()
    target.with_system(tmp_path)
    fault = make_fault(name, {"node": "n2"}, NODES)
    assert receipt_of(fault, target).verdict == "inconclusive"
    fault.start(target, Random(1))
    assert receipt_of(fault, target).verdict == "confirmed"
    idle = make_fault(name, {"node": "n2"}, NODES)
    monkeypatch.setattr(idle, "_harm", lambda *_: "nothing done")
    idle.start(target, Random(1))
    assert receipt_of(idle, target) == ("mismatch", "nothing done")
