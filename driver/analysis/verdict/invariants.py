"""Checks Raft's properties. The recorder finds the violations while it decodes, and stores them with the messages."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import NamedTuple

import orjson
from rich.filesize import decimal

from raftmon.adapters.registry import SYSTEMS
from raftmon.driver.analysis.results.live_warnings import NO_PACKETS
from raftmon.driver.analysis.results.rule_outcomes import is_encrypted
from raftmon.driver.analysis.verdict.history import has_only_traffic, select_recorded_keys
from raftmon.driver.analysis.verdict.wire import has_decoded_messages, is_described, is_lossy, why_log_is_not_comparable
from raftmon.driver.checkers.base import INVARIANTS_NAME, Result, Valid
from raftmon.driver.checkers.coverage import Extent, with_extent
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.histories.history import History
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.packets.tls_share import ENCRYPTED
from raftmon.monitor.raft.checks import (
    count_occasions,
    describe_coverage,
    describe_unchecked_rules,
    list_never_at_stake,
)
from raftmon.monitor.raft.codecs.table import find_built_in
from raftmon.monitor.raft.conformance.rules import RULES, WHOLE_RECORD
from raftmon.monitor.raft.database.contents import (
    count_messages,
    list_systems,
)
from raftmon.monitor.raft.database.query import first_time, list_violations_by_time, read_meta
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.inferences import describe_doubts, describe_inferred, list_doubted
from raftmon.monitor.raft.violations import INVARIANTS
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.shipped_files import locate

_SHOWN = 5
_SILENT_BYTES = 10_000  # a capture of this size may have only its header and failed handshakes
_UNREAD = ("unparsed_bytes", "skipped_bytes", "foreign_bytes")


def check_invariants(recording: Recording) -> list[Result]:
    """Return whether the messages keep Raft's properties. Empty if none was decoded, unless nothing else exists."""
    counters = recording.counters
    if not has_decoded_messages(recording):
        if not counters or not has_only_traffic(recording):
            return []
        why = _explain_missing_messages(counters, recording.monitor_config.decode)
        return [Result(Valid.UNKNOWN, INVARIANTS_NAME, f"unknown: {why}")]

    history = select_recorded_keys(recording)
    obstacle = why_log_is_not_comparable(recording)
    has_writes = obstacle and any(operation.f == "write" and operation.ok for operation in history)
    decoder_counts = {} if recording.is_live else counters.decoded
    invariants = Invariants(
        recording.messages,
        unread_bytes=sum(int(decoder_counts.get(name) or 0) for name in ("unparsed_bytes", "hole_bytes")),
        lossy=not recording.is_live and is_lossy(counters),
        raised=str(decoder_counts.get("unparsed_first") or ""),
        caveat=f"the log was not compared with the clients: {obstacle}" if has_writes else "",
    )
    return [check_safely(invariants, history)]


def _explain_missing_messages(counters: Counters, system: str | None) -> str:
    if not counters.packets:
        return NO_PACKETS
    if is_encrypted(counters):
        return f"Raft's invariants were not checked: {ENCRYPTED}"
    if system is None or not counters.record:
        return "Raft's invariants were not checked: that needs --system and --record"
    return unread_wire(counters, system) or "no Raft message was seen"


@dataclass
class Invariants:
    """Checks Raft's invariants in the recorded messages.

    - ``unread_bytes``: the number of bytes that were not decoded or not recorded
    - ``lossy``: whether packets are missing or out of order, so that a missing message may have been sent
    - ``raised``: the codec's first exception, with its source location
    - ``caveat``: what else was not checked in the messages
    """

    name = INVARIANTS_NAME

    connection: sqlite3.Connection
    _: KW_ONLY
    unread_bytes: int = 0
    lossy: bool = False
    raised: str = ""
    caveat: str = ""

    def check(self, history: History) -> Result:
        """Return the violations that the recorder found. The history is not used.

        The extent counts messages, and bytes that were passed over.
        """
        violations = list_violations_by_time(self.connection)
        rows = [row for row in violations if not (self.lossy and row["invariant"] in WHOLE_RECORD)]
        messages = count_messages(self.connection)
        not_asked = rules_not_asked(self.connection)
        meta = read_meta(self.connection)
        examples = [
            {name: row[name] for name in ("invariant", "sentence")} | {"witnesses": orjson.loads(row["witnesses"])}
            for row in rows[:_SHOWN]
        ]
        unexercised = list_never_at_stake(meta)
        caveats = [*filter(None, [not_asked, *describe_coverage(meta), self.caveat])]
        details = {
            "messages": messages,
            "violations": examples,
            "broken": len(rows),
            "broken_rules": sorted({row["invariant"] for row in rows}),
            "deviations": _deviations(self.connection),
            "not_asked": not_asked,
            "never_at_stake": unexercised,
            "applicable_rules": len(count_occasions(meta)),
            "caveats": caveats,
        }
        if "inferred" in meta:
            details |= {"inferred": describe_inferred(meta), "unchecked": sorted(list_doubted(meta))}
        corrections = dict.fromkeys(doubt["advice"] for doubt in meta.get("doubts", ()) if doubt["advice"])

        unchecked = f"; {not_asked}" if not_asked else ""
        valid = Valid.UNKNOWN
        remedy = ""
        if rows:
            valid = Valid.NO
            name = rows[0]["invariant"]
            kind, means = ("property", RULES[name]) if name in RULES else ("invariant", INVARIANTS.get(name, "unknown"))
            sentence = f"Raft {kind} {name} ({means}) violated: {rows[0]['sentence']}"
        elif violations:
            sentence = f"the recording is incomplete, and in the recorded part {violations[0]['sentence']}"
        elif not messages:
            sentence = "no Raft message was seen on the wire"
        elif (meta.get("conformance") or {}).get("unproven"):
            sentence = "; ".join(caveats)
        elif corrections:
            sentence = "; ".join(describe_doubts(meta))
            remedy = f"{'; '.join(corrections)} ({locate('docs/reference/raft-by-names.md')})"
        elif self.raised:  # an exception of the codec ends the checks
            why = "" if self.raised in unchecked else f"; the codec raised {self.raised}"
            sentence = f"no Raft invariant violated in the {messages:,} messages that were understood"
            sentence = "; ".join([sentence, *caveats]) + why
            remedy = "fix the codec, with raftmon decode and raftmon test codec"
        else:
            valid = Valid.YES
            sentence = "; ".join([f"no Raft invariant violated in {messages:,} messages", *caveats])
            sentence += f"; not exercised: {', '.join(unexercised)}" if unexercised else ""
        result = Result(valid, self.name, f"{valid.value}: {sentence}", details)
        if remedy:
            result = result.with_advice(remedy)
        return with_extent(result, Extent(messages, 0, self.unread_bytes), "messages", "bytes")


