# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The common packets of etcd's streams, from the packet to its messages at once.

The interpreted twin is what ``Decoder.packet`` calls otherwise: ``StreamTable``, ``HttpTap``, ``MessageStream`` and
``MsgAppStream``. This takes a packet only where all of it is what these meet most of the time: it continues a stream
that is followed, it holds whole chunks of whole frames, and every message in it has the fields that etcd writes in the
order in which it writes them. Nothing is changed before that is certain; any other packet is left to the twin, which
finds the same state. tests/adapters/etcd/codec/test_packets.py compares both.
"""

from raftmon.adapters.etcd.codec.bodies import _read_id
from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.monitor.raft.codecs.http import _SIZE
from raftmon.monitor.raft.message import KINDS

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp

from raftmon.adapters.etcd.codec.bodies cimport MessageStream, MsgAppStream
from raftmon.monitor.packets.tcp_table cimport StreamTable, _Half
from raftmon.monitor.raft.codecs.http cimport HttpTap
from raftmon.monitor.raft.decoder cimport _ProtocolSniffer
from raftmon.monitor.raft.message cimport Channel, Entry, LoggedOperation, RaftMessage, new_Entry, new_LoggedOperation, new_RaftMessage

cdef enum:
    MAX_FRAME = 64 << 20
    REPEATED = 2048  # above it raftpb remembers the entries of a message: left to it
    MOST_ENTRIES = 4096

cdef tuple KIND_NAMES = KINDS
cdef uint64_t KIND_COUNT = len(KINDS)
cdef object SIZE_STATE = _SIZE
cdef bytes _LINK_HEARTBEAT = b"\x08\x08\x10\x00\x18\x00"
cdef const uint8_t *LINK_HEARTBEAT = <const uint8_t *> PyBytes_AS_STRING(_LINK_HEARTBEAT)
cdef list _EMPTY_SNAPSHOTS = [
    b"\x4a\x08\x12\x06\x0a\x00\x10\x00\x18\x00", b"\x4a\x0a\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00",
    b"\x4a\x0c\x0a\x00\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00",
]


cdef inline uint32_t _u32(const uint8_t *at) noexcept nogil:
    return <uint32_t> at[0] << 24 | <uint32_t> at[1] << 16 | <uint32_t> at[2] << 8 | at[3]


cdef inline uint64_t _u64(const uint8_t *at) noexcept nogil:
    cdef uint64_t value = 0
    cdef int i
    for i in range(8):
        value = value << 8 | at[i]
    return value


cdef inline int64_t _number(const uint8_t *data, int64_t place, int64_t end, uint8_t tag, uint64_t *value) noexcept nogil:
    """Read the varint field ``tag`` into ``value`` (0 if absent). Return the offset after it, or -1 if cut off."""
    cdef int shift
    value[0] = 0
    if place < 0 or place >= end or data[place] != tag:
        return place
    place += 1
    for shift in range(0, 70, 7):
        if place >= end:
            return -1
        value[0] |= <uint64_t> (data[place] & 0x7F) << shift
        place += 1
        if data[place - 1] < 0x80:
            return place
    return -1


cdef inline int64_t _empty_snapshot(const uint8_t *data, int64_t place, int64_t end) noexcept:
    """Return the offset after an empty or absent snapshot field, or -1 for a real snapshot."""
    cdef int64_t size
    if place >= end or data[place] != 0x4A:
        return place
    for form in _EMPTY_SNAPSHOTS:
        size = PyBytes_GET_SIZE(form)
        if place + size <= end and memcmp(data + place, PyBytes_AS_STRING(form), size) == 0:
            return place + size
    return -1


cdef inline bint _members(const uint8_t *data, int64_t size) noexcept nogil:
    """Whether an entry may publish a member's name. It searches for the same bytes as ``may_publish``."""
    cdef int64_t i, last = min(size, 64)
    for i in range(last - 1):
        if data[i] == 0xAA and data[i + 1] == 0x51:
            return True
        if data[i] == 47 and i + 9 <= last and memcmp(data + i, b"/members/", 9) == 0:
            return True
    return False


