"""A power cut gives back exactly what was synced: the record against a model that remembers whole trees."""

import contextlib
import errno
import os
import tempfile
import threading
import time
from pathlib import Path
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.machine import has_libfuse

if not has_libfuse():
    pytest.skip("needs libfuse 3", allow_module_level=True)

from raftmon.setup.disks.disk import DiskBehaviour, Injector
from raftmon.setup.disks.filesystem import DiskFilesystem
from raftmon.setup.disks.journal import GRAVEYARD
from raftmon.setup.disks.pages import CutShare, DirtyFile, Disk, Loss
from raftmon.setup.util.waiting import eventually

PAGE = 4096
NAMES = ["/a", "/b", "/d/a"]
_PATHS = st.sampled_from(NAMES)
_SIZES = st.sampled_from([0, 10, 5000, 9000])
_STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("write"), _PATHS, _SIZES, st.sampled_from([1, 20, 6000])),
        st.tuples(st.just("truncate"), _PATHS, _SIZES),
        st.tuples(st.sampled_from(["rewrite with O_TRUNC", "rewrite with ftruncate"]), _PATHS),
        st.tuples(st.just("fsync"), _PATHS),
        st.tuples(st.just("failed fsync"), _PATHS),
        st.tuples(st.just("fsyncdir")),
        st.tuples(st.just("rename"), _PATHS, _PATHS),
        st.tuples(st.just("unlink"), _PATHS),
    ),
    max_size=25,
)


