import hashlib
import os
import zipfile

import pytest

from raftmon.setup.binaries import unpack
from raftmon.setup.binaries.unpack import Origin, Suite, debian, wheel
from raftmon.setup.errors import RaftmonError


@pytest.fixture
def index(tmp_path, monkeypatch):
    """The path of the only wheel in a package index. It has one program."""
    name, folder = "x-1-py3-none-any.whl", tmp_path / "index" / "x"
    folder.mkdir(parents=True)
    info = {
        "METADATA": "Metadata-Version: 2.1\nName: x\nVersion: 1\n",
        "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "RECORD": "",
    }
    with zipfile.ZipFile(folder / name, "w") as archive:
        program = zipfile.ZipInfo("x-1.data/scripts/serve")
        program.external_attr = 0o100755 << 16
        archive.writestr(program, b"binary")
        for file, text in info.items():
            archive.writestr(f"x-1.dist-info/{file}", text)
    digest = hashlib.sha256((folder / name).read_bytes()).hexdigest()
    page = folder / "index.html"
    page.write_text(f'<a href="{name}#sha256={digest}">{name}</a>')
    monkeypatch.setenv("PIP_INDEX_URL", f"file://{folder.parent}")
    monkeypatch.setenv("PIP_USER", "1")
    return folder / name


@pytest.mark.slow
def test_a_wheel_is_unpacked_with_its_programs(index, tmp_path):
    assert wheel(tmp_path / "made", "x==1") == Origin("PyPI's x==1")
    assert (tmp_path / "made/bin/serve").read_bytes() == b"binary"
    assert os.access(tmp_path / "made/bin/serve", os.X_OK)


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["changed", "cut", "empty"])
def test_a_wheel_that_is_not_what_the_index_says_is_refused(index, tmp_path, damage):
    data = index.read_bytes()
    index.write_bytes({"changed": data.replace(b"binary", b"other!"), "cut": data[:200], "empty": b""}[damage])
    with pytest.raises(RaftmonError, match=r"^cannot download x==1: "):
        wheel(tmp_path / "made", "x==1")
    assert not (tmp_path / "made").exists()


def test_without_apt_the_current_packages_of_a_suite_cannot_be_had(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", "/nonexistent")
    with pytest.raises(RaftmonError, match="only apt can read the package lists of Debian sid"):
        debian(tmp_path, "etcd-server", suite=Suite("sid", tmp_path))


def stub(folder, name, script):
    path = folder / name
    path.write_text("#!/bin/sh\n" + script)
    path.chmod(0o755)


def test_pips_warnings_are_left_out_of_its_error(tmp_path, monkeypatch):
    stub(tmp_path, "python", "echo 'WARNING: Location ignored' >&2; echo 'ERROR: no such wheel' >&2; exit 1")
    monkeypatch.setattr(unpack.sys, "executable", str(tmp_path / "python"))
    with pytest.raises(RaftmonError, match=r"^cannot download x==0: ERROR: no such wheel$"):
        wheel(tmp_path, "x==0")
