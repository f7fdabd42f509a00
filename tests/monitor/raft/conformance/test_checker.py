"""Every rule of the specification is broken by a forged record that breaks it, and by no recorded cluster."""

from __future__ import annotations

import dataclasses
from pathlib import Path

import pytest

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.conformance.rules import RULES, UNSEEN, WHOLE_RECORD, Variant
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import Channel, Entry, RaftMessage
from raftmon.monitor.raft.violations import Violation
from tests.monitor.raft.wire import DATA, GOLDEN, list_packets, message

LATER = Channel(99, "message", "etcd", "n2", "n1", opened_ns=5_000_000)
ELSEWHERE = Channel(77, "message", "etcd", "n2", "n1")
PIPELINE = Channel(78, "pipeline", "etcd", "n2", "n1", opened_ns=5_000_000)


def broken(*messages: RaftMessage, complete: bool = True) -> list[Violation]:
    checker = ConformanceChecker({str(number): f"n{number}" for number in range(1, 7)}, variants=variants_of())
    checker.complete = complete
    found = (violation for one in messages for violation in checker.feed(one))
    return [violation for violation in found if violation.invariant in RULES]


def append(term: int, index: int, target: str = "n2", entry_term: int | None = None, **more: object) -> RaftMessage:
    """An append of n1 with the entry after ``index``."""
    found = {"log_term": entry_term or term, "entries": [(entry_term or term, index + 1, b"x")], **more}
    return message("MsgApp", "n1", target, term, index=index, **found)  # type: ignore[arg-type]


def elect(
    term: int, last: tuple[int, int], *, leader: str = "n1", nodes: int = 3, votes: int | None = None
) -> list[RaftMessage]:
    """The election of a node whose log ends with ``last``, as (term, index). ``votes`` others grant, or all."""
    others = [f"n{number}" for number in range(1, nodes + 1) if f"n{number}" != leader]
    granting = others[:votes]
    requests = [message("MsgVote", leader, node, term, log_term=last[0], index=last[1]) for node in others]
    responses = [message("MsgVoteResp", node, leader, term, reject=node not in granting) for node in others]
    return [*requests, *responses, message("MsgHeartbeat", leader, others[0], term, packet=9)]


def acknowledge(node: str, term: int, index: int, **more: object) -> RaftMessage:
    return message("MsgAppResp", node, "n1", term, index=index, stream="message", **more)


def announce(term: int, commit: int, entry_term: int | None = None) -> RaftMessage:
    """An empty append by which n1 tells n3 its commit index."""
    return message("MsgApp", "n1", "n3", term, log_term=entry_term or term, index=commit, commit=commit, packet=9)


def change_member(term: int, index: int, action: str, number: int) -> RaftMessage:
    """An append with etcd's entry after ``index`` that changes the role of the node with this number."""
    action_number = ["add_node", "remove_node", "update_node", "add_learner"].index(action)
    entry = Entry(term, index + 1, bytes([0x10, action_number, 0x18, number]), 1, read_entry_data)
    return dataclasses.replace(append(term, index), entries=(entry,))


def second_change(term: int) -> RaftMessage:
    return dataclasses.replace(change_member(term, 11, "add_node", 5), first_packet=9)


def commit_older_entry(*between: RaftMessage, nodes: int = 3) -> tuple[RaftMessage, ...]:
    """n1 creates entry 11 in term 2, and commits it in term 4."""
    first_term = (*elect(2, (1, 9), nodes=nodes), append(2, 10), *between)
    return (*first_term, *elect(4, (2, 11), nodes=nodes), announce(4, 11, entry_term=2))


