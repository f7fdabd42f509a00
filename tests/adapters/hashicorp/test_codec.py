"""hashicorp/raft as newer releases and the systems built on it speak it: what captures of 1.1.2 do not show."""

from __future__ import annotations

from typing import Any

import pytest

from raftmon.adapters.hashicorp import codec as hashicorp
from raftmon.adapters.hashicorp.codec import instead_of
from raftmon.monitor.raft.checks import MessageChecks
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import GUESSED
from tests.monitor.raft.codecs.test_units import read, streams, units
from tests.monitor.raft.wire import Wire

N1 = {"Addr": "10.77.1.2:2380", "ID": "n1", "ProtocolVersion": 3}
N2 = {"Addr": "10.77.2.2:2380", "ID": "n2", "ProtocolVersion": 3}
N3 = {"Addr": "10.77.3.2:2380", "ID": "n3", "ProtocolVersion": 3}


def pack(value: Any) -> bytes:
    """MessagePack of small values."""
    if isinstance(value, bool):
        return b"\xc3" if value else b"\xc2"
    if isinstance(value, int):
        return bytes([value])
    if isinstance(value, str):
        return bytes([0xA0 | len(value)]) + value.encode()
    if isinstance(value, list):
        return bytes([0x90 | len(value)]) + b"".join(map(pack, value))
    return bytes([0x80 | len(value)]) + b"".join(pack(key) + pack(one) for key, one in value.items())


def answer(**fields: Any) -> bytes:
    return pack("") + pack({**N1, **fields})


def append(index: int, term: int, entry_term: int, sender: dict[str, Any] = N2, commit: int = 0) -> bytes:
    entry = {"Index": index, "Term": entry_term, "Type": 0, "Data": f"{sender['ID']} {entry_term}"}
    place = {"PrevLogEntry": index - 1, "PrevLogTerm": 1, "LeaderCommitIndex": commit}
    return b"\x00" + pack({**sender, "Entries": [entry], "Term": term, **place})


def heartbeat(term: int, sender: dict[str, Any] = N2) -> bytes:
    return b"\x00" + pack({**sender, "Entries": [], "Term": term, "PrevLogEntry": 0, "LeaderCommitIndex": 0})


def vote(term: int, kind: int = 1) -> bytes:
    return bytes([kind]) + pack({**N2, "LastLogIndex": 10, "LastLogTerm": 1, "Term": term})


def broken(*wires: Wire) -> list[str]:
    messages = sorted((one for wire in wires for one in wire.messages), key=lambda one: one.time_ns)
    checks = MessageChecks(variants=variants_of())
    return [found.invariant for one in messages for found in checks.feed(one, None, True)[1]]


def test_a_refused_pre_vote_may_bear_the_term_that_was_asked_about() -> None:
    wire = Wire(Decoder())
    for told in (6, 5):  # of a node in term 5: first without a leader, then with one
        wire.client(vote(6, kind=4))
        wire.server(answer(Granted=False, Term=told))
    assert [(one.kind, one.reject, one.term) for one in wire.messages[1::2]] == [
        ("MsgPreVoteResp", True, 6),
        ("MsgPreVoteResp", True, 5),
    ]
    assert broken(wire) == []


def test_an_answer_to_an_append_in_an_earlier_term_is_a_violation_all_the_same() -> None:
    wire = Wire(Decoder())
    for term in (6, 5):
        wire.client(append(4, 6, 6))
        wire.server(answer(Success=True, Term=term, LastLog=4))
    assert "terms_monotonic" in broken(wire)


def test_heartbeats_of_an_old_leadership_may_follow_a_vote_on_a_shared_connection() -> None:
    wire = Wire(Decoder())
    for sent in (heartbeat(3), vote(5), heartbeat(3), append(4, 3, 3)):
        wire.client(sent)
    assert broken(wire) == []


