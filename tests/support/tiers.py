"""A pytest plugin that sorts tests by what they need, so that ``make check`` can leave out the expensive ones.

A test without the marker ``servers`` gets a cache in which no server exists or can be installed. Its child processes
inherit that cache. tests/README.md lists the markers.
"""

import os
import tempfile
from pathlib import Path

import pytest
from _pytest import runner

from raftmon.driver.testing.selection import uses_fixture
from raftmon.setup.util.cache import cache_home
from tests.support.machine import can_use_compiled_modules, has_fuse, has_namespaces, has_program, is_host_root

NEED_NAMESPACES = ("net", "sandbox", "servers")
NOT_FAST = (*NEED_NAMESPACES, "browser", "slow")
ADVICE = "this test needs pytest.mark.servers"
_CACHE_WITHOUT_SERVERS = pytest.StashKey[Path]()


def pytest_configure(config):
    folder = tempfile.TemporaryDirectory(prefix="pytest-tiers-")
    config.add_cleanup(folder.cleanup)
    Path(folder.name).chmod(0o755)  # some tests run commands as another user

    # raftmon's error names the cache that it cannot write, so the folder's name carries the advice.
    cache = Path(folder.name, ADVICE)
    cache.mkdir()
    (cache / "servers").touch()
    (cache / "compiled").symlink_to(cache_home().resolve() / "compiled")
    config.stash[_CACHE_WITHOUT_SERVERS] = cache


def pytest_itemcollected(item):
    if uses_fixture(item, "cluster"):
        item.add_marker("servers")
    if "browser" in item.fixturenames:
        item.add_marker("browser")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with pytest.MonkeyPatch.context() as patch:
        if item.get_closest_marker("servers") is None:
            patch.setenv("RAFTMON_CACHE", str(item.config.stash[_CACHE_WITHOUT_SERVERS]))
        return (yield)


@pytest.hookimpl(specname="pytest_runtest_protocol", tryfirst=True)
def pytest_run_without_sandbox(item, nextitem):
    """Keep raftmon's plugin from making a sandbox that this machine refuses, so that the setup below is reached."""
    return runner.pytest_runtest_protocol(item, nextitem) if lacks_namespaces(item) else None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if item.get_closest_marker("compiled") and not can_use_compiled_modules():
        pytest.skip("needs a C compiler and Python's headers, and no RAFTMON_INTERPRETED")
    if item.get_closest_marker("root") and not is_host_root():
        pytest.skip("needs the host's root")
    if any(marker.kwargs.get("disks") for marker in item.iter_markers("cluster")) and not has_fuse():
        pytest.skip("needs FUSE")
    for marker in item.iter_markers("programs"):
        if missing := [name for name in marker.args if not has_program(name)]:
            pytest.skip(f"needs {' and '.join(missing)}")

    if not lacks_namespaces(item):
        return
    reason = "this machine allows no network namespaces; `make doctor` says what to change"
    if os.environ.get("CI") == "true":
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


def lacks_namespaces(item):
    return any(map(item.get_closest_marker, NEED_NAMESPACES)) and not has_namespaces()
