"""Made-up traffic of three Dragonboat nodes."""

import socket
import struct
from collections import Counter

from raftmon.adapters.dragonboat.codec import write_frame
from raftmon.monitor.packets.view import ACK, SYN
from raftmon.monitor.raft.codecs.protobuf import write_fields, write_varint

NO_OP, REPLICATE, REPLICATED, VOTE, VOTED, HEARTBEAT, HEARD, QUIESCE, PRE_VOTE = 4, 12, 13, 14, 15, 17, 18, 21, 26
NODES = [f"--node=n{node}=10.0.0.{node}" for node in (1, 2, 3)]


def entry(term, index, kind=2, command=b"\0put"):
    data = b"\x00" + write_varint(term) + b"\x01" + write_varint(index) + b"\x02" + write_varint(kind)
    return data + (b"\x07" + write_varint(len(command)) + command if command else b"") + b"\x7f"


def message(kind, group, term=2, *, log_term=0, index=0, commit=0, hint=0, entries=()):
    numbers = [(1, kind), (4, group), (5, term), (6, log_term), (7, index), (8, commit), (10, hint)]
    return write_fields([*numbers, *((11, data) for data in entries)])


def batch(*messages, sender=1):
    return write_frame(write_fields([*((1, data) for data in messages), (3, b"10.0.0.%d:7000" % sender)]))


def lead(group, leader, term, start_ms, stop_ms, *, writes=False):
    """Yield (time, source, target, message) of a leader that sends every 100 ms, and of its followers."""
    for index, at_ms in enumerate(range(start_ms, stop_ms, 100), start=1):
        for follower in sorted({1, 2, 3} - {leader}):
            yield at_ms, leader, follower, message(HEARTBEAT, group, term)
            yield at_ms + 2, follower, leader, message(HEARD, group, term)
            if writes:
                fields = {"log_term": term, "index": index, "commit": index, "entries": [entry(term, index + 1)]}
                yield at_ms + 10, leader, follower, message(REPLICATE, group, term, **fields)
                yield at_ms + 13, follower, leader, message(REPLICATED, group, term, index=index + 1)


def campaign(group, candidate, term, start_ms, stop_ms):
    """Yield a request for pre-votes every second, which nobody answers."""
    for at_ms in range(start_ms, stop_ms, 1000):
        for voter in sorted({1, 2, 3} - {candidate}):
            yield at_ms, candidate, voter, message(PRE_VOTE, group, term)


def write_capture(path, *traffic):
    """Write a pcap file with one connection for each ordered pair of nodes, whose segments are all acknowledged."""
    sent = Counter()
    records = [struct.pack("<IHHiIII", 0xA1B2C3D4, 2, 4, 0, 0, 65535, 101)]

    def add(at_ms, source, target, ports, seq, ack, flags, payload=b""):
        addresses = [socket.inet_aton(f"10.0.0.{node}") for node in (source, target)]
        ip = struct.pack(">BBHHHBBH4s4s", 0x45, 0, 40 + len(payload), 0, 0, 64, 6, 0, *addresses)
        packet = ip + struct.pack(">HHIIBBHHH", *ports, seq, ack, 0x50, flags, 500, 0, 0) + payload
        records.append(struct.pack("<IIII", 1_800_000_000 + at_ms // 1000, at_ms % 1000 * 1000, *[len(packet)] * 2))
        records.append(packet)

    for at_ms, source, target, data in sorted(traffic):
        link, ports, frame = (source, target), (40000 + target, 7000), batch(data, sender=source)
        if not sent[link]:
            add(at_ms, source, target, ports, 0, 0, SYN)
            add(at_ms, target, source, ports[::-1], 0, 1, SYN | ACK)
        add(at_ms, source, target, ports, 1 + sent[link], 1, ACK, frame)
        sent[link] += len(frame)
        add(at_ms, target, source, ports[::-1], 1, 1 + sent[link], ACK)
    path.write_bytes(b"".join(records))
    return str(path)
