"""raftmon's account of a run: its message log, its counts of rules, its events, and a dry run of the same rules."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from tests.witness.messages import MS, NEVER, VALUE_CHARS, Header, Put, Route
from tests.witness.node_logs import read_lines

_MESSAGE_ACTIONS = ("drop", "delay", "hold", "duplicate", "rewrite", "replay", "forge")


@dataclass(eq=False)
class Row:
    """A message of ``raftmon messages --json``. ``action`` is that of a message rule. All times are absolute."""

    id: int
    time_ns: int
    source: str
    route: Route
    header: Header
    puts: list[Put]
    action: str | None
    arrival: str | None
    arrival_ns: int
    copies_ns: list[int]
    verdict: str | None

    def __str__(self) -> str:
        return f"row {self.id} [{self.verdict or ''}] {self.arrival or 'passed'}"

    @property
    def leaves_stream(self) -> bool:
        return self.action in ("drop", "delay", "hold")


def _read_row(message: dict[str, Any], dialler: str) -> Row:
    time_ns = message["time_ns"]
    writes = [operation for operation in message["operations"] if operation["op"] in ("put", "txn_put")]
    return Row(
        id=message["id"],
        time_ns=time_ns,
        source=message["from"],
        route=Route.of(message["from"], message["to"], message["channel"], dialler),
        header=Header(**{field.name: message[field.name] for field in fields(Header) if message[field.name]}),
        puts=[(write["key"], (write["value"] or "")[:VALUE_CHARS]) for write in writes],
        action=message["action"] if message["action"] in _MESSAGE_ACTIONS else None,
        arrival=message["arrival"],
        arrival_ns=time_ns + round((message["late_ms"] or 0) * MS),
        copies_ns=[time_ns + round(late_ms * MS) for late_ms in message["copies_ms"]],
        verdict=message["verdict"],
    )


class Recording:
    """``dry_run`` has the ids of the rows on which the rules that raftmon got at its start would act."""

    def __init__(self, folder: Path) -> None:
        with closing(sqlite3.connect(folder / "run/messages.sqlite")) as database:
            query = "SELECT m.id, target_address FROM messages m JOIN channels c ON c.id = m.channel"
            diallers = dict(database.execute(query))
        messages = json.loads((folder / "messages.json").read_text())
        self.rows = [_read_row(message, diallers.get(message["id"], "")) for message in messages]
        self.counts = json.loads((folder / "run/monitor.json").read_text())["rules"]
        self.event_times_ns = {event["event"]: event["time_ns"] for event in read_lines(folder / "run/events.jsonl")}

        self.dry_run: set[int] = set()
        if (folder / "dry_run.json").exists():
            self.dry_run = {message["id"] for message in json.loads((folder / "dry_run.json").read_text())}

        steering = json.loads((folder / "changes.json").read_text())
        self.zero_ns: int = steering["zero_ns"]
        self._changes = steering["changes"]

    def find_event_ns(self, event: str) -> int:
        return self.event_times_ns.get(event, NEVER)

    def find_change_ns(self, operation: str, rule: str) -> tuple[int, int]:
        """Return the times before and after an operation of the control socket."""
        return tuple(self._changes.get(f"{operation} {rule}", (NEVER, NEVER)))
