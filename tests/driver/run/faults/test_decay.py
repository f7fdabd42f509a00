from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from raftmon.driver.run.faults import disks as decay
from raftmon.driver.run.faults.base import Unavailable, receipt_of
from raftmon.driver.run.faults.registry import make_fault
from raftmon.setup.errors import InputError
from tests.driver.run.faults.fake_target import FakeTarget, Refusing, no_waiting  # noqa: F401

NODES = ("n1", "n2", "n3")


def made(**options: str):
    return make_fault("bit-flip", {"node": "n2", **options}, NODES)


def cluster(tmp_path: Path, target: FakeTarget | None = None) -> FakeTarget:
    target = target or FakeTarget()
    target.with_system(tmp_path)
    return target


def test_one_bit_of_the_named_byte_is_inverted_while_the_node_is_down(tmp_path: Path):
    target = cluster(tmp_path)
    path = target.log_folder("n2") / "0.wal"
    before = path.read_bytes()
    fault = made(file="*.wal", byte="7")
    effect = fault.start(target, Random(1))
    after = path.read_bytes()
    assert [place for place, (a, b) in enumerate(zip(before, after, strict=True)) if a != b] == [7]
    assert (before[7] ^ after[7]).bit_count() == 1
    assert target.log == ["kill n2", "start n2"]
    assert "of 0.wal inverted; it came up on that" in effect.sentence
    found = receipt_of(fault, target)
    assert found.verdict == "confirmed"
    assert f"was {before[7]:#04x} and became {after[7]:#04x}; n2 serves" in found.sentence
    fault.stop(target)
    assert path.read_bytes() == after  # a node that lives keeps its file


def test_without_a_byte_only_what_was_written_is_hit(tmp_path: Path):
    target = cluster(tmp_path)
    before = (target.log_folder("n2") / "0.wal").read_bytes()
    for seed in range(20):
        path = target.log_folder("n2") / "0.wal"
        path.write_bytes(before)
        made().start(target, Random(seed))
        places = [place for place, (a, b) in enumerate(zip(before, path.read_bytes(), strict=True)) if a != b]
        assert len(places) == 1
        assert places[0] < 5000


def test_a_node_that_died_of_its_own_repair_gets_the_whole_file_back(tmp_path: Path):
    """etcd cuts off all of a log behind the damage, and dies as its leader knows that there was more."""
    target = Refusing()
    cluster(tmp_path, target)
    path = target.log_folder("n2") / "0.wal"
    target.good = path.read_bytes()
    fault = made(file="*.wal", byte="7")
    assert "it died on that" in fault.start(target, Random(3)).sentence
    (path.parent / "0.wal.broken").write_bytes(path.read_bytes())
    path.write_bytes(path.read_bytes()[:7])
    fault.stop(target)
    assert target.dead == set()
    assert path.read_bytes() == target.good
    assert not (path.parent / "0.wal.broken").exists()


def test_a_node_that_dies_while_it_is_asked_whether_it_serves_gets_the_whole_file_back(tmp_path: Path):
    class Late(FakeTarget):
        def serves(self, node: str, timeout_s: float) -> bool:
            if path.read_bytes() != good:
                self.dead.add(node)
            return super().serves(node, timeout_s)

    target = cluster(tmp_path, Late())
    path = target.log_folder("n2") / "0.wal"
    good = path.read_bytes()
    fault = made(file="*.wal", byte="7")
    assert "it came up on that" in fault.start(target, Random(3)).sentence
    path.write_bytes(path.read_bytes()[:7])  # its own repair
    fault.stop(target)
    assert target.dead == set()
    assert path.read_bytes() == good


def test_a_node_that_served_on_its_file_and_died_later_keeps_what_it_wrote(tmp_path: Path):
    target = cluster(tmp_path)
    path = target.log_folder("n2") / "0.wal"
    good = path.read_bytes()
    fault = made(file="*.wal")
    fault.start(target, Random(3))
    assert receipt_of(fault, target).sentence.endswith("n2 serves")
    with path.open("ab") as log:
        log.write(b"written since")
    target.dead.add("n2")
    fault.stop(target)
    assert path.read_bytes() == good + b"written since"


def test_a_byte_that_the_node_wrote_again_stays_its_own(tmp_path: Path):
    target = cluster(tmp_path)
    path = target.log_folder("n2") / "0.wal"
    fault = made(file="*.wal", byte="0")
    fault.start(target, Random(1))
    new = bytes([path.read_bytes()[0] ^ 0xFF])
    path.write_bytes(new + path.read_bytes()[1:])
    assert receipt_of(fault, target).sentence.endswith("n2 serves, and has written that place again")
    target.dead.add("n2")
    fault.stop(target)
    assert path.read_bytes()[:1] == new


@pytest.mark.parametrize(
    ("options", "why"),
    [({"file": "*.db"}, "no file that matches '\\*.db'"), ({"file": "0.wal", "byte": "5000"}, "no byte 5000")],
)
def test_what_is_not_there_is_unavailable_and_the_node_comes_back(tmp_path: Path, options, why):
    target = cluster(tmp_path)
    fault = made(**options)
    with pytest.raises(Unavailable, match=why):
        fault.start(target, Random(1))
    fault.stop(target)
    assert target.dead == set()


@pytest.mark.parametrize("pattern", ["/etc/passwd", "../0.wal", "a/../../b", ""])
def test_files_outside_the_data_folder_are_refused(pattern):
    with pytest.raises(InputError, match="a file of the node's data folder"):
        made(file=pattern)


def test_a_path_is_matched_from_its_end_and_the_biggest_file_is_last(tmp_path: Path):
    (tmp_path / "member" / "snap").mkdir(parents=True)
    (tmp_path / "member" / "snap" / "db").write_bytes(b"x" * 50)
    (tmp_path / "db").write_bytes(b"x" * 9)
    (tmp_path / "empty.db").write_bytes(bytes(100))
    (tmp_path / "link").symlink_to(tmp_path / "db")
    assert decay.files_of(tmp_path, "snap/db") == [tmp_path / "member/snap/db"]
    assert decay.files_of(tmp_path, "*") == [tmp_path / "db", tmp_path / "member/snap/db"]
