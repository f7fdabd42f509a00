"""ZooKeeper documents that a read may be stale even after a ``sync``."""

import struct

import pytest

from tests.driver.tools.captures.made_captures import Talk, write_capture
from tests.driver.tools.captures.test_verdicts import checked

GET, SET, SYNC = 4, 5, 9


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def stat(zxid: int) -> bytes:
    return struct.pack(">qq", 1, zxid) + bytes(52)


class Session(Talk):
    """A client that uses the node /x."""

    def __init__(self, packets: list) -> None:
        super().__init__(packets, "10.0.0.9:2181")
        self.ask(0.1, sized(bytes(44)))
        self.answer(0.2, sized(bytes(36)))

    def call(self, at_ms: int, kind: int, arguments: bytes, zxid: int, result: bytes) -> None:
        self.ask(at_ms, sized(struct.pack(">ii", at_ms, kind) + sized(b"/x") + arguments))
        self.answer(at_ms + 0.5, sized(struct.pack(">iqi", at_ms, zxid, 0) + result))

    def write(self, at_ms: int, number: int) -> None:
        self.call(at_ms, SET, sized(b"%d" % number) + struct.pack(">i", -1), number, stat(number))

    def read_after_sync(self, at_ms: int, number: int, zxid: int) -> None:
        self.call(at_ms, SYNC, b"", zxid, sized(b"/x"))
        self.call(at_ms + 1, GET, b"\0", zxid, sized(b"%d" % number) + stat(zxid))


@pytest.mark.parametrize(
    ("read", "options", "expected"),
    [
        pytest.param((2, 2), {}, "valid", id="fresh"),
        pytest.param((1, 1), {}, "unknown", id="stale"),
        pytest.param((1, 1), {"closed": True}, "unknown", id="stale, without other clients"),
        pytest.param((1, 1), {"strict": True}, "invalid", id="stale, with --all-reads"),
        pytest.param((1, 2), {}, "invalid", id="an old value with a new version"),
    ],
)
def test_a_stale_read_after_a_sync_is_reported_and_accuses_no_server(tmp_path, read, options, expected):
    packets: list = []
    writer, reader = Session(packets), Session(packets)
    writer.write(1, 1)
    writer.write(3, 2)
    reader.read_after_sync(10, *read)

    verdict, sentence, _ = checked(write_capture(tmp_path / "made.pcapng", packets), **options)

    assert verdict == expected, sentence
    assert expected != "unknown" or "a read after a sync was stale" in sentence


@pytest.mark.parametrize(("read", "expected"), [((2, 2), "valid"), ((1, 1), "invalid")])
def test_a_session_must_see_its_own_write(tmp_path, read, expected):
    packets: list = []
    session = Session(packets)
    session.write(1, 1)
    session.write(3, 2)
    session.read_after_sync(10, *read)

    verdict, sentence, _ = checked(write_capture(tmp_path / "made.pcapng", packets), closed=True)

    assert verdict == expected, sentence
