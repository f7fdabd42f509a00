"""The limits of what was checked. They are shown with the verdict, and do not change it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from rich.filesize import decimal

from raftmon.adapters.file_check import DOUBT_FILE
from raftmon.driver.analysis.verdict.final_reads import (
    describe_partial_reads,
)
from raftmon.driver.analysis.verdict.wire import unread_wire
from raftmon.driver.storage.results import NoteRow, RunFacts
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.stored_counters import Counters

_MAX_UNDECODED_SHARE = 0.5
"""If more than this share of the bytes between nodes was not understood, the messages are called incomplete."""


def describe_undecoded_traffic(counters: Counters, config: Mapping[str, Any]) -> list[str]:
    """Return messages on traffic that was not decoded."""
    note = unread_wire(counters, str(config.get("system", "")), config.get("nodes"))
    notes = [note] if note else []
    decoder_counts = counters.decoded
    messages = int(decoder_counts.get("messages") or 0)
    size = counters.recorder.bytes if counters.recorder else 0
    undecoded = sum(int(decoder_counts.get(name) or 0) for name in ("foreign_bytes", "unparsed_bytes"))
    if messages and undecoded > _MAX_UNDECODED_SHARE * size:
        rest = f"{decimal(undecoded)} were not understood"
        notes.append(f"only {messages:,} messages read in {decimal(size)} between nodes: {rest}")
    return notes


def quote_doubt(folder: RunFolder) -> list[str]:
    """Return a warning with the first response that the clients of a TOML file have doubted, if there is one."""
    path = folder.path / DOUBT_FILE
    return [f"some responses were not taken as answers: {path.read_text('utf-8', 'replace')}"] if path.is_file() else []


def collect_notes(
    facts: RunFacts, monitor: Counters, config: Mapping[str, Any], *, has_final_reads: bool
) -> Iterator[NoteRow]:
    """Yield the limits of what was checked that change no verdict."""
    for text in describe_undecoded_traffic(monitor, config):
        yield NoteRow(topic="Raft", text=text)
    if has_final_reads and (partly := describe_partial_reads(facts.final_reads)):
        yield NoteRow(topic="final reads", text=partly)
    if raised := facts.clients.raised:
        text = f"operations have no known outcome where the adapter's client fails: {raised}"
        yield NoteRow(topic="history", text=text)