TERM_2 = elect(2, (1, 9))
TERM_5 = elect(5, (4, 9))
CONFIRMED_READ = (
    message("MsgReadIndex", "n2", "n1", 0, context=b"r1"),
    message("MsgHeartbeat", "n1", "n3", 2, context=b"new"),
    message("MsgHeartbeatResp", "n3", "n1", 2, context=b"new", stream="message"),
)
ACK = message("MsgAppResp", "n2", "n1", 5, index=11, stream="message", packet=7)
FORGED: dict[str, tuple[RaftMessage, ...]] = {
    "vote_asked": (message("MsgVoteResp", "n2", "n3", 6, packet=9),),
    "vote_own": (
        message("MsgVote", "n2", "n1", 6, packet=7),
        message("MsgVote", "n3", "n2", 6),
        message("MsgVoteResp", "n2", "n3", 6, packet=9),
    ),
    "vote_log": (
        append(5, 10),
        ACK,
        message("MsgVote", "n3", "n2", 6, log_term=5, index=10),
        message("MsgVoteResp", "n2", "n3", 6, packet=9),
    ),
    "term_remembered": (
        message("MsgHeartbeatResp", "n2", "n1", 5, stream="message", at_ms=1, packet=7),
        dataclasses.replace(message("MsgHeartbeatResp", "n2", "n1", 4, at_ms=9, packet=9), channel=LATER),
    ),
    "old_term": (
        append(4, 10),
        message("MsgHeartbeatResp", "n2", "n1", 5, stream="message", packet=7),
        message("MsgAppResp", "n2", "n1", 4, index=11, stream="message", packet=9),
    ),
    "leader_majority": (*elect(2, (1, 9), votes=0),),
    "commit_majority": (*TERM_2, append(2, 10), announce(2, 11)),
    "commit_own_term": commit_older_entry(),
    "commit_matched": (*TERM_5, append(5, 10), ACK, message("MsgHeartbeat", "n1", "n3", 5, commit=11, packet=9)),
    "previous_entry": (
        *TERM_2,
        append(2, 10),
        message("MsgApp", "n2", "n1", 4, log_term=3, index=11),
        message("MsgAppResp", "n1", "n2", 4, index=11, packet=9),
    ),
    "log_kept": (
        append(5, 10),
        ACK,
        message("MsgVote", "n2", "n3", 6, log_term=5, index=10, packet=9),
    ),
    "log_true": (
        *TERM_5,
        append(5, 9),
        message("MsgPreVote", "n2", "n3", 6, log_term=5, index=10),
        message("MsgPreVote", "n2", "n3", 6, log_term=5, index=11, packet=9),
    ),
    "learner_passive": (
        change_member(2, 10, "add_learner", 4),
        message("MsgPreVote", "n4", "n1", 3, log_term=2, index=11, packet=9),
    ),
    "read_current": (
        *TERM_2,
        *CONFIRMED_READ,
        message("MsgReadIndexResp", "n1", "n2", 2, index=9, context=b"r1", packet=9),
    ),
    "ack_true": (append(5, 10), message("MsgAppResp", "n2", "n1", 5, index=12, stream="message", packet=9)),
    "ack_kept": (
        append(5, 10),
        ACK,
        message("MsgAppResp", "n2", "n1", 5, index=11, reject=True, stream="message", packet=9),
    ),
    "one_role": (append(5, 10), ACK, message("MsgApp", "n2", "n3", 5, packet=9)),
    "first_entry": (append(5, 10, log_term=4, packet=9),),
    "transfer": (
        message("MsgVote", "n3", "n1", 5),
        message("MsgVoteResp", "n1", "n3", 5),
        message("MsgTimeoutNow", "n1", "n2", 5, packet=9),
    ),
    "pre_vote": (
        message("MsgHeartbeatResp", "n2", "n1", 5, stream="message"),
        message("MsgPreVote", "n3", "n2", 6, packet=7),
        message("MsgPreVoteResp", "n2", "n3", 6),
        message("MsgHeartbeatResp", "n2", "n1", 6, stream="message", packet=9),
    ),
    "snapshot": (
        *TERM_5,
        append(5, 10),
        dataclasses.replace(message("MsgSnap", "n1", "n3", 5, packet=9), snapshot_index=11),
    ),
    "membership": (*TERM_5, change_member(5, 10, "add_node", 4), second_change(5)),
    "read_index": (
        *TERM_2,
        message("MsgHeartbeat", "n1", "n3", 2, context=b"old"),
        message("MsgReadIndex", "n2", "n1", 0, context=b"r1", packet=7),
        message("MsgHeartbeatResp", "n3", "n1", 2, context=b"old", stream="message"),
        message("MsgReadIndexResp", "n1", "n2", 2, index=10, context=b"r1", packet=9),
    ),
}