def rules_not_asked(connection: sqlite3.Connection) -> str:
    """Return which properties of single nodes were not always checked, and why. Empty if all were.

    They depend on messages that were *not* sent, so they need a complete recording (docs/reference/raft.md).
    """
    meta = read_meta(connection)
    not_asked = (meta.get("conformance") or {}).get("not_asked")
    if not not_asked:
        return ""
    return describe_unchecked_rules(not_asked, first_time(connection))


def _deviations(connection: sqlite3.Connection) -> list[str]:
    """Return what the recorded protocols may do although Raft as published does not. This is not a violation."""
    spoken = list_systems(connection)
    any_pre_vote = "SELECT 1 FROM messages WHERE kind = 'MsgPreVote' LIMIT 1"

    deviations = []
    for codec in filter(None, map(find_built_in, sorted(spoken))):
        deviations += [f"{codec.name}: {sentence}" for sentence in codec.deviations]
        if codec.without_pre_vote and connection.execute(any_pre_vote).fetchone() is None:
            deviations.append(f"{codec.name}: {codec.without_pre_vote}")
    return deviations


def unread_wire(counters: Counters, system: str, nodes: object = None) -> str | None:
    """Return a message if the nodes communicated and no Raft message was decoded, otherwise None.

    There is no message if recording was disabled, or if the system has no codec and its nodes were silent. ``nodes`` is
    the size of the cluster, if it is known.
    """
    recorder = counters.recorder
    messages = counters.decoded
    if recorder is None or not messages or messages.get("messages"):
        return None
    if is_encrypted(counters):
        return (
            "the nodes use TLS, so no Raft message was read and Raft's invariants were not checked; raftmon does not "
            "terminate TLS, because a proxy would hide the handshakes, resets and buffering that TLS adds"
        )
    if clauses := [*filter(None, [describe_inferred(messages)]), *describe_doubts(messages)]:
        return f"0 Raft messages were recognised: {'; '.join(clauses)} ({locate('docs/reference/raft-by-names.md')})"

    unread = sum(int(messages.get(name) or 0) for name in _UNREAD)
    known = SYSTEMS.get(system)
    if known is not None and known.raft_is_read and nodes == 1:
        return "a single node sends no Raft messages, so Raft's invariants were not checked"
    if known is not None and known.raft_is_read:
        return (
            f"0 Raft messages decoded in {recorder.packets:,} packets: Raft's invariants were not checked; "
            f"this version or configuration of {system} may use a protocol that raftmon cannot read"
        )
    if not unread:
        if not is_described(system) and recorder.bytes < _SILENT_BYTES:
            return None
        return (
            f"0 Raft messages read in {recorder.packets:,} packets between nodes, so Raft's properties and the "
            f"log were not checked ({locate('docs/reference/raft-by-names.md')})"
        )
    return (
        f"0 Raft messages read in {decimal(unread, precision=0)} between nodes: no codec recognizes their protocol, so "
        f"Raft's properties were not checked (--codec FILE.py adds a codec: {locate('docs/reference/raft.md')})"
    )


class RuleViolation(NamedTuple):
    """A property of Raft that was broken. ``time_ns`` is that of the message that completes the violation."""

    time_ns: int
    rule: str
    text: str

    def __str__(self) -> str:
        return f"Raft {'property' if self.rule in RULES else 'invariant'} {self.rule} violated: {self.text}"


def new_violations(folder: Path) -> Callable[[], list[RuleViolation]]:
    """Return a function for the violations of Raft's properties that the recorder found since its last call.

    ``folder`` is that of a live run. Messages that were sent before a call are included.
    """
    last_id = 0

    def fetch_new() -> list[RuleViolation]:
        nonlocal last_id
        caught_up(folder)
        query = "SELECT id, time_ns, invariant, sentence FROM violations WHERE id > ? ORDER BY id"
        with (
            contextlib.suppress(sqlite3.OperationalError),  # nothing was recorded yet
            open_messages(folder) as record,
        ):
            rows = record.execute(query, (last_id,)).fetchall()
            last_id = rows[-1][0] if rows else last_id
            return [RuleViolation(*row) for _, *row in rows]
        return []

    return fetch_new
