"""Finds results that only a request of unknown effect can explain, although that request does not name their key.

A script may change keys that it does not declare, so such a result is no violation. It is also what a lost write looks
like, so the capture is not valid either.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import attrgetter

from raftmon.driver.checkers.base import Checker, Counterexample, Result, Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.versioned_registers import CountedRegisters
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation
from raftmon.driver.histories.text_timeline import draw_timeline, name_operation
from raftmon.driver.tools.captures.operations import StrictHistories

Check = Callable[[Checker, History], Result]
"""Runs a checker within its limits."""

_NAME = "capture"
_ADVICE = "find out whether the request changed that key, and let scripts declare the keys that they change"


def check_unnamed_keys(strict_histories: StrictHistories | None, check: Check) -> list[Result]:
    """Return *unknown* with such a result and its request, or nothing. Call it if the exempt histories are valid."""
    if strict_histories is None:
        return []

    checks: list[tuple[Checker, History]] = [
        (RegisterChecker(), strict_histories.registers),
        (CountedRegisters(), strict_histories.versions),
    ]
    for checker, history in checks:
        if not len(history) or (result := check(checker, history)).valid is Valid.YES:
            continue
        if result.counterexample is not None and result.counterexample.operations:
            return [_report(result.counterexample.operations, strict_histories.requests)]
        why = f"requests of unknown effect that name no key may hide a violation: {result.text}"
        return [Result(Valid.UNKNOWN, _NAME, f"unknown: {why}")]

    if first_seen := _find_unwritten_value(strict_histories):
        return [_report([first_seen], strict_histories.requests)]
    return []


def _find_unwritten_value(strict_histories: StrictHistories) -> Operation | None:
    """Return the operation that saw the last of the values that no client wrote. Invented writes end with it."""
    operations = [operation for operation in strict_histories.registers if operation.key in strict_histories.unwritten]
    invented = {(write.key, write.return_ns) for write in operations if write.node is None}
    seeing = [row for row in operations if row.node is not None and (row.key, row.return_ns) in invented]
    return max(seeing, key=attrgetter("call_ns"), default=None)


def _report(operations: Sequence[Operation], requests: Sequence[Operation]) -> Result:
    """Return the result for operations that contradict each other, with the last request that came before their end."""
    last = max(operations, key=lambda operation: (operation.node is not None, operation.call_ns))
    request = max(
        requests, key=lambda request: (request.call_ns <= last.last_ns, request.node == last.node, request.call_ns)
    )
    sentence = (
        f'only a request that does not name the key {last.key} can explain "{name_operation(last)}": {request.f} of '
        f"{request.process} has an unknown effect"
    )
    shown = tuple(sorted([*operations, request], key=attrgetter("call_ns")))
    counterexample = Counterexample(shown, sentence, last.key, last.return_ns, draw_timeline(shown))
    details = {"key": last.key, "request": request.f}
    return Result(Valid.UNKNOWN, _NAME, f"unknown: {sentence}", details, counterexample).with_advice(_ADVICE)