OF_THE_WHOLE = "sent_all"
"""Asked once a record is complete: see test_coverage.py."""


@pytest.mark.parametrize("name", sorted({*RULES} - {OF_THE_WHOLE}))
def test_a_forged_record_breaks_it_and_names_the_message(name: str) -> None:
    found = broken(*FORGED[name])
    assert [violation.invariant for violation in found] == [name]
    assert 9 in list_packets(found[0])


@pytest.mark.parametrize("name", sorted({*WHOLE_RECORD} - {OF_THE_WHOLE}))
def test_nothing_rests_on_what_was_not_seen_when_bytes_are_missing(name: str) -> None:
    assert broken(*FORGED[name], complete=False) == []


@pytest.mark.parametrize(("asked_ms", "index", "rules"), [(5, 10, ["vote_log"]), (5, 11, []), (1, 10, [])])
def test_a_pre_vote_is_compared_with_what_the_voter_had_before_the_request(asked_ms, index, rules) -> None:
    ack = acknowledge("n2", 5, 11, at_ms=3)
    request = message("MsgPreVote", "n3", "n2", 6, log_term=5, index=index, at_ms=asked_ms)
    between = sorted((ack, request), key=lambda one: one.time_ns)

    found = broken(append(5, 10), *between, message("MsgPreVoteResp", "n2", "n3", 6, at_ms=6))

    assert [violation.invariant for violation in found] == rules
    assert all("n2 granted a pre-vote in term 6 for n3" in violation.sentence for violation in found)


@pytest.mark.parametrize(
    ("node", "term", "index", "words"),
    [
        ("n2", 5, 9, "but n1 began that term after entry 9"),
        ("n2", 5, 11, "have sent it entries only up to 10"),
        ("n3", 5, 10, "have sent it entries only up to 0"),
        ("n2", 5, 10, None),
        ("n1", 5, 15, None),  # the leader's own entries
        ("n2", 4, 15, None),  # of a leader whose election was not recorded
    ],
)
def test_a_candidate_names_an_entry_that_reached_it(node, term, index, words) -> None:
    requests = [
        message("MsgPreVote", node, peer, 6, log_term=term, index=index) for peer in {"n1", "n2", "n3"} - {node}
    ]

    found = broken(*TERM_5, append(5, 9), *requests)

    assert [words in violation.sentence for violation in found] == ([True] if words else [])


def test_a_capture_on_one_host_does_not_show_what_others_were_sent() -> None:
    record = (*TERM_5, append(5, 9, "n3"), message("MsgPreVote", "n3", "n2", 6, log_term=5, index=10))
    assert broken(*(one for one in record if "n2" in (one.source, one.target))) == []


def test_every_rule_says_what_it_cannot_judge() -> None:
    assert RULES.keys() == UNSEEN.keys() == {*FORGED, OF_THE_WHOLE}


