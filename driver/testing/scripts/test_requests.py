"""Every request of the server's API is sent in every context, and its outcome is compared with a model."""

from raftmon.driver.testing.server_features.own_scripts import add_own_tests
from raftmon.testing import note


def pytest_generate_tests(metafunc):
    add_own_tests(metafunc, "requests")


def test_request(cluster, own_test):
    note(own_test.run(cluster))
