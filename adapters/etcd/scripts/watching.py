"""Watchers whose events are compared with the model's history."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

from raftmon.adapters.etcd.model.call import ApiCall
from raftmon.adapters.etcd.model.outcome import compare
from raftmon.adapters.etcd.scripts.connection import CallError, Stream
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.driver.testing.fixtures.anomalies import Anomaly

ALL_WATCHERS = -1


@dataclass
class Watcher:
    """A watcher from the revision ``first`` on. ``compacted`` is the compaction that must end it, or 0."""

    call: ApiCall
    first: int
    compacted: int
    responses: list[Any] = field(default_factory=list)

    @property
    def events(self) -> list[Any]:
        """The events so far."""
        return [event for response in self.responses for event in response.events]

    @property
    def progress(self) -> list[int]:
        """The revisions of the progress notifications so far."""
        return [response.header.revision for response in self.responses if not (response.events or response.canceled)]

    @property
    def has_ended(self) -> bool:
        """Whether the member has cancelled it."""
        return any(response.canceled for response in self.responses)


class Watching:
    """The watchers on one stream, by ID. ``progress`` has the revisions that the member has announced for all."""

    def __init__(self, session: Session) -> None:
        self.watchers: dict[int, Watcher] = {}
        self.progress: list[int] = []
        self._session = session
        self._stream: Stream | None = None

    def create(self, call: ApiCall) -> Watcher | None:
        """Send a request for a watcher. The first one decides the stream's node and user. None if it is refused."""
        if (response := self._session.send(call, self._transmit)) is None:
            return None
        request = call.request.create_request
        if response.watch_id in self.watchers or request.watch_id not in (0, response.watch_id):
            raise Anomaly(
                "watch ID", f"{call.node} answered {call} with the ID {response.watch_id}, which is taken or wrong"
            )

        store = self._session.model.store
        first = request.start_revision or store.revision + 1
        self.watchers[response.watch_id] = Watcher(call, first, store.compacted if first < store.compacted else 0)
        return self.watchers[response.watch_id]

    def watch(self, node: str = "", /, **fields: Any) -> Watcher:
        """Return a new watcher of root, by default at the leader."""
        watcher = self.create(self._session.make_call("Watch", {"create_request": fields}, node))
        assert watcher is not None
        return watcher

    def _transmit(self, call: ApiCall, token: str, timeout_s: float) -> Any:
        self._stream = self._stream or self._session.connect(call.node).open_stream(call, token)
        self._stream.send(call.request)
        try:
            while not (response := self._stream.receive(timeout_s)).created:
                self._record(response)
        except CallError:
            self.close()
            raise
        if response.canceled:
            raise CallError(response.cancel_reason)
        return response

    def request(self, **fields: Any) -> None:
        """Send another WatchRequest."""
        assert self._stream is not None
        self._stream.send(self._session.methods["Watch"].request_class(**fields))

    def _record(self, response: Any) -> None:
        if watcher := self.watchers.get(response.watch_id):
            if response.events and response.events[0].kv.mod_revision <= max(watcher.progress, default=0):
                raise Anomaly(
                    "early progress", f"{watcher.call} got an event that is older than its announced progress"
                )
            watcher.responses.append(response)
        elif response.watch_id == ALL_WATCHERS and not response.events:
            self.progress.append(response.header.revision)
        else:
            raise Anomaly(
                "watch ID", f"a stream got a response for the watcher {response.watch_id}, which it does not have"
            )

    def read_until(self, condition: Callable[[], object], watcher: Watcher, what: str) -> None:
        """Receive responses until a condition holds."""
        assert self._stream is not None
        session = self._session
        began_ns = time.monotonic_ns()
        try:
            while not condition():
                self._record(self._stream.receive(2 * session.timeout_s))
        except CallError as error:
            self._compare(watcher, is_complete=False)
            failure = f"{session.name_node(watcher.call.node)} did not send {what} of {watcher.call}"
            session.fail("watcher starved", failure, error, began_ns)

    def _list_expected(self, watcher: Watcher) -> list[Any]:
        store = self._session.model.store
        return [] if watcher.compacted else list(store.list_events(watcher.call.request.create_request, watcher.first))

    def await_events(self, watcher: Watcher) -> None:
        """Wait until a watcher has as many events as it should, or has ended."""
        count = len(self._list_expected(watcher))
        if watcher.compacted:
            self.read_until(lambda: watcher.responses, watcher, "the cancellation")
        self.read_until(lambda: watcher.has_ended or len(watcher.events) >= count, watcher, f"all {count} events")

    def _compare(self, watcher: Watcher, *, is_complete: bool = True) -> None:
        events = self._list_expected(watcher)
        compacted = max((response.compact_revision for response in watcher.responses), default=0)
        received = SimpleNamespace(events=watcher.events, compact_revision=compacted)
        expected = (
            {"compact_revision": watcher.compacted, "events": events}
            if is_complete
            else {"events": events[: len(watcher.events)]}
        )
        for difference in compare(received, expected):
            raise Anomaly(
                "wrong events",
                f"{self._session.name_node(watcher.call.node)} answered {watcher.call} with {difference.text}",
            )

    def conclude(self) -> None:
        """Require that each watcher gets exactly its events, and that it can be cancelled. Close the stream."""
        for watcher in self.watchers.values():
            self.await_events(watcher)
        for number, watcher in self.watchers.items():
            self.request(cancel_request={"watch_id": number})
            self.read_until(lambda watcher=watcher: watcher.has_ended, watcher, "the cancellation")  # type: ignore[misc]
            self._compare(watcher)
        self.close()

    def close(self) -> None:
        """End the stream with its watchers."""
        if self._stream is not None:
            self._stream.close()
        self._stream = None
        self.watchers.clear()
