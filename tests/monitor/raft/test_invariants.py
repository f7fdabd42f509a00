"""Every invariant is broken by a forged record that breaks it, and by none that does not."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest

from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.directory import Incarnations
from raftmon.monitor.raft.invariants import INVARIANTS, LIMITS, InvariantChecker, Violation
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.raft.tracker import Tracker
from tests.monitor.raft.wire import (
    DATA,
    GOLDEN,
    Wire,
    append_entries,
    chunk,
    decode,
    entry,
    frame,
    full,
    list_packets,
    message,
    raftpb,
)

E = (2, 11, b"x")


def _broken(*messages: RaftMessage) -> list[Violation]:
    checker = InvariantChecker()
    return [violation for one in messages for violation in checker.feed(one)]


def metadata(packet: int, *said: dict[str, object], gap: bool = False, pending: tuple[str, ...] = ()) -> RaftMessage:
    """Kafka's metadata leader commits what is said of the partition k0-0."""
    known = {"leader": None, "epoch": None, "in_sync": None, "eligible": None, "recovering": False}
    partitions = [
        {"partition": "k0-0", "index": packet, "names_leader": "leader" in one, **known, **one} for one in said
    ]
    sent = message("MsgApp", "n1", "n2", 5, log_term=5, index=packet, entries=[(5, packet, b"")], packet=packet)
    return dataclasses.replace(sent, extra={"partitions": partitions, "gap": gap, "pending": pending})


def of_partition(kind: str, source: str, target: str, term: int, **fields: Any) -> RaftMessage:
    return dataclasses.replace(message(kind, source, target, term, **fields), group="k0-0")


IN_SYNC = metadata(7, {"leader": "n2", "epoch": 0, "in_sync": ["n1", "n2"], "eligible": []})
BEHIND = dataclasses.replace(of_partition("MsgApp", "n2", "n1", 1, index=3, commit=5, packet=9), extra={"lacks": 4})

FORGED: dict[str, tuple[RaftMessage, ...]] = {
    "election_safety": (message("MsgHeartbeat", "n1", "n2", 5, packet=7), message("MsgApp", "n3", "n2", 5, packet=9)),
    "one_vote": (
        message("MsgVoteResp", "n2", "n1", 5, stream="message", packet=7),
        message("MsgVoteResp", "n2", "n3", 5, stream="message", packet=9),
    ),
    "leader_append_only": (
        message("MsgApp", "n1", "n2", 5, log_term=2, index=10, entries=[(3, 11, b"a")], packet=7),
        message("MsgApp", "n1", "n3", 5, log_term=2, index=10, entries=[(4, 11, b"a")], packet=9),
    ),
    "log_matching": (
        message("MsgApp", "n1", "n2", 5, log_term=2, index=10, entries=[(3, 11, b"a")], packet=7),
        message("MsgApp", "n1", "n3", 5, log_term=2, index=10, entries=[(3, 11, b"b")], packet=9),
    ),
    "leader_completeness": (
        message("MsgApp", "n1", "n2", 5, log_term=5, index=10, entries=[(5, 11, b"a")]),
        message("MsgApp", "n1", "n2", 5, log_term=5, index=11, commit=11, packet=7),
        message("MsgApp", "n3", "n2", 6, log_term=5, index=10, entries=[(6, 11, b"b")], packet=9),
    ),
    "state_machine_safety": (
        message("MsgApp", "n1", "n2", 5, log_term=5, index=10, entries=[(5, 11, b"a")]),
        message("MsgApp", "n1", "n2", 5, log_term=5, index=11, commit=11, packet=7),
        message("MsgApp", "n3", "n2", 6, log_term=5, index=10, entries=[(6, 11, b"b")]),
        message("MsgApp", "n3", "n2", 6, log_term=6, index=11, commit=11, packet=9),
    ),
    "terms_monotonic": (
        message("MsgHeartbeatResp", "n1", "n2", 5, stream="message", packet=7),
        message("MsgHeartbeatResp", "n1", "n2", 4, stream="message", packet=9),
    ),
    "commit_monotonic": (
        message("MsgApp", "n1", "n2", 5, commit=9, packet=7),
        message("MsgApp", "n1", "n2", 5, commit=8, packet=9),
    ),
    "no_stale_append": (
        message("MsgHeartbeat", "n3", "n2", 5, packet=7),
        message("MsgAppResp", "n2", "n1", 5, index=4, stream="message", packet=9),
    ),
    "named_leader": (IN_SYNC, of_partition("MsgHeartbeat", "n3", "n1", 1, packet=9)),
    "in_sync_leader": (IN_SYNC, metadata(9, {"leader": "n3"})),
    "in_sync_complete": (IN_SYNC, BEHIND, metadata(10)),
    "no_cut_below_commit": (
        of_partition("MsgApp", "n2", "n1", 1, entries=[(1, 1, b"a"), (1, 2, b"b")]),
        of_partition("MsgApp", "n2", "n1", 1, log_term=1, index=2, commit=2, packet=7),
        of_partition("MsgTrunc", "n3", "n1", 2, log_term=1, index=1, packet=9),
    ),
}


