"""python-iptables finds its libraries without ctypes' slow search."""

import ctypes.util
import os

import pytest

from raftmon.setup.network import firewall


def test_a_library_is_found_under_a_name_that_exists(tmp_path, monkeypatch):
    for name in ("libxtables.so.12", "libxtables.so.12.7.0"):
        (tmp_path / name).touch()
    monkeypatch.setattr(firewall, "_LIBRARY_FOLDERS", [tmp_path / "absent", tmp_path])
    monkeypatch.setattr(ctypes.util, "find_library", lambda name: f"searched {name}")

    with firewall._quick_libraries():
        found = [ctypes.util.find_library(name) for name in ("xtables", "ip4tc", "xtwrapper")]

    assert found == ["libxtables.so.12", "searched ip4tc", None]
    assert ctypes.util.find_library("xtables") == "searched xtables"


@pytest.mark.parametrize("environment", [{}, {"XTABLES_LIBDIR": "/the/users/choice"}])
def test_the_folder_of_extensions_is_set_only_meanwhile_and_only_if_unset(tmp_path, monkeypatch, environment):
    (tmp_path / "xtables").mkdir()
    monkeypatch.setattr(firewall, "_LIBRARY_FOLDERS", [tmp_path / "absent", tmp_path])
    monkeypatch.setattr(os, "environ", dict(environment))

    with firewall._quick_libraries():
        assert os.environ == (environment or {"XTABLES_LIBDIR": str(tmp_path / "xtables")})

    assert os.environ == environment
