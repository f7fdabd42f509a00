"""A pytest plugin that gives every test a deadline. pytest-timeout ends a test that exceeds it, with its stacks.

A test that needs longer has its own ``pytest.mark.timeout``. The deadlines catch hangs on a busy machine, so they are
far above the usual durations.
"""

import pytest

from tests.support.tiers import NOT_FAST

FAST_S = 120
OTHER_S = 900


@pytest.hookimpl(trylast=True)  # after tests/support/tiers.py, which derives markers from fixtures
def pytest_itemcollected(item):
    if item.get_closest_marker("timeout") is None:
        item.add_marker(pytest.mark.timeout(OTHER_S if any(map(item.get_closest_marker, NOT_FAST)) else FAST_S))
