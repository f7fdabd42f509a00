"""Tests of an adapter's contract on a real cluster: ``python -m raftmon.adapters.contract SYSTEM``.

Each node has a temporary network namespace, as in a run, but there is no monitor between them. A failure is therefore
caused by the adapter or by the system.
"""

from __future__ import annotations

from raftmon.adapters.contract.checks import CHECKS, Check, run_contract
from raftmon.adapters.contract.cluster import Broken, Context, ContractCluster, Skipped
from raftmon.adapters.contract_results import CheckResult

__all__ = [
    "CHECKS",
    "Broken",
    "Check",
    "CheckResult",
    "Context",
    "ContractCluster",
    "LoopbackCluster",
    "Skipped",
    "run_contract",
]

LoopbackCluster = ContractCluster
"""The name of ``ContractCluster`` in the first releases."""
