"""A copy of the checkout can be installed, whatever the copying did to its symbolic links."""

import shutil
import subprocess
import sys

import pytest

from raftmon.setup.host import ROOT
from raftmon.setup.package_links import TOP_FOLDERS, restore_links


@pytest.mark.parametrize(
    "copy_link",
    [
        pytest.param(lambda link: None, id="left out"),
        pytest.param(lambda link: link.write_text("../setup"), id="as text"),
        pytest.param(lambda link: shutil.copytree(link.parents[1] / "setup", link), id="followed"),
    ],
)
def test_the_installer_restores_a_link(tmp_path, copy_link):
    shutil.copytree(ROOT / "setup", tmp_path / "setup")
    (tmp_path / "raftmon").mkdir()
    copy_link(tmp_path / "raftmon" / "setup")
    subprocess.run([sys.executable, "-S", tmp_path / "setup" / "install.py", "--help"], check=True)
    assert (tmp_path / "raftmon" / "setup").resolve() == tmp_path / "setup"
    assert {path.name for path in tmp_path.iterdir()} == {"raftmon", "setup"}


@pytest.mark.parametrize("name", ["loop.py", "new.py"])
def test_an_edit_of_a_copied_folder_is_kept_and_named(tmp_path, capsys, name):
    (tmp_path / "monitor").mkdir()
    (tmp_path / "monitor" / "loop.py").write_text("same")
    copy = shutil.copytree(tmp_path / "monitor", tmp_path / "raftmon" / "monitor")
    (copy / name).write_text("edit")

    restore_links(tmp_path)
    (kept,) = tmp_path.glob("copy-of-monitor-*")
    assert (kept / name).read_text() == "edit"
    assert kept.name in capsys.readouterr().err
    assert copy.is_symlink()
    assert (copy / "loop.py").read_text() == "same"


def test_every_link_of_the_package_is_known():
    links = {path.name for path in (ROOT / "raftmon").iterdir() if path.is_symlink()}
    assert links == {*TOP_FOLDERS, "CHANGELOG.md"}  # only the build of a wheel reads the link to the changelog
