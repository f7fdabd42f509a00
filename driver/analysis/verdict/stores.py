"""Checks that the nodes hold the same data at the end, by the hashes in ``stores.jsonl``."""

from __future__ import annotations

from raftmon.driver.analysis.verdict.exemptions import list_exemptions
from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.stores_agree import StoresAgree
from raftmon.driver.histories.history import NEVER
from raftmon.driver.histories.readers.recorded import read_recorded
from raftmon.driver.storage.exemption import Scope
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
    if final_check := recording.facts.final_check:
        changed.update(final_check.non_voters)
    lost = _list_lost_nodes(recording)
    queries = read_recorded(path)
    queries = queries.with_operations(query for query in queries if query.node not in lost)
    return [check_safely(StoresAgree(set(recording.config.nodes) - changed - lost), queries)]


def _list_lost_nodes(recording: Recording) -> set[str]:
    """Return the voters that have no store to compare: they did not run at the end, or were allowed to stop working."""
    check = recording.facts.final_check
    if check is None or check.has_passed:
        return set()
    declared = [exemption for exemption in list_exemptions(recording) if exemption.is_declared]
    failed = check.list_failed()
    stopped = {node for node in failed if any(each.covers(Scope.FINAL_CHECK, node, NEVER) for each in declared)}
    return {*check.absent, *stopped}


def store_words(folder: RunFolder) -> dict[str, str]:
    """Return each node's hash and revision as text. Empty if they were not requested."""
    path = folder.path / STORES
    if not path.exists():
        return {}
    return {
        response.node: f"hash {response.value.get('hash')} at revision {response.value.get('revision')}"
        for response in read_recorded(path)
        if response.node is not None and isinstance(response.value, dict)
    }
