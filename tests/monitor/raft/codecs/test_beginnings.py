"""No codec claims a connection of another protocol, whichever direction is seen first and however little of it."""

from __future__ import annotations

import pytest

from raftmon.monitor.raft.codecs.base import MAX_SNIFFED, asked_first, guess, load_built_in

_HTTP2_SETTINGS = bytes.fromhex("000006040000000000000500004000")  # of a gRPC server in Go
_POSTGRES = b"\0\3\0\0user\0a\0\0"  # 16 bytes with their size: 0x10 is also the type of a message of ZooKeeper
OTHERS = {
    "http client": b"GET / HTTP/1.1\r\nHost: a:80\r\nUser-Agent: curl/7.88.1\r\nAccept: */*\r\n\r\n",
    "http upload": b'POST /v1/kv/x HTTP/1.1\r\nHost: a:80\r\nContent-Length: 7\r\n\r\n{"a":1}',
    "http server": b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}",
    "http proxy": b"CONNECT a.example:443 HTTP/1.1\r\nHost: a.example:443\r\n\r\n",
    "http/2 client": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000040000000000"),
    "http/2 server": _HTTP2_SETTINGS + bytes.fromhex("00000004010000000000000408000000000000ffffff"),
    "http/2 server, no settings": bytes.fromhex("000000040000000000000000040100000000"),
    "http/2 server, three": bytes.fromhex("00001204000000000000030000006400040000ffff000500004000"),
    "tls client": bytes.fromhex("1603010200010001fc0303") + bytes(range(64)),
    "tls server": bytes.fromhex("160303007a020000760303") + bytes(range(64)),
    "tls data": bytes.fromhex("1703030045") + bytes(range(69)),
    "postgresql, one letter": b"\0\0\0\x10" + _POSTGRES,
    "postgresql": b"\0\0\0\x29\0\3\0\0user\0postgres\0database\0postgres\0\0",
    "postgresql, tls?": bytes.fromhex("0000000804d2162f"),
    "postgresql server": b"R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0",
    "mysql server": b"\x4a\0\0\0\x0a8.0.36\0\x08\0\0\0" + bytes(range(1, 60)),
    "mariadb server": b"\x78\0\0\0\x0a5.5.5-10.11.6-MariaDB\0" + bytes(range(1, 60)),
    "mysql client": b"\x54\0\0\x01\x85\xa6\xff\x01\0\0\0\x01\x2d" + bytes(23) + b"root\0",
    "redis": b"*1\r\n$4\r\nPING\r\n",
    "redis, inline": b"PING\r\n",
    "redis hello": b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n",
    "redis server": b"+OK\r\n:1\r\n$-1\r\n",
    "amqp client": b"AMQP\0\0\x09\x01",
    "amqp server": b"\x01\0\0\0\0\x01\xd6\0\x0a\0\x0a\0\x09\0\0\x01\xb1\x0ccapabilitiesF",
    "memberlist ping": b"\0\x85\xa4Node\xa2n2\xa5SeqNo\x07\xaaSourceAddr\xc4\x04\x7f\0\0\x01\xaaSourceNode\xa2n1",
    "memberlist ping, address first": b"\0\x84\xaaSourceAddr\xa4\x7f\0\0\x01\xa5SeqNo\x07",
    "memberlist state": b"\x06\x83\xa4Join\xc3\xa5Nodes\x03\xacUserStateLen\x40",
    "memberlist, labelled": b"\xf4\x03dc1\x06\x83\xa4Join\xc3\xa5Nodes\x03",
    "memberlist, encrypted": b"\x0a\0\0\0\x65\x01" + bytes(range(90)),
    "serf client": b"\x82\xa7Command\xa9handshake\xa3Seq\0\x81\xa7Version\x01",
    "consul call": b"\0\x82\xa3Seq\x01\xadServiceMethod\xabStatus.Ping",
    "yamux": b"\x04\0\x01\0\x01\0\0\0\x01\0\0\0\0",
    "mongodb": b"\x3a\0\0\0\x01\0\0\0\0\0\0\0\xd4\x07\0\0\0\0\0\0admin.$cmd\0",
    "cassandra": b"\x04\0\0\0\x05\0\0\0\0",
    "zookeeper client": b"\0\0\0\x2c" + bytes(14) + b"\x75\x30" + bytes(11) + b"\x10" + bytes(17),
    "galera": b"\x1c\0\0\0\0\0\0\0\0\0\0\0\0\0\x20\x03" + bytes(range(16)),
    "ssh": b"SSH-2.0-OpenSSH_9.2p1 Debian-2+deb12u3\r\n",
    "smtp server": b"220 a.example ESMTP Postfix\r\n",
    "json": b'{"jsonrpc":"2.0","method":"ping","id":1}\n',
    "zeros": bytes(MAX_SNIFFED),
    "ones": b"\xff" * MAX_SNIFFED,
    "zlib, no pickle": b"\x20\0\0\0\x78\x9c\x4b\x4c\x4a\x4e\x49\x4d\x4b\xcf\xc8\x04\0\x13\x98\x03\x98" + bytes(12),
}


@pytest.mark.parametrize("from_start", [True, False], ids=["first bytes", "later segment"])
@pytest.mark.parametrize("name", OTHERS)
def test_other_protocols_are_claimed_by_no_codec(name: str, from_start: bool) -> None:
    start = OTHERS[name]
    for size in {*range(8, min(len(start), 64)), len(start)}:
        claimed = guess(load_built_in(), start[:size], from_start=from_start)
        assert claimed in ("foreign", None), f"{claimed.name} after {size} bytes"


def test_the_codecs_of_the_system_under_test_are_asked_first() -> None:
    assert asked_first(None, load_built_in()) == load_built_in()
    order = [codec.name for codec in asked_first("kafka", load_built_in())]
    assert order == ["kafka", *(codec.name for codec in load_built_in() if codec.name != "kafka")]
    assert [codec.name for codec in asked_first("zookeeper", load_built_in())][:2] == [
        "zookeeper",
        "zookeeper-election",
    ]
