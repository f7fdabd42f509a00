"""What operators switch on or do by hand works as documented: quotas, corruption checks, recovery and the like."""

from raftmon.driver.testing.server_features.own_scripts import add_own_tests
from raftmon.testing import note


def pytest_generate_tests(metafunc):
    add_own_tests(metafunc, "operations")


def test_operation(cluster, own_test):
    note(own_test.run(cluster))
