"""Decodes packets into ``messages.sqlite``, during a run or from a capture.

The run's driver logs which nodes start with other data, before it starts them.
"""

from __future__ import annotations

import functools
import gc
import sqlite3
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raftmon.monitor.fidelity import Histogram, codec_failures
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.link_layer import CaptureNotes
from raftmon.monitor.raft.checks import MessageChecks
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.rules import SENT_ALL
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.database.unsent import continuous, unsent
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.inferences import GROUPS
from raftmon.monitor.raft.message import Channel, RaftMessage
from raftmon.monitor.raft.treatment import RuleEffect, Treatment, parse_treatment
from raftmon.monitor.raft.violations import Violation
from raftmon.monitor.recorder.fates import FateLog
from raftmon.monitor.recorder.followed_stream import LoggedMessage
from raftmon.monitor.recorder.run_notes import RunNotes
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import uncollected
from raftmon.setup.speedups.loader import fastest
from raftmon.setup.util.atomic_write import written_whole

if TYPE_CHECKING:
    from raftmon.monitor.recorder.pipe import RecordedPacket


def refuse_foreign(target: Path, capture: Path) -> None:
    """Raise InputError if ``target`` exists, unless it was made by decoding this capture."""
    if not target.exists():
        return

    description = "something else"
    if target.is_file():
        if target.samefile(capture):
            raise InputError(f"{target} is the capture itself: name another file with -o")
        try:
            with open_messages(target) as connection:
                source = read_meta(connection).get("capture")
            if source is not None and Path(source).resolve() == capture.resolve():
                return
            description = f"the record of {source}" if source else "a run's own record"
        except (InputError, sqlite3.Error):
            description = "no record of raftmon's"
    raise InputError(f"{target} is there already and is {description}: name another file with -o, or remove it")


_FLUSH_MESSAGES = 2000
_FIRST_QUESTION = 128  # the packet after which a reader is first asked whether it has enough
_FLUSH_NS = 50_000_000
_FREEZE_EVERY = 50
_COLLECT_AT = 1000  # connections that were forgotten
_MAX_CHANNELS = 10_000
_CLEAR_LEAD = 1.3
_STATE_EVERY_NS = 500_000_000
_COUNTERS_EVERY_NS = 1_000_000_000


@functools.lru_cache(maxsize=1024)
def _parse_plain_delay(comment: str) -> Treatment | None:
    """Return a packet's treatment if it was only delayed, so that no fate has to be worked out. Else return None."""
    treatment = parse_treatment(comment)
    effects = {step.effect for step in treatment.steps}
    return treatment if effects == {RuleEffect.DELAY_PACKET} and not treatment.reports else None


