"""The limits of what was checked. They are shown with the verdict, and do not change it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from rich.filesize import decimal

from raftmon.adapters.file_check import DOUBT_FILE
from raftmon.driver.analysis.verdict.final_reads import (
    describe_partial_reads,
)
from raftmon.driver.analysis.verdict.invariants import unread_wire
from raftmon.driver.analysis.verdict.preconditions import LeftOut
from raftmon.driver.checkers.base import TEST_NAME
from raftmon.driver.quantities import enumerated
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.final_check import Evidence, FinalCheck
from raftmon.driver.storage.results import NoteRow, Results, RunFacts
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.stored_counters import Counters

UNRECORDED_ADVICE = "write with cluster.recorded, or give the other writer its own keys"
_SHOWN_KEYS = 5
_MAX_UNDECODED_SHARE = 0.5
"""If more than this share of the bytes between nodes was not understood, the messages are called incomplete."""


def describe_undecoded_traffic(counters: Counters, settings: StoredSettings) -> list[str]:
    """Return messages on traffic that was not decoded."""
    note = unread_wire(counters, settings.system, settings.nodes or None)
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
    facts: RunFacts, monitor: Counters, settings: StoredSettings, *, has_final_reads: bool
) -> Iterator[NoteRow]:
    """Yield the limits of what was checked that change no verdict."""
    for text in describe_undecoded_traffic(monitor, settings):
        yield NoteRow(topic="Raft", text=text)
    if has_final_reads and (partly := describe_partial_reads(facts.final_reads)):
        yield NoteRow(topic="final reads", text=partly)
    for text in _describe_unchecked_nodes(facts.final_check) if facts.final_check else ():
        yield NoteRow(topic="replicas", text=text)
    if raised := facts.clients.raised:
        text = f"operations have no known outcome where the adapter's client fails: {raised}"
        yield NoteRow(topic="history", text=text)


def _describe_unchecked_nodes(check: FinalCheck) -> Iterator[str]:
    """Yield what the final check could not require."""
    if not check.voters:
        yield f"no node was checked at the end, because no majority ran without {enumerated(check.absent)}"
        return
    if check.absent:
        yield f"{enumerated(check.absent)} did not take part in the final check"
    if check.non_voters:
        yield f"the other nodes no longer count {enumerated(check.non_voters)} among the voters, so no check was made"
    if check.waiver:
        yield f"no write was required at the end, because {check.waiver}"
    if unchecked := [node for node, voter in check.voters.items() if voter.evidence is Evidence.UNAVAILABLE]:
        yield (
            f"whether the last write has reached {enumerated(unchecked)} was not checked: raftmon can read neither "
            "this system's stores nor its acknowledgements"
        )
    if refusing := [node for node, voter in check.voters.items() if voter.refuses_reads]:
        yield f"no read was required of {enumerated(refusing)}, because only some nodes of this system serve clients"


def note_exemptions(results: Results, left_out: Mapping[str, LeftOut]) -> None:
    """Add a note for each exemption of a test that left something out, and a warning if that may surprise."""
    if results.unrecorded_keys:
        keys = name_keys(results.unrecorded_keys)
        text = f"the history of {keys} was not checked, because of a write that it lacks: {UNRECORDED_ADVICE}"
        results.notes.append(NoteRow(topic=TEST_NAME, text=text))
        results.warnings.append(text)

    for why, topic in dict.fromkeys((each.why, each.topic) for each in left_out.values() if each.why):
        findings = {name: each.finding for name, each in sorted(left_out.items()) if each.why == why and each.finding}
        text = f"{why}: {', '.join(findings)}" if findings else why
        results.notes.append(NoteRow(topic=topic, text=text))
        if topic == TEST_NAME:
            results.warnings.append(f"{text}. They found: {'; '.join(findings.values())}" if findings else text)


def name_keys(keys: Sequence[str]) -> str:
    """Return the first keys, and the number of the others."""
    names = [repr(key) for key in keys]
    if len(names) > _SHOWN_KEYS:
        names[_SHOWN_KEYS:] = [f"{len(names) - _SHOWN_KEYS:,} more"]
    return enumerated(names)
