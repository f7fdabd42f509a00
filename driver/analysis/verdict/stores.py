"""Checks that the nodes hold the same data at the end, by the hashes in ``stores.jsonl``."""

from __future__ import annotations

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.stores_agree import StoresAgree
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import STORES, RunFolder
from raftmon.setup.util.events import MemberChanged


def check_stores(recording: Recording) -> list[Result]:
    """Return the result for the hashes of the nodes' stores. Empty if they were not requested.

    Each of the first nodes must have responded. One whose membership has changed must only if it was asked.
    """
    path = recording.folder.path / STORES
    if not path.exists():
        return []
    changed = {change.node for change in recording.log.select(MemberChanged)}
    return [check_safely(StoresAgree(set(recording.config.nodes) - changed), read_history(path))]


def store_words(folder: RunFolder) -> dict[str, str]:
    """Return each node's hash and revision as text. Empty if they were not requested."""
    path = folder.path / STORES
    if not path.exists():
        return {}
    return {
        response.node: f"hash {response.value.get('hash')} at revision {response.value.get('revision')}"
        for response in read_history(path)
        if response.node is not None and isinstance(response.value, dict)
    }