@pytest.mark.parametrize("name", INVARIANTS)
def test_a_forged_record_breaks_it_and_the_counter_example_names_the_messages(name: str) -> None:
    found = [violation for violation in _broken(*FORGED[name]) if violation.invariant == name]
    assert len(found) == 1
    assert set(list_packets(found[0])) == {7, 9}
    assert len(found[0].witnesses) == 2
    assert all("->" in witness.sentence for witness in found[0].witnesses)
    assert found[0].sentence


def test_what_only_a_heartbeat_says_to_be_committed_is_committed() -> None:
    """A leader that dies after it answered its client: nats-server loses such an entry (nats-late-heartbeat)."""
    written = message("MsgApp", "n1", "n2", 5, log_term=5, index=10, entries=[(5, 11, b"a")])
    committed = message("MsgHeartbeat", "n1", "n2", 5, log_term=5, index=11, commit=11, packet=7)
    other = message("MsgApp", "n3", "n2", 6, log_term=5, index=10, entries=[(6, 11, b"b")], packet=9)
    assert [violation.invariant for violation in _broken(written, committed, other)] == ["leader_completeness"]
    assert _broken(written, dataclasses.replace(committed, commit=10), other) == []


def test_every_invariant_says_what_it_cannot_see() -> None:
    assert LIMITS.keys() == INVARIANTS.keys()


def test_an_accepted_append_is_judged_when_the_leader_becomes_known_later() -> None:
    stale, leader = FORGED["no_stale_append"][1], FORGED["no_stale_append"][0]
    assert [violation.invariant for violation in _broken(stale, leader)] == ["no_stale_append"]


_ID = "9e737febb6b99eee"
_WITH_AN_ID = {
    "no_stale_append": (("MsgHeartbeat", "n3", "n2", 5), ("MsgAppResp", "n2", _ID, 5)),
    "election_safety": (("MsgHeartbeat", "n3", "n2", 5), ("MsgHeartbeat", _ID, "n2", 5)),
    "one_vote": (("MsgVoteResp", "n2", "n3", 5), ("MsgVoteResp", "n2", _ID, 5)),
}


@pytest.mark.parametrize("rule", _WITH_AN_ID)
@pytest.mark.parametrize(("name", "broken"), [("n3", False), ("n1", True)])
def test_an_id_without_a_name_is_judged_when_it_has_one(rule, name, broken) -> None:
    renamed = {}
    checker = InvariantChecker(renamed)
    for one in _WITH_AN_ID[rule]:
        assert not checker.feed(message(*one, index=4))
    renamed[_ID] = name
    found = checker.feed(message("MsgHeartbeatResp", "n2", "n3", 5))
    assert [violation.invariant for violation in found] == [rule] * broken


