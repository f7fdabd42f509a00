"""Tables of nftables with a set of links, which belong to this process. Messages: linux/netfilter/nf_tables.h.

A table belongs to the socket that created it (NFT_TABLE_F_OWNER, Linux 5.12). When this process ends, in whatever way,
the kernel removes the table. Packets are then queued for a monitor that no longer exists, so the cluster is cut.

The messages are built with struct. pyroute2 also supports them, but takes a tenth of a second to import, which would
delay every run. Presented addresses are rewritten without touching a checksum: the source moves by +k and the
destination by -k (``raftmon.monitor.packets.addresses``).
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import struct
from collections.abc import Iterable, Iterator

from raftmon.setup.network.firewall import PASSED_MARK
from raftmon.setup.network.nfqueue import ACK, REQUEST, attribute, netfilter

PREROUTING = 0
FORWARD = 2
OUTPUT = 3
SOURCE = 12
DESTINATION = 16
"""The offsets of a packet's addresses in its IPv4 header."""
_SUBSYSTEM = 10  # NFNL_SUBSYS_NFTABLES
_BEGIN, _END = 0x10, 0x11  # NFNL_MSG_BATCH_*
_NEWTABLE = 0
_NEWCHAIN = 3
_NEWRULE = 6
_NEWSET = 9
_NEWSETELEM = 12
_DELSETELEM = 14
_ERROR = 2
_CREATE = 0x400
_APPEND = 0x800  # else a new rule precedes the others
_NESTED = 0x8000
_SO_SNDBUFFORCE = 32
_IPV4 = 2  # NFPROTO_IPV4
_BEFORE_MANGLE = -151
_OWNER = 2  # NFT_TABLE_F_OWNER
_REGISTER = 1
_PACKET_MARK = 3  # NFT_META_MARK
_NETWORK_HEADER = 1
_TRANSPORT_HEADER = 2
_PORTS_REGISTER = 10  # NFT_REG32_02: the four bytes after a pair of addresses in _REGISTER
_DYNAMIC = 0x20  # NFT_SET_EVAL: rules change the set
_DELETE = 2  # NFT_DYNSET_OP_DELETE
_ANSWER_BYTES = 1 << 16
_AT_ONCE = 3000  # links per message
_ASKED_BYTES = 4 << 20  # one transaction is one datagram: 20 bytes per link, twice if all change
_SET = "links"


def text(kind: int, value: str) -> bytes:
    """Return an attribute with a text."""
    return attribute(kind, value.encode() + b"\0")


def number(kind: int, value: int) -> bytes:
    """Return an attribute with a 32-bit number."""
    return attribute(kind, struct.pack(">i", value))


def nested(kind: int, *parts: bytes) -> bytes:
    """Return an attribute that contains others."""
    return attribute(kind | _NESTED, b"".join(parts))


def expression(name: str, *parts: bytes) -> bytes:
    """Return an expression, which is one step of a rule."""
    return nested(1, text(1, name), nested(2, *parts))


def load(offset: int, size: int, header: int = _NETWORK_HEADER, register: int = _REGISTER) -> bytes:
    """Return an expression that loads bytes of the packet's header into the register."""
    return expression("payload", number(1, register), number(2, header), number(3, offset), number(4, size))


def write(offset: int, value: bytes) -> tuple[bytes, bytes]:
    """Return expressions that write ``value`` into the packet. No checksum is changed."""
    where = number(2, _NETWORK_HEADER), number(3, offset), number(4, len(value))
    return (
        expression("immediate", number(1, _REGISTER), nested(2, attribute(1, value))),
        expression("payload", *where, number(5, _REGISTER)),
    )


def set_mark(mark: int) -> tuple[bytes, bytes]:
    """Return expressions that set the packet's firewall mark."""
    return (
        expression("immediate", number(1, _REGISTER), nested(2, attribute(1, struct.pack("=I", mark)))),
        expression("meta", number(2, _PACKET_MARK), number(3, _REGISTER)),
    )


def in_links() -> tuple[bytes, bytes]:
    """Return expressions that continue only with packets whose addresses are in the table's set of links."""
    return load(SOURCE, 8), expression("lookup", text(1, _SET), number(2, _REGISTER), number(4, 1))


