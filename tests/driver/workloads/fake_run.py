"""A workload's run on a FakeStore: the slots take turns, one operation at a time."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.base import Definite
from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import LAST_READS, Outcome
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.final_reads import list_final_calls
from raftmon.driver.workloads.base import Call, OperationResult, hooks, slot_random
from raftmon.driver.workloads.registry import workload
from tests.driver.workloads.fake_store import FakeStore

SLOTS = 4


class FakeRun:
    def __init__(self, name: str, parameters: dict[str, Any], store: FakeStore) -> None:
        self.store = store
        self._workload = workload(name, parameters)
        self._clients = [store.peer() for _ in range(SLOTS)]
        self._plans = [self._workload.slot(slot, SLOTS, slot_random("seed", slot)) for slot in range(SLOTS)]
        self._turns = itertools.cycle(range(SLOTS))
        self._lines: list[bytes] = []
        hooks(self._workload).prepare(self._clients[0])

    def step(self) -> Call:
        """Perform the next slot's next call, and return it."""
        slot = next(self._turns)
        call, outcome, result = self._perform(slot, self._plans[slot].next(), self._clients[slot])
        self._plans[slot].observe(call, outcome, result)
        return call

    def finish(self, path: Path) -> History:
        """Make the final reads through a new client, and return the history, which is saved in ``path``."""
        path.write_bytes(b"".join(self._lines))
        client = self.store.peer()
        for call in list_final_calls(self._workload, path):
            self._perform(LAST_READS.start, call, client)
        path.write_bytes(b"".join(self._lines))
        return read_history(path)

    def _perform(self, process: int, call: Call, client: FakeStore) -> tuple[Call, Outcome, Any]:
        self._record(process, "invoke", call, call.value)
        try:
            returned = self._workload.perform(client, call)
        except Definite as error:
            self._record(process, "fail", call, call.value, error=str(error))
            return call, Outcome.FAIL, error.seen
        result = returned if isinstance(returned, OperationResult) else OperationResult(returned)
        call = call._replace(key=call.key if result.key is None else result.key)
        self._record(process, "ok", call, result.value, **(result.extra or {}))
        return call, Outcome.OK, result.value

    def _record(self, process: int, kind: str, call: Call, value: Any, **more: Any) -> None:
        index = len(self._lines)
        event = {"index": index, "time_ns": index * 1000, "process": process, "type": kind, "f": call.f}
        event |= {"key": call.key, "value": value, "node": "n1", "host": "c1", **more}
        self._lines.append(orjson.dumps(event, option=orjson.OPT_APPEND_NEWLINE))


def verdicts(name: str, history: History) -> dict[str, Valid]:
    """Return the verdict of each of a workload's checkers."""
    return {checker.name: checker.check(history).valid for checker in checkers_for(name)}
