"""What captures of clients' traffic prove, and what they cannot."""

from __future__ import annotations

import functools
import random
from pathlib import Path

import pytest

from raftmon.driver.checkers.base import combine
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.tools.captures.operations import Observed
from raftmon.driver.tools.captures.reader import CapturedTraffic, Clock
from raftmon.driver.tools.captures.verdict import check_captures
from raftmon.monitor.packets.capture_reader import read_capture
from tests.driver.tools.captures.made_captures import DAMAGES, Packet, Talk, damaged, write_capture
from tests.support.command_line import raftmon

CAPTURES = Path(__file__).with_name("data")
OK = b"+OK\r\n"


def checked(*paths: Path, **options):
    history, results = check_captures(paths, check_safely, **options)
    return combine(results).value, " ".join(result.sentence for result in results), history


@pytest.fixture
def redis(tmp_path):
    """A server and its clients; call it for the verdict."""

    class Redis:
        def __init__(self) -> None:
            self.packets: list[Packet] = []

        def client(self, server: str = "10.0.0.9:6379", **options) -> Talk:
            return Talk(self.packets, server, **options)

        def __call__(self, **options):
            packets = sorted(self.packets, key=lambda one: one[0])
            return checked(write_capture(tmp_path / "made.pcapng", packets), **options)

    return Redis()


def test_the_history_of_a_run_s_applications_names_their_hosts(tmp_path):
    packets: list[Packet] = []
    Talk(packets).redis(1, "SET x 1", OK)
    path = write_capture(tmp_path / "made.pcapng", packets)
    observed = Observed(names={"10.0.0.9": "n1"}, hosts={"10.0.0.1": "c2"})
    CapturedTraffic(observed).read([Clock(path)])

    history, _ = observed.histories(path, closed=True)

    assert [(operation.node, operation.host) for operation in history] == [("n1", "c2")]


def test_a_stale_read_is_invalid_on_a_condition(redis):
    one, other = redis.client(), redis.client()
    one.redis(1, "SET x 1", OK)
    one.redis(3, "SET x 2", OK)
    other.redis(5, "GET x", b"$1\r\n1\r\n")
    verdict, sentence, history = redis()
    assert (verdict, len(history)) == ("invalid", 3)
    assert "unless a client outside the capture wrote one of these values again" in sentence
    verdict, sentence, _ = redis(closed=True)
    assert verdict == "invalid"
    assert "unless" not in sentence


def test_a_value_from_before_the_capture_is_read_and_replaced(redis):
    one, other = redis.client(), redis.client()
    one.redis(1, "GET x", b"$3\r\nold\r\n")
    one.redis(3, "SET x new", OK)
    other.redis(5, "GET x", b"$3\r\nnew\r\n")
    assert redis(closed=True)[0] == "valid"


def test_what_a_closed_capture_shows_of_an_old_value(redis):
    one, other = redis.client(), redis.client()
    one.redis(1, "SET x new", OK)
    other.redis(5, "GET x", b"$3\r\nold\r\n")
    assert redis()[0] == "valid"  # somebody else may have written it


@pytest.mark.parametrize(
    ("command", "response"),
    [
        ("EVAL code 1 x", b":1\r\n"),
        ("APPEND x 1", b":2\r\n"),
        ("RENAME y x", OK),
        ("NEWCOMMAND x", OK),
        ("SWAPDB 0 1", OK),
    ],
)
def test_nothing_is_concluded_across_an_unknown_effect(redis, command, response):
    one, other = redis.client(), redis.client()
    one.redis(1, "SET x 1", OK)
    one.redis(3, "SET x 2", OK)
    one.redis(5, command, response)
    other.redis(7, "GET x", b"$1\r\n1\r\n")
    assert redis(closed=True)[0] == ("valid" if "x" in command.split() else "unknown")
    one.redis(9, "SET x 3", OK)
    other.redis(11, "GET x", b"$1\r\n1\r\n")
    assert redis(closed=True)[0] == "invalid"


