"""An uncertain effect excuses the results that it may have caused, and no others. Unread input is never valid."""

from __future__ import annotations

import random
import struct
from pathlib import Path

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.byte_text import RECORDED_BYTES, recorded_text, text, without_unrecorded
from raftmon.driver.tools.captures.effects import (
    ALL_KEYS,
    CAS,
    DELETE,
    EXISTS,
    READ,
    WRITE,
    BroadEffect,
    Impact,
    ObservedEffect,
    Proof,
)
from raftmon.driver.tools.captures.operations import Observed
from raftmon.monitor.raft.database.schema import KEPT_VALUE
from raftmon.setup.errors import InputError
from tests.driver.tools.captures.made_captures import Http, Talk, packed, write_capture
from tests.driver.tools.captures.test_verdicts import checked
from tests.support.command_line import raftmon

pytestmark = pytest.mark.extended


def redis_packets(script, **options):
    """Return the packets of ``command > response`` pairs, one per second. The default response is OK."""
    packets = []
    client = Talk(packets, **options)
    for number, step in enumerate(script.split("; "), 1):
        command, _, response = step.partition(" > ")
        client.redis(1000 * number, command, (response or "+OK").replace(" ", "\r\n").encode() + b"\r\n")
    return packets


@pytest.fixture
def check(tmp_path):
    return lambda packets: checked(write_capture(tmp_path / "made.pcapng", packets), closed=True)


@pytest.mark.parametrize("joined", [False, True])
@pytest.mark.parametrize(
    ("script", "verdict"),
    [
        ("SET x 1; FLUSHDB; GET x > $-1", "valid"),
        ("SET x 1; FLUSHDB; GET x > $1 1", "invalid"),
        ("FLUSHDB; HSET h f 1 > :1; HGETALL h > *0", "invalid"),
        ("SELECT 0; SET x 1; SELECT 1; FLUSHDB; SELECT 0; GET x > $-1", "invalid"),
        ("SELECT 0; SET x 1; SELECT 1; FLUSHALL; SELECT 0; GET x > $-1", "valid"),
        ("SET x 1 EX 2; SET x 2 KEEPTTL; GET x > $-1", "valid"),
        ("SET x 1 EX 2; SET x 2; GET x > $-1", "invalid"),
        ("SET x 1 EX 2; PERSIST x > :1; GET x > $-1", "invalid"),
        ("SET x 1 EX 2; EXPIRE x 60 > :1; GET x > $-1", "invalid"),
        ("SET x 1 EX 1; GET x > $-1; GET x > $1 1", "invalid"),
        ("SET x 1; NEW.COMMAND y; GET x > $-1", "unknown"),
        ("SET x 1; NEW.COMMAND y x; GET x > $-1", "valid"),
        ("SET x 1; EVAL code 1 y; GET x > $1 1", "valid"),
        ("SET x 1; EVAL code 1 y x; GET x > $-1", "unknown"),
        ("SET x 1; EVALSHA f00 2 y x; GET x > $-1", "valid"),
        ("SET x 1; FCALL name 1 y; GET x > $1 2", "unknown"),
        ("SET x 1; SET x 2; EVAL code 0; GET x > $1 1", "unknown"),
        ("SET x 1; EVAL code 1 y; GET x > $1 1; GET x > $-1", "unknown"),
        ("SET x 1 EX 1; EVAL code 1 y; GET x > $-1", "valid"),
        ("SET x 1; EVAL code 1 x; EVAL code 1 y; GET x > $-1", "valid"),
        ("SET x 1; EVAL code 1 y; GET x > $-1; SET z 1; GET z > $-1", "invalid"),
        ("HSET h f 1 > :1; EVAL code 1 h; HGET h f > $1 2", "valid"),
        ("NEW.COMMAND y; SET x 1; GET x > $-1", "invalid"),
        ("SET x 1; LPUSH y x > :1; GET x > $-1", "invalid"),
        ("SET x 1; SET x 2 NEWOPTION; GET x > $1 1", "valid"),
        ("DEL h > :0; HSET h f 1 > :1; MGET h > *1 $-1; EXISTS h > :1", "valid"),
        ("HSET h f 1 > :1; DEL h > :1; HGET h f > $1 1", "invalid"),
        ("HSET h f 1 > :1; SET h[f] 2; HGET h f > $1 1", "valid"),
    ],
)
def test_an_effect_reaches_only_its_keys_and_its_time(check, script, verdict, joined):
    assert check(redis_packets(script, joined=joined))[0] == verdict


def test_the_verdict_counts_what_it_does_not_cover(check):
    _, sentence, _ = check(redis_packets("SET x 1; EVAL code 1 x; GET x > $1 2"))
    assert "1 request has an unknown effect (EVAL 1); 1 result was not checked" in sentence


def test_a_result_that_only_a_script_on_another_key_explains_is_shown_with_it(tmp_path):
    packets = redis_packets("SET x 1; EVAL code 1 y; GET x > $-1; FCALL later 0")
    done = raftmon("check", write_capture(tmp_path / "made.pcapng", packets), "--closed")
    assert done.returncode == 2
    assert 'does not name the key x can explain "read x -> nil": EVAL of' in done.stdout
    shown = [line.rpartition("|")[2].strip() for line in done.stdout.splitlines() if line.startswith("    process")]
    assert shown == ["write x 1", "EVAL", "read x -> nil"]


def test_older_connections_are_checked_together_once_one_sees_a_change_of_the_other(check):
    packets = []
    writer = Talk(packets, joined=True)
    reader = Talk(packets, joined=True)
    for number, seen in enumerate([0, 1, 1]):
        writer.redis(10 * number + 1, f"SET x {number}", b"+OK\r\n")
        reader.redis(10 * number + 5, "GET x", b"$1\r\n%d\r\n" % seen)
    assert check(packets)[0] == "invalid"


