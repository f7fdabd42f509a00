"""No clock stays behind if a cluster cannot be frozen."""

from types import SimpleNamespace
from unittest.mock import create_autospec

import pytest

from raftmon.driver.testing.frozen import clocks
from raftmon.setup.errors import InputError


def test_the_first_clock_runs_again_if_the_second_cannot_stand(monkeypatch):
    stopped_clocks = create_autospec(clocks.StoppedClocks, instance=True)
    monkeypatch.setattr(clocks, "StoppedClocks", lambda: stopped_clocks)
    monkeypatch.setattr(clocks, "is_go", lambda pid: pid == 1)
    monkeypatch.setattr(clocks, "_START_S", 0.0)
    pids = {"n1": [1], "n2": [2]}

    with pytest.raises(InputError, match="n2 is not a Go program"):
        clocks.ExactClocks(SimpleNamespace(alive=pids.keys, processes=pids.get))
    assert [call[0] for call in stopped_clocks.method_calls] == ["stop", "release"]
