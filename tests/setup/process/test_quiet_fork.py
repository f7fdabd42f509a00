"""raftmon's forks do not fail a user's ``pytest -W error``."""

import os
import warnings

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.runner import _in_child
from raftmon.setup.process.background_call import BackgroundCall
from tests.driver.checkers.making import history, op

pytestmark = pytest.mark.filterwarnings("error")
OF_THREADS = "This process (pid=7) is multi-threaded, use of fork() may lead to deadlocks in the child."


@pytest.fixture(autouse=True)
def _warn_as_newer_pythons_do(monkeypatch):
    plain_fork = os.fork

    def fork():
        warnings.warn(OF_THREADS, DeprecationWarning, stacklevel=2)
        return plain_fork()

    monkeypatch.setattr(os, "fork", fork)


def test_a_checker_forks_without_the_warning():
    assert _in_child(RegisterChecker(), history(op(0, "write", 1, 0, 1)), 60, None).valid is Valid.YES


def test_only_the_fork_of_the_user_warns():
    with BackgroundCall(os.getpid) as call:
        assert call.wait() != os.getpid()
    with pytest.raises(DeprecationWarning):
        os.fork()