def test_an_unrecognised_connection_to_the_server_may_write(check):
    packets = redis_packets("SET x 1; GET x > $-1")
    Talk(packets, joined=True).redis(1500, "NEW.COMMAND", b"+OK\r\n")
    assert check(sorted(packets, key=lambda packet: packet[0]))[0] == "unknown"


@pytest.mark.slow
@pytest.mark.parametrize(("ttl_s", "revoked", "verdict"), [(60, 8, "invalid"), (60, 7, "valid"), (2, 8, "valid")])
def test_a_key_of_etcd_vanishes_only_with_its_lease(check, ttl_s, revoked, verdict):
    packets = []
    client = Http(packets, "10.0.0.9:2379")
    header = {"header": {"revision": 2}}
    client.call(1, "POST /v3/lease/grant", {"TTL": ttl_s}, {"ID": 7, "TTL": ttl_s})
    client.call(2, "POST /v3/kv/put", {"key": packed("x"), "lease": 7}, header)
    client.call(3, "POST /v3/lease/revoke", {"ID": revoked}, header)
    client.call(3000, "POST /v3/kv/range", {"key": packed("x")}, header)
    assert check(packets)[0] == verdict


@pytest.mark.slow
@pytest.mark.parametrize(("is_kept", "verdict"), [(True, "valid"), (False, "unknown")])
def test_an_unknown_call_of_etcd_does_not_excuse_a_lost_key(check, is_kept, verdict):
    packets = []
    client = Http(packets, "10.0.0.9:2379")
    header = {"header": {"revision": 2}}
    stored = {"kvs": [{"key": packed("x"), "value": packed("1"), "mod_revision": 2}], "count": 1}
    client.call(1, "POST /v3/kv/put", {"key": packed("x"), "value": packed("1")}, header)
    client.call(20, "POST /v3/kv/new", {}, header)
    client.call(40, "POST /v3/kv/range", {"key": packed("x")}, header | stored if is_kept else header)
    assert check(packets)[0] == verdict


def draw_step(chance, value, may_expire):
    """Return the effect of a request to a correct register, its next value, and whether that may expire."""
    new = chance.choice("abc")
    return chance.choice(
        [
            *[(ObservedEffect(READ, "x", value), value, may_expire)] * 4,
            (ObservedEffect(EXISTS, "x", found=True) if value else ObservedEffect(READ, "x"), value, may_expire),
            (ObservedEffect(WRITE, "x", new), new, may_expire),
            (ObservedEffect(WRITE, "x", new, proof=Proof.NO_EARLIER_EXPIRY), new, False),
            (ObservedEffect(CAS, "x", [value, new]), new, may_expire),
            (ObservedEffect(DELETE, "x", found=value is not None), None, False),
            (BroadEffect(Impact.REMOVES, ALL_KEYS), None, False),
            (BroadEffect(Impact.EXPIRES, "x"), value, True),
            (BroadEffect(Impact.UNKNOWN, "x"), chance.choice([new, None]), True),
            (BroadEffect(Impact.LISTS, ALL_KEYS, listed=frozenset("x" if value else "")), value, may_expire),
        ]
    )


@pytest.mark.slow
def test_concurrent_requests_to_a_correct_register_stay_valid():
    for seed in range(1500):
        chance = random.Random(seed)
        observed = Observed()
        clients = [observed.client("c", "s", space=space) for space in ("", "", "", chance.choice(["", "?"]))]
        value = chance.choice(["a", "z", None])
        may_expire = True
        for time_ns in range(100, 300, 10):
            if may_expire and chance.random() < 0.2:
                value = None
            effect, value, may_expire = draw_step(chance, value, may_expire and value is not None)
            add = observed.add_broad if isinstance(effect, BroadEffect) else observed.add
            add(
                chance.choice(clients),
                effect,
                time_ns - chance.choice([1, 1, 12, 45]),
                time_ns + chance.choice([1, 1, 12, 45]),
            )
        result = RegisterChecker().check(observed.histories(Path("made"), closed=True)[0])
        assert result.valid is Valid.YES, (seed, result.sentence)


@pytest.mark.parametrize("size", [0, 64, 65, 256, 257, 5000])
def test_a_value_has_one_text_in_traffic_and_in_the_raft_log(size):
    value = random.Random(size).randbytes(size)
    assert RECORDED_BYTES == KEPT_VALUE
    assert without_unrecorded(text(value)) == recorded_text(value[:KEPT_VALUE], size)
    assert text(value + b"a") != text(value + b"b")


def test_bytes_that_were_not_understood_prevent_valid(check):
    verdict, sentence, _ = check(redis_packets("SET x 1; GET x > $1 1; GET x > ?"))
    assert verdict == "unknown"
    assert "3 bytes were not understood" in sentence


def test_a_file_of_zeros_is_refused(tmp_path):
    path = tmp_path / "zeros.pcap"
    with path.open("wb") as file:
        file.write(struct.pack("<IHHIIII", 0xA1B2C3D4, 2, 4, 0, 0, 65535, 1))
        file.truncate(1 << 30)
    with pytest.raises(InputError, match="only zeros"):
        checked(path)


@pytest.mark.slow
def test_a_capture_over_the_memory_limit_is_refused(tmp_path):
    packets = redis_packets("; ".join(f"SET {number:020000} 1" for number in range(2500)))
    done = raftmon("check", write_capture(tmp_path / "large.pcapng", packets), "--memory", 20)
    assert done.returncode == 64
    assert "--memory allows" in done.stderr