EXPLAINED: dict[str, tuple[RaftMessage, ...]] = {
    "a later leader may have replaced the entry": (
        append(5, 10),
        ACK,
        message("MsgApp", "n3", "n2", 6, log_term=5, index=9),
        message("MsgVote", "n3", "n2", 7, log_term=5, index=10),
        message("MsgVoteResp", "n2", "n3", 7),
    ),
    "an acknowledgement that an old connection brought after a later leader had spoken": (
        append(5, 10),
        message("MsgApp", "n3", "n2", 6, log_term=5, index=9),
        ACK,
        message("MsgVote", "n3", "n2", 7, log_term=5, index=10),
        message("MsgVoteResp", "n2", "n3", 7),
    ),
    "a quorum had the entry in its own term, and that leader never said so": commit_older_entry(
        acknowledge("n2", 2, 11)
    ),
    "an entry of the own term commits those before it": (
        *commit_older_entry()[:-1],
        message("MsgApp", "n1", "n2", 4, log_term=2, index=11, entries=[(4, 12, b"")]),
        acknowledge("n2", 4, 12),
        announce(4, 11, entry_term=2),
    ),
    "a stale append is answered with what is committed": (
        message("MsgApp", "n1", "n2", 5, index=20, log_term=5, commit=20),
        message("MsgApp", "n1", "n3", 5, index=3, log_term=5),
        message("MsgAppResp", "n3", "n1", 5, index=20, stream="message"),
    ),
    "the rejection was sent before the acknowledgement, on another connection": (
        append(5, 10),
        ACK,
        dataclasses.replace(message("MsgAppResp", "n2", "n1", 5, index=11, reject=True), channel=ELSEWHERE),
    ),
    "the rejection waited for a connection, which was opened after the acknowledgement": (
        append(5, 10),
        ACK,
        dataclasses.replace(message("MsgAppResp", "n2", "n1", 5, index=11, reject=True), channel=PIPELINE),
    ),
    "a connection that was open before may bring an old term late": (
        message("MsgHeartbeatResp", "n2", "n1", 5, stream="message", at_ms=9),
        message("MsgHeartbeatResp", "n2", "n1", 4, stream="msgapp", at_ms=10),
    ),
    "a refusal in a later term, then an acceptance in it": (
        append(4, 10),
        message("MsgAppResp", "n2", "n1", 5, index=10, reject=True, stream="message"),
        append(5, 10),
        message("MsgAppResp", "n2", "n1", 5, index=11, stream="message"),
    ),
    "the pre-vote was won": (
        message("MsgPreVote", "n3", "n2", 6),
        message("MsgPreVoteResp", "n2", "n3", 6),
        message("MsgVote", "n3", "n2", 6),
        message("MsgHeartbeatResp", "n2", "n1", 6, stream="message"),
    ),
    "a heartbeat newer than the read was acknowledged": (
        *TERM_2,
        message("MsgReadIndex", "n2", "n1", 0, context=b"r1"),
        message("MsgHeartbeat", "n1", "n3", 2, context=b"new"),
        message("MsgHeartbeatResp", "n3", "n1", 2, context=b"new", stream="message"),
        message("MsgReadIndexResp", "n1", "n2", 2, index=10, context=b"r1"),
    ),
}


@pytest.mark.parametrize("why", EXPLAINED)
def test_what_hidden_steps_explain_is_no_violation(why: str) -> None:
    assert [violation.sentence for violation in broken(*EXPLAINED[why])] == []


def test_an_acknowledgement_that_a_rule_dropped_was_not_received_and_what_it_forged_nobody_sent() -> None:
    checker = ConformanceChecker(variants=variants_of())
    lost = message("MsgAppResp", "n2", "n1", 2, index=11, stream="message")
    for one in (*TERM_2, append(2, 10)):
        checker.feed(one)
    checker.feed(lost, "drop MsgAppResp term 2 index 11")
    for one in elect(4, (2, 11)):
        checker.feed(one)
    late = message("MsgApp", "n1", "n3", 4, log_term=2, index=11, commit=11)
    assert [violation.invariant for violation in checker.feed(late)] == ["commit_own_term"]
    assert checker.feed(message("MsgTimeoutNow", "n3", "n2", 9), "forge MsgTimeoutNow term 9 index 0") == []


def judged(path: Path) -> ConformanceChecker:
    """The checker, after a whole capture in which nothing was wrong."""
    decoder = Decoder({f"10.{net}.{i}.2": f"n{i}" for i in (1, 2, 3) for net in (77, 78)})
    checker = ConformanceChecker(decoder.directory.renamed, decoder.directory.incarnations, variants_of())
    for packet in read_capture(path):
        for one in decoder.packet(packet.number, packet.time_ns, packet.data):
            checker.feed(one)
    assert [violation.sentence for violation in checker.violations] == []
    return checker


@pytest.mark.parametrize("name", sorted(path.name for path in DATA.glob("*.pcap.gz")))
def test_silence_over_recorded_clusters(name: str) -> None:
    checker = judged(DATA / name)
    if not name.startswith("zookeeper"):
        assert sum(checker.checked.values()) > 50
    assert checker.deviations == {
        system: variant.not_asked
        for system, variant in variants_of().items()
        if variant.not_asked and name.startswith(system.removesuffix("-server"))
    }


