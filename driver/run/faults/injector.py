"""Injects the faults that steps name, and writes their receipts to the run's events.

The searches, the debugger and the fixture ``cluster`` use it. ``worker.py`` does the same for faults that have times.
"""

from __future__ import annotations

from random import Random
from typing import Any

from raftmon.driver.run.faults.base import Effect, Fault, Receipt, Target, receipt_of, started
from raftmon.driver.run.faults.registry import STEP_FAULTS
from raftmon.setup.util.events import StepReceipt


class FaultInjector:
    """Injects faults into one cluster. Several threads may use it, each for its own subjects.

    A ``word`` is a key of ``STEP_FAULTS``. A ``subject`` is a host, or for ``cut`` a name for the links.
    """

    def __init__(self, cluster: Target) -> None:
        self._cluster = cluster
        self._random = Random(0)
        self._in_force: dict[tuple[str, str], Fault] = {}

    def inject(self, word: str, subject: str, **options: Any) -> Receipt:
        """Inject a fault that is complete at once, such as ``kill``, and return its receipt. Raises Unavailable."""
        fault, _ = self._start(word, subject, options)
        return self._log_receipt(fault, subject)

    def begin(self, word: str, subject: str, **options: Any) -> Effect:
        """Inject a fault that lasts until ``heal``, such as ``pause``, and return its effect. Raises Unavailable."""
        self._in_force[word, subject], effect = self._start(word, subject, options)
        return effect

    def heal(self, word: str, subject: str) -> Receipt | None:
        """End a fault, and return its receipt. Return None if the fault is not in force."""
        fault = self._in_force.pop((word, subject), None)
        if fault is None:
            return None

        receipt = self._log_receipt(fault, subject)
        fault.stop(self._cluster)
        return receipt

    def subjects(self, word: str) -> list[str]:
        """Return the subjects on which this fault is in force, the oldest first."""
        return [subject for fault_word, subject in list(self._in_force) if fault_word == word]

    def _start(self, word: str, subject: str, options: dict[str, Any]) -> tuple[Fault, Effect]:
        fault = STEP_FAULTS[word](word, subject, **options)
        return fault, started(fault, self._cluster, self._random)

    def _log_receipt(self, fault: Fault, subject: str) -> Receipt:
        receipt = receipt_of(fault, self._cluster)
        step = f"{fault.name} {subject}"
        self._cluster.log.record(StepReceipt(step=step, receipt=receipt.verdict, shown_by=receipt.sentence))
        return receipt
