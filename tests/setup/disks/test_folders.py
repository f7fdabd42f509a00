"""A power cut undoes a change only in the folder in which it was made, whatever now has that folder's name."""

import contextlib
import os
import stat
from collections import defaultdict
from random import Random

import pytest

from tests.support.machine import has_libfuse

if not has_libfuse():
    pytest.skip("needs libfuse 3", allow_module_level=True)

from raftmon.setup.disks.disk import Injector
from raftmon.setup.disks.filesystem import DiskFilesystem
from raftmon.setup.disks.journal import GRAVEYARD
from raftmon.setup.disks.pages import CutShare, Disk

_FOLDERS = ("/a", "/b", "/a/c", "/b/c")
_CALLS = 60


class Tree:
    """Makes random calls on a disk. Each folder has a mode of its own, by which it is known wherever it moves."""

    def __init__(self, backing, seed):
        backing.mkdir()
        self.backing = backing
        self.disk = DiskFilesystem(backing, Injector(Random(0)))
        self.homes = defaultdict(set)  # the name of a file -> the modes of the folders that it was ever in
        self._draw = Random(seed)
        self._count = 0

    def list_entries(self):
        """Return the mode of each file and folder, by its path on the disk."""
        paths = (path for path in self.backing.rglob("*") if GRAVEYARD not in path.parts)
        return {f"/{path.relative_to(self.backing)}": path.stat().st_mode for path in paths}

    def list_files(self):
        return sorted(path for path, mode in self.list_entries().items() if stat.S_ISREG(mode))

    def identify_home(self, file):
        return (self.backing / file.lstrip("/")).parent.stat().st_mode

    def change(self, *, syncs):
        calls = [self._make_folder, self._remove_folder, self._move_folder, self._make_file, self._move_file]
        for _ in range(_CALLS):
            call = self._draw.choice([*calls, self._sync] if syncs else calls)
            with contextlib.suppress(OSError):
                call(self._draw.choice(_FOLDERS))
            for file in self.list_files():
                self.homes[os.path.basename(file)].add(self.identify_home(file))

    def _make_folder(self, folder):
        self.disk.mkdir(folder, 0o700)
        self._count += 1
        self.disk.chmod(folder, 0o700 | self._count)

    def _empty(self, folder):
        for file in self.list_files():
            if os.path.dirname(file) == folder:
                self.disk.unlink(file)

    def _remove_folder(self, folder):
        self._empty(folder)
        self.disk.rmdir(folder)

    def _move_folder(self, folder):
        source = self._draw.choice(_FOLDERS)
        if not folder.startswith(source):  # as the kernel demands
            self._empty(folder)
            self.disk.rename(source, folder)

    def _make_file(self, folder):
        path = f"{folder}/file{len(self.homes)}"
        self.disk.release(path, self.disk.create(path, 0o600, os.O_WRONLY))

    def _move_file(self, folder):
        if elsewhere := [file for file in self.list_files() if os.path.dirname(file) != folder]:
            file = self._draw.choice(elsewhere)
            self.disk.rename(file, f"{folder}/{os.path.basename(file)}")

    def _sync(self, folder):
        self.disk.fsyncdir(self._draw.choice([folder, "/"]), 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("kind", Disk)
def test_no_file_appears_in_a_folder_in_which_it_never_was(tmp_path, kind):
    for seed in range(25):
        tree = Tree(tmp_path / str(seed), seed)
        tree.change(syncs=False)
        tree.disk.settle()
        tree.change(syncs=True)

        tree.disk.cut(CutShare(disk=kind), Random(0))

        strays = [f for f in tree.list_files() if tree.identify_home(f) not in tree.homes[os.path.basename(f)]]
        assert strays == [], f"seed {seed}"
        assert not os.listdir(tree.backing / GRAVEYARD)


@pytest.mark.slow
def test_without_a_sync_the_whole_tree_comes_back(tmp_path):
    for seed in range(25):
        tree = Tree(tmp_path / str(seed), seed)
        tree.change(syncs=False)
        tree.disk.settle()
        durable = tree.list_entries()
        tree.change(syncs=False)

        tree.disk.cut(CutShare(), Random(0))

        assert tree.list_entries() == durable, f"seed {seed}"


@pytest.mark.parametrize("kind", Disk)
def test_a_folder_that_was_replaced_durably_gets_no_old_file(tmp_path, kind):
    disk = DiskFilesystem(tmp_path, Injector(Random(0)))
    for folder, name in (("/snapshot", "old"), ("/snapshot.tmp", "new")):
        disk.mkdir(folder, 0o700)
        disk.release("", disk.create(f"{folder}/{name}", 0o600, os.O_WRONLY))
    disk.settle()
    disk.unlink("/snapshot/old")
    disk.rmdir("/snapshot")
    disk.rename("/snapshot.tmp", "/snapshot")
    disk.fsyncdir("/", 0, 0)

    assert disk.cut(CutShare(disk=kind), Random(0))["entries"] == []
    assert os.listdir(tmp_path / "snapshot") == ["new"]


def test_a_file_does_not_move_back_into_a_new_folder_that_got_the_inode_of_the_old_one(tmp_path):
    disk = DiskFilesystem(tmp_path, Injector(Random(0)))
    disk.mkdir("/data", 0o700)
    for number in range(10):  # until the file system uses a number again
        disk.mkdir("/staging", 0o700)
        disk.release("", disk.create(f"/staging/{number}", 0o600, os.O_WRONLY))
        disk.rename(f"/staging/{number}", f"/data/{number}")
        disk.rmdir("/staging")
        disk.fsyncdir("/", 0, 0)
    disk.mkdir("/staging", 0o700)

    disk.fsyncdir("/", 0, 0)
    disk.cut(CutShare(disk=Disk.RENAMES), Random(0))

    assert os.listdir(tmp_path / "staging") == []


def test_a_cut_names_only_the_changes_that_it_has_undone(tmp_path):
    disk = DiskFilesystem(tmp_path, Injector(Random(0)))
    disk.create("/log", 0o600, os.O_WRONLY)
    disk.settle()
    disk.rename("/log", "/log.1")
    disk.mkdir("/other", 0o700)
    disk.fsync("/log", 1, disk.create("/log", 0o600, os.O_WRONLY))  # the old file can no longer go back

    assert disk.cut(CutShare(), Random(0))["entries"] == ["other/ created"]
    assert (tmp_path / "log.1").exists()
