"""Writes a client's calls into the history. The fleet, the final reads and a test's own clients all come this way.

The checkers assume that a call takes effect at most once, and a successful one between its two recorded times. So an
error counts as *fail* only if the adapter is certain, and everything else as *info*.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import MappingProxyType
from typing import Any, NamedTuple

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.histories.event_writer import EventWriter, describe_error, why_not_recordable
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.workloads.base import Call, OperationResult

UNRECORDABLE = "the adapter returned what no history can hold"
_NO_FIELDS: Mapping[str, Any] = MappingProxyType({})


class CallResult(NamedTuple):
    """How a call ended. Its key may have been chosen by the system.

    ``seen`` was read, or found by a failed cas. ``served`` is whether the node did what was requested. ``error`` is
    empty if it was successful.
    """

    call: Call
    outcome: Outcome
    seen: Any
    served: bool
    return_ns: int
    error: str


class CallRecorder:
    """Records one call at a time under the id ``process``, which is the next of ``processes`` after an unknown outcome.

    ``where`` has further fields for each invocation, and each method's ``more`` has those for one event.
    """

    def __init__(self, events: EventWriter, processes: Iterator[int], where: Mapping[str, Any]) -> None:
        self.process = next(processes)
        self.where = dict(where)
        self._events = events
        self._processes = processes

    def renew_process(self) -> None:
        """Record the next calls as those of a new process."""
        self.process = next(self._processes)

    def record_invocation(self, call: Call, call_ns: int, more: Mapping[str, Any] = _NO_FIELDS) -> None:
        """Record that a call begins."""
        self._events.put(call_ns, self.process, "invoke", call.f, call.key, call.value, {**self.where, **more})

    def record_result(self, call: Call, value: Any, return_ns: int, more: Mapping[str, Any] = _NO_FIELDS) -> CallResult:
        """Record that a call has returned a value, or an OperationResult."""
        completed_call = call
        extra: dict[str, Any] = {}
        if type(value) is OperationResult:
            extra = value.extra or {}
            if value.key is not None:
                completed_call = call._replace(key=value.key)
            value = value.value
        return self._complete(call, CallResult(completed_call, Outcome.OK, value, True, return_ns, ""), extra, more)

    def record_error(
        self, call: Call, error: BaseException, return_ns: int, more: Mapping[str, Any] = _NO_FIELDS
    ) -> CallResult:
        """Record that a call has raised an exception."""
        text = describe_error(error)
        if not isinstance(error, Definite):
            text = text if isinstance(error, Indefinite) else f"{type(error).__name__}: {text}"
            result = CallResult(call, Outcome.INFO, None, False, return_ns, text)
            return self._complete(call, result, {"error": text}, more)

        extra: dict[str, Any] = {"error": text}
        if error.has_seen:
            extra["seen"] = error.seen
        elif error.is_conflict:
            extra["mismatch" if error.is_mismatch else "conflict"] = True
        served = error.has_seen or error.is_conflict  # a refused compare-and-set was served correctly
        result = CallResult(call, Outcome.FAIL, extra.get("seen"), served, return_ns, text)
        return self._complete(call, result, extra, more)

    def _complete(self, call: Call, result: CallResult, extra: dict[str, Any], more: Mapping[str, Any]) -> CallResult:
        """Record the completion of ``call``. Return ``result``, or an unknown outcome if no history can hold it."""
        key = result.call.key
        value = result.seen if result.outcome is Outcome.OK else call.value
        defect = why_not_recordable(value) or (why_not_recordable([key, extra]) if extra else None)
        if defect is not None:  # it may have happened, but its result is unknown
            result = result._replace(outcome=Outcome.INFO, served=False, error=f"{UNRECORDABLE}: {defect}")
            key, value, extra = call.key, call.value, {"error": result.error}

        self._events.put(result.return_ns, self.process, result.outcome.value, call.f, key, value, {**extra, **more})
        if result.outcome is Outcome.INFO:
            self.renew_process()  # the operation may still take effect, and a process has only one at a time
        return result
