"""Starts searches from Python: ``from raftmon.campaigns import search_api`` (docs/search.md)."""

from __future__ import annotations

from raftmon.driver.tools.search.api.config import ApiSearchConfig
from raftmon.driver.tools.search.api.records import ApiSearchResult, FoundProgram
from raftmon.driver.tools.search.api.runner import SearchListener, search_api
from raftmon.driver.tools.search.faults.config import FaultSearchConfig, FaultSearchResult, FoundViolation, trial_config
from raftmon.driver.tools.search.faults.runner import search_faults
from raftmon.driver.tools.search.faults.shrinker import ShrinkConfig, ShrinkResult, shrink_run
from raftmon.driver.tools.search.messages.records import FoundSchedule
from raftmon.driver.tools.search.messages.runner import MessageSearchConfig, MessageSearchResult, search_messages

__all__ = [
    "ApiSearchConfig",
    "ApiSearchResult",
    "FaultSearchConfig",
    "FaultSearchResult",
    "FoundProgram",
    "FoundSchedule",
    "FoundViolation",
    "MessageSearchConfig",
    "MessageSearchResult",
    "SearchListener",
    "ShrinkConfig",
    "ShrinkResult",
    "search_api",
    "search_faults",
    "search_messages",
    "shrink_run",
    "trial_config",
]
