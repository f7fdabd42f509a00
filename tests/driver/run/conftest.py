"""Fixtures for clusters and runs that need no namespaces, no server and no time."""

import contextlib

import pytest

from raftmon.setup.util import notices
from tests.driver.run.cluster.simulation import Simulation
from tests.driver.run.cluster.virtual_time import VirtualTime
from tests.driver.run.simulated_run import SimulatedRun


@pytest.fixture
def virtual_time(monkeypatch):
    return VirtualTime(monkeypatch)


@pytest.fixture
def simulation(tmp_path, monkeypatch, virtual_time):
    with contextlib.closing(Simulation(tmp_path, monkeypatch, virtual_time)) as simulation:
        yield simulation


@pytest.fixture
def simulated_run(simulation, tmp_path, monkeypatch):
    return SimulatedRun(simulation, tmp_path.resolve() / "store", monkeypatch)


@pytest.fixture
def read_notices(monkeypatch, capsys):
    """Return a function that returns the new lines on stderr, even those that raftmon prints once per process."""
    monkeypatch.setattr(notices, "_said", set())
    return lambda: [line.removeprefix("raftmon: ") for line in capsys.readouterr().err.splitlines()]
