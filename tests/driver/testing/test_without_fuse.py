"""A test whose power cut the machine prevents does not pass, and a missing libfuse is fetched."""

import json
import os
import re
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.setup.binaries import libfuse as fetching
from raftmon.setup.disks import libfuse as finding
from raftmon.setup.errors import RaftmonError
from tests.support.command_line import raftmon

MY_RAFT = Path(__file__).parents[3] / "examples" / "my-raft" / "my-raft.toml"


@pytest.mark.sandbox
def test_a_prevented_power_cut_is_not_set_up_at_once_and_can_be_omitted(tmp_path, monkeypatch):
    (tmp_path / "mfusepy.py").write_text("raise ImportError")
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")])))
    selection = "test_own_term_is_durable or power-cut-of-leader"
    command = ("test", "restart", "raft", "--system", MY_RAFT)
    done = raftmon(*command, "-k", selection, "--json", cwd=tmp_path, timeout=300)

    assert done.returncode == 2, done.stderr
    tests = json.loads(done.stdout)["tests"]
    assert [test["outcome"] for test in tests] == ["not set up"] * 2
    assert all("-k 'not needs_fuse'" in test["messages"][0] for test in tests), done.stderr
    assert "cannot show a missing fsync, because" not in "".join(re.findall("was repeated: .*", done.stderr))

    listed = raftmon(*command, "--list", "-k", f"({selection} or kill-leader) and not needs_fuse", cwd=tmp_path).stdout
    assert "kill-leader" in listed
    assert "durable" not in listed
    assert "power" not in listed


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Imitate a host with FUSE and without libfuse. ``fetches`` counts the downloads, which fail with ``error``."""
    state = SimpleNamespace(fetches=0, error=None, has_device=True)

    def fetch(_name, folder, _attempts):
        state.fetches += 1
        if state.error:
            raise state.error
        (folder / "lib/x86_64-linux-gnu").mkdir(parents=True)
        (folder / "lib/x86_64-linux-gnu/libfuse3.so.3.14.0").touch()

    (tmp_path / "mfusepy.py").write_text("import os\nopen(os.environ['FUSE_LIBRARY_PATH']).close()")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "mfusepy", None)  # so that the test's own module is gone afterwards
    del sys.modules["mfusepy"]
    monkeypatch.setenv("FUSE_LIBRARY_PATH", "")
    monkeypatch.setenv("RAFTMON_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(fetching, "fill_from_first", fetch)
    monkeypatch.setattr(fetching, "has_fuse_device", lambda: state.has_device)
    monkeypatch.setattr(fetching.sandbox, "inside", lambda: False)
    return state


def test_a_missing_library_is_fetched_once_and_then_found(host):
    fetching.provide_libfuse.__wrapped__()
    fetching.provide_libfuse.__wrapped__()
    finding.load_libfuse()
    assert host.fetches == 1


@pytest.mark.parametrize(("has_device", "fetches"), [(False, 0), (True, 1)])
def test_without_the_device_or_a_mirror_the_library_stays_missing(host, has_device, fetches):
    host.has_device, host.error = has_device, RaftmonError("no mirror answers")
    fetching.provide_libfuse.__wrapped__()
    assert host.fetches == fetches
    with pytest.raises(FileNotFoundError):
        finding.load_libfuse()
