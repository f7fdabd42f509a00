"""A disk on a real mount, in a sandbox of its own."""

import mmap
import os
import signal
import subprocess
from pathlib import Path

import pytest

from raftmon.setup.disks.disk import DiskBehaviour, NodeDisk
from raftmon.setup.process.node import is_paused
from raftmon.setup.util.waiting import eventually

pytestmark = pytest.mark.net


def _write(path, data, sync=False, mode="wb"):
    with path.open(mode) as file:
        file.write(data)
        file.flush()
        if sync:
            os.fsync(file.fileno())


def test_a_power_cut_on_a_real_mount_takes_what_was_not_synced(tmp_path):
    disk = NodeDisk(tmp_path / "n1", "seed")
    disk.open()
    try:
        _write(disk.mount / "kept", b"1" * 5000, sync=True)
        _write(disk.mount / "kept", b"2" * 5000, mode="r+b")
        _write(disk.mount / "gone", b"3")
        receipt = disk.cut()
        assert (disk.mount / "kept").read_bytes() == b"1" * 5000
        assert os.listdir(disk.mount) == ["kept"]
        assert [(one["name"], one["lost_bytes"]) for one in receipt["files"]] == [("kept", 5000), ("gone", 1)]
        assert receipt["entries"] == ["gone created"]
    finally:
        disk.close()
    assert (tmp_path / "n1" / "kept").read_bytes() == b"1" * 5000
    assert os.listdir(tmp_path) == ["n1"]


def test_a_disk_misbehaves_from_the_answer_on_and_recovers(tmp_path):
    disk = NodeDisk(tmp_path / "n1", "seed")
    disk.open()
    try:
        disk.behave(DiskBehaviour(fail=("write",)))
        with pytest.raises(OSError, match="Input/output"):
            _write(disk.mount / "a", b"1")
        disk.behave(DiskBehaviour())
        _write(disk.mount / "a", b"1", sync=True)
        assert disk.usage()["failed"] >= 1
    finally:
        disk.close()


@pytest.fixture
def disk(tmp_path):
    disk = NodeDisk(tmp_path / "n1", "seed")
    disk.open()
    _write(disk.mount / "a", b"old", sync=True)
    _write(disk.mount / "a", b"new", mode="r+b")
    yield disk
    disk.close()


def _start_waiting_sync(disk, behaviour):
    disk.inject("slow", behaviour)
    process = subprocess.Popen(["sync", disk.mount / "a"])
    eventually(lambda: disk.count_affected("slow"), "the sync to reach the disk")
    assert process.poll() is None
    return process


@pytest.mark.parametrize("behaviour", [DiskBehaviour(stall=("fsync",)), DiskBehaviour(fsync_ms=3_600_000)])
def test_the_heal_wakes_a_waiting_call(disk, behaviour):
    process = _start_waiting_sync(disk, behaviour)
    disk.heal("slow")
    assert process.wait(30) == 0
    disk.cut()
    assert (disk.mount / "a").read_bytes() == b"new"


def test_a_process_can_be_paused_and_killed_in_a_stalled_sync_which_saves_nothing(disk):
    process = _start_waiting_sync(disk, DiskBehaviour(stall=("fsync",)))
    assert not is_paused(process.pid)
    process.send_signal(signal.SIGSTOP)
    eventually(lambda: is_paused(process.pid), "the pause")
    process.kill()
    assert process.wait(30) == -signal.SIGKILL
    disk.cut()
    assert (disk.mount / "a").read_bytes() == b"old"


def test_a_store_is_often_named_by_a_relative_path(tmp_path, monkeypatch):
    """``raftmon reproduce`` in a folder with a store: newer versions of mfusepy serve from the root folder."""
    monkeypatch.chdir(tmp_path)
    disk = NodeDisk(Path("store") / "n1", "seed")
    disk.open()
    try:
        _write(disk.mount / "a", b"1", sync=True)
    finally:
        disk.close()
    assert (tmp_path / "store" / "n1" / "a").read_bytes() == b"1"


def _by_sync(path):
    subprocess.run(["sync", str(path)], check=True)


def _by_dsync(path):
    descriptor = os.open(path, os.O_WRONLY | os.O_DSYNC)
    os.pwrite(descriptor, b"new", 0)
    os.close(descriptor)


def _by_pwritev2(path):
    descriptor = os.open(path, os.O_WRONLY)
    os.pwritev(descriptor, [b"new"], 0, os.RWF_DSYNC)
    os.close(descriptor)


def _by_msync(path):
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:3] = b"new"
        memory.flush()


def _by_nothing(path):
    pass


@pytest.mark.parametrize("saves", [_by_sync, _by_dsync, _by_pwritev2, _by_msync, _by_nothing])
def test_every_way_to_sync_a_file_saves_it(tmp_path, saves):
    disk = NodeDisk(tmp_path / "n1", "seed")
    disk.open()
    try:
        path = disk.mount / "a"
        _write(path, b"old", sync=True)
        _write(path, b"new" if saves is _by_sync else b"old", mode="r+b")
        saves(path)
        disk.cut()
        assert path.read_bytes() == (b"old" if saves is _by_nothing else b"new")
    finally:
        disk.close()


def test_a_disk_ends_cleanly_while_it_waits_for_a_request(tmp_path):
    disk = NodeDisk(tmp_path / "n1", "seed")
    disk.open()
    try:
        disk.usage()
        disk._process.terminate()
        assert disk._process.wait(30) == 0
    finally:
        disk.close()
    assert os.listdir(tmp_path) == ["n1"]
