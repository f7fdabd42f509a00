"""A live view is what the counters and the record say, and is drawn in one screen."""

import io
import json
from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.analysis.account.present import read_present
from raftmon.driver.cli.console import NeutralConsole
from raftmon.driver.cli.top import screen
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.tracker import Tracker
from tests.monitor.raft.wire import message
from tests.support.counters import make_counters

STATS = {
    "packets": 300,
    "links": {"n1->n2": 200, "n2->n1": 100, "n1->n3": 0},
    "rules": {"slow": {"packets": 9, "hits": 4}, "gone": {"packets": 1, "hits": 1, "removed": True}},
    "queue_length": 3,
}
BEFORE = {"packets": 100, "links": {"n1->n2": 40, "n2->n1": 60}}


def record(path: Path):
    store, tracker = MessageStore(path), Tracker()
    for one in (
        message("MsgVote", "n1", "n2", 3, at_ms=1000),
        message("MsgHeartbeat", "n1", "n2", 3, at_ms=2000),
        message("MsgHeartbeatResp", "n2", "n1", 3, at_ms=2001),
    ):
        tracker.feed(one)
        store.add(one)
        store.add_states(one.time_ns, tracker)
    store.flush()
    return open_store(path)


def drawn(title: str, stats: dict, before: dict | None = None, *arguments: Any, **options: Any) -> str:
    console = NeutralConsole(width=100, record=True, file=io.StringIO())
    console.print(screen(title, make_counters(stats), before and make_counters(before), *arguments, **options))
    return console.export_text()


def rows(text: str) -> list[list[str]]:
    return [line.strip("│ ").split() for line in text.splitlines()]


def test_rates_are_of_the_interval_and_removed_rules_are_left_out() -> None:
    text = drawn("a run", STATS, BEFORE, 2.0)
    links = [row for row in rows(text) if row[0].startswith("n")]
    assert links == [["no", "Raft", "message", "decoded", "yet"], ["n1->n2", "200", "80"], ["n2->n1", "100", "20"]]
    assert "a run: 300 packets, 100 a second, 3 waiting in the queue" in text
    assert ["slow", "9", "4"] in rows(text)
    assert "gone" not in text
    first = drawn("a run", STATS)
    assert "300 packets, 0 a second" in first
    assert {row[2] for row in rows(first) if "->" in row[0]} == {"0"}


def test_nodes_and_rare_messages_come_from_the_record(tmp_path: Path) -> None:
    messages = record(tmp_path / "messages.sqlite")
    text = drawn("a run", STATS, BEFORE, 1.0, messages, 5_000_000_000, present=read_present(Recording.open(tmp_path)))
    assert [row[:4] for row in rows(text) if row[0] in ("n1", "n2")] == [
        ["n1", "★", "leader", "3"],
        ["n2", "follower", "3", "0"],
    ]
    assert ["MsgVote", "n1->n2", "3", "4.0", "s"] in rows(text)
    assert "MsgHeartbeat" not in text


@pytest.mark.parametrize(
    ("event", "role"),
    [({"event": "node killed"}, "down"), ({"event": "status", "role": "follower", "term": 3}, "follower")],
)
def test_a_leader_that_ended_without_a_message_is_not_shown_as_one(tmp_path, event, role) -> None:
    record(tmp_path / "messages.sqlite").close()
    folder = RunFolder(tmp_path)
    folder.events.write_text(json.dumps({"time_ns": 3_000_000_000, "node": "n1", **event}) + "\n")
    text = drawn("a run", STATS, present=read_present(Recording(folder)))
    assert ["n1", role, "3", "0", "0"] in rows(text)


def test_an_empty_view_can_be_drawn() -> None:
    assert "no Raft message decoded yet" in drawn("a run", {})


def test_brackets_in_names_are_text() -> None:
    rules = {"[red]r[/red]": {"packets": 1, "hits": 1}, "[/x]": {"packets": 1, "hits": 1}}
    text = drawn("store[/b]/1", {**STATS, "rules": rules})
    for name in ("[red]r[/red]", "[/x]", "store[/b]/1"):
        assert name in text


def test_escape_sequences_in_names_are_text() -> None:
    text = drawn("run\x1b[2J", {**STATS, "rules": {"rule\x1b[2J": {"packets": 1, "hits": 1}}})
    assert "\x1b" not in text
    assert text.count("\\u001b[2J") == 2


def test_a_low_terminal_shows_fewer_links_and_still_the_messages(tmp_path: Path) -> None:
    stats = {**STATS, "links": {f"n1->n{number}": number for number in range(2, 20)}}
    arguments = ("a run", stats, BEFORE, 1.0, record(tmp_path / "m.sqlite"), 5_000_000_000)
    assert len(drawn(*arguments).splitlines()) > 16
    assert len(drawn(*arguments, 16).splitlines()) == 16
    assert "MsgVote" in drawn(*arguments, 16)