def test_two_ids_without_names_are_two_nodes() -> None:
    accept = message("MsgAppResp", "n2", _ID, 5, index=4, stream="message", packet=9)
    (violation,) = _broken(message("MsgHeartbeat", "b71f75320dc06a6c", "n2", 5), accept)
    assert violation.invariant == "no_stale_append"


def test_the_entry_before_belongs_to_an_entry_too() -> None:
    one = message("MsgApp", "n1", "n2", 5, log_term=2, index=10, entries=[(3, 11, b"a")])
    other = message("MsgApp", "n1", "n3", 5, log_term=1, index=10, entries=[(3, 11, b"a")])
    assert "log_matching" in {violation.invariant for violation in _broken(one, other)}


@pytest.mark.parametrize(
    "messages",
    [
        # Kafka: whoever is eligible may lead; so may anybody if records are given up for it, or if sets are not known.
        (IN_SYNC, metadata(8, {"eligible": ["n3"]}), metadata(9, {"leader": "n3"})),
        (IN_SYNC, metadata(9, {"leader": "n3", "recovering": True})),
        (IN_SYNC, metadata(9, {"leader": "n3"}, gap=True)),
        (IN_SYNC, metadata(8, {"in_sync": ["n1", None]}), metadata(9, {"leader": "n3"})),
        # The next leader's epoch is the next; who led before may be heard late.
        (IN_SYNC, metadata(8, {"leader": "n1"}), of_partition("MsgHeartbeat", "n1", "n3", 2)),
        (IN_SYNC, metadata(8, {"leader": "n1"}), of_partition("MsgHeartbeat", "n2", "n3", 1)),
        # A node may lack committed entries once it has left the in-sync set, which its leader may have heard before us.
        (IN_SYNC, metadata(8, {"in_sync": ["n2"]}), BEHIND, metadata(10)),
        (IN_SYNC, BEHIND, metadata(10, {"in_sync": ["n2"]})),
        (IN_SYNC, BEHIND, metadata(10, pending=("k0-0",)), metadata(11)),
        (IN_SYNC, BEHIND, metadata(10, gap=True), metadata(11)),
        (IN_SYNC, metadata(8, {"leader": "n2"}), BEHIND, metadata(10)),
        # What is cut was not committed, or is of a newer term than the follower's last entry.
        (
            of_partition("MsgApp", "n2", "n1", 1, entries=[(1, 1, b"a"), (1, 2, b"b")], commit=1),
            of_partition("MsgTrunc", "n3", "n1", 2, log_term=1, index=1),
        ),
        (
            of_partition("MsgApp", "n2", "n1", 3, entries=[(3, 1, b"a"), (3, 2, b"b")], commit=2),
            of_partition("MsgTrunc", "n2", "n3", 3, log_term=2, index=0),
        ),
        # Pre-votes carry a future term, and a rejected one the voter's own.
        (
            message("MsgPreVote", "n1", "n2", 9, stream="message"),
            message("MsgHeartbeatResp", "n1", "n2", 5, stream="message"),
        ),
        (
            message("MsgPreVoteResp", "n1", "n2", 9, stream="message"),
            message("MsgHeartbeatResp", "n1", "n2", 5, stream="message"),
        ),
        # Refused votes are no votes; the same vote may be sent twice.
        (message("MsgVoteResp", "n2", "n1", 5), message("MsgVoteResp", "n2", "n3", 5, reject=True)),
        (message("MsgVoteResp", "n2", "n1", 5), message("MsgVoteResp", "n2", "n1", 5)),
        # An uncommitted entry may be replaced by a later leader.
        (
            message("MsgApp", "n1", "n2", 5, log_term=5, index=10, entries=[(5, 11, b"a")], commit=10),
            message("MsgApp", "n3", "n2", 6, log_term=5, index=10, entries=[(6, 11, b"b")], commit=10),
        ),
        # Other streams may be overtaken.
        (
            message("MsgHeartbeatResp", "n1", "n2", 5, stream="message"),
            message("MsgApp", "n1", "n2", 4, stream="msgapp"),
        ),
        # Other groups are other logs.
        (message("MsgHeartbeat", "n1", "n2", 5, group="a"), message("MsgHeartbeat", "n3", "n2", 5, group="b")),
        # A probe resends what is there.
        tuple(message("MsgApp", "n1", target, 5, entries=[E], index=10) for target in ("n2", "n3")),
    ],
)
def test_what_raft_allows_breaks_nothing(messages: tuple[RaftMessage, ...]) -> None:
    assert _broken(*messages) == []