class LinkTable:
    """A table with a set of links, identified by the 8 bytes of addresses in their packets. Initially it is empty.

    ``chains`` are (name, hook, rules), and a rule consists of its expressions. All chains run just before mangle.
    Raises OSError if the kernel refuses the table.
    """

    _KEY_BYTES = 8
    _SET_FLAGS = 0

    def __init__(self, name: str, chains: Iterable[tuple[str, int, Iterable[Iterable[bytes]]]]) -> None:
        self._name = name
        self._socket = netfilter()
        with contextlib.suppress(OSError):  # else the system's default, enough for some 70 nodes
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _ASKED_BYTES)
        self._serial = 0
        self._links: frozenset[bytes] = frozenset()

        # The first argument of each attribute is its NFTA_* number in nf_tables.h.
        table = text(1, name)
        layout = number(3, self._SET_FLAGS) + number(4, 0) + number(5, self._KEY_BYTES)
        steps = [
            (_NEWTABLE, table + number(2, _OWNER)),
            (_NEWSET, table + text(2, _SET) + layout + number(10, 1)),
        ]
        for chain, hook, rules in chains:
            hook_attribute = nested(4, number(1, hook), number(2, _BEFORE_MANGLE))
            steps.append((_NEWCHAIN, table + text(3, chain) + hook_attribute + text(7, "filter")))
            steps += [(_NEWRULE, table + text(2, chain) + nested(4, *rule)) for rule in rules]

        try:
            self._transact(*steps)
        except OSError:
            self.close()
            raise

    def set(self, links: Iterable[bytes]) -> None:
        """Replace the links in the set. Raises OSError if the kernel refuses that."""
        wanted = frozenset(links)
        steps = [(_DELSETELEM, self._links - wanted), (_NEWSETELEM, wanted - self._links)]
        self._transact(*((kind, self._elements(part)) for kind, keys in steps for part in _split_keys(sorted(keys))))
        self._links = wanted

    def close(self) -> None:
        """Close the socket, which removes the table and its set."""
        self._socket.close()

    def _elements(self, keys: Iterable[bytes]) -> bytes:
        listed = (nested(1, nested(1, attribute(1, key))) for key in keys)
        return text(1, self._name) + text(2, _SET) + nested(3, *listed)

    def _transact(self, *steps: tuple[int, bytes]) -> None:
        """Carry out all of these steps or none. Raises OSError with the kernel's reason."""
        if not steps:
            return

        begin_serial = self._serial + 1
        batch = [self._message(_BEGIN, 0, b"", of=_SUBSYSTEM)]
        batch += [self._message(_SUBSYSTEM << 8 | kind, ACK | _CREATE | _APPEND, body) for kind, body in steps]
        batch.append(self._message(_END, 0, b"", of=_SUBSYSTEM))
        self._socket.send(b"".join(batch))

        # The kernel acknowledges each step with an error message, whose code is 0 on success.
        unacknowledged = {begin_serial + 1 + index for index in range(len(steps))}
        error_code = 0
        while unacknowledged and not error_code:
            response = self._socket.recv(_ANSWER_BYTES)
            offset = 0
            # A message has a header of 16 bytes and a code of 4, and is aligned to four bytes.
            while offset + 20 <= len(response):
                size, kind, _flags, serial, _port, code = struct.unpack_from("=IHHIIi", response, offset)
                if kind == _ERROR:
                    unacknowledged.discard(serial)
                    error_code = error_code or -code
                offset += max(size + 3 & ~3, 16)
        if error_code:
            raise OSError(error_code, f"nftables: {os.strerror(error_code)}")

    def _message(self, kind: int, flags: int, body: bytes, of: int = 0) -> bytes:
        self._serial += 1
        family = 0 if of else _IPV4
        content = struct.pack(">BBH", family, 0, of) + body
        return struct.pack("=IHHII", len(content) + 16, kind, REQUEST | flags, self._serial, 0) + content


def _split_keys(keys: list[bytes]) -> Iterator[list[bytes]]:
    """Yield as many keys at once as fit into an attribute: its size has 16 bits, and an element takes 20 bytes."""
    for start in range(0, len(keys), _AT_ONCE):
        yield keys[start : start + _AT_ONCE]


_OLDEST = (5, 18)  # copies bear the time at which the packet came (5.18); a table belongs to its maker (5.12)


def kernel_can() -> bool:
    """Whether this Linux version supports everything that ``PassingLinks`` needs."""
    version = re.match(r"(\d+)\.(\d+)", os.uname().release)
    return version is not None and (int(version[1]), int(version[2])) >= _OLDEST


def _log(group: int, at_once: int) -> bytes:
    """Copy the packet to the log; ``at_once`` copies are handed over together."""
    return expression("log", attribute(1, struct.pack(">H", group)), attribute(4, struct.pack(">H", at_once)))


def _equals(value: bytes) -> bytes:
    """Return an expression that continues only if the register begins with these bytes."""
    return expression("cmp", number(1, _REGISTER), number(2, 0), nested(3, attribute(1, value)))


def _forward(real: bytes, presented: bytes, group: int, at_once: int) -> tuple[bytes, ...]:
    """Return expressions that copy a packet to the log, and send it past the queue; see ``PassingLinks``."""
    readdress = (*write(SOURCE, presented), *write(DESTINATION, real)) if real != presented else ()
    return (_log(group, at_once), *set_mark(PASSED_MARK), *readdress)