def test_what_an_old_leader_s_sender_reads_of_a_replaced_log_proves_nothing() -> None:
    """n2 led term 3 and follows n3 in term 5, which replaced entry 4: n2's sender to n1 sends it under term 3."""
    decoder = Decoder({f"10.77.{i}.2": f"n{i}" for i in (1, 2, 3)})
    old, new = Wire(decoder, 40000), Wire(decoder, 40001)
    old.number, new.number = 10, 20
    old.client(append(4, 3, 3))
    new.client(append(4, 5, 5, N3, commit=4))
    new.messages[-1].target = "n2"
    old.number = 30
    old.client(append(4, 3, 5, N2, commit=4))
    assert [one.term for one in (*old.messages, *new.messages)] == [3, 3, 5]
    assert broken(old, new) == []
    old.number = 40
    new.messages[-1].target = "n1"  # nobody has spoken to n2 since: it still leads term 3
    assert "leader_append_only" in broken(old, new)


@pytest.mark.parametrize("first", [1, 2])
@pytest.mark.parametrize("alone", [False, True])
def test_consul_nomad_and_rqlite_write_a_byte_of_their_own_first(first: int, alone: bool) -> None:
    wire = Wire(Decoder())
    parts = [bytes([first]), vote(5)] if alone else [bytes([first]) + vote(5)]
    for part in parts:
        wire.client(part)
    wire.server(answer(Granted=True, Term=5))
    wire.client(append(4, 5, 5))
    wire.server(answer(Success=True, Term=5, LastLog=3))
    assert [(one.kind, one.index) for one in wire.messages] == [
        ("MsgVote", 10),
        ("MsgVoteResp", 0),
        ("MsgApp", 3),
        ("MsgAppResp", 4),
    ]
    assert wire.decoder.taps.foreign == wire.decoder.taps.unparsed == 0


def test_that_byte_stays_where_a_rule_takes_the_first_message() -> None:
    count = 0
    for one, two in streams("hashicorp-raft-1.1.2"):
        plain = units(hashicorp.CODEC, one.content), units(hashicorp.CODEC, two.content)
        mixed = units(hashicorp.CODEC, bytearray(b"\x01" + one.content)), plain[1]
        assert mixed[0] == [b"\x01" + plain[0][0], *plain[0][1:]]
        assert [m.kind for m in read(hashicorp.CODEC, mixed, one.flow)] == [
            m.kind for m in read(hashicorp.CODEC, plain, one.flow)
        ]
        instead = instead_of(mixed[0][0])
        assert instead == b"\x01" + (instead_of(plain[0][0]) or b"")
        count += 1
    assert count


def test_a_joined_connection_pairs_votes_and_guesses_none() -> None:
    wire = Wire(Decoder(), syn=False)
    wire.server(pack("") + pack({"Granted": True, "Term": 6}))  # its request was sent before the capture began
    for kind in (4, 1):
        wire.client(vote(7, kind))
        wire.server(answer(Granted=True, Term=7))

    responses = [(sent.kind, GUESSED in (sent.extra or {})) for sent in wire.messages if sent.kind.endswith("Resp")]
    assert responses == [("MsgVoteResp", True), ("MsgPreVoteResp", False), ("MsgVoteResp", False)]


@pytest.mark.parametrize("names", [{}, {"10.77.1.2": "n1", "10.77.2.2": "n2"}])
def test_a_hand_over_without_an_address_ends_no_check(names: dict[str, str]) -> None:
    wire = Wire(Decoder(names))
    wire.client(b"\x03" + pack({"ProtocolVersion": 3}))
    wire.server(pack("") + pack({"ProtocolVersion": 3}))
    checks = MessageChecks(variants=variants_of())
    for sent in wire.messages:
        checks.feed(sent, None, True)

    assert [sent.source for sent in wire.messages] == (["n2", "n1"] if names else [None, "10.77.1.2:2380"])
    assert checks.conformance.complete
