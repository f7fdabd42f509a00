"""Checks registers of a system that serves reads from a node's own state."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.wire.checker import same_text, written_value
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import LAST_READS, Operation


def _may_be_stale(operation: Operation) -> bool:
    return operation.f == "read" and int(operation.process) not in LAST_READS


class LocalReads:
    """Writes, cas and the final reads are linearizable. Any other read may be stale.

    The anomaly *unwritten-read* is a read of a value that no client had begun to write, or whose write was refused.
    """

    name = "local-reads"

    def check(self, history: History) -> Result:
        """Check the local reads for their values, and all other operations for linearizability."""
        first_call_ns: dict[tuple[Any, Any], int] = {}
        for operation in history:
            if operation.f != "read" and not operation.failed:
                pair = (same_text(operation.key), same_text(written_value(operation)))
                first_call_ns[pair] = min(operation.call_ns, first_call_ns.get(pair, operation.call_ns))

        findings = Findings()
        reads = [operation for operation in history if operation.ok and _may_be_stale(operation)]
        for read in reads:
            written_ns = first_call_ns.get((same_text(read.key), same_text(read.value)))
            if read.value is not None and (written_ns is None or written_ns > read.last_ns):
                sentence = f"{read.key} was read as {read.value!r}, which no client can have written by then"
                findings.add("unwritten-read", sentence, [read], key=read.key)

        good = f"valid: writes and final reads are linearizable; {len(reads):,} local reads returned no unwritten value"
        of_reads = findings.result(self.name, good=good, details={"local_reads": len(reads)})
        strict = [operation for operation in history if not _may_be_stale(operation)]
        if of_reads.valid is Valid.NO or not strict:
            return of_reads

        of_writes = RegisterChecker().check(history.with_operations(strict))
        return of_reads if of_writes.valid is Valid.YES else replace(of_writes, checker=self.name)
