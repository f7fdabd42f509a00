"""A pytest plugin that gives the tests the same environment, umask and kind of temporary folder on every machine.

A test that is about another setting sets it itself, as those of ``tests/setup/test_host_settings.py`` do.
"""

import os
import tempfile
import time
from fnmatch import fnmatchcase

import pytest

from raftmon.setup.redaction import list_secrets

FIXED = {"LANG": "C.UTF-8", "TZ": "UTC", "TERM": "xterm"}
KEPT = (
    # Who runs the tests, and where the programs are.
    "PATH", "HOME", "USER", "LOGNAME", "SUDO_?ID", "XDG_CACHE_HOME", "LD_LIBRARY_PATH", "CC", "NIX_*", "PYENV_*",
    "JAVA_HOME", "CARGO_*", "RUSTUP_*", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "PYTHONPYCACHEPREFIX",
    # What make, pytest and the tools in tests/ tell the tests.
    "CI", "RAFTMON_*", "SEEDED_*", "WITNESS_*", "PYTEST_XDIST_*", "PYTEST_VERSION", "COV_*", "COVERAGE_*",
)  # fmt: skip
USERS_SETTINGS = (
    "RAFTMON_PASSWORD*", "RAFTMON_SECRET_*", "RAFTMON_PAGER", "RAFTMON_PYTHON", "RAFTMON_CACHE_GB",
    "RAFTMON_CHANGE_HOST",
)  # fmt: skip
FOR_DOWNLOADS = (
    "*_proxy", "*_PROXY", "*CERT*", "*_CA_BUNDLE", "*_CAINFO", "PIP_*", "UV_*", "GOPROXY", "GO*SUMDB", "GOPRIVATE",
    "npm_config_*", "NPM_CONFIG_*", "MAVEN_*",
)  # fmt: skip
"""Only tests that may install something get these."""
_SAVED = "RAFTMON_FOR_DOWNLOADS_"
_SHORT_FOLDERS = ("/tmp", "/var/tmp")  # the path of a Unix socket has at most 107 bytes


def matches(name, patterns):
    return any(fnmatchcase(name, pattern) for pattern in patterns)


@pytest.hookimpl(trylast=True)  # pytest's own output follows the user's settings
def pytest_configure():
    temporary = next(filter(is_usable, _SHORT_FOLDERS), None) or tempfile.gettempdir()
    for name in list(os.environ):
        if matches(name, KEPT) and not matches(name, USERS_SETTINGS):
            continue
        value = os.environ.pop(name)
        if matches(name, FOR_DOWNLOADS):
            os.environ[_SAVED + name] = value  # the workers of pytest-xdist inherit it

    os.environ.update(FIXED, TMPDIR=temporary)
    if "RAFTMON_RANDOM" not in os.environ:
        os.environ.setdefault("RAFTMON_SEED", "0")  # a short run has no write at all with about 1 seed in 100
    tempfile.tempdir = temporary
    time.tzset()
    os.umask(0o022)


def is_usable(folder):
    return os.access(folder, os.W_OK) and not os.statvfs(folder).f_flag & os.ST_NOEXEC


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with pytest.MonkeyPatch.context() as patch:
        if item.get_closest_marker("servers") or item.get_closest_marker("extended"):
            for name, value in list(os.environ.items()):
                if name.startswith(_SAVED):
                    patch.setenv(name.removeprefix(_SAVED), value)
            exempt = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
            patch.setenv("no_proxy", f"127.0.0.1,localhost,{exempt}".rstrip(","))
        try:
            return (yield)
        finally:
            for name in list_secrets():  # raftmon keeps them for the rest of its process
                del os.environ[name]
