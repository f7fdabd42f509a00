"""A host that cannot run a cluster is told so in one sentence."""

import os
import shutil
import subprocess
import sys

import pytest

from raftmon.setup import install
from raftmon.setup.host import ROOT, Machine, SetupError
from tests.support.machine import has_program

AS_MACOS = """
import ctypes, os, runpy, sys
del os.sched_getaffinity
find = ctypes.CDLL.__getitem__
ctypes.CDLL.__getitem__ = lambda library, name: find(library, "absent" if name in ("unshare", "memfd_create") else name)
del sys.argv[0]
if sys.argv[0].endswith(".py"):
    sys.platform, sys.version_info = "darwin", (3, 9)
    runpy.run_path(sys.argv[0], run_name="__main__")
runpy.run_module(sys.argv[0], run_name="__main__")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["install.py --goal run", "raftmon run", "raftmon test sanity", "raftmon doctor", "pytest -q test_it.py"]
)
def test_macos_gets_one_sentence(tmp_path, command):
    (tmp_path / "test_it.py").write_text("def test_it(cluster): pass\n")
    program, *arguments = command.split()
    program = program.replace("install.py", str(ROOT / "setup/install.py"))
    words = [sys.executable, "-c", AS_MACOS, program, *arguments]
    done = subprocess.run(words, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert (done.returncode, done.stdout.count("this needs Linux: open the checkout")) == (70, 1), done.stdout
    assert "Traceback" not in done.stdout


@pytest.mark.sandbox
@pytest.mark.skipif(not has_program("iptables-restore"), reason="needs iptables")
def test_a_kernel_without_nfqueue_stops_the_setup_before_it_installs(tmp_path, monkeypatch):
    install._require_nfqueue(Machine())  # the control

    real = shutil.which("iptables-restore", path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
    for name in ("iptables-restore", "iptables-nft-restore", "iptables-legacy-restore"):
        (tmp_path / name).write_text(f'#!/bin/sh\nsed s/NFQUEUE/ABSENT/ | {real} "$@"\n')
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(install, "is_fresh", lambda scope: False)
    monkeypatch.setattr(install, "ROOT", tmp_path)
    monkeypatch.setattr(install, "change_host", lambda *_: pytest.fail("the installation began"))
    with pytest.raises(SetupError, match=r"^this kernel lacks NFQUEUE, which the monitor needs: [^\n]*$"):
        install.set_up(Machine(), install.Scope.RUN, goal="run")
