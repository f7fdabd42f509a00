"""Keeps pytest from rewriting the assertions of all of raftmon.

pytest takes the whole package of a plugin for test code. It compiles each module again, and ignores the bytecode that
pip wrote. For the 600 modules of a first test that takes longer than the test, in every CI job, and with a read-only
installation in every session.
"""

from __future__ import annotations

import pytest

_WITH_TESTS = ("raftmon.driver.testing.scripts", "raftmon.driver.testing.clients.clients_fixture")
"""Their assertions are about the cluster. pytest also rewrites each file that is named like a test, wherever it is."""


def limit_rewriting(manager: pytest.PytestPluginManager) -> None:
    """Leave the modules that are imported from now on as they are, except those that have assertions of tests."""
    # pytest has no public way to withdraw a package. Without this private name, the first test is only slower.
    packages: set[str] = getattr(getattr(manager, "rewrite_hook", None), "_must_rewrite", set())
    if "raftmon" in packages:
        packages -= {name for name in packages if name.partition(".")[0] == "raftmon"}
        manager.rewrite_hook.mark_rewrite(*_WITH_TESTS)  # this also clears its cache of decisions