class MessageRecord:
    """Decodes packets, checks their messages, and writes both to ``messages.sqlite``."""

    def __init__(
        self,
        path: Path,
        names: Mapping[str, str] | None = None,
        *,
        live: bool,
        ports: Collection[int] | None = None,
        codecs: Sequence[Codec] | None = None,
        run_notes: RunNotes | None = None,
        is_foreign: bool = False,
        **meta: Any,
    ) -> None:
        """``names`` maps IP addresses to node names. If ``live``, the file can be read at any time. ``ports`` are the
        servers' ports to decode (None: all). ``codecs`` are the protocols. ``run_notes`` tell the checks
        what no message shows. If ``is_foreign``, raftmon did not run the nodes, and may miss links and new disks.
        """
        self.decoder = Decoder(names, ports=ports, codecs=codecs, forgiving=True)
        self._is_foreign = is_foreign
        self._begin_checks()
        if run_notes is not None:
            self.decoder.directory.incarnations.told = run_notes.read_data_changes
            self.decoder.directory.incarnations.restarts = run_notes.read_restarts
            self.checks.conformance.tampering.logged = run_notes.read_interventions
        self.store = fastest(MessageStore)(path, meta, live=live)
        self.fates = FateLog(self.decoder, self.store)
        # Bound once, because they are called for each packet.
        self._followed = self.fates.streams
        self._decode = self.decoder.packet
        self._store_message = self.store.add
        self._channels: dict[int, Channel] = {}  # by stream; written again at the end, with final names
        self._renamed: dict[str, str] = {}  # the node names that the tracker and the file have so far
        self._closed_at_last_gc = 0
        self._state_due_ns = 0
        self._counters_due_ns = 0
        self._inferences_stored = 0  # their revision
        self._groups = self.decoder.groups
        self._groups_checked = 0  # their revision
        self._early: dict[int, tuple[RaftMessage, Treatment | None, bool | None]] = {}  # by id, while groups may change
        self._busiest_group = ""

    def _begin_checks(self) -> None:
        directory = self.decoder.directory
        self.checks = MessageChecks(directory.renamed, directory.incarnations, variants_of(self.decoder.codecs))
        self.checks.conformance.is_foreign = self._is_foreign

    def packet(self, number: int, time_ns: int, data: bytes, comment: str | None, delivered: bool | None) -> int:
        """Decode a packet, store and check the messages that it completes, and return their number.

        ``comment`` is the packet's recorded comment. ``delivered`` is whether it was sent on, None if unknown.
        """
        delay = _parse_plain_delay(comment) if comment else None
        if (comment and delay is None) or (self._followed and self.fates.may_follow(data)):
            return self._add_treated_packet(number, time_ns, data, parse_treatment(comment or ""), delivered)
        messages = self._decode(number, time_ns, data)
        if not messages:
            return 0

        store_message = self._store_message
        if self._early or self._groups.may_rename:
            self._check_stored({store_message(sent, delay, delivered): (sent, delay, delivered) for sent in messages})
        else:
            for message in messages:
                store_message(message, delay, delivered)
                self._check(message, delay, delivered)
        if time_ns >= self._state_due_ns:
            self._store_states(time_ns)
        return len(messages)

    def _add_treated_packet(
        self, number: int, time_ns: int, data: bytes, recorded: Treatment, delivered: bool | None
    ) -> int:
        """See ``packet``. Rules have acted on this packet, or on its connection.

        A message that a rule drops only at its retransmission is checked as one that may have arrived.
        """
        # Note which messages were changed, so that no node is blamed for them.
        self.checks.conformance.tampering.add_rewrites(recorded, time_ns)
        logged = self.fates.add_packet(number, time_ns, data, recorded, delivered)
        self._check_logged(logged)
        if logged and time_ns >= self._state_due_ns:
            self._store_states(time_ns)
        return len(logged)

    def _check_logged(self, logged: Iterable[tuple[RaftMessage, LoggedMessage]]) -> None:
        self._check_stored({row.id: (message, row.treatment, row.delivered) for message, row in logged})

    def _check_stored(self, stored: dict[int, tuple[RaftMessage, Treatment | None, bool | None]]) -> None:
        """Check messages, given by their ids. If the decoder has told groups apart, check all earlier ones again."""
        self._early.update(stored)
        if self._groups.revision != self._groups_checked:
            self._groups_checked = self._groups.revision
            stored = self._early
            self.store.rename_groups({number: message.group for number, (message, *_) in stored.items()})
            tampering = self.checks.conformance.tampering
            self._begin_checks()
            self.checks.conformance.tampering = tampering

        for message, treatment, delivered in stored.values():
            self._check(message, treatment, delivered)
        if self._groups.has_early_messages:
            self.store.forget_entries()
        if not self._groups.may_rename:
            self._early.clear()

    def _store_states(self, time_ns: int) -> None:
        self._state_due_ns = time_ns + _STATE_EVERY_NS
        if self.checks.conformance.violations and self.checks.conformance.complete:
            self.decoder.look_for_missing_ends()  # a gap withdraws only the violations shortly before it is noticed
        self._report_missing_bytes()
        self.store.add_states(time_ns, self.checks.tracker)
        taps = self.decoder.taps
        if GROUPS in taps.inferences.facts or (taps.names_shards and len(self.checks.tracker.groups) > 1):
            self._store_busiest_group()

    def _store_busiest_group(self) -> None:
        """Store the group with the most commits. Only a clear lead counts, so that equal groups do not take turns."""
        groups = self.checks.tracker.groups
        commits = {name: max(node.commit for node in group.nodes.values()) for name, group in groups.items()}
        busiest = max(commits, key=commits.__getitem__, default="")
        if self._busiest_group not in commits or commits[busiest] > _CLEAR_LEAD * commits[self._busiest_group]:
            self._busiest_group = busiest
            self.store.set_meta({"busiest_group": busiest})

    def _report_missing_bytes(self) -> None:
        """Tell the conformance rules that bytes are missing, before a rule relies on them."""
        _, known_reason = self.checks.conformance.missing or (0, "")
        if not known_reason and (missing := self.decoder.what_is_missing()):
            self.checks.conformance.misses(missing, self.decoder.now_ns)

    def _check(self, message: RaftMessage, treatment: Treatment | None, delivered: bool | None) -> None:
        """Check a message, and store the changes of the cluster and the violations."""
        self._report_missing_bytes()
        changes, violations = self.checks.feed(message, treatment, delivered)
        if changes:
            self.store.add_changes(changes)
            self._state_due_ns = 0  # store the nodes' states with this packet
        if violations:
            self._store_violations(violations)

    def _store_violations(self, violations: Iterable[Violation]) -> None:
        for violation in violations:
            # When the first messages are checked again, the tracker has not met the other groups yet.
            has_groups = len(self.checks.tracker.groups) > 1 or self._groups.revision > 0
            self.store.add_violation(violation, names_group=has_groups)

    def _withdraw_doubted(self) -> None:
        """Remove the violations of rules that rely on something which the codec does not understand."""
        inferences = self.decoder.taps.inferences
        if not inferences.doubts:
            return
        violations = self.checks.conformance.violations
        for violation in [violation for violation in violations if inferences.is_doubted(violation.invariant)]:
            violations.remove(violation)
            self.store.remove_violation(violation)

    def _apply_new_names(self) -> None:
        """Pass the node names that the decoder has learnt since the last call to the tracker and the file."""
        renamed = self.decoder.directory.renamed
        if len(renamed) != len(self._renamed):
            for old, new in renamed.items():
                if old not in self._renamed:
                    self.checks.tracker.rename(old, new)
            self._renamed = dict(renamed)
            self.store.set_meta({"names": self._renamed})

    def flush(self) -> None:
        """Write all messages so far to the file, with new channels, events and counters."""
        self._apply_new_names()

        decoder = self.decoder
        if decoder.channels:
            self._channels.update((channel.stream, channel) for channel in decoder.channels)
            self.store.add_channels(decoder.channels)
            decoder.channels.clear()
        if decoder.events:
            self.store.add_events(decoder.events)
            decoder.events.clear()

        if decoder.now_ns >= self._counters_due_ns or decoder.taps.inferences.revision != self._inferences_stored:
            self._inferences_stored = decoder.taps.inferences.revision
            self._counters_due_ns = decoder.now_ns + _COUNTERS_EVERY_NS
            self.store.set_meta({"counters": self.decoder.counters(), **decoder.taps.inferences.to_meta()})
        self._withdraw_doubted()
        self.fates.flush()
        self.store.flush()
        self._free_memory()

    def show_final_names(self) -> bool:
        """Let readers see all messages so far under their final names. Return False if one may still change."""
        directory = self.decoder.directory
        if self._groups.has_early_messages or not all(map(directory.has_final_name, self.store.labels)):
            return False
        self.flush()
        self.store.rename_nodes(directory.renamed)
        return True

    def _free_memory(self) -> None:
        """Forget the oldest channels if there are too many, and collect garbage after many closed connections."""
        if len(self._channels) > _MAX_CHANNELS:
            for key in list(self._channels)[: _MAX_CHANNELS // 2]:
                del self._channels[key]

        closed = self.decoder.streams.forgotten
        if closed - self._closed_at_last_gc >= _COLLECT_AT:
            self._closed_at_last_gc = closed
            gc.unfreeze()  # the objects of a connection form cycles, which are not freed otherwise
            gc.collect()

    def finish(self) -> dict[str, Any]:
        """Complete and close the file, and return the ``summary``."""
        self._check_logged(self.fates.finish())

        # Complete the checks, and withdraw violations that gaps or doubts may explain.
        self.decoder.look_for_missing_ends()
        self._report_missing_bytes()
        if self.decoder.lacks_packets():
            for violation in self.checks.conformance.withdraw_before_gap():
                self.store.remove_violation(violation)
        self.store.add_states(self.decoder.now_ns, self.checks.tracker)
        self._check_all_entries_sent()
        self._withdraw_doubted()
        if self._is_foreign:
            for violation in self.checks.conformance.withdraw_unproven():
                self.store.remove_violation(violation)

        result = self.summary()
        self.store.set_meta(
            {
                "counters": self.decoder.counters(),
                "invariants": result["invariants"],
                "conformance": result["conformance"],
                "finished": True,
                **self.decoder.taps.inferences.to_meta(),
            }
        )
        self.decoder.directory.name_by_addresses()
        self.flush()
        self.store.finish(self.checks.tracker.elections, self.decoder.directory.renamed, self._channels.values())
        return result

    def _check_all_entries_sent(self) -> None:
        """Check the rule that needs all messages: whether each node was sent what was committed."""
        conformance = self.checks.conformance
        directory = self.decoder.directory
        if not conformance.complete:
            return  # a missing entry may be in a gap of the recording

        # Usually each node was sent one unbroken range of indexes, and the database need not be searched.
        sent_ranges = self.store.ranges
        if not self.store.skips and continuous(sent_ranges, directory.renamed):
            conformance.checked[SENT_ALL] = len(sent_ranges)
            return

        self.store.settle()  # commits, so that the search sees all messages
        violations, check_count = unsent(
            self.store.path, directory.renamed, directory.incarnations, conformance.upholds_unsent
        )
        conformance.checked[SENT_ALL] = check_count
        if violations and conformance.tampering.exempts(SENT_ALL, self.decoder.now_ns):
            return  # raftmon itself forged or changed messages

        conformance.violations += violations
        self._store_violations(violations)

    def summary(self) -> dict[str, Any]:
        """Return the decoder's counters, and the results of all checks (``MessageChecks.summary``)."""
        return {**self.decoder.counters(), **self.checks.summary(), **self.decoder.taps.inferences.to_meta()}


class MessageSink:
    """The recorder's sink that decodes during a run.

    The lag is the time from a packet's arrival at the monitor until its messages can be read from the file.
    """

    def __init__(
        self,
        path: Path,
        names: Mapping[str, str] | None = None,
        *,
        wall_offset_ns: int = 0,
        codecs: Sequence[Codec] | None = None,
        clock_ns: Callable[[], int] = time.monotonic_ns,
        skipped_hosts: Collection[str] = (),
        is_foreign: bool = False,
    ) -> None:
        self._skipped_hosts = frozenset(skipped_hosts)
        self.record = MessageRecord(
            path,
            names,
            live=True,
            codecs=codecs,
            run_notes=RunNotes(path.with_name("events.jsonl")),
            is_foreign=is_foreign,
            clock="monotonic",
            wall_offset_ns=wall_offset_ns,
        )
        self._directory = self.record.decoder.directory
        self._clock_ns = clock_ns
        self._oldest_unflushed_ns = 0
        self._flushes = 0
        self.lag_ns = Histogram()

    def packet(self, packet: RecordedPacket) -> None:
        """Decode one packet, unless it is from or to one of the ``skipped_hosts``."""
        skipped = self._skipped_hosts
        if skipped and (packet.link.source in skipped or packet.link.target in skipped):
            self.record.fates.add_reports(packet.number, packet.time_ns, parse_treatment(packet.verdict_comment))
            return

        self._directory.packet_link = packet.link
        record = self.record
        message_count = record.packet(
            packet.number, packet.time_ns, packet.data, packet.verdict_comment, packet.delivered
        )
        if message_count:
            if not self._oldest_unflushed_ns:
                self._oldest_unflushed_ns = packet.time_ns
            if packet.time_ns - self._oldest_unflushed_ns >= _FLUSH_NS or record.store.waiting >= _FLUSH_MESSAGES:
                self.tick(self._clock_ns())

    def tick(self, now_ns: int) -> None:
        """Write what was decoded since the last tick."""
        self.record.flush()
        if self._oldest_unflushed_ns:
            self.lag_ns.add(self._clock_ns() - self._oldest_unflushed_ns)
            self._oldest_unflushed_ns = 0
            self._flushes += 1
            if self._flushes % _FREEZE_EVERY == 0:
                gc.freeze()  # what is remembered of the log makes no cycles: it need not be scanned again and again

    def close(self) -> dict[str, Any]:
        """Complete the file, and return the decoder's counters, the results of all checks, and the lag in ms."""
        self._directory.packet_link = None
        self.tick(self._clock_ns())
        return {**self.record.finish(), "lag_ms": self.lag_ns.summary(1e6), "flushes": self._flushes}


def decode_capture(
    path: Path,
    target: Path,
    names: Mapping[str, str] | None = None,
    *,
    ports: Collection[int] | None = None,
    codecs: Sequence[Codec] | None = None,
    notes: CaptureNotes | None = None,
    is_enough: Callable[[Path], bool] | None = None,
) -> dict[str, Any]:
    """Decode a capture file into ``messages.sqlite``, and return the record's summary.

    ``ports`` and ``codecs`` are those of ``Decoder``. ``notes`` is updated during the work, to show the progress. The
    summary's ``notes`` are sentences about the capture. ``target`` is replaced when the new record is complete. Raises
    InputError if the capture cannot be read, or if ``target`` is anything but a record of the same capture.

    ``is_enough`` gets the database so far, now and then while all its nodes and groups have their final names. If it
    returns true, the rest of the capture is not read.
    """
    refuse_foreign(target, path)
    notes = CaptureNotes() if notes is None else notes
    packets = read_capture(path, notes)
    first = next(packets, None)  # an unreadable capture fails here, before any file is created
    run_notes = RunNotes.beside(path)

    with written_whole(target) as draft, uncollected():  # nothing here makes cycles
        record = MessageRecord(
            draft,
            names,
            live=False,
            ports=ports,
            codecs=codecs,
            run_notes=run_notes,
            is_foreign=run_notes.read_restarts() is None,
            clock="utc",
            wall_offset_ns=0,
            capture=str(path),
        )
        if ports is not None:
            record.store.set_meta({"ports": sorted(ports)})

        if first is not None:
            record.packet(first.number, first.time_ns, first.data, first.comment, None)
        next_question = _FIRST_QUESTION
        for packet in packets:
            record.packet(packet.number, packet.time_ns, packet.data, packet.comment, None)
            if record.store.waiting >= _FLUSH_MESSAGES:
                record.flush()
            if is_enough is not None and packet.number >= next_question:
                next_question *= 2
                if record.show_final_names() and is_enough(draft):
                    break
        summary = record.finish()
        del record  # or else the garbage collector would scan all its tables when it resumes
        for leftover in ("-wal", "-shm"):  # of the record that is replaced: they do not fit the new one
            Path(f"{target.resolve()}{leftover}").unlink(missing_ok=True)
    return {**summary, "notes": [*notes.sentences(), *codec_failures(summary)]}
