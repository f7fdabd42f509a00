"""Reads the operations of a run's history as their clients experienced them, and finds the one that a user names."""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass
from typing import Any

import orjson

from raftmon.driver.analysis.messages.formatting import shorten
from raftmon.driver.escaping import one_line
from raftmon.driver.histories.operation import NEVER, Outcome
from raftmon.driver.histories.outages import SESSIONS
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.query import Filter
from raftmon.setup.errors import InputError
from raftmon.setup.util.json_lines import json_lines

_NAME = re.compile(r"op:(?:(?P<index>\d{1,18})|slowest(?:-(?P<function>[\w-]+))?)")
_SHOWN_VALUE = 60


@dataclass(slots=True, kw_only=True)
class ClientCall:
    """An operation, for which its client waited from ``call_ns`` to ``end_ns`` on the recording's clock.

    ``outcome`` is None if the history ends first. ``lost_race`` is whether it found another value than it expected.
    """

    index: int
    function: str
    key: Any
    value: Any
    client: str
    node: str | None
    call_ns: int
    end_ns: int
    outcome: Outcome | None = None
    result: Any = None
    error: str = ""
    lost_race: bool = False

    @property
    def is_answered(self) -> bool:
        """Whether the cluster executed the operation, and the client got the result."""
        return self.outcome is Outcome.OK or self.lost_race

    @property
    def ending(self) -> str:
        """What ended the wait, as the kind of a message."""
        return "response" if self.is_answered else "no result"

    @property
    def wait_ns(self) -> int:
        """For how long the client waited."""
        return self.end_ns - self.call_ns

    def describe_request(self) -> str:
        """Return a text such as ``write k1 17``."""
        return " ".join(_format_value(part) for part in (self.function, self.key, self.value) if part is not None)

    def describe_outcome(self) -> str:
        """Return a text such as ``ok: 17``."""
        if self.outcome is None:
            return "still waiting when the history ends"
        if self.lost_race:
            return "found another value"
        if self.outcome is Outcome.OK:
            return "ok" if self.result == self.value else f"ok: {_format_value(self.result)}"
        word = "failed" if self.outcome is Outcome.FAIL else "outcome unknown"
        return f"{word}: {shorten(one_line(self.error), 2 * _SHOWN_VALUE)}" if self.error else word


def _format_value(value: Any) -> str:
    is_plain_text = isinstance(value, str) and value.isprintable()
    return shorten(value if is_plain_text else orjson.dumps(value).decode(), _SHOWN_VALUE)


def read_calls(recording: Recording, indexes: Container[int] | None = None) -> Iterator[ClientCall]:
    """Yield the operations of a run in the order of their ends: all, or those whose invocations have these indexes."""
    waiting: dict[Any, ClientCall] = {}
    last_ns = 0
    for event in json_lines(recording.folder.history):
        time_ns = event.get("time_ns")
        if not isinstance(time_ns, int):
            continue
        last_ns = max(last_ns, time_ns)
        if event.get("type") == "invoke":
            if indexes is None or event.get("index") in indexes:
                waiting[event.get("process")] = _begin_call(event, time_ns)
        elif call := waiting.pop(event.get("process"), None):
            _end_call(call, event, time_ns)
            yield call

    for call in waiting.values():
        call.end_ns = last_ns
        yield call


def _begin_call(event: dict[str, Any], time_ns: int) -> ClientCall:
    return ClientCall(
        index=event.get("index", -1),
        function=str(event.get("f")),
        key=event.get("key"),
        value=event.get("value"),
        client=event.get("host") or "client",
        node=event.get("node"),
        call_ns=time_ns,
        end_ns=time_ns,
    )


def _end_call(call: ClientCall, event: dict[str, Any], time_ns: int) -> None:
    call.end_ns = time_ns
    call.outcome = Outcome(event["type"]) if event.get("type") in ("ok", "fail") else Outcome.INFO
    call.result = event.get("value")
    call.error = str(event.get("error") or "")
    call.lost_race = call.outcome is Outcome.FAIL and (
        "seen" in event or bool(event.get("mismatch") or event.get("conflict"))
    )


def read_call(recording: Recording, index: int, option: str) -> ClientCall:
    """Return the operation that event ``index`` invokes. If there is none, raise InputError with ``option``."""
    _require_history(recording, option)
    call = next(read_calls(recording, {index}), None)
    if call is None:
        indexes = (call.index for call in read_calls(recording))
        nearest = min(indexes, key=lambda other: abs(other - index), default=None)
        example = "" if nearest is None else f", such as {nearest}"
        raise InputError(
            f"{option}: there is no operation {index} in {recording.folder.history}: "
            f"give the index of an invocation{example}"
        )
    return call


def find_call(recording: Recording, name: str, wanted: Filter, note: Callable[[str], None]) -> ClientCall | None:
    """Return the operation ``op:N``, ``op:slowest`` or ``op:slowest-FUNCTION``. None if the name has another form.

    The slowest is chosen among those that were called within the times of ``wanted``. Raises InputError.
    """
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    option = f"--trace {name}"
    if match["index"]:
        return read_call(recording, int(match["index"]), option)

    _require_history(recording, option)
    period = range(wanted.since_ns or 0, wanted.until_ns or NEVER)
    calls = [call for call in read_calls(recording) if call.call_ns in period and call.function not in SESSIONS]
    if not calls:
        raise InputError(f"{option}: no operation was called in this period: check the run, --since and --until")
    candidates = [call for call in calls if match["function"] in (None, call.function)]
    if not candidates:
        functions = ", ".join(sorted({call.function for call in calls}))
        raise InputError(f"{option}: no operation is a {match['function']} (available: {functions})")

    candidates.sort(key=lambda call: call.wait_ns, reverse=True)
    answered = next((call for call in candidates if call.is_answered), None)
    if answered is not None and answered is not candidates[0]:
        note(f"the slowest with a result is op:{answered.index} ({answered.wait_ns / 1e6:,.0f} ms)")
    return candidates[0]


def _require_history(recording: Recording, option: str) -> None:
    if not recording.folder.history.exists():
        raise InputError(f"{option} needs a run with a history: name a run's folder")
