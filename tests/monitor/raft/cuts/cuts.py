"""Makes incomplete captures from a whole one, and reads them as ``raftmon messages FILE`` does."""

import contextlib
import functools
import socket
import sqlite3
import tempfile
from dataclasses import dataclass
from pathlib import Path
from random import Random

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.codecs.base import load_built_in
from raftmon.monitor.raft.codecs.table import all_codecs
from raftmon.monitor.raft.treatment import RuleEffect, parse_treatment
from raftmon.monitor.recorder.message_sink import MessageRecord

DATA = Path(__file__).with_name("data")
OMISSIONS = ("begins late", "ends early", "has a gap", "loses packets", "on one host")
TRACELESS = ("lacks a connection", "on two hosts")
"""Omissions after which a capture may still look complete."""
_VIOLATIONS = "SELECT invariant, sentence FROM violations ORDER BY id"


@dataclass(frozen=True)
class Packet:
    time_ns: int
    data: bytes
    source: str
    target: str
    was_dropped: bool


@functools.cache
def load(recording):
    return [
        Packet(
            packet.time_ns,
            packet.data,
            socket.inet_ntoa(packet.data[12:16]),
            socket.inet_ntoa(packet.data[16:20]),
            parse_treatment(packet.comment or "").has(RuleEffect.DROP_PACKET),
        )
        for packet in read_capture(DATA / f"{recording}.pcapng.zst")
    ]


def cut(packets, omission, random):
    """Return a description of the capture, and its packets."""
    first_ns = packets[0].time_ns
    at_ns = random.randint(first_ns, packets[-1].time_ns)
    at = f"{(at_ns - first_ns) / 1e9:.3f} s"
    if omission == "begins late":
        return f"begins at {at}", [packet for packet in packets if packet.time_ns >= at_ns]
    if omission == "ends early":
        return f"ends at {at}", [packet for packet in packets if packet.time_ns <= at_ns]
    if omission == "has a gap":
        gap_ns = int(random.choice([0.01, 0.2, 2, 5]) * 1e9)
        kept = [packet for packet in packets if not at_ns < packet.time_ns <= at_ns + gap_ns]
        return f"lacks {gap_ns / 1e9} s from {at}", kept
    if omission == "loses packets":
        share = random.choice([0.001, 0.01, 0.1])
        return f"loses {share:.1%}", [packet for packet in packets if random.random() >= share]
    if omission == "lacks a connection":
        lost = name_connection(random.choice(packets))
        return f"lacks {sorted(lost)}", [packet for packet in packets if name_connection(packet) != lost]

    senders = sorted({packet.source for packet in packets})
    hosts = random.sample(senders, 2) if omission == "on two hosts" else [random.choice(senders)]
    return f"on {' and '.join(hosts)}", capture_on(hosts, packets)


def capture_on(hosts, packets):
    """Return the merged captures of these hosts. A host captures all that it sends, and what reaches it."""
    return [each for each in packets if each.source in hosts or (each.target in hosts and not each.was_dropped)]


def draw(packets, seed):
    """Return a description and the packets of a capture with one omission, or in a third of the cases with two."""
    random = Random(seed)
    descriptions = []
    for omission in random.sample(OMISSIONS, random.choice([1, 1, 2])):
        description, packets = cut(packets, omission, random)
        descriptions.append(description)
        if not packets:
            break
    return " and ".join(descriptions), packets


def name_connection(packet):
    return frozenset([(packet.source, packet.data[20:22]), (packet.target, packet.data[22:24])])


def find_violations(packets, recording="", *, is_named=False, is_own=False):
    """Return the stored violations and the summary of a plain capture, which has no comments and no log of a run.

    ``is_named``: whether the user gives the nodes' names. ``is_own``: read the packets as raftmon's recorder does.
    """
    names = {f"10.{net}.{host}.2": f"n{host}" for net in (77, 78) for host in range(1, 7)} if is_named else None
    codecs = (
        all_codecs(["raft"]) if recording.startswith("raft") else load_built_in()
    )  # that codec reads only on request
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "messages.sqlite")
        record = MessageRecord(path, names, live=False, codecs=codecs, is_foreign=not is_own, clock="utc")
        for number, packet in enumerate(packets, start=1):
            record.packet(number, packet.time_ns, packet.data, None, None)
        summary = record.finish()
        with contextlib.closing(sqlite3.connect(path)) as connection:
            return [f"{rule}: {sentence}" for rule, sentence in connection.execute(_VIOLATIONS)], summary
