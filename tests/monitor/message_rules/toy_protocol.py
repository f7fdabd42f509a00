"""A protocol of text lines with its codec, so that a test shows the bytes of its streams.

- ``MsgVote term=1`` is a message, and ``MsgVote + MsgApp`` are two messages in one unit.
- ``group a`` names the Raft group of its sender's later messages, which a decoder that joins later cannot know.
- ``group a;MsgVote`` is a unit whose first part must always pass.
- ``size 100`` begins a unit of 100 bytes.
- ``garbage`` is malformed. ``framing bug`` and ``decoding bug`` make the codec raise KeyError.
"""

import re

from raftmon.monitor.raft.codecs.base import Codec, UnitRewriter
from raftmon.monitor.raft.codecs.call_editor import CallEditor, CallFailure, Piece
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.codecs.units import ResumableUnit
from raftmon.monitor.raft.message import Channel, Entry, RaftMessage

VOTE = b"MsgVote term=1\n"
SECOND_VOTE = b"MsgVote term=2\n"
APPEND = b"MsgApp term=1\n"
RESPONSE = b"MsgVoteResp term=1\n"
GROUP = b"group alpha\n"
MAX_TERM = 99


def read_field(unit, name):
    match = re.search(rf" {name}=(\d+)", unit.decode())
    return int(match[1]) if match else 0


def measure_unit(data, progress):
    if data.startswith(b"garbage"):
        raise Malformed("garbage")
    if data.startswith(b"framing bug"):
        raise KeyError("framing")
    if stated := re.match(rb"size (\d+)\n", data):
        return int(stated[1])

    end = data.find(b"\n", progress.resume or 0)
    progress.resume = len(data)
    return None if end < 0 else end + 1


def split_definitions(unit):
    definitions, separator, message = unit.rpartition(b";")
    return definitions + separator, message


def write_fields(unit, values):
    for name, value in values.items():
        if value > MAX_TERM:
            raise Malformed("too many digits")
        unit = re.sub(rb" %s=\d+" % name, b" %s=%d" % (name, value), unit)
    return unit


def forge_unit(kind, fields, _like):
    return write_fields(f"{kind} term=0\n".encode(), {b"term": fields["term"]})


class Tap:
    """Decodes one direction. ``units`` has what it got, with the size of each hole in its place."""

    def __init__(self, output, flow):
        self.flow = flow
        self.units = []
        self.has_ended = False
        self._output = output
        self._group = ""

    def data(self, unit, _mark):
        self.units.append(unit)
        if unit.startswith(b"decoding bug"):
            raise KeyError("decoding")
        if group := re.match(rb"group (\w+)", unit):
            self._group = group[1].decode()
        for text in re.findall(rb"Msg[^+]+", unit):
            self._output.message(self._decode(text))

    def hole(self, size):
        self.units.append(size)

    def end(self):
        self.has_ended = True

    def _decode(self, text):
        numbers = {name: read_field(text, name) for name in ("term", "log_term", "index", "commit", "reject_hint")}
        indexes = [numbers["index"] + 1 + offset for offset in range(read_field(text, "entries"))]
        return RaftMessage(
            time_ns=0,
            kind=text.split()[0].decode(),
            source=self.flow.source,
            target=self.flow.target,
            entries=tuple(Entry(numbers["term"], index, b"") for index in indexes),
            reject=b"rejected" in text,
            context=b"c" * read_field(text, "context"),
            channel=Channel(0, "peer", "toy"),
            first_packet=0,
            last_packet=0,
            size=len(text),
            raw=text,
            group=self._group,
            **numbers,
        )


class ToyCalls(CallEditor):
    """Treats lines as parts of calls. ``call=2`` names the call, and ``|`` separates the pieces of a unit.

    A ``streamed`` message is separable, the sender of a ``paid`` one needs a refund, and the loss of a ``fatal`` one
    resets the connection. ``cancel`` gives a call up, and a line that begins with ``events`` may be endless.
    """

    def measure(self, forth, data, progress):
        return measure_unit(data, progress)

    def may_be_endless(self, start):
        return start.startswith(b"events")

    def split(self, forth, unit):
        return re.split(rb"(?<=\|)", unit)

    def detach(self, forth, unit, *, editable, is_message):
        shared, data = split_definitions(unit)
        return Piece(
            data, read_field(unit, "call"), shared, cancels=b"cancel" in unit, is_separable=b"streamed" in unit
        )

    def fail(self, piece):
        return CallFailure(reset=True) if b"fatal" in piece.data else CallFailure(b"failed\n", b"aborted\n")

    def refund(self, piece):
        return b"refund\n" if b"paid" in piece.data else b""


class OneWayCalls(ToyCalls):
    is_one_way = True


def make_codec(opened_taps=None, **fields):
    """Return a codec whose units are spliced. It appends the two taps of each connection to ``opened_taps``."""

    def taps(output):
        def open_taps(client, server, *, joined):
            pair = Tap(output, client), Tap(output, server)
            if opened_taps is not None:
                opened_taps.extend(pair)
            return pair

        return open_taps

    writable = {"MsgVote": {"term": b"term"}, "MsgApp": {"term": b"term", "commit": b"commit"}}
    defaults = {
        "name": "toy",
        "summary": "lines of text",
        "begins": lambda start, _from_start: start.startswith((b"Msg", b"group")),
        "taps": taps,
        "unit": ResumableUnit(measure_unit, split_definitions),
        "rewriter": UnitRewriter(writable, write_fields),
        "forge": forge_unit,
        "forges": frozenset({"MsgVote", "MsgTimeoutNow"}),
    }
    return Codec(**defaults | fields)


def make_call_codec(editor=ToyCalls, **fields):
    """Return a codec of calls, for all connections that do not begin with ``other``."""

    def choose_editor(start):
        return None if start.startswith(b"other") else editor()

    return make_codec(unit=None, calls=lambda: choose_editor, **fields)


STREAMS = make_codec()
ORDERED_STREAMS = make_codec(in_order=True)
CALLS = make_call_codec()
ONE_WAY = make_call_codec(OneWayCalls)