class PassingLinks(LinkTable):
    """The links whose packets the kernel forwards without queueing them. Initially there are none.

    ``real`` and ``presented`` are the first two bytes of the nodes' addresses. If they differ, addresses are rewritten.
    Forwarded packets get PASSED_MARK, and are copied to log ``group``, ``at_once`` packets at a time. A packet that
    this namespace sends to address ``call`` flushes the log. Raises OSError if the kernel refuses the table.
    """

    def __init__(self, real: bytes, presented: bytes, group: int, at_once: int, call: str) -> None:
        passing = (*in_links(), *_forward(real, presented, group, at_once))
        calling = (
            load(DESTINATION, 4),
            _equals(socket.inet_aton(call)),
            _log(group, 1),
            expression("immediate", number(1, 0), nested(2, nested(2, number(1, 0)))),  # drop
        )
        super().__init__("raftmon", (("pass", PREROUTING, [passing]), ("call", OUTPUT, [calling])))


HTTP_STARTS = (b"POST /ra", b"HTTP/1.1")
"""A segment that begins so starts a new exchange between etcd members, which may contain any message."""

_TOTAL_LENGTH, _PROTOCOL = 2, 9  # offsets in the IPv4 header
_DATA_OFFSET, _TCP_FLAGS = 12, 13  # offsets in the TCP header
_TCP_HEADER_SIZES = (20, 32, 44)  # without options, with timestamps, and with a SACK block besides
_SYN = b"\x02"
_BARE_ACK_LENGTH = (52).to_bytes(2, "big")
_BARE_ACK = b"\x80\x10"  # a header of 32 bytes, and no flag but ACK
_NO_PORTS = bytes(4)
_ACCEPT = 1  # NF_ACCEPT


class PassingFlows(LinkTable):
    """The parts of queued links that the kernel forwards: one direction of a TCP connection, or bare acknowledgements.

    The kernel itself takes a connection out at a SYN or at one of ``HTTP_STARTS``. If the monitor did, the segments
    after that one would already have passed. The arguments are those of ``PassingLinks``.
    """

    _KEY_BYTES = 12
    _SET_FLAGS = _DYNAMIC

    def __init__(self, real: bytes, presented: bytes, group: int, at_once: int) -> None:
        addresses, lookup = in_links()
        is_tcp = (load(_PROTOCOL, 1), _equals(bytes([socket.IPPROTO_TCP])))
        flow = (addresses, load(0, 4, _TRANSPORT_HEADER, _PORTS_REGISTER))
        take_out = expression("dynset", text(1, _SET), number(2, 1), number(3, _DELETE), number(4, _REGISTER))
        end_chain = expression("immediate", number(1, 0), nested(2, nested(2, number(1, _ACCEPT))))
        forward = (lookup, *_forward(real, presented, group, at_once), end_chain)

        acknowledgements = (
            *is_tcp,
            load(_TOTAL_LENGTH, 2),
            _equals(_BARE_ACK_LENGTH),
            load(_DATA_OFFSET, 2, _TRANSPORT_HEADER),
            _equals(_BARE_ACK),
            addresses,
            expression("immediate", number(1, _PORTS_REGISTER), nested(2, attribute(1, _NO_PORTS))),
        )
        syn_bit = expression(
            "bitwise",
            number(1, _REGISTER),
            number(2, _REGISTER),
            number(3, 1),
            nested(4, attribute(1, _SYN)),
            nested(5, attribute(1, bytes(1))),
        )

        rules = [
            (*acknowledgements, *forward),
            (load(_TCP_FLAGS, 1, _TRANSPORT_HEADER), syn_bit, _equals(_SYN), *flow, take_out),
        ]
        for start in HTTP_STARTS:
            for offset in _TCP_HEADER_SIZES:
                rules.append((load(offset, len(start), _TRANSPORT_HEADER), _equals(start), *flow, take_out))
        rules.append((*is_tcp, *flow, *forward))

        super().__init__("raftmon-flows", (("pass", PREROUTING, rules),))
        self._is_empty = True

    def add(self, addresses: bytes, ports: bytes | None) -> None:
        """Forward a connection's direction, or without ``ports`` a link's acknowledgements. Raises OSError."""
        self._is_empty = False
        self._transact((_NEWSETELEM, self._elements([addresses + (ports or _NO_PORTS)])))

    def clear(self) -> None:
        """Queue everything again. Raises OSError."""
        if not self._is_empty:
            self._transact((_DELSETELEM, text(1, self._name) + text(2, _SET)))
            self._is_empty = True
