"""The interface for writing a workload: ``from raftmon.workloads import Call, WorkloadKind`` (docs/workloads.md)."""

from __future__ import annotations

from raftmon.driver.histories.operation import Outcome
from raftmon.driver.workloads.base import Call, OperationResult, ThreadPlan, Workload
from raftmon.driver.workloads.registry import WorkloadKind

__all__ = ["Call", "OperationResult", "Outcome", "ThreadPlan", "Workload", "WorkloadKind"]
