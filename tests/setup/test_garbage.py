"""The search for garbage goes on afterwards, unless it was off before."""

from __future__ import annotations

import gc

import pytest

from raftmon.setup.process.limits import uncollected


def fails() -> None:
    with uncollected():
        assert not gc.isenabled()
        raise KeyError


@pytest.mark.parametrize("before", [True, False])
def test_it_is_as_it_was_afterwards(before: bool) -> None:
    (gc.enable if before else gc.disable)()
    try:
        with pytest.raises(KeyError):
            fails()
        assert gc.isenabled() is before
    finally:
        gc.enable()
