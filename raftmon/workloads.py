"""The interface for writing a workload: ``from raftmon.workloads import Call, WorkloadKind``.

docs/reference/workloads.md says how to use it.
"""

from __future__ import annotations

from raftmon.driver.histories.operation import Outcome
from raftmon.driver.workloads.base import Call, OperationResult, ThreadPlan, Workload
from raftmon.driver.workloads.registry import WorkloadKind

__all__ = ["Call", "OperationResult", "Outcome", "ThreadPlan", "Workload", "WorkloadKind"]
