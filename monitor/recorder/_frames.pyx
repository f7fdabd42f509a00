# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""``Copies`` and ``in_order`` of ``raftmon.monitor.queue.kernel_path``, and ``RecordPath`` of ``raftmon.monitor.recorder.pipe``, compiled.

Those modules say what each part does; here is how it is fast. A frame that says nothing special becomes its block where
it is to lie: the packet is copied once, and its addresses and checksums are changed there. Every other frame goes
through the same functions as in Python.
"""

from collections import deque

from raftmon.monitor.packets.view import completed
from raftmon.monitor.recorder import pipe
from raftmon.monitor.recorder.pipe import NOBODY, FrameBatch, Fed, RecordedPacket

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memcmp, memcpy, memset

cdef enum:
    FIRST_ROOM = 1 << 16
    MESSAGE_HEAD = 16  # nlmsghdr
    NFGENMSG_BYTES = 4  # nfgenmsg
    PACKET = 1024  # NFNL_SUBSYS_ULOG << 8 | NFULNL_MSG_PACKET
    NFULA_TIMESTAMP = 3
    NFULA_PAYLOAD = 9
    NFULA_SEQ = 12
    BLOCK_HEAD_BYTES = 28  # raftmon.monitor.packets.pcapng_writer
    ENHANCED_PACKET = 6
    OPTION_COMMENT = 1
    TCP = 6

cdef uint32_t NONE = pipe.NO_LINK
cdef uint8_t DELIVERED = pipe.DELIVERED, SENT_DIFFERS = pipe.SENT_DIFFERS


cdef packed struct FrameHead:
    uint64_t time_ns
    uint16_t link
    uint16_t size
    uint16_t sent
    uint16_t comment
    uint8_t flags


cdef FrameHead _sample = FrameHead(0x0102030405060708, 0x0910, 0x1112, 0x1314, 0x1516, 0x17)
if PyBytes_FromStringAndSize(<char *> &_sample, sizeof(FrameHead)) != pipe.FRAME_HEAD.pack(
    _sample.time_ns, _sample.link, _sample.size, _sample.sent, _sample.comment, _sample.flags
):
    raise ImportError("frames for the recorder are laid out differently here than in raftmon.monitor.recorder.pipe")


cdef struct Bytes:
    uint8_t *data
    size_t room
    size_t used


cdef inline uint8_t *room_for(Bytes *storage, size_t more) except NULL:
    """Grow the storage for ``more`` bytes, and return where they go. The caller adds them to ``used``."""
    cdef size_t room = max(storage.room, FIRST_ROOM)
    cdef uint8_t *data
    if storage.used + more > storage.room:
        while room < storage.used + more:
            room *= 2
        data = <uint8_t *> realloc(storage.data, room)
        if data == NULL:
            raise MemoryError
        storage.data, storage.room = data, room
    return storage.data + storage.used


cdef inline bytes take_bytes(Bytes *storage):
    """Return all stored bytes, and empty the storage."""
    found = PyBytes_FromStringAndSize(<char *> storage.data, storage.used)
    storage.used = 0
    return found


cdef inline uint64_t _read_big_endian(const uint8_t *at, int size) noexcept nogil:
    cdef uint64_t value = 0
    cdef int step
    for step in range(size):
        value = value << 8 | at[step]
    return value


cdef inline uint32_t _fold_carries(uint64_t total) noexcept nogil:
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return <uint32_t> total


cdef uint64_t _sum_words(const uint8_t *at, Py_ssize_t size) noexcept nogil:
    """The ones' complement sum of big-endian 16-bit words; an odd last byte is padded with zero."""
    cdef uint64_t total = 0
    cdef uint32_t two_words
    cdef Py_ssize_t step
    # The sum of little-endian words has only its two bytes swapped (RFC 1071). ``FrameHead`` has checked that order.
    for step in range(size // 4):
        memcpy(&two_words, at + 4 * step, 4)
        total += two_words
    total = _fold_carries(total)
    total = (total & 0xFF) << 8 | total >> 8
    for step in range(size & ~3, size - 1, 2):
        total += at[step] << 8 | at[step + 1]
    return total + (at[size - 1] << 8) if size & 1 else total


cdef void _complete_checksum(uint8_t *packet, Py_ssize_t size) noexcept nogil:
    """Fill in the TCP (6) or UDP (17) checksum if the sender left that to the network card. See ``view.completed``."""
    cdef Py_ssize_t start = (packet[0] & 15) * 4
    cdef int protocol = packet[9]
    cdef Py_ssize_t at = start + (16 if protocol == 6 else 6)
    cdef uint32_t value
    # Only complete IPv4 packets that are not fragments are considered.
    if packet[0] >> 4 != 4 or start < 20 or (protocol != 6 and protocol != 17) or packet[6] & 0x3F or packet[7]:
        return
    if (packet[2] << 8 | packet[3]) != size or size - start < (20 if protocol == 6 else 8):
        return
    # An unfinished checksum holds the sum of the pseudo header alone.
    value = _fold_carries(_sum_words(packet + 12, 8) + protocol + (size - start))
    if <uint32_t> (packet[at] << 8 | packet[at + 1]) != value:
        return
    value = 0xFFFF ^ _fold_carries(_sum_words(packet + start, size - start))
    if value == 0 and protocol == 17:
        value = 0xFFFF
    packet[at], packet[at + 1] = value >> 8, value & 0xFF


cdef class Copies:
    """Packets that the kernel let pass (``raftmon.monitor.queue.kernel_path.CopiesInPython``)."""

    cdef public object lost, cut
    cdef readonly int64_t last_ns
    cdef dict _links, _counts
    cdef Bytes _kept
    cdef Py_ssize_t _packets
    cdef int64_t _size
    cdef uint32_t _next_number

    def __dealloc__(self):
        free(self._kept.data)

    def __init__(self, links):
        self._links = dict(links)
        self._counts = {}
        self.lost = self.cut = 0

    @property
    def waiting(self):
        return self._packets > 0

    def add(self, const uint8_t[::1] messages, int64_t offset_ns, int64_t now_ns):
        """Keep the packets in these netlink messages. Each message begins with its size and its type."""
        cdef Py_ssize_t at = 0, end = messages.shape[0]
        cdef const uint8_t *data
        cdef uint32_t size
        cdef uint16_t kind
        if end == 0:
            return
        data = &messages[0]
        while at + MESSAGE_HEAD <= end:
            memcpy(&size, data + at, 4)
            memcpy(&kind, data + at + 4, 2)
            if size < MESSAGE_HEAD or at + size > end:
                return
            if kind == PACKET:
                self._add_packet(data + at + MESSAGE_HEAD + NFGENMSG_BYTES, <Py_ssize_t> size - MESSAGE_HEAD - NFGENMSG_BYTES, offset_ns, now_ns)
            at += (size + 3) & ~3

    cdef int _add_packet(self, const uint8_t *raw, Py_ssize_t end, int64_t offset_ns, int64_t now_ns) except -1:
        """Keep the packet that these netlink attributes describe, if its addresses are those of a known link."""
        cdef Py_ssize_t at = 0, length = 0
        cdef const uint8_t *value
        cdef const uint8_t *packet = NULL
        cdef uint16_t size, kind
        cdef uint32_t number
        cdef int64_t time_ns = now_ns
        cdef bytes pair
        while at + 4 <= end:
            memcpy(&size, raw + at, 2)
            memcpy(&kind, raw + at + 2, 2)
            if size < 4 or at + size > end:
                break
            value = raw + at + 4
            if kind == NFULA_TIMESTAMP and size == 20:
                time_ns = <int64_t> (_read_big_endian(value, 8) * 1_000_000_000 + _read_big_endian(value + 8, 8) * 1000) - offset_ns
            elif kind == NFULA_PAYLOAD:
                packet, length = value, size - 4
            elif kind == NFULA_SEQ and size == 8:
                number = <uint32_t> _read_big_endian(value, 4)
                if number != self._next_number:
                    self.lost += <uint32_t> (number - self._next_number)
                self._next_number = number + 1
            at += (size + 3) & ~3
        if length < 20:
            return 0
        pair = PyBytes_FromStringAndSize(<const char *> packet + 12, 8)
        link = self._links.get(pair)
        if link is None:
            return 0
        if <Py_ssize_t> _read_big_endian(packet + 2, 2) != length:
            self.cut += 1
        if time_ns > now_ns:
            time_ns = now_ns
        if time_ns > self.last_ns:
            self.last_ns = time_ns
        self._counts[link] = self._counts.get(link, 0) + 1
        self._keep(link, packet, length)
        return 0

    cdef int _keep(self, uint16_t link, const uint8_t *packet, Py_ssize_t length) except -1:
        """Append a packet as a frame for the recorder."""
        cdef uint8_t *at = room_for(&self._kept, sizeof(FrameHead) + length)
        cdef FrameHead head
        head.time_ns, head.link, head.size, head.sent, head.comment = self.last_ns, link, length, 0, 0
        head.flags = DELIVERED
        memcpy(at, &head, sizeof(FrameHead))
        memcpy(at + sizeof(FrameHead), packet, length)
        self._kept.used += sizeof(FrameHead) + length
        self._packets += 1
        self._size += length
        return 0

    def take(self):
        if not self._packets:
            return None
        batch = FrameBatch(take_bytes(&self._kept), self._packets, self._size, self._counts, self.last_ns)
        self._counts = {}
        self._packets = self._size = 0
        return batch


cdef Py_ssize_t _find_frame_end(const uint8_t *data, Py_ssize_t at, Py_ssize_t end, uint64_t *time_ns) noexcept nogil:
    """Return the end of the frame at the offset ``at``, and store its time in ``time_ns``."""
    cdef FrameHead head
    if at >= end:
        return end
    memcpy(&head, data + at, sizeof(FrameHead))
    time_ns[0] = head.time_ns
    return at + sizeof(FrameHead) + head.size + head.sent + head.comment


def in_order(bytes copies, bytes judged):
    """Merge the frames of two chunks by time. If times are equal, the copy comes first."""
    cdef const uint8_t *one = <const uint8_t *> PyBytes_AS_STRING(copies)
    cdef const uint8_t *other = <const uint8_t *> PyBytes_AS_STRING(judged)
    cdef Py_ssize_t ends = PyBytes_GET_SIZE(copies), other_ends = PyBytes_GET_SIZE(judged)
    cdef Py_ssize_t at = 0, other_at = 0
    cdef uint64_t time_ns = 0, other_ns = 0
    cdef Py_ssize_t next_at = _find_frame_end(one, 0, ends, &time_ns), other_next = _find_frame_end(other, 0, other_ends, &other_ns)
    cdef bytes found = PyBytes_FromStringAndSize(NULL, ends + other_ends)
    cdef char *out = PyBytes_AS_STRING(found)
    while at < ends or other_at < other_ends:
        if other_at >= other_ends or (at < ends and time_ns <= other_ns):
            memcpy(out, one + at, next_at - at)
            out += next_at - at
            at = next_at
            next_at = _find_frame_end(one, at, ends, &time_ns)
        else:
            memcpy(out, other + other_at, other_next - other_at)
            out += other_next - other_at
            other_at = other_next
            other_next = _find_frame_end(other, other_at, other_ends, &other_ns)
    return found


def find_syns(bytes chunk):
    """See ``raftmon.monitor.recorder.pipe.find_syns_in_python``."""
    cdef const uint8_t *data = <const uint8_t *> PyBytes_AS_STRING(chunk)
    cdef const uint8_t *packet
    cdef Py_ssize_t at = 0, end = PyBytes_GET_SIZE(chunk), protocol_at, flags_at
    cdef FrameHead head
    found = []
    while at + <Py_ssize_t> sizeof(FrameHead) <= end:
        memcpy(&head, data + at, sizeof(FrameHead))
        packet = data + at + sizeof(FrameHead)
        at += sizeof(FrameHead) + head.size + head.sent + head.comment
        if head.size < 40 or at > end:
            continue

        if packet[0] >> 4 == 4:
            protocol_at, flags_at = 9, (packet[0] & 0x0F) * 4 + 13
        else:
            protocol_at, flags_at = 6, 40 + 13
        if flags_at < head.size and packet[flags_at] & 0x02 and packet[protocol_at] == 6:  # SYN, TCP
            found.append((head.time_ns, head.link, PyBytes_FromStringAndSize(<const char *> packet, head.size)))
    return found


cdef struct LinkAddresses:
    uint8_t arrival[8]
    uint8_t recorded[8]
    uint8_t moves
    uint32_t change  # of the ones' complement sum; 0 where the checksums stay as they are


cdef inline void _put32(uint8_t *at, uint32_t value) noexcept:
    at[0], at[1], at[2], at[3] = <uint8_t> value, <uint8_t> (value >> 8), <uint8_t> (value >> 16), <uint8_t> (value >> 24)


cdef inline uint32_t _word_sum(const uint8_t *at) noexcept:
    """Return the ones' complement sum of a pair of IPv4 addresses."""
    cdef uint32_t total = 0
    cdef int i
    for i in range(0, 8, 2):
        total += <uint32_t> at[i] << 8 | at[i + 1]
    return total % 0xFFFF


cdef inline void _update_checksum(uint8_t *at, uint32_t change) noexcept:
    """RFC 1624, equation 3, as in raftmon.monitor.packets.addresses."""
    cdef uint32_t total = (0xFFFF ^ (<uint32_t> at[0] << 8 | at[1])) + change
    total = 0xFFFF ^ ((total & 0xFFFF) + (total >> 16))
    at[0], at[1] = <uint8_t> (total >> 8), <uint8_t> total


cdef bint _is_one_line_of_ascii(const uint8_t *text, uint32_t size) noexcept:
    cdef uint32_t at
    for at in range(size):
        if text[at] == 10 or text[at] > 127:
            return False
    return True


cdef class RecordPath:
    """Converts frames to pcapng blocks (``raftmon.monitor.recorder.pipe.RecordPathInPython``)."""

    cdef readonly object dropped
    cdef list _links
    cdef object _real, _writer
    cdef bytes _rest
    cdef LinkAddresses *_addresses
    cdef uint32_t _count
    cdef int64_t _wall_offset_ns
    cdef Bytes _blocks

    def __cinit__(self, book, writer):
        self._count = len(book.links)
        self._addresses = <LinkAddresses *> calloc(self._count + 1, sizeof(LinkAddresses))
        if self._addresses == NULL:
            raise MemoryError

    def __dealloc__(self):
        free(self._addresses)
        free(self._blocks.data)

    def __init__(self, book, writer):
        cdef LinkAddresses *line
        cdef bytes raw
        self.dropped = deque()
        self._links = list(book.links)
        self._real = book.recorded
        self._writer = writer
        self._wall_offset_ns = 0 if writer is None else writer.wall_offset_ns
        self._rest = b""
        for route in book.by_pair.values():
            if len(route.arrival) == 8:
                line = &self._addresses[route.link_id]
                raw = route.arrival
                memcpy(line.arrival, PyBytes_AS_STRING(raw), 8)
                raw = route.recorded
                memcpy(line.recorded, PyBytes_AS_STRING(raw), 8)
                line.moves = route.moves
                line.change = (0xFFFF - _word_sum(line.arrival) + _word_sum(line.recorded)) % 0xFFFF

    @property
    def waiting_bytes(self):
        return self._blocks.used

    @property
    def pending_bytes(self):
        return len(self._rest)

    cdef bint _is_simple(self, uint32_t link, const uint8_t *packet, uint32_t size) noexcept:
        """Whether ``_readdress`` can handle the packet: IPv4 without options, and TCP if checksums must change."""
        cdef LinkAddresses *line
        if link == NONE:
            return True
        if link >= self._count or size < 20 or packet[0] != 0x45:
            return False
        line = &self._addresses[link]
        if not line.moves:
            return True
        if memcmp(line.arrival, packet + 12, 8) != 0:
            return False
        return line.change == 0 or (size >= 40 and packet[9] == TCP and not packet[6] & 0x1F and packet[7] == 0)

    cdef void _readdress(self, uint32_t link, uint8_t *packet) noexcept:
        """Write the real addresses into a packet, and update the checksums of IPv4 (offset 10) and TCP (36)."""
        cdef LinkAddresses *line
        if link == NONE or not self._addresses[link].moves:
            return
        line = &self._addresses[link]
        memcpy(packet + 12, line.recorded, 8)
        if line.change:
            _update_checksum(packet + 10, line.change)
            _update_checksum(packet + 36, line.change)

    def feed(self, bytes data, number, list packets):
        """Convert the complete frames in a piece of the stream, and keep an incomplete one for the next call."""
        cdef bytes buffer = self._rest + data if self._rest else data
        cdef const uint8_t *raw = <const uint8_t *> PyBytes_AS_STRING(buffer)
        cdef Py_ssize_t at = 0, end = PyBytes_GET_SIZE(buffer), stop, found = 0, total = 0
        cdef int64_t first = number
        cdef uint64_t oldest_ns = 0
        cdef FrameHead head
        cdef uint32_t size, sent
        cdef const uint8_t *comment
        cdef bint only_writes = packets is None and self._writer is not None
        while at + <Py_ssize_t> sizeof(FrameHead) <= end:
            memcpy(&head, raw + at, sizeof(FrameHead))
            size, sent = head.size, head.sent
            stop = at + sizeof(FrameHead) + size + sent + head.comment
            if stop > end:
                break
            at += sizeof(FrameHead)
            found += 1
            total += size
            oldest_ns = oldest_ns or head.time_ns
            comment = raw + at + size + sent
            if only_writes and self._is_simple(head.link, raw + at, size) and _is_one_line_of_ascii(comment, head.comment):
                self._take_simple(&head, raw + at, comment)
            else:
                self._take_other(
                    first + found, head.time_ns, head.link, buffer[at:at + size], buffer[at + size + sent:stop],
                    head.flags & DELIVERED != 0,
                    buffer[at + size:at + size + sent] if head.flags & SENT_DIFFERS else None, packets,
                )
            if not head.flags & DELIVERED:
                self.dropped.append(first + found)
            at = stop
        self._rest = buffer[at:]
        return Fed(found, total, oldest_ns)

    cdef int _take_simple(self, FrameHead *head, const uint8_t *packet, const uint8_t *comment) except -1:
        """Write the pcapng block of a packet with at most one comment."""
        cdef uint32_t size = head.size, comment_size = head.comment
        cdef uint32_t options_at = BLOCK_HEAD_BYTES + size + (-size & 3)
        cdef uint32_t length = options_at + (8 + comment_size + (-comment_size & 3) if comment_size else 0) + 4
        cdef uint64_t stamp = head.time_ns + <uint64_t> self._wall_offset_ns
        cdef uint8_t *block = room_for(&self._blocks, length)
        _put32(block, ENHANCED_PACKET)
        _put32(block + 4, length)
        _put32(block + 8, self._count if head.link == NONE else head.link)
        _put32(block + 12, <uint32_t> (stamp >> 32))
        _put32(block + 16, <uint32_t> stamp)
        _put32(block + 20, size)
        _put32(block + 24, size)
        memcpy(block + BLOCK_HEAD_BYTES, packet, size)
        if size >= 20:
            _complete_checksum(block + BLOCK_HEAD_BYTES, size)
            self._readdress(head.link, block + BLOCK_HEAD_BYTES)

        memset(block + BLOCK_HEAD_BYTES + size, 0, length - BLOCK_HEAD_BYTES - size)  # padding, and the options' end
        if comment_size:
            _put32(block + options_at, comment_size << 16 | OPTION_COMMENT)
            memcpy(block + options_at + 4, comment, comment_size)
        _put32(block + length - 4, length)
        self._blocks.used += length
        return 0

    cdef int _take_other(
        self, int64_t number, uint64_t time_ns, uint32_t link, bytes arrived, bytes comment, bint delivered, bytes sent,
        list packets,
    ) except -1:
        """Write the pcapng block of any packet by the functions in Python, and append the packet to ``packets``."""
        cdef bytes recorded = self._real(link, completed(arrived))
        cdef bytes block
        text = comment.decode(errors="replace")
        if self._writer is not None:
            block = self._writer.packet(self._count if link == NONE else link, time_ns, recorded, text)
            memcpy(room_for(&self._blocks, len(block)), PyBytes_AS_STRING(block), len(block))
            self._blocks.used += len(block)
        if packets is not None:
            recorded_sent = self._real(link, sent) if sent else sent
            recorded_link = NOBODY if link == NONE else self._links[link]
            packets.append(RecordedPacket(number, time_ns, recorded_link, recorded, text, delivered, recorded_sent, link))
        return 0

    def take(self):
        return take_bytes(&self._blocks)
