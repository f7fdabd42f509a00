"""What becomes of an output's place."""

import contextlib
import os
import stat
import subprocess
from pathlib import Path

import pytest

from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole, written_whole
from raftmon.setup.util.private_files import creating_private_files


def test_an_interrupted_output_leaves_the_folder_as_it_was(tmp_path):
    for name in ("out", "out.partial"):
        (tmp_path / name).write_text("earlier")

    def write_half():
        with written_whole(tmp_path / "out") as draft:
            draft.write_text("half")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write_half()
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"out": "earlier", "out.partial": "earlier"}


def test_a_new_file_has_the_usual_mode_and_a_replaced_one_keeps_its_own(tmp_path):
    target = tmp_path / ("x" * 255)
    (tmp_path / "usual").touch()
    write_whole(target, "new")
    assert target.stat().st_mode == (tmp_path / "usual").stat().st_mode
    target.chmod(0o640)
    write_whole(target, "é")
    assert (stat.S_IMODE(target.stat().st_mode), target.read_bytes()) == (0o640, "é".encode())


def test_private_content_does_not_get_the_mode_of_the_file_that_it_replaces(tmp_path):
    target = tmp_path / "page.html"
    target.touch()
    target.chmod(0o644)
    with creating_private_files():
        write_whole(target, "private")
    assert stat.S_IMODE(target.stat().st_mode) == 0o600


def test_a_link_is_followed_also_to_a_missing_file(tmp_path):
    (tmp_path / "link").symlink_to("file")
    for text in ("first", "second"):
        write_whole(tmp_path / "link", text)
        assert (tmp_path / "link").is_symlink()
        assert (tmp_path / "file").read_text() == text


def test_a_pipe_is_written_directly(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with open(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        write_whole(tmp_path / "pipe", "text")
        assert reader.read() == b"text"
    assert (tmp_path / "pipe").is_fifo()


def test_the_file_behind_a_descriptor_is_written_only_if_it_is_empty(tmp_path):
    with (tmp_path / "log").open("a+") as log:
        target = Path(f"/dev/fd/{log.fileno()}")
        write_whole(target, "first")
        with pytest.raises(InputError, match="has content"):
            write_whole(target, "second")
        assert log.read() == "first"


@pytest.mark.parametrize("name", ["missing/out", ".", "loop"])
def test_a_wrong_place_is_bad_input(tmp_path, name):
    (tmp_path / "loop").symlink_to("loop/out")
    with pytest.raises(InputError, match="cannot be written"):
        write_whole(tmp_path / name, "text")
    assert os.listdir(tmp_path) == ["loop"]


@contextlib.contextmanager
def mounted(source, target, mode):
    subprocess.run(["mount", "--bind", "-o", mode, source, target], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", target], check=True)


@pytest.mark.net
@pytest.mark.parametrize("folder_mode", ["rw", "ro"])
def test_a_file_that_is_mounted_by_itself_gets_the_content(tmp_path, folder_mode):
    host, folder = tmp_path / "host", tmp_path / "in a container"
    host.write_text("earlier and longer")
    folder.mkdir()
    (folder / "out").touch()
    with mounted(folder, folder, folder_mode), mounted(host, folder / "out", "rw"):
        write_whole(folder / "out", "public")
        assert host.read_text() == "public"
        host.chmod(0o644)
        with creating_private_files():
            write_whole(folder / "out", "new")
    assert (host.read_text(), stat.S_IMODE(host.stat().st_mode)) == ("new", 0o600)
    assert [path.name for path in folder.iterdir()] == ["out"]
