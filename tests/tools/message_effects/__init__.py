"""The tests of ``make message-effects``, which take too long for CI."""

import pytest


def on_systems(*names):
    """Run a test once for each system, with a cluster of that system."""
    cases = [pytest.param(name, marks=pytest.mark.cluster(system=name)) for name in names]
    return pytest.mark.parametrize("system", cases)
