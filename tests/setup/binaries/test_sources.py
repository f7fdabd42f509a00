"""Debian's packages are fetched from a mirror in a folder, with the host's apt and dpkg and without them."""

import hashlib
import io
import json
import os
import platform
import subprocess
import tarfile

import pytest

from raftmon.setup.binaries import servers, sources, unpack
from raftmon.setup.binaries.recipes import Recipe
from raftmon.setup.binaries.sources import ARCHITECTURES, PINS, DebianPackages
from raftmon.setup.binaries.toolchains import encode_trust_store, read_host_certificates
from raftmon.setup.binaries.unpack import MIRROR_VARIABLE, Suite
from raftmon.setup.errors import RaftmonError
from tests.tools.lock_servers import is_release, list_pinned

pytestmark = pytest.mark.extended

FILE = "pool/main/s/server_1.2.3-1+b1.deb"
TIME = "20260101T000000Z"


def build_package():
    """Return a package with a program and an absolute link."""
    script = b"#!/bin/sh\necho 1.2.3\n"
    program = tarfile.TarInfo("./bin/server")
    program.size = len(script)
    link = tarfile.TarInfo("./bin/conf")
    link.type = tarfile.SYMTYPE
    link.linkname = "/etc/server"

    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w:xz", preset=0) as archive:
        archive.addfile(program, io.BytesIO(script))
        archive.addfile(link)

    package = b"!<arch>\n"
    for name, content in {"debian-binary": b"2.0\n", "control.tar": b"odd", "data.tar.xz": data.getvalue()}.items():
        package += f"{name:16}{0:<12}{0:<6}{0:<6}{644:<8}{len(content):<10}`\n".encode()
        package += content + b"\n" * (len(content) % 2)
    return package


@pytest.fixture(params=["the host's tools", "no apt or dpkg"])
def mirror(request, tmp_path, monkeypatch):
    """The folder of a mirror with the pinned package of ``server@1.2.3``. The suite's lists are empty."""
    package = tmp_path / "mirror" / FILE
    package.parent.mkdir(parents=True)
    package.write_bytes(build_package())
    pin = {"time": TIME, "files": {FILE: hashlib.sha256(package.read_bytes()).hexdigest()}}
    (tmp_path / "pins").write_text(json.dumps({"stable/server": {ARCHITECTURES[platform.machine()]: pin}}))

    scheme = "copy"  # apt's name for file
    if request.param == "no apt or dpkg" or not unpack._APT_HELPER.exists():
        monkeypatch.setenv("PATH", "/nonexistent")
        monkeypatch.setattr(unpack, "_APT_HELPER", tmp_path / "nonexistent")
        scheme = "file"

    recipe = Recipe("server", "1.2.3", DebianPackages("stable", ("server",)), "bin/server", 1, "for a test")
    monkeypatch.setenv("RAFTMON_CACHE", str(tmp_path / "my cache"))
    monkeypatch.delenv(MIRROR_VARIABLE, raising=False)
    monkeypatch.setattr(servers, "RECIPES", (recipe,))
    monkeypatch.setattr(sources, "PINS", tmp_path / "pins")
    monkeypatch.setattr(sources, "archive", lambda: f"{scheme}://{tmp_path}/mirror/")
    monkeypatch.setattr(sources, "_SNAPSHOTS", f"{scheme}://{tmp_path}")
    monkeypatch.setattr(Suite, "_records", {})
    return tmp_path / "mirror"


def test_a_pinned_package_needs_no_lists_and_its_links_stay_inside(mirror):
    binary = servers.resolve("server")
    assert binary.origin == "Debian stable's server"
    assert os.readlink(binary.path.with_name("conf")) == "../etc/server"


def test_a_changed_package_is_refused(mirror):
    with (mirror / FILE).open("ab") as package:
        package.write(b"\n")
    reasons = "expected SHA-256|Hash Sum mismatch|Undetermined Error"  # the last is apt 3's for a local file
    with pytest.raises(RaftmonError, match=rf"cannot install server@1\.2\.3: .*({reasons})"):
        servers.resolve("server")


def test_a_package_that_left_the_mirror_comes_from_the_snapshots(mirror, capsys):
    mirror.rename(mirror.with_name(TIME))
    assert servers.resolve("server").origin == f"Debian stable's server of {TIME}"
    assert "trying the next source of server@1.2.3" in capsys.readouterr().err


def test_the_users_mirror_is_the_only_one(mirror, monkeypatch):
    monkeypatch.setenv(MIRROR_VARIABLE, mirror.as_uri())
    mirror.rename(mirror.with_name(TIME))
    with pytest.raises(RaftmonError, match=r"cannot download .*; Debian stable has no package server"):
        servers.resolve("server")


def test_only_the_libraries_among_the_dependencies_are_listed(tmp_path, monkeypatch):
    depends = {"server": "libone (>= 1) | libtwo, perl:any, libvirtual", "libone": "libc6", "libc6": "libone"}
    depends |= {"libtwo": "", "perl": "libtwo"}
    records = {name: f"Depends: {needs}\nFilename: {name}.deb\nSHA256: 0" for name, needs in depends.items()}
    monkeypatch.setattr(Suite, "_records", records)

    suite = Suite("stable", tmp_path)
    assert list(suite.list_files(["server"], "system")) == ["server.deb", "libone.deb", "libc6.deb"]
    assert list(suite.list_files(["server"])) == ["server.deb"]


@pytest.mark.parametrize("architecture", ARCHITECTURES.values())
def test_every_named_release_is_pinned(architecture):
    pins = json.loads(PINS.read_text())
    for packages, version in list_pinned().items():
        assert is_release(pins[packages.key][architecture]["files"], version), "run `make lock-servers`"


@pytest.mark.slow
@pytest.mark.programs("keytool")
def test_java_reads_the_trust_store(tmp_path):
    store = tmp_path / "cacerts"
    store.write_bytes(encode_trust_store(read_host_certificates()[:2]))
    listing = subprocess.check_output(["keytool", "-list", "-storepass", "changeit", "-keystore", store], text=True)
    assert listing.count("trustedCertEntry") == 2
