"""A pytest plugin that sorts tests by what they need, so that ``make check`` can leave out the expensive ones.

A test without the marker ``servers`` gets a cache in which no server exists or can be installed. Its child processes
inherit that cache. CONTRIBUTING.md lists the markers.
"""

import tempfile
from pathlib import Path

import pytest

from raftmon.setup.util.cache import cache_home

MARKERS_OF_FIXTURES = {"cluster": "servers", "browser": "browser"}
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
    for fixture, marker in MARKERS_OF_FIXTURES.items():
        if fixture in item.fixturenames:
            item.add_marker(marker)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with pytest.MonkeyPatch.context() as patch:
        if item.get_closest_marker("servers") is None:
            patch.setenv("RAFTMON_CACHE", str(item.config.stash[_CACHE_WITHOUT_SERVERS]))
        return (yield)
