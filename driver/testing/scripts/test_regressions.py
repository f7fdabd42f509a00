"""The quick scenarios of fixed bugs show each bug on the releases that have it, and guard all others against it."""

from raftmon.driver.testing.server_features.own_scripts import add_own_tests
from raftmon.testing import note


def pytest_generate_tests(metafunc):
    add_own_tests(metafunc, "regressions")


def test_regression(cluster, own_test):
    note(own_test.run(cluster))