class ModelFile:
    """``soon`` is what the disk has after the journal's next commit, ``disk`` what it has now."""

    def __init__(self):
        self.now = self.soon = self.disk = b""
        self.dirty, self.emptied, self.changed = set(), False, True

    def write(self, offset, data):
        old = self.now.ljust(offset, b"\0")
        self.now = old[:offset] + data + old[offset + len(data) :]
        self.dirty |= set(range(offset // PAGE, (offset + len(data) - 1) // PAGE + 1))
        self.changed = True

    def truncate(self, size):
        if size < len(self.now):  # its last page is written anew
            self.dirty.add(size // PAGE)
        if size != len(self.now):
            self.now, self.soon = (one[:size].ljust(size, b"\0") for one in (self.now, self.soon))
        self.emptied, self.changed = self.emptied or not size, True

    def send(self, *, works=True):
        soon = bytearray(self.soon[: len(self.now)].ljust(len(self.now), b"\0"))
        for page in self.dirty if works else ():
            soon[page * PAGE : (page + 1) * PAGE] = self.now[page * PAGE : (page + 1) * PAGE]
        self.soon, self.emptied = bytes(soon), False
        self.dirty.clear()


class Model:
    """Files by identity, the tree as it is and as last committed."""

    def __init__(self):
        self.files, self.tree, self.committed = [], {}, {}

    def of(self, path):
        if path not in self.tree:
            self.tree[path] = len(self.files)
            self.files.append(ModelFile())
        return self.files[self.tree[path]]

    def close(self, path):
        if self.of(path).emptied:
            self.of(path).send()

    def fsync(self, path, *, works):
        file = self.of(path)
        file.send(works=works)
        if works:
            file.disk = file.soon
            if file.changed:
                self.commit()

    def rename(self, old, new):
        replaces = new in self.tree
        self.tree[new] = self.tree.pop(old)
        self.of(new).changed = True
        if replaces:
            self.of(new).send()

    def commit(self):
        self.committed = dict(self.tree)
        for file in self.files:
            file.changed = False
            file.disk = file.soon

    def cut(self):
        self.tree = dict(self.committed)
        for file in self.files:
            file.now = file.soon = file.disk
            file.emptied = file.changed = False
            file.dirty.clear()
        return {path: self.files[one].disk for path, one in self.tree.items()}


def _contents(folder):
    return {
        "/" + str(path.relative_to(folder)): path.read_bytes()
        for path in folder.rglob("*")
        if path.is_file() and GRAVEYARD not in path.parts
    }


def _fsync(disk, injector, path, *, works):
    handle = disk.open(path, os.O_RDONLY)  # as sync(1) does
    injector.set(DiskBehaviour(fail=() if works else ("fsync",)))
    with contextlib.nullcontext() if works else pytest.raises(OSError, match="Input/output"):
        disk.fsync(path, 0, handle)
    injector.set(DiskBehaviour())
    disk.release(path, handle)


def _rewrite(disk, path, data, *, by_flag):
    handle = disk.open(path, os.O_WRONLY | (os.O_TRUNC if by_flag else 0))
    if not by_flag:
        disk.truncate(path, 0, handle)
    disk.write(path, data, 0, handle)
    disk.release(path, handle)


def _do(disk, injector, model, step, number):
    kind, *rest = step
    path = rest[0] if rest else None
    if kind == "fsyncdir":
        disk.fsyncdir("/", 0, 0)
        model.commit()
    elif kind == "write":
        _, offset, count = rest
        data = bytes([1 + number % 255]) * count
        handle = disk.open(path, os.O_RDWR) if path in model.tree else disk.create(path, 0o600, os.O_RDWR)
        disk.write(path, data, offset, handle)
        disk.release(path, handle)
        model.of(path).write(offset, data)
        model.close(path)
    elif path not in model.tree:
        return
    elif kind == "truncate":
        disk.truncate(path, rest[1])
        model.of(path).truncate(rest[1])
        model.close(path)
    elif kind.startswith("rewrite"):
        _rewrite(disk, path, b"%d" % number, by_flag=kind.endswith("O_TRUNC"))
        model.of(path).truncate(0)
        model.of(path).write(0, b"%d" % number)
        model.close(path)
    elif kind in ("fsync", "failed fsync"):
        _fsync(disk, injector, path, works=kind == "fsync")
        model.fsync(path, works=kind == "fsync")
    elif kind == "rename" and rest[1] != path:
        disk.rename(path, rest[1])
        model.rename(path, rest[1])
    elif kind == "unlink":
        disk.unlink(path)
        del model.tree[path]


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(_STEPS, st.integers(1, 3))
def test_a_cut_gives_back_what_was_synced_and_nothing_else(steps, rounds):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "d").mkdir()
        injector = Injector(Random(0))
        disk = DiskFilesystem(folder, injector)
        model = Model()
        for _ in range(rounds):
            for number, step in enumerate(steps):
                _do(disk, injector, model, step, number)
            assert _contents(folder) == {path: model.files[one].now for path, one in model.tree.items()}
            disk.cut(CutShare(), Random(1))
            assert _contents(folder) == model.cut()
        assert not list((folder / GRAVEYARD).iterdir())


def test_what_was_on_its_way_to_the_disk_is_there_though_a_later_write_was_lost():
    """A rename over a file sends it to the disk (ext4). The next write to it is lost with a sync that fails."""
    with tempfile.TemporaryDirectory() as name:
        disk, model = DiskFilesystem(Path(name), injector := Injector(Random(0))), Model()
        steps = [("write", "/b", 0, 1), ("fsync", "/b"), ("write", "/a", 0, 1), ("rename", "/a", "/b")]
        for number, step in enumerate([*steps, ("write", "/b", 0, 1), ("failed fsync", "/b"), ("fsync", "/b")]):
            _do(disk, injector, model, step, number)
        disk.cut(CutShare(), Random(1))
        assert _contents(Path(name)) == {"/b": b"\x03"}  # as the third step wrote it


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(st.lists(st.tuples(st.integers(0, 20000), st.integers(1, 9000)), max_size=6), st.integers(0, 20000), st.data())
def test_each_sector_of_a_torn_file_is_the_old_or_the_new_one(writes, size, data):
    old = bytes(range(1, 256)) * 80
    old = old[:size]
    new, record = bytearray(old), DirtyFile(size)
    for number, (offset, count) in enumerate(writes):
        record.writing(offset, count, lambda at, length: bytes(new[at : at + length]))
        new.extend(bytes(max(0, offset + count - len(new))))
        new[offset : offset + count] = bytes([number]) * count
    seed = data.draw(st.integers(0, 1000))
    found = record.cut(lambda at, length: bytes(new[at : at + length]), CutShare(0.5, 0.5), Random(seed))
    result = bytearray(new)
    for offset, content in found.writes:
        result[offset : offset + len(content)] = content
    result = result[: found.size].ljust(found.size, b"\0")
    assert len(old) <= len(result) <= max(len(old), len(new))
    for start in range(0, len(result), 512):
        sector = bytes(result[start : start + 512])
        wanted = [bytes(one[start : start + len(sector)]).ljust(len(sector), b"\0") for one in (old, new)]
        assert sector in wanted or sector[: max(0, size - start)] in (one[: max(0, size - start)] for one in wanted)


def _disk(folder, behaviour=None):
    injector = Injector(Random(0))
    injector.set(behaviour or DiskBehaviour())
    return DiskFilesystem(folder, injector), injector


def test_a_full_disk_refuses_what_does_not_fit(tmp_path):
    disk, injector = _disk(tmp_path, DiskBehaviour(full_bytes=100))
    handle = disk.create("/a", 0o600, os.O_RDWR)
    assert disk.write("/a", b"x" * 100, 0, handle) == 100
    with pytest.raises(OSError, match="No space left"):
        disk.write("/a", b"x", 100, handle)
    assert disk.write("/a", b"y" * 100, 0, handle) == 100
    assert injector.refused == 1
    assert disk.statfs("/")["f_bavail"] == 0


def test_what_is_removed_or_shortened_makes_room_on_a_full_disk(tmp_path):
    disk, _ = _disk(tmp_path, DiskBehaviour(full_bytes=100))
    first, second = (disk.create(name, 0o600, os.O_RDWR) for name in ("/a", "/b"))
    disk.write("/a", b"x" * 100, 0, first)
    disk.unlink("/a")
    with pytest.raises(OSError, match="No space left"):  # a process has it open
        disk.write("/b", b"x", 0, second)
    disk.release("/a", first)
    assert disk.write("/b", b"x" * 100, 0, second) == 100
    disk.truncate("/b", 10)
    assert disk.usage()["used_bytes"] == 10
    assert disk.write("/b", b"x" * 90, 10, second) == 90


def test_a_failing_disk_fails_so_many_calls_and_no_others(tmp_path):
    disk, injector = _disk(tmp_path, DiskBehaviour(fail=("fsync",), fail_count=2))
    handle = disk.create("/a", 0o600, os.O_RDWR)
    disk.write("/a", b"x", 0, handle)
    failures = 0
    for _ in range(5):
        with contextlib.suppress(OSError):
            disk.fsync("/a", 0, handle)
            failures -= 1
        failures += 1
    assert failures == injector.failed == 2


def test_a_failed_sync_makes_nothing_durable(tmp_path):
    disk, _ = _disk(tmp_path, DiskBehaviour(fail=("fsync",), fail_count=1))
    handle = disk.create("/a", 0o600, os.O_RDWR)
    disk.write("/a", b"x", 0, handle)
    with pytest.raises(OSError, match="Input/output"):
        disk.fsync("/a", 0, handle)
    disk.release("/a", handle)
    assert disk.cut(CutShare(), Random(0))["entries"] == ["a created"]
    assert not (tmp_path / "a").exists()


def test_a_slow_disk_waits_before_each_call(tmp_path):
    disk, injector = _disk(tmp_path, DiskBehaviour(write_ms=20))
    injector.inject("second", DiskBehaviour(write_ms=10, fsync_ms=50))
    handle = disk.create("/a", 0o600, os.O_RDWR)
    began = time.monotonic()
    disk.write("/a", b"x", 0, handle)
    disk.fsync("/a", 0, handle)
    assert time.monotonic() - began >= 0.08  # a lower bound holds on any machine
    assert (injector.delayed, injector.affected["second"]) == (2, 2)


def test_the_heal_of_one_fault_leaves_the_other_in_force(tmp_path):
    disk, injector = _disk(tmp_path)
    injector.inject("failing", DiskBehaviour(fail=("write",)))
    injector.inject("slow", DiskBehaviour(write_ms=1))
    injector.heal("slow")
    with pytest.raises(OSError, match="Input/output"):
        disk.write("/a", b"x", 0, disk.create("/a", 0o600, os.O_RDWR))
    assert injector.affected == {"failing": 1}


def _written(disk, path, data, *, sync=None):
    """Written at the beginning; ``sync`` is None, or whether by fdatasync."""
    handle = disk.open(path, os.O_RDWR) if (disk._backing_path(path)).exists() else disk.create(path, 0o600, os.O_RDWR)
    disk.write(path, data, 0, handle)
    if sync is not None:
        disk.fsync(path, int(sync), handle)
    return handle


def test_a_failed_sync_marks_pages_clean_and_the_next_one_does_not_save_them(tmp_path):
    disk, injector = _disk(tmp_path)
    handle = _written(disk, "/a", b"old" * 3000, sync=False)
    disk.write("/a", b"new", 0, handle)
    injector.set(DiskBehaviour(fail=("fsync",), fail_count=1))
    with pytest.raises(OSError, match="Input/output"):
        disk.fsync("/a", 0, handle)
    disk.write("/a", b"NEW", 8000, handle)
    disk.fsync("/a", 0, handle)
    assert (tmp_path / "a").read_bytes()[:3] == b"new"
    disk.cut(CutShare(), Random(0))
    assert (tmp_path / "a").read_bytes()[:3] == b"old"
    assert (tmp_path / "a").read_bytes()[8000:8003] == b"NEW"


def test_each_descriptor_that_was_open_is_told_of_a_failed_sync_once(tmp_path):
    disk, injector = _disk(tmp_path)
    writes = _written(disk, "/a", b"x")
    reads = disk.open("/a", os.O_RDONLY)
    injector.set(DiskBehaviour(fail=("fsync",), fail_count=1))
    later = []
    for handle in (writes, reads, writes, reads):
        try:
            later.append(disk.fsync("/a", 0, handle))
        except OSError as error:
            later.append(error.errno)
    assert later == [errno.EIO, errno.EIO, 0, 0]
    assert disk.fsync("/a", 0, disk.open("/a", os.O_RDWR)) == 0


@pytest.mark.parametrize("known", [False, True], ids=["new", "known"])
def test_fdatasync_of_one_file_commits_no_other_files_creation(tmp_path, known):
    disk, _ = _disk(tmp_path)
    if known:
        _written(disk, "/log", b"1", sync=False)
    disk.mkdir("/d", 0o700)
    _written(disk, "/d/other", b"2")
    disk.mkdir("/e", 0o700)
    _written(disk, "/log" if known else "/e/log", b"11", sync=True)
    disk.cut(CutShare(), Random(0))
    assert _contents(tmp_path) == {"/log" if known else "/e/log": b"11"}
    assert not (tmp_path / "d").exists()


def test_a_file_that_was_synced_in_a_folder_that_was_renamed_keeps_that_folder(tmp_path):
    """nats-server up to 2.10 makes a stream's folder under another name first."""
    disk, _ = _disk(tmp_path)
    disk.mkdir("/stream", 0o700)
    disk.mkdir("/stream/new", 0o700)
    _written(disk, "/stream/new/1.blk", b"1")
    disk.rename("/stream/new", "/stream/msgs")
    _written(disk, "/stream/msgs/2.blk", b"2")
    disk.fsync("/stream/msgs/1.blk", 1, disk.open("/stream/msgs/1.blk", os.O_RDWR))
    disk.cut(CutShare(), Random(0))
    assert _contents(tmp_path) == {"/stream/msgs/1.blk": b"1"}


def test_a_file_that_cannot_go_back_keeps_the_folder_that_it_was_moved_to(tmp_path):
    disk, _ = _disk(tmp_path)
    _written(disk, "/log", b"old", sync=False)
    disk.mkdir("/d", 0o700)
    disk.rename("/log", "/d/log")
    _written(disk, "/log", b"new", sync=True)
    disk.cut(CutShare(), Random(0))
    assert _contents(tmp_path) == {"/log": b"new", "/d/log": b"old"}


def test_a_folder_that_is_gone_is_not_taken_for_the_file_that_got_its_number(tmp_path):
    disk, _ = _disk(tmp_path)
    disk.mkdir("/d", 0o700)
    for number in range(20):  # until the file system uses a number again
        disk.mkdir("/d/old", 0o700)
        disk.rmdir("/d/old")
        _written(disk, f"/log{number}", b"1", sync=False)
    _written(disk, "/log", b"1", sync=False)
    disk.cut(CutShare(), Random(0))
    assert not (tmp_path / "d").exists() or list((tmp_path / "d").iterdir()) == []


def test_fsync_commits_everything_where_the_file_was_changed_and_else_nothing(tmp_path):
    disk, _ = _disk(tmp_path)
    handle = _written(disk, "/log", b"1", sync=False)
    _written(disk, "/other", b"2")
    disk.fsync("/log", 0, handle)
    assert disk.usage()["uncommitted"] == 1
    disk.write("/log", b"3", 0, handle)
    disk.fsync("/log", 0, handle)
    assert disk.usage()["uncommitted"] == 0


def test_what_fdatasync_saved_is_never_overwritten_when_others_changes_are_taken_back(tmp_path):
    disk, _ = _disk(tmp_path)
    _written(disk, "/log", b"old", sync=False)
    disk.rename("/log", "/log.1")
    _written(disk, "/log", b"new", sync=True)
    disk.cut(CutShare(), Random(0))
    assert _contents(tmp_path) == {"/log": b"new", "/log.1": b"old"}


def test_a_file_renamed_over_another_is_whole_once_anything_is_committed(tmp_path):
    """ext4's auto_da_alloc: many programs write a copy and rename it, without a sync."""
    disk, _ = _disk(tmp_path)
    _written(disk, "/state", b"old", sync=False)
    _written(disk, "/state.tmp", b"new")
    disk.rename("/state.tmp", "/state")
    _written(disk, "/log", b"1", sync=False)
    disk.cut(CutShare(), Random(0))
    assert _contents(tmp_path) == {"/state": b"new", "/log": b"1"}


@pytest.mark.parametrize("by_flag", [True, False], ids=["O_TRUNC", "ftruncate"])
def test_a_file_that_was_emptied_and_rewritten_is_whole_once_anything_is_committed(tmp_path, by_flag):
    disk, _ = _disk(tmp_path)
    _written(disk, "/state", b"longer", sync=False)
    _rewrite(disk, "/state", b"new", by_flag=by_flag)
    _written(disk, "/log", b"1", sync=False)
    disk.cut(CutShare(), Random(0))
    assert _contents(tmp_path) == {"/state": b"new", "/log": b"1"}


@pytest.mark.parametrize(("flags", "expected"), [(os.O_DSYNC, b"new"), (os.O_SYNC, b"new"), (0, b"old")])
def test_a_write_under_dsync_is_durable_without_a_sync_by_the_kernel(tmp_path, flags, expected):
    """dqlite writes its log by asynchronous direct I/O, after which the kernel sends no sync."""
    (tmp_path / "a").write_bytes(b"old")
    filesystem = DiskFilesystem(tmp_path, Injector(Random(0)))
    handle = filesystem.open("/a", os.O_WRONLY | flags)
    filesystem.write("/a", b"new", 0, handle)
    filesystem.release("/a", handle)

    filesystem.cut(CutShare(0.0, 0.0), Random(0))

    assert (tmp_path / "a").read_bytes() == expected


def test_a_truncated_hole_takes_no_memory_and_comes_back_with_the_data(tmp_path):
    size = 1000 * PAGE
    with (tmp_path / "log").open("wb") as log:
        log.write(b"first")
        log.seek(10 * PAGE)
        log.write(b"after a hole")
        log.truncate(size)
    content = (tmp_path / "log").read_bytes()
    filesystem = DiskFilesystem(tmp_path, Injector(Random(0)))

    filesystem.truncate("/log", 2)
    assert filesystem.usage()["held_bytes"] < size // 10

    filesystem.cut(CutShare(), Random(0))
    assert (tmp_path / "log").read_bytes() == content


def test_a_cut_lets_a_write_finish_that_has_begun(tmp_path, monkeypatch):
    disk = DiskFilesystem(tmp_path, Injector(Random(0)))
    first, second = (disk.create(name, 0o644, os.O_RDWR) for name in ("/a", "/b"))
    disk.write("/a", b"x", 0, first)
    cut = threading.Thread(target=disk.cut, args=(CutShare(), Random(0)), daemon=True)
    reserve_space = disk._reserve_space

    def reserve_during_cut(more_bytes):
        cut.start()
        eventually(lambda: (tmp_path / "a").stat().st_size == 0, "the cut of the first file")
        reserve_space(more_bytes)

    monkeypatch.setattr(disk, "_reserve_space", reserve_during_cut)
    write = threading.Thread(target=disk.write, args=("/b", b"y", 0, second), daemon=True)
    write.start()
    write.join(20)

    assert not write.is_alive()
    cut.join()
    assert os.fstat(second).st_size == 0


def _cut_four_pages(how, seed):
    record = DirtyFile(4 * PAGE)
    record.writing(0, 4 * PAGE, lambda _at, length: b"o" * length)
    restored = record.cut(lambda _at, length: b"n" * length, how, Random(seed))
    return b"".join(content for _, content in restored.writes)


def test_a_cut_can_lose_only_the_first_page():
    assert _cut_four_pages(CutShare(loss=Loss.FIRST), 0) == b"o" * PAGE + b"n" * 3 * PAGE


def test_a_cut_can_lose_everything_from_a_sector_on():
    contents = {_cut_four_pages(CutShare(loss=Loss.TAIL), seed) for seed in range(300)}

    assert contents == {(b"n" * kept).ljust(4 * PAGE, b"o") for kept in range(0, 3 * PAGE + 1, 512)}


@pytest.mark.parametrize(
    ("kind", "synced_folder", "contents"),
    [
        (Disk.EXT4, "/", {"/d/db": b"new", "/d/log": b"1"}),
        (Disk.RENAMES, "/", {"/d/db": b"old", "/d/db.tmp": b"new", "/d/gone": b"x", "/d/log": b"1"}),
        (Disk.POSIX, "/", {"/d/db": b"old", "/d/gone": b"x"}),
        *((kind, "/d", {"/d/db": b"new", "/d/log": b"1"}) for kind in Disk),
        (Disk.POSIX, None, {"/d/db": b"new", "/d/log": b"1"}),
    ],
)
def test_a_weak_disk_keeps_names_only_in_a_synced_folder(tmp_path, kind, synced_folder, contents):
    disk, _ = _disk(tmp_path)
    disk.mkdir("/d", 0o700)
    _written(disk, "/d/db", b"old", sync=False)
    _written(disk, "/d/gone", b"x", sync=False)
    disk.settle()
    _written(disk, "/d/db.tmp", b"new", sync=False)
    disk.rename("/d/db.tmp", "/d/db")
    disk.unlink("/d/gone")
    _written(disk, "/d/log", b"1", sync=False)
    if synced_folder is None:
        disk.settle()
    else:
        disk.fsyncdir(synced_folder, 0, 0)

    disk.cut(CutShare(disk=kind), Random(0))

    assert _contents(tmp_path) == contents
    assert not list((tmp_path / GRAVEYARD).iterdir())


def test_a_call_on_a_file_that_was_replaced_and_closed_since_its_lookup_is_to_be_repeated(tmp_path):
    disk, _ = _disk(tmp_path)
    _written(disk, "/db", b"old")
    with pytest.raises(FileNotFoundError):  # libfuse needs this answer to choose the name
        disk.getattr("/.fuse_hidden1")
    disk.rename("/db", "/.fuse_hidden1")
    assert disk.getattr("/.fuse_hidden1")["st_size"] == 3

    disk.unlink("/.fuse_hidden1")
    with pytest.raises(OSError, match="Stale"):
        disk.open("/.fuse_hidden1", os.O_RDONLY)
