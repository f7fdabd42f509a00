"""Gives a checker the configuration of the run in which a history was recorded."""

from __future__ import annotations

from raftmon.driver.histories.history import History
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.recording import Recording


def read_run_config(history: History) -> Config:
    """Return the configuration of the history's run. A history from elsewhere gets the defaults."""
    return Config() if history.meta.folder is None else Recording.open(history.meta.folder).config
