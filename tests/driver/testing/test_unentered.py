"""A test may choose one of several blocks, with a warning. A forgotten ``with`` fails it."""

import pytest

from raftmon.driver.testing.fixtures.blocks import block
from raftmon.driver.testing.outcomes import NeverEntered, RaftmonWarning
from raftmon.driver.testing.reporting.unentered import UNENTERED


@block("fault", routed=False)
def fault(name):
    yield name


def make_kill():
    return fault("kill")


def call_bare():
    fault("kill")
    with fault("pause"):
        pass


def call_helper_bare():
    make_kill()
    with fault("pause"):
        pass


def enter_none():
    effect = fault("kill")
    assert effect


@pytest.mark.parametrize("forget", [call_bare, call_helper_bare, enter_none])
def test_a_forgotten_with_fails(forget):
    forget()
    with pytest.raises(NeverEntered, match=r'test_unentered.py:\d+: fault\("kill"\) did nothing'):
        UNENTERED.check()
    UNENTERED.clear()


def test_the_other_faults_of_a_table_give_a_warning():
    with {"kill": make_kill(), "cut": fault("cut"), "pause": fault("pause")}["pause"]:
        pass
    with pytest.warns(RaftmonWarning) as warnings:
        UNENTERED.check()
    UNENTERED.clear()
    assert [str(warning.message).split()[0] for warning in warnings] == ['fault("kill")', 'fault("cut")']