@pytest.mark.slow
def test_silence_over_the_golden_capture() -> None:
    assert judged(GOLDEN).checked["ack_true"] > 5000


def test_an_unknown_system_is_asked_what_every_raft_must_keep() -> None:
    channel = Channel(1, "peer", "mine", "n2", "n3")
    assert "mine" not in variants_of()
    vote = dataclasses.replace(message("MsgVoteResp", "n2", "n3", 6), channel=channel)
    assert [violation.invariant for violation in broken(vote)] == ["vote_asked"]


def test_a_codec_s_own_row_may_ask_more_rules() -> None:
    channel = Channel(1, "peer", "mine", "n2", "n1")
    record = [dataclasses.replace(one, channel=channel) for one in FORGED["ack_true"]]
    checkers = (
        ConformanceChecker(variants=variants_of()),
        ConformanceChecker(variants={"mine": Variant(acks_match=True)}),
    )
    assert [[found.invariant for one in record for found in checker.feed(one)] for checker in checkers] == [
        [],
        ["ack_true"],
    ]


def test_after_a_change_of_members_nobody_knows_how_many_vote() -> None:
    """Of five nodes some are taken out: then one beside the leader may be a quorum."""
    channel = Channel(1, "peer", "hashicorp-raft", "n1", "n2")
    removal = dataclasses.replace(append(2, 9), entries=(Entry(2, 10, b"x", 3),))
    for changes, rules in (([], ["commit_own_term"]), ([removal], [])):
        sent = commit_older_entry(*changes, acknowledge("n2", 2, 11), nodes=5)
        record = (dataclasses.replace(one, channel=channel) for one in sent)
        assert [one.invariant for one in broken(*record)] == rules


def test_a_quorum_of_five_is_two_where_only_three_vote() -> None:
    def committed(system: str) -> list[str]:
        channel = Channel(1, "peer", system, "n1", "n2")
        sent = commit_older_entry(acknowledge("n2", 2, 11), nodes=5)
        return [one.invariant for one in broken(*(dataclasses.replace(one, channel=channel) for one in sent))]

    assert committed("dqlite") == []
    assert committed("ovsdb") == ["commit_own_term"]


def test_partitions_of_kafka_commit_what_all_in_sync_have_and_its_metadata_what_a_quorum_has() -> None:
    sent = commit_older_entry()
    channel = Channel(1, "peer", "kafka", "n1", "n2")
    for group, rules in (("", ["commit_own_term"]), ("k0-0", [])):
        record = (dataclasses.replace(one, channel=channel, group=group) for one in sent)
        assert [one.invariant for one in broken(*record)] == rules


def test_a_thousand_late_answers_of_one_node_do_not_hide_anothers() -> None:
    """After a cut, a follower answers all heartbeats of that time at once."""
    late = message("MsgHeartbeatResp", "n2", "n1", 2, context=b"old", stream="message")
    messages = (
        *TERM_2,
        message("MsgHeartbeat", "n1", "n2", 2, context=b"old"),
        message("MsgReadIndex", "n2", "n1", 0, context=b"r1", packet=7),
        message("MsgHeartbeat", "n1", "n3", 2, context=b"new"),
        message("MsgHeartbeatResp", "n3", "n1", 2, context=b"new", stream="message"),
        *[late] * 1500,
        message("MsgReadIndexResp", "n1", "n2", 2, index=10, context=b"r1", packet=9),
    )
    assert broken(*messages) == []


def test_a_late_grant_of_the_previous_pre_vote_may_start_an_election() -> None:
    first = (*TERM_2, message("MsgPreVote", "n3", "n2", 5))
    late_grant = message("MsgPreVoteResp", "n2", "n3", 5)
    second = (message("MsgPreVote", "n3", "n2", 6), message("MsgVote", "n3", "n2", 6, log_term=1, index=9))

    assert [violation.invariant for violation in broken(*first, *second)] == ["pre_vote"]
    assert broken(*first, late_grant, *second) == []
