"""A pytest plugin that records how long a test's own function takes, without its cluster's start, heal and checks.

It imports nothing of this checkout, so that another checkout can load it too.
"""

import time

import pytest

PROPERTY = "steps_s"


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    began = time.monotonic()
    try:
        return (yield)
    finally:
        pyfuncitem.user_properties.append((PROPERTY, time.monotonic() - began))
