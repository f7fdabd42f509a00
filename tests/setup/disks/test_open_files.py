"""A file that is removed or replaced while it is open, on a real mount: it stays usable, and its name is gone."""

import contextlib
import ctypes
import errno
import os
import random

import pytest

from raftmon.setup.disks.disk import NodeDisk
from raftmon.setup.disks.journal import GRAVEYARD
from raftmon.setup.util.waiting import eventually

pytestmark = pytest.mark.net

_RENAME_EXCHANGE = 2
_NAMES = ("a", "b", "folder/a")
_FLAGS = (0, 0, os.O_TRUNC, os.O_APPEND, os.O_EXCL, os.O_DSYNC)
_ON_NAMES = {
    "remove": lambda path, other: path.unlink(),
    "rename": lambda path, other: os.rename(path, other),
    "list": lambda path, other: sorted(os.listdir(path.parent)),
    "read": lambda path, other: path.read_bytes(),
    "rewrite": lambda path, other: path.write_bytes(b"x"),
    "truncate": lambda path, other: os.truncate(path, 3),
}
_ON_DESCRIPTORS = {
    "fstat": lambda descriptor, number: os.fstat(descriptor).st_size,
    "pread": lambda descriptor, number: os.pread(descriptor, 1000, 0),
    "pwrite": lambda descriptor, number: os.pwrite(descriptor, b"%d" % number, number),
    "ftruncate": os.ftruncate,
    "fchmod": lambda descriptor, number: os.fchmod(descriptor, 0o600),
    "fsync": lambda descriptor, number: os.fsync(descriptor),
}


@pytest.fixture
def disk(tmp_path):
    disk = NodeDisk(tmp_path / "n1", "seed")
    disk.open()
    yield disk
    disk.close()


def _make_random_calls(root, seed):
    """Return each call with its result or its error."""
    draw = random.Random(seed)
    (root / "folder").mkdir(parents=True)
    descriptors = []
    results = []
    for number in range(80):
        call = draw.choice(["open", "open", "close", *_ON_NAMES, *_ON_DESCRIPTORS])
        path, other = (root / name for name in draw.sample(_NAMES, 2))
        try:
            if call in _ON_NAMES:
                results.append((call, _ON_NAMES[call](path, other)))
            elif call == "open" or not descriptors:
                descriptors.append(os.open(path, os.O_RDWR | os.O_CREAT | draw.choice(_FLAGS)))
            elif call == "close":
                os.close(descriptors.pop(draw.randrange(len(descriptors))))
            else:
                results.append((call, _ON_DESCRIPTORS[call](draw.choice(descriptors), number)))
        except OSError as error:
            results.append((call, error.strerror))

    for descriptor in descriptors:
        os.close(descriptor)
    return results


def test_random_calls_have_the_results_of_an_ordinary_folder(disk, tmp_path):
    for seed in range(20):
        expected = _make_random_calls(tmp_path / "ordinary" / str(seed), seed)
        assert _make_random_calls(disk.mount / str(seed), seed) == expected


def _sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


@pytest.mark.parametrize("is_open", [False, True], ids=["closed", "open"])
@pytest.mark.parametrize(
    ("removes_first", "undone"),
    [(False, ["new renamed to db"]), (True, ["db removed", "new renamed to db"])],
    ids=["replaced", "removed-first"],
)
def test_a_power_cut_undoes_the_same_changes_whether_or_not_the_file_was_open(disk, is_open, removes_first, undone):
    for name in ("db", "new"):
        (disk.mount / name).write_text(name)
        _sync(disk.mount / name)

    with (disk.mount / "db").open() if is_open else contextlib.nullcontext():
        if removes_first:
            (disk.mount / "db").unlink()
        (disk.mount / "new").rename(disk.mount / "db")

    assert disk.cut()["entries"] == undone
    assert {path.name: path.read_text() for path in disk.mount.iterdir()} == {"db": "db", "new": "new"}


def test_a_removed_file_takes_no_room_after_its_last_close(disk):
    with (disk.mount / "db").open("w"):
        (disk.mount / "db").unlink()
        _sync(disk.mount)
        assert os.listdir(disk.backing / GRAVEYARD)
    eventually(lambda: not os.listdir(disk.backing / GRAVEYARD), "the file to be freed")


def test_the_folder_of_an_open_file_can_be_removed(disk):
    (disk.mount / "snapshot").mkdir()
    (disk.mount / "snapshot/state").write_text("state")
    descriptor = os.open(disk.mount / "snapshot/state", os.O_RDONLY)
    (disk.mount / "snapshot/state").unlink()
    (disk.mount / "snapshot").rmdir()
    _sync(disk.mount)

    assert os.read(descriptor, 100) == b"state"
    os.close(descriptor)
    disk.cut()
    assert not os.listdir(disk.backing / GRAVEYARD)


def test_a_removed_folder_can_be_synced(disk):
    (disk.mount / "snapshot").mkdir()
    descriptor = os.open(disk.mount / "snapshot", os.O_RDONLY)
    (disk.mount / "snapshot").rmdir()

    os.fsync(descriptor)

    os.close(descriptor)
    assert disk.cut()["entries"] == []


def test_a_file_that_is_truncated_and_rewritten_is_whole_after_a_commit(disk):
    (disk.mount / "vote").write_text("old")
    _sync(disk.mount / "vote")
    with (disk.mount / "vote").open("r+") as file:
        file.truncate(0)
        file.write("new")
    # The kernel does not wait for the release of a file, which is when its data are sent to the disk.
    eventually(lambda: _sync(disk.mount) or disk.usage()["unsynced_bytes"] == 0, "the data to be committed")

    disk.cut()

    assert (disk.mount / "vote").read_text() == "new"


def test_an_exchange_of_names_is_refused_and_loses_no_file(disk):
    paths = [disk.mount / name for name in "ab"]
    for path in paths:
        path.write_text(path.name)
    renameat2 = ctypes.CDLL(None, use_errno=True).renameat2

    assert renameat2(-1, bytes(paths[0]), -1, bytes(paths[1]), _RENAME_EXCHANGE) == -1

    assert ctypes.get_errno() == errno.EINVAL
    assert [path.read_text() for path in paths] == ["a", "b"]