def read_operations(kind, bytes data):
    """``read_entry_data``. The most common entry is decoded here: a put without a lease, and etcd's request header."""
    cdef const uint8_t *raw = <const uint8_t *> PyBytes_AS_STRING(data)
    cdef int64_t size = PyBytes_GET_SIZE(data), place, stop, key, key_stop, value
    cdef uint64_t ident, request, length
    # The tags are: 08 ID, 22 put (with 0A key, 12 value), A2 06 header (with 08 ID).
    place = _number(raw, 0, size, 0x08, &ident)
    if kind or place < 0 or place >= size or raw[place] != 0x22:
        return read_entry_data(kind, data)
    place = _number(raw, place, size, 0x22, &length)
    stop = place + <int64_t> length
    if place < 0 or length > <uint64_t> size or stop + 4 > size or raw[place] != 0x0A:
        return read_entry_data(kind, data)
    key = _number(raw, place, stop, 0x0A, &length)
    key_stop = key + <int64_t> length
    if key < 0 or length > <uint64_t> size or key_stop >= stop or raw[key_stop] != 0x12:
        return read_entry_data(kind, data)
    value = _number(raw, key_stop, stop, 0x12, &length)
    if value < 0 or length != <uint64_t> (stop - value) or memcmp(raw + stop, b"\xa2\x06", 2) or raw[stop + 3] != 0x08:
        return read_entry_data(kind, data)
    if raw[stop + 2] > 0x7F or stop + 3 + raw[stop + 2] != size or _number(raw, stop + 3, size, 0x08, &request) < 0:
        return read_entry_data(kind, data)
    put = new_LoggedOperation(
        LoggedOperation, "put", data[key:key_stop], data[value:stop], request or ident, "", ""
    )
    return (put,)