@pytest.mark.parametrize("command", ["SET x 1 PX 2", "SETEX x 1 1", "PEXPIRE x 2", "FLUSHALL", "FLUSHDB"])
def test_a_key_may_vanish(redis, command):
    one, other = redis.client(), redis.client()
    one.redis(0.1, "SET x 1", OK)
    one.redis(1, command, b":1\r\n" if command.startswith("PEXPIRE") else OK)
    other.redis(1500, "GET x", b"$-1\r\n")
    assert redis(closed=True)[0] == "valid"


def test_a_key_that_cannot_vanish_was_lost(redis):
    one, other = redis.client(), redis.client()
    one.redis(1, "SET x 1", OK)
    other.redis(5, "GET x", b"$-1\r\n")
    assert redis()[0] == "unknown"  # a client outside may have deleted it
    assert redis(closed=True)[0] == "invalid"


def test_servers_without_common_data_are_judged_apart(redis):
    one, other = redis.client("10.0.0.8:6379"), redis.client("10.0.0.9:6379")
    for number in range(5):
        one.redis(10 * number + 1, f"SET x {number}", OK)
        other.redis(10 * number + 5, "GET x", b"$4\r\nmine\r\n")
    verdict, _, history = redis(closed=True)
    assert verdict == "valid"
    assert {one.key for one in history} == {"10.0.0.8:6379: x", "10.0.0.9:6379: x"}


def test_masters_of_one_name_have_the_same_data(redis):
    one, other, sentinel = redis.client("10.0.0.8:6379"), redis.client("10.0.0.9:6379"), redis.client("10.0.0.7:26379")
    one.redis(1, "SET x 1", OK)
    one.redis(3, "SET x 2", OK)
    other.redis(5, "GET x", b"$1\r\n1\r\n")
    assert redis()[0] == "valid"
    for at_ms, host in ((0.1, b"10.0.0.8"), (4, b"10.0.0.9")):
        response = b"*2\r\n$8\r\n%s\r\n$4\r\n6379\r\n" % host
        sentinel.redis(at_ms, "SENTINEL get-master-addr-by-name m", response, takes_ms=0.1)
    assert redis()[0] == "invalid"


def test_a_transaction_takes_effect_at_its_end(redis):
    one, other = redis.client(), redis.client()
    one.redis(1, "MULTI", OK)
    one.redis(3, "SET x 1", b"+QUEUED\r\n")
    other.redis(5, "GET x", b"$-1\r\n")
    one.redis(7, "EXEC", b"*1\r\n+OK\r\n")
    other.redis(9, "GET x", b"$1\r\n1\r\n")
    assert redis(closed=True)[0] == "valid"


def test_a_connection_from_the_middle_is_believed_only_when_its_pairs_fit(redis):
    one = redis.client(joined=True)
    one.answer(0.5, b"$1\r\n7\r\n")  # of a request before the capture
    one.redis(1, "SET x 1", b":5\r\n")  # no response to SET
    one.redis(3, "GET x", b"$1\r\n3\r\n")
    verdict, _, history = redis(closed=True)
    assert verdict == "valid"
    assert [one.outcome.value for one in history if one.value == "1"] == ["info"]


