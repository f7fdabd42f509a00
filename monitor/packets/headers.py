"""Where the fields of IP headers are (RFC 791, RFC 8200), for code that cannot afford a ``PacketView``."""

IPV4_HEADER_BYTES = 20  # without options
IPV4_TOTAL_LENGTH = slice(2, 4)
IPV4_CHECKSUM = slice(10, 12)
IPV4_ADDRESSES = slice(12, 20)  # source, then target
IPV4_PAIR_BYTES = 8
IPV6_HEADER_BYTES = 40
IPV6_ADDRESSES = slice(8, 40)
_IPV4_PROTOCOL = 9
_IPV6_NEXT_HEADER = 6


def address_pair(packet: bytes) -> bytes:
    """Return the source and the target address: 8 bytes for IPv4, 32 for IPv6."""
    return packet[IPV4_ADDRESSES] if packet[0] >> 4 == 4 else packet[IPV6_ADDRESSES]


def locate_transport(packet: bytes | bytearray) -> tuple[int, int]:
    """Return the offset and the protocol number of what follows the IP header. IPv6 extensions are not skipped."""
    if packet[0] >> 4 == 4:
        header_words = packet[0] & 0x0F
        return header_words * 4, packet[_IPV4_PROTOCOL]
    return IPV6_HEADER_BYTES, packet[_IPV6_NEXT_HEADER]


def is_ipv4_fragment(packet: bytes) -> bool:
    """Whether the packet has a fragment offset, or the flag "more fragments"."""
    return bool(packet[6] & 0x3F or packet[7])


def is_later_ipv4_fragment(packet: bytes) -> bool:
    """Whether the packet has a fragment offset, and so no transport header."""
    return bool(packet[6] & 0x1F or packet[7])
