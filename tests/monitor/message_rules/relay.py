"""A relay on loopback that passes real connections through the rules on messages, as TCP segments."""

import contextlib
import select
import socket
import sqlite3
import struct
import threading
import time
from collections import deque
from dataclasses import dataclass, field

from raftmon.monitor.message_rules.recognition import RecognizingStage
from raftmon.monitor.message_rules.spliced import message_rules
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN
from raftmon.monitor.recorder.message_sink import MessageRecord
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.splice.segments import OutgoingSegment, build, parse
from raftmon.setup.topology import Link
from tests.monitor.splice.model import template

SERVER_PORT = 9
SEGMENT_BYTES = 1400
WINDOW = 60_000


@dataclass
class End:
    """One end's TCP. ``early`` has the segments that arrived before their turn."""

    socket: socket.socket
    link: int
    head: bytes
    sent: int = 0
    received: int = 1
    is_open: bool = True
    early: list = field(default_factory=list)


class Relay:
    """Callers (n1) connect to ``port``, and reach the server (n2) at ``target``. ``codecs`` may be recognized."""

    def __init__(self, codec, target, codecs=()):
        self._target = target
        self._packets = deque()
        self._codec = codec
        self._recorded = []
        self._stage = self._use_codec(codec)
        if codecs:
            self._stage = RecognizingStage(self._stage, codecs, self._use_codec)
        self._engine = RuleEngine([Link("n1", "n2"), Link("n2", "n1")], "seed", 0, message_stage=self._stage)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._ends = {}  # by the ports of the packets that they receive
        self._lock = threading.Lock()
        self._stopped = False
        self.load()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _use_codec(self, codec):
        self.messages = message_rules(codec, present=bytes, send=self._packets.append)
        return self.messages

    def counters(self):
        with self._lock:
            return {"rules": self._engine.stats(), "messages": self.messages.stats()}

    def load(self, *rules):
        with self._lock:
            self._engine.load(ruleset_from_items(list(rules), ("n1", "n2")), time.monotonic_ns())

    def flush(self):
        with self._lock:
            self._stage.flush()

    def held(self):
        with self._lock:
            return self.messages.held()

    def list_marked(self, folder):
        """Return (kind, term, action, arrival) of the messages so far that the recorder logs as dropped or held."""
        record = MessageRecord(folder / "messages.sqlite", live=False, codecs=(self._codec,))
        with self._lock:
            for number, packet in enumerate(self._recorded, 1):
                record.packet(number, *packet)
        record.finish()
        with contextlib.closing(sqlite3.connect(folder / "messages.sqlite")) as database:
            query = "SELECT kind, term, action, arrival FROM messages WHERE action IN ('drop', 'hold') ORDER BY id"
            return database.execute(query).fetchall()

    def close(self):
        self._stopped = True
        self._thread.join()
        for connection in (self._listener, *(end.socket for end in self._ends.values())):
            connection.close()

    def _run(self):
        while not self._stopped:
            ends = {end.socket: end for end in self._ends.values() if end.is_open}
            readable, _, _ = select.select([self._listener, *ends], [], [], 0.005)
            with self._lock:
                for source in readable:
                    if source is self._listener:
                        self._accept()
                    else:
                        self._read(ends[source])

                due_ns = self._stage.due_ns
                if due_ns is not None and due_ns <= time.monotonic_ns():
                    self._stage.tick(time.monotonic_ns())
                while self._packets:
                    self._receive(self._packets.popleft())

    def _accept(self):
        port = 1000 + len(self._ends)
        upstream = socket.create_connection(("127.0.0.1", self._target))
        caller = End(self._listener.accept()[0], 0, template("10.0.0.1", "10.0.0.2", port, SERVER_PORT))
        server = End(upstream, 1, template("10.0.0.2", "10.0.0.1", SERVER_PORT, port))
        self._ends[SERVER_PORT, port] = caller
        self._ends[port, SERVER_PORT] = server
        self._send(caller, SYN)
        self._send(server, SYN | ACK)
        self._send(caller, ACK)

    def _read(self, end):
        try:
            data = end.socket.recv(SEGMENT_BYTES)
        except OSError:
            data = b""
        end.is_open = bool(data)
        self._send(end, ACK if data else ACK | FIN, data)

    def _send(self, end, flags, data=b""):
        packet = build(end.head, OutgoingSegment(end.sent, end.received, flags, WINDOW, data, b""))
        end.sent += len(data) + bool(flags & (SYN | FIN))
        verdict = self._engine.chain(end.link)(packet, time.monotonic_ns())
        now_ns = time.monotonic_ns()
        comment = ", ".join(filter(None, (self.messages.deliveries.take_comment(now_ns), verdict.comment)))
        self._recorded.append((now_ns, packet, comment, bool(verdict.copies)))
        self._packets.extend([*(copy.data or packet for copy in verdict.copies), *verdict.inject])

    def _receive(self, packet):
        end = self._ends[struct.unpack_from(">HH", packet, 20)]
        segment = parse(packet)
        if segment.flags & RST:
            end.is_open = False
            end.socket.close()
        elif segment.payload or segment.flags & FIN:
            end.early = sorted([*end.early, segment], key=lambda waiting: waiting.seq)
            while end.early and end.early[0].seq <= end.received:
                self._consume(end, end.early.pop(0))
            self._send(end, ACK)

    @staticmethod
    def _consume(end, segment):
        new = segment.payload[end.received - segment.seq :]
        end.received = max(end.received, segment.seq + len(segment.payload) + bool(segment.flags & FIN))
        with contextlib.suppress(OSError):
            end.socket.sendall(new)
            if segment.flags & FIN:
                end.socket.shutdown(socket.SHUT_WR)
