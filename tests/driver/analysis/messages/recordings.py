"""Recordings of made-up messages."""

from __future__ import annotations

import sqlite3
from pathlib import Path

from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.message import RaftMessage
from tests.monitor.raft.wire import message

MILLISECOND_NS = 1_000_000


def record(
    folder: Path,
    *messages: RaftMessage,
    dropped: tuple[int, ...] = (),
    comments: dict[int, str] | None = None,
    step_ms: int = 1,
    **meta: str,
) -> sqlite3.Connection:
    """Store message number N, from 1, at N steps. A message rule has dropped those with the numbers in ``dropped``."""
    store = MessageStore(folder / "messages.sqlite", {"finished": True, **meta})
    for number, sent in enumerate(messages, start=1):
        sent.time_ns = number * step_ms * MILLISECOND_NS
        verdict = f"drop {sent.kind} term {sent.term} index {sent.index}" if number in dropped else None
        store.add(sent, (comments or {}).get(number, verdict), number not in dropped)
    store.finish((), {}, [sent.channel for sent in messages])
    return open_store(store.path)


def append(source: str, target: str, term: int, index: int, *, after_term: int = 2, commit: int = 0) -> RaftMessage:
    """Return an append with the entry ``index`` of the leader's own term."""
    entries = [(term, index, b"x")]
    return message("MsgApp", source, target, term, log_term=after_term, index=index - 1, commit=commit, entries=entries)


def acknowledge(source: str, target: str, term: int, index: int) -> RaftMessage:
    return message("MsgAppResp", source, target, term, index=index)


def announce(source: str, target: str, term: int, commit: int) -> RaftMessage:
    return message("MsgHeartbeat", source, target, term, commit=commit)