def test_encrypted_connections_are_named(redis):
    one = redis.client()
    one.ask(1, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03")
    one.answer(2, b"\x16\x03\x03\x00\x7a\x02")
    verdict, sentence, history = redis()
    assert verdict == "unknown"
    assert "the connections are encrypted" in sentence
    assert any("1 connections are encrypted" in str(note) for note in history.notes)


SEEN = {
    "etcd-clean.pcap.zst": ("valid", 2131, ""),
    "etcd-serializable.pcap.zst": ("valid", 2277, "702 reads were late, by up to 6616"),
    "redis-failover.pcap.zst": ("invalid", 25544, "had replaced it"),
    "redis-mixed.pcap.zst": ("valid", 21012, ""),
    "zookeeper-cut.pcap.zst": ("valid", 883, "301 reads were late, by up to 7979"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", SEEN)
def test_stock_servers(name):
    verdict, sentence, history = checked(CAPTURES / name)
    expected, operations, said = SEEN[name]
    assert (verdict, len(history)) == (expected, operations)
    assert said in sentence


@pytest.mark.slow
@pytest.mark.parametrize("name", ["etcd-serializable.pcap.zst", "zookeeper-cut.pcap.zst"])
def test_late_reads_are_wrong_if_strictly_checked(name):
    assert checked(CAPTURES / name, strict=True)[0] == "invalid"


@functools.cache
def _packets(name: str) -> list[Packet]:
    return [(packet.time_ns, packet.data) for packet in read_capture(CAPTURES / name) if packet.data[:1] == b"\x45"]


@pytest.mark.slow
@pytest.mark.parametrize("damage", DAMAGES)
@pytest.mark.parametrize("name", ["etcd-clean.pcap.zst", "redis-mixed.pcap.zst", "zookeeper-cut.pcap.zst"])
def test_a_damaged_copy_is_not_invalid(tmp_path, name, damage):
    chance = random.Random(f"{name} {damage}")
    packets = damaged(_packets(name)[:6000], damage, chance)
    assert checked(write_capture(tmp_path / "damaged.pcapng", packets))[0] in ("valid", "unknown")


def test_two_captures_with_different_clocks_are_one_history(tmp_path):
    packets: list[Packet] = []
    writer, reader = Talk(packets, "10.0.0.8:6379"), Talk(packets, "10.0.0.9:6379")
    for number in range(9):
        writer.redis(10 * number + 1, f"SET x v{number}", OK)
        reader.redis(10 * number + 5, "GET x", b"$2\r\nv%d\r\n" % number)
    first = [one for one in packets if one[1][16:20] == b"\x0a\0\0\x08" or one[1][12:16] == b"\x0a\0\0\x08"]
    second = [(time_ns - 60_000_000, data) for time_ns, data in packets if (time_ns, data) not in first]
    paths = [write_capture(tmp_path / f"{n}.pcapng", part) for n, part in enumerate((first, second))]
    verdict, sentence, _ = checked(*paths, closed=True)
    assert (verdict, "--skew-ms" in sentence) == ("unknown", True)
    assert checked(*paths, closed=True, skew_ms=60)[0] == "valid"
    both = [*second, *((time_ns - 60_000_000, data) for time_ns, data in first)]  # this host saw everything
    paths[1] = write_capture(tmp_path / "both.pcapng", sorted(both, key=lambda one: one[0]))
    assert checked(*paths, closed=True)[0] == "valid"


@pytest.mark.slow
def test_the_command(tmp_path):
    packets: list[Packet] = []
    one = Talk(packets)
    one.redis(1, "SET x 1", OK)
    one.redis(3, "GET x", b"$1\r\n1\r\n")
    path = write_capture(tmp_path / "made.pcapng", packets)
    done = raftmon("check", path)
    assert (done.returncode, "2 operations" in done.stdout, "1 server (10.0.0.9:6379)" in done.stdout) == (
        0,
        True,
        True,
    )
    (tmp_path / "a.json").write_text("{}")
    done = raftmon("check", path, tmp_path / "a.json")
    assert done.returncode == 64
    assert "a.json is not a capture" in done.stderr


def test_a_connection_behind_nat_is_counted_once(redis):
    """A host that translates addresses has each packet twice, so a created key would seem to be created twice."""
    one = redis.client()
    one.redis(1, "SET x 1 NX", OK)
    copies = [
        (time_ns + 1000, data.replace(b"\x0a\0\0\x09", b"\x0a\0\0\x63").replace(b"\x0a\0\0\x01", b"\x0a\0\0\x62"))
        for time_ns, data in redis.packets
    ]
    redis.packets += copies
    verdict, _, history = redis(closed=True)
    assert (verdict, len(history)) == ("valid", 1)
