"""The interface for writing a fault: ``from raftmon.faults import Effect, FaultKind`` (docs/faults.md)."""

from __future__ import annotations

from raftmon.driver.run.faults.base import Effect, Fault, FaultKind, FaultOption, Receipt, Unavailable
from raftmon.driver.run.faults.target import Target

__all__ = ["Effect", "Fault", "FaultKind", "FaultOption", "Receipt", "Target", "Unavailable"]