def test_a_node_that_got_its_name_late_is_not_two_nodes() -> None:
    renamed: dict[str, str] = {}
    checker = InvariantChecker(renamed)
    checker.feed(message("MsgHeartbeat", "a1b2", "n2", 5))
    renamed["a1b2"] = "n1"
    assert checker.feed(message("MsgHeartbeat", "n1", "n2", 5)) == []


def test_a_contradiction_is_told_once() -> None:
    one, two = FORGED["election_safety"]
    assert len(_broken(one, two, two, two)) == 1


def test_the_same_append_again_is_not_looked_through_again_but_another_place_or_term_is() -> None:
    checker = InvariantChecker({})
    first = message("MsgApp", term=2, index=9, log_term=2, entries=[(2, 10, b"a"), (2, 11, b"b")])

    def checked(**changes: int) -> int:
        before = checker.checked["log_matching"]
        checker.feed(dataclasses.replace(first, **changes))
        return checker.checked["log_matching"] - before

    assert [checked(), checked(), checked(term=3), checked(term=3), checked(log_term=1)] == [2, 0, 2, 0, 2]
    found = {violation.invariant for violation in checker.violations}
    assert "log_matching" in found, "the last one says that another entry comes before"


@pytest.mark.parametrize("name", ["etcd-3.4.23-head.pcap.gz", "nats-2.9.10.pcap.gz", "pysyncobj-0.3.pcap.gz"])
def test_silence_over_recorded_clusters(name: str) -> None:
    decoder, messages = decode(DATA / name)
    checker = InvariantChecker(decoder.directory.renamed)
    assert [violation for one in messages for violation in checker.feed(one)] == []
    assert checker.checked["log_matching"] > 50


@pytest.mark.slow
def test_silence_over_the_golden_capture() -> None:
    decoder, messages = decode(GOLDEN)
    checker = InvariantChecker(decoder.directory.renamed)
    assert [violation for one in messages for violation in checker.feed(one)] == []
    assert checker.checked["state_machine_safety"] > 5000


def test_a_forged_capture_breaks_it_down_to_its_packets() -> None:
    """From bytes on the wire: the same index and term with other contents, on another stream of the same leader."""
    wire = Wire().stream("msgapp")
    wire.server(chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10, b"one")]))))
    wire.server(chunk(append_entries([entry(2, 11, b"two")], 9)))
    other = Wire(wire.decoder, port=41000)
    other.number = 100
    other.stream("message")
    other.server(chunk(frame(raftpb(3, log_term=2, index=9, entries=[entry(2, 10, b"ANOTHER")]))))
    checker = InvariantChecker()
    found = [violation for one in (*wire.messages, *other.messages) for violation in checker.feed(one)]
    assert [violation.invariant for violation in found] == ["log_matching"]
    assert max(list_packets(found[0])) > 100 > min(list_packets(found[0]))


def test_memory_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftmon.monitor.raft.invariants.MAX_INDEXES", 100)
    checker = InvariantChecker()
    for index in range(1, 500):
        checker.feed(message("MsgApp", term=2, log_term=2, index=index, entries=[(2, index + 1, b"")], commit=index))
    assert checker.forgotten > 0
    assert checker.violations == []
    (log,) = checker._groups.values()
    assert len(log.entries) <= 101


