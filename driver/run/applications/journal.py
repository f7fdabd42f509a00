"""Writes the events of all instances to ``applications.jsonl``, and tracks the current holders."""

from __future__ import annotations

import threading
from collections import Counter
from pathlib import Path

import msgspec

from raftmon.driver.storage.applications import APPLICATIONS, FORMAT, ApplicationEvent, EventKind, FileHeader

MAX_REPORTS = 500_000
_REPORTS = (EventKind.HOLDER, EventKind.RELEASED, EventKind.UNREAD)


class ApplicationJournal:
    """The events of one cluster's applications. Thread-safe. The file is created with the first event."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / APPLICATIONS
        self._lock = threading.RLock()
        self._report_count = 0
        self._action_counts: Counter[str] = Counter()
        self._last_actions: dict[str, ApplicationEvent] = {}  # by lock

    def record(self, event: ApplicationEvent) -> None:
        """Append an event. The first report above MAX_REPORTS is recorded as unread, and later ones are dropped."""
        with self._lock:
            if event.kind in _REPORTS:
                self._report_count += 1
                if self._report_count > MAX_REPORTS + 1:
                    return
                if self._report_count > MAX_REPORTS:
                    text = f"printed more than the {MAX_REPORTS:,} reports that a run reads: print fewer"
                    event = ApplicationEvent(EventKind.UNREAD, event.instance, event.time_ns, text)

            with self._path.open("ab") as file:
                if not file.tell():
                    file.write(msgspec.json.encode(FileHeader(FORMAT)) + b"\n")
                file.write(msgspec.json.encode(event) + b"\n")
            self._track(event)

    def _track(self, event: ApplicationEvent) -> None:
        """Update the current holder of each lock. An action with an older token does not change it."""
        last = self._last_actions.get(event.lock)
        if event.kind is EventKind.HOLDER:
            self._action_counts[event.instance] += 1
            if last is None or (event.token or 0) >= (last.token or 0):
                self._last_actions[event.lock] = event
        elif event.kind is EventKind.RELEASED:
            if last is not None and last.instance == event.instance:
                del self._last_actions[event.lock]
        elif event.status is not None:  # the instance has exited
            actions = self._last_actions.items()
            self._last_actions = {lock: action for lock, action in actions if action.instance != event.instance}

    def find_holder(self, lock: str | None = None) -> str | None:
        """Return the instance that acted last on this lock, or on any. None if it has released the lock or ended."""
        with self._lock:
            actions = [action for name, action in self._last_actions.items() if lock in (None, name)]
        return max(actions, key=lambda action: action.time_ns).instance if actions else None

    def count_actions(self, instance: str) -> int:
        """Return how often an instance has acted as a holder."""
        return self._action_counts[instance]
