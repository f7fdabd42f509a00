"""Collects the tests that only one system has, for the scripts ``requests``, ``operations`` and ``regressions``."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from functools import partial
from typing import Any

import pytest

from raftmon.adapters.options import system_option
from raftmon.adapters.raft_traits import with_defaults
from raftmon.adapters.registry import system, with_server
from raftmon.driver.testing.options import cluster_options
from raftmon.driver.testing.server_features.features import OwnTest, features_of
from raftmon.setup.errors import RaftmonError


def _list_tests(metafunc: pytest.Metafunc, script: str) -> Sequence[OwnTest]:
    options = cluster_options(metafunc.definition)
    given = dict(map(system_option, metafunc.config.getoption("raftmon_system_option")))
    with contextlib.suppress(RaftmonError):  # the stand-in reports it when it plans its cluster
        adapter = system(options["system"], with_server(options["system"], options["server"], given))
        declared = features_of(adapter)
        if declared is not None and script in declared.scripts:
            return declared.list_tests(script, metafunc.config.getoption("raftmon_exhaustive"))
    return [OwnTest(script, lambda _cluster: "", unless=lambda _adapter: "raftmon has such tests only for etcd")]


def _configure(test: OwnTest, _adapter: object, given: dict[str, Any]) -> dict[str, Any]:
    """Return the test's options above the user's."""
    return with_defaults(test.options, given)


def add_own_tests(metafunc: pytest.Metafunc, script: str) -> None:
    """Give the argument ``own_test`` each test that the system under test declares for a script."""
    parameters = []
    for test in _list_tests(metafunc, script):
        marks = [
            pytest.mark.cluster(configure=partial(_configure, test), unless=test.unless, **test.cluster),
            pytest.mark.raftmon_title(test.title),
        ]
        parameters.append(pytest.param(test, marks=marks, id=test.title))
    metafunc.parametrize("own_test", parameters)
