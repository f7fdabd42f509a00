"""Tests of an adapter's contract on a real cluster: ``python -m raftmon.adapters.contract SYSTEM``.

Each node has a temporary network namespace, as in a run, but there is no monitor between them. A failure is therefore
caused by the adapter or by the system.
"""

from __future__ import annotations

from raftmon.adapters.contract.checks import run_contract
from raftmon.adapters.contract.cluster import Context, ContractCluster

__all__ = ["Context", "ContractCluster", "run_contract"]