cdef class Packets:
    """``packet`` gives the messages of a packet, or None: then it is one for the twin, and nothing was changed."""

    cdef object _decoder
    cdef StreamTable _streams
    cdef dict _halves
    cdef object _labels  # a dictionary that makes labels

    def __init__(self, decoder):
        self._decoder, self._streams = decoder, decoder.streams
        self._halves, self._labels = decoder.streams._halves, decoder.directory.labels

    def packet(self, number, time_ns, bytes packet):
        """Return the messages of an IP packet, or None if the Python decoder has to read it."""
        cdef const uint8_t *raw = <const uint8_t *> PyBytes_AS_STRING(packet)
        cdef int64_t have = PyBytes_GET_SIZE(packet), start, total
        cdef uint32_t seq, expected
        cdef _Half half, peer
        cdef HttpTap tap
        cdef list messages
        # Only TCP in IPv4 without options or fragments.
        if have < 40 or raw[0] != 0x45 or raw[9] != 6 or raw[6] & 0x3F or raw[7]:
            return None
        start = 20 + (raw[32] >> 2 & 0x3C)
        total = <int64_t> raw[2] << 8 | raw[3]
        if start < 40 or total < start or total > have or raw[33] & 0x17 != 0x10:  # an acknowledgement, none of SYN FIN RST
            return None
        # The key has both addresses and both ports.
        half = self._halves.get(PyBytes_FromStringAndSize(<const char *> raw + 12, 12))
        if half is None:
            return None
        peer = half.peer
        # The other direction must have no gap, also none that this acknowledgement reveals.
        if peer.pending:
            return None
        if peer.next_seq is not None:
            expected = peer.next_seq
            if <int32_t> (_u32(raw + 28) - expected) > 0:
                return None
        if total == start or half.closed:
            return ()
        # The segment must be the next one of an HTTP body, and begin with a chunk.
        if half.next_seq is None or half.pending or type(half.consumer) is not _ProtocolSniffer:
            return None
        seq, expected = _u32(raw + 24), half.next_seq
        if seq != expected or type((<_ProtocolSniffer> half.consumer).tap) is not HttpTap:
            return None
        tap = (<_ProtocolSniffer> half.consumer).tap
        if tap._state != SIZE_STATE or tap._held:
            return None
        messages = []
        if type(tap._body) is MessageStream:
            if not self._messages(tap._body, raw, start, total, number, time_ns, messages):
                return None
        elif type(tap._body) is not MsgAppStream or not self._appends(
            tap._body, raw, start, total, number, time_ns, messages
        ):
            return None
        half.next_seq = <uint32_t> (seq + <uint32_t> (total - start))
        return messages

    cdef int64_t _chunk(self, const uint8_t *data, int64_t place, int64_t end, int64_t *size) noexcept nogil:
        """Read an HTTP chunk's hexadecimal size into ``size``. Return its payload's offset, or -1 if incomplete."""
        cdef int digits = 0
        cdef uint8_t byte
        size[0] = 0
        while place < end and digits < 9:
            byte = data[place]
            if 48 <= byte <= 57:
                byte -= 48
            elif 97 <= byte <= 102:
                byte -= 87
            elif 65 <= byte <= 70:
                byte -= 55
            else:
                break
            size[0] = size[0] << 4 | byte
            digits += 1
            place += 1
        if not 0 < digits < 9 or not size[0] or place + 2 + size[0] + 2 > end:
            return -1
        if data[place] != 13 or data[place + 1] != 10:
            return -1
        place += 2
        if data[place + size[0]] != 13 or data[place + size[0] + 1] != 10:
            return -1
        return place

    cdef bint _messages(
        self, MessageStream stream, const uint8_t *data, int64_t place, int64_t end, number, time_ns, list out
    ) except -1:
        """Add the messages in chunks of the message stream to ``out``. False if anything is incomplete or unusual."""
        cdef int64_t size, stop, heartbeats = 0
        cdef uint64_t length
        cdef Channel channel = stream.channel
        if stream._held or channel.group is None:
            return False
        while place < end:
            place = self._chunk(data, place, end, &size)
            if place < 0:
                return False
            stop = place + size
            while place < stop:
                if stop - place < 8:
                    return False
                length = _u64(data + place)
                if length > MAX_FRAME or place + 8 + <int64_t> length > stop:
                    return False
                if length >= 6 and memcmp(data + place + 8, LINK_HEARTBEAT, 6) == 0:
                    heartbeats += 1
                elif length == 2 and memcmp(data + place + 8, LINK_HEARTBEAT, 2) == 0:  # 3.7
                    heartbeats += 1
                elif not self._message(
                    channel, data, place, place + 8, place + 8 + <int64_t> length, number, time_ns, out, NULL
                ):
                    return False
                place += 8 + <int64_t> length
            place = stop + 2
        if heartbeats:
            self._decoder.link_heartbeats["message"] += heartbeats
        return True

    cdef bint _appends(
        self, MsgAppStream stream, const uint8_t *data, int64_t place, int64_t end, number, time_ns, list out
    ) except -1:
        """Add the messages in chunks of the msgapp stream to ``out``. False if anything is incomplete or unusual."""
        cdef int64_t size, stop, frame, heartbeats = 0
        cdef uint64_t length, count, term, index, commit
        cdef uint64_t state[2]
        cdef uint64_t found[2]
        cdef uint64_t number_of_entry
        cdef Channel channel = stream.channel
        cdef Entry entry
        cdef list entries
        cdef bint learns = False
        if stream._held or stream.term is None:
            return False
        if channel.source is None or channel.target is None or channel.group is None:
            return False
        state[0], state[1] = stream.term, stream.index
        while place < end:
            place = self._chunk(data, place, end, &size)
            if place < 0:
                return False
            stop = place + size
            while place < stop:
                frame = place
                # The type of a frame is 0 for a link heartbeat, 2 for a full message, and 1 for AppEntries.
                if data[place] == 0:
                    heartbeats += 1
                    place += 1
                elif data[place] == 2:
                    if stop - place < 9:
                        return False
                    length = _u64(data + place + 1)
                    if length > MAX_FRAME or place + 9 + <int64_t> length > stop:
                        return False
                    if not self._message(
                        channel, data, place, place + 9, place + 9 + <int64_t> length, number, time_ns, out, state
                    ):
                        return False
                    place += 9 + <int64_t> length
                elif data[place] == 1:
                    if stop - place < 17:
                        return False
                    count = _u64(data + place + 1)
                    if count > MOST_ENTRIES:
                        return False
                    place += 9
                    entries = []
                    term, index = state[0], state[1]
                    for number_of_entry in range(count):
                        if place + 8 > stop:
                            return False
                        length = _u64(data + place)
                        place += 8
                        if length > MAX_FRAME or place + <int64_t> length + 8 > stop:
                            return False
                        entry = self._entry(data, place, place + <int64_t> length, found, &learns)
                        if entry is None or (number_of_entry == 0 and (found[0] != term or found[1] != index + 1)):
                            return False
                        entries.append(entry)
                        place += <int64_t> length
                    commit = _u64(data + place)
                    place += 8
                    if count:
                        if found[1] != index + count:
                            return False
                        state[1] = index + count
                    out.append(
                        new_RaftMessage(
                            RaftMessage, time_ns, "MsgApp", channel.source, channel.target, term, term, index, commit,
                            tuple(entries), False, 0, b"", channel, number, number, place - frame,
                            PyBytes_FromStringAndSize(<const char *> data + frame, place - frame), channel.group, 0, 0, None,
                        )
                    )
                else:
                    return False
            if place != stop:
                return False
            place = stop + 2
        if learns:
            return False  # names may be learnt: rare, and the twin does it in the right order
        stream.term, stream.index = state[0], state[1]
        if heartbeats:
            self._decoder.link_heartbeats["msgapp"] += heartbeats
        return True

    cdef Entry _entry(self, const uint8_t *data, int64_t place, int64_t end, uint64_t *found, bint *learns):
        """Decode a raftpb.Entry, and put its term and index into ``found``. None for an unusual layout."""
        cdef uint64_t kind, size
        place = _number(data, place, end, 0x08, &kind)
        place = _number(data, place, end, 0x10, &found[0])
        place = _number(data, place, end, 0x18, &found[1])
        place = _number(data, place, end, 0x22, &size)
        if place < 0 or kind > 2 or size > MAX_FRAME or place + <int64_t> size != end:
            return None
        # The entry may contain a member's name, which only the Python decoder learns.
        if kind or _members(data + place, end - place):
            learns[0] = True
        return new_Entry(
            Entry, found[0], found[1], PyBytes_FromStringAndSize(<const char *> data + place, end - place), kind,
            read_operations,
        )

    cdef bint _message(
        self, Channel channel, const uint8_t *data, int64_t frame, int64_t place, int64_t end, number, time_ns, list out,
        uint64_t *state,
    ) except -1:
        """Add the raftpb.Message in ``data[place:end]`` to ``out``. False leaves the packet to the Python decoder."""
        cdef uint64_t kind, to, sender, term, log_term, index, commit, reject, hint, size, vote
        cdef uint64_t found[2]
        cdef object context = b"", source, target
        cdef tuple entries = ()
        cdef Entry entry
        cdef list listed
        cdef int64_t stop = end, start
        cdef bint learns = False
        place = _number(data, place, end, 0x08, &kind)
        place = _number(data, place, end, 0x10, &to)
        place = _number(data, place, end, 0x18, &sender)
        place = _number(data, place, end, 0x20, &term)
        place = _number(data, place, end, 0x28, &log_term)
        place = _number(data, place, end, 0x30, &index)
        if place < 0 or kind >= KIND_COUNT:
            return False
        # ``state`` is the (term, last index) of a msgapp stream, from which later frames continue.
        if state != NULL:
            state[0], state[1] = term, index
        # 3A is the tag of an entry.
        if place < end and data[place] == 0x3A:
            start, listed = place, []
            while place < end and data[place] == 0x3A:
                place = _number(data, place, end, 0x3A, &size)
                if place < 0 or size > MAX_FRAME or place + <int64_t> size > end:
                    return False
                entry = self._entry(data, place, place + <int64_t> size, found, &learns)
                if entry is None:
                    return False
                listed.append(entry)
                place += <int64_t> size
            if kind == 15 or kind == 16:  # a read's id, no request
                for entry in listed:
                    entry.reader = _read_id
                learns = False
            if learns or (kind == 3 and place - start > REPEATED):
                return False
            entries = tuple(listed)
            if state != NULL:
                state[1] = found[1]
        place = _number(data, place, end, 0x40, &commit)
        if place < 0:
            return False
        place = _empty_snapshot(data, place, end)
        if place < 0:
            return False
        place = _number(data, place, end, 0x50, &reject)
        place = _number(data, place, end, 0x58, &hint)
        place = _number(data, place, end, 0x62, &size)
        if place < 0 or reject > 1 or size > MAX_FRAME or place + <int64_t> size > end:
            return False
        if size:
            context = PyBytes_FromStringAndSize(<const char *> data + place, <int64_t> size)
            place += <int64_t> size
        place = _number(data, place, end, 0x68, &vote)
        if place != end:
            return False
        source, target = (<dict> self._labels).get(sender), (<dict> self._labels).get(to)
        if source is None or target is None or channel.target is None or channel.source != source:
            return False
        out.append(
            new_RaftMessage(
                RaftMessage, time_ns, KIND_NAMES[kind], source, target, term, log_term, index, commit, entries, reject == 1,
                hint, context, channel, number, number, stop - frame,
                PyBytes_FromStringAndSize(<const char *> data + frame, stop - frame), channel.group, 0, 0, None,
            )
        )
        return True