def test_memory_is_bounded_over_groups_and_where_all_entries_have_one_index(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftmon.monitor.raft.invariants.MAX_INDEXES", 100)
    checker = InvariantChecker()
    for term in range(1, 1000):
        one = message("MsgApp", term=term, log_term=term, index=7, entries=[(term, 8, b"")], commit=0)
        one.group = f"g{term % 30}"
        checker.feed(one)
    assert sum(len(log.entries) for log in checker._groups.values()) == checker._entry_count <= 100
    assert checker.forgotten >= 800


def test_a_rejected_pre_vote_that_repeats_the_request_s_term_is_not_the_voter_s_own():
    """dqlite: n2, in term 1, rejects a pre-vote of term 2 and then, as it knows a leader, the vote itself."""
    checker, tracker = InvariantChecker(), Tracker()
    pre_vote = message("MsgPreVoteResp", "n2", "n3", 2, reject=True)
    pre_vote.extra = {"request_term": True}
    for one in (
        message("MsgHeartbeatResp", "n2", "n3", 1),
        pre_vote,
        message("MsgVoteResp", "n2", "n3", 1, reject=True),
    ):
        assert checker.feed(one) == []
        tracker.feed(one)
    assert tracker.groups[""].nodes["n2"].term == 1


@pytest.mark.parametrize(
    ("said", "answers_last", "later_ms", "broken"),
    [
        ("MsgVote", True, 1, False),
        ("MsgVote", True, 5000, False),  # retransmitted, and captured at the receiver
        ("MsgVote", False, 1, True),
        ("MsgHeartbeatResp", True, 1, False),  # of a node that was busy for a while
        ("MsgAppResp", True, 1, True),
    ],
)
def test_an_answer_may_follow_what_was_made_after_it(said, answers_last, later_ms, broken):
    """etcd's raft gives out the answers of one moment last: here to an append that MsgTimeoutNow followed at once."""
    asked = message(said, "n7", "n8", 5, index=3, log_term=4, stream="message", at_ms=1000)
    answer = message("MsgAppResp", "n7", "n8", 4, index=3, stream="message", at_ms=1000 + later_ms)
    channel = dataclasses.replace(asked.channel, answers_last=answers_last)
    told = [dataclasses.replace(one, channel=channel) for one in (asked, answer)]
    assert [one.invariant for one in _broken(*told)] == (["terms_monotonic"] if broken else [])
    conformance = ConformanceChecker(variants=variants_of())
    rules = [violation.invariant for one in told for violation in conformance.feed(one)]
    assert ("old_term" in rules) is broken


@pytest.mark.parametrize(("said", "broken"), [("MsgVote", []), ("MsgVoteResp", ["terms_monotonic"])])
def test_a_refused_pre_vote_is_among_the_answers_that_are_sent_last(said, broken):
    newer = message(said, "n7", "n8", 5, index=3, log_term=4, stream="message", at_ms=1000)
    refusal = message("MsgPreVoteResp", "n7", "n8", 4, reject=True, stream="message", at_ms=1000)
    channel = dataclasses.replace(newer.channel, answers_last=True)
    told = [dataclasses.replace(one, channel=channel) for one in (newer, refusal)]
    assert [one.invariant for one in _broken(*told)] == broken


@pytest.mark.parametrize(("emptied_ns", "broken"), [(5, []), (15, ["in_sync_complete"])])
def test_a_follower_whose_disk_was_emptied_may_lack_committed_entries(emptied_ns: int, broken: list[str]) -> None:
    checker = InvariantChecker(incarnations=Incarnations(lambda: {"n1": [emptied_ns]}))
    for time_ns, one in zip((0, 10, 20), (IN_SYNC, BEHIND, metadata(10)), strict=True):
        checker.feed(dataclasses.replace(one, time_ns=time_ns))
    assert [violation.invariant for violation in checker.violations] == broken
