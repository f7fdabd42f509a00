"""``ack_true``: a follower that acknowledges an entry which never reached it is named, and no other follower."""

from __future__ import annotations

import dataclasses

import pytest

from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.conformance.tampering import FORGED, REDELIVERED, Intervention
from raftmon.monitor.raft.directory import Incarnations
from raftmon.monitor.raft.message import Channel
from raftmon.monitor.raft.variant import Variant
from raftmon.setup.util.run_log import RunLog
from tests.monitor.raft.conformance.test_checker import acknowledge, append, elect
from tests.monitor.raft.wire import message

DROP = "drop MsgApp term 2 index 10 by r1"
START = (
    *elect(2, (1, 9)),
    append(2, 9, log_term=1),
    append(2, 9, "n3", log_term=1),
    acknowledge("n2", 2, 10),
    acknowledge("n3", 2, 10),
)
LOST = append(2, 10, packet=7)
COMMITTED = (append(2, 10, "n3"), acknowledge("n3", 2, 11))
PROBE = message("MsgApp", "n1", "n2", 2, log_term=2, index=11, commit=11)
ACK = acknowledge("n2", 2, 11, packet=9)


def make_checker(renamed=None, data_changes=(), variants=None):
    """Return the checker of a cluster that raftmon has run."""
    incarnations = Incarnations(lambda: dict(data_changes))
    incarnations.restarts = RunLog
    return ConformanceChecker(renamed, incarnations, variants or variants_of())


def check(*steps, checker=None):
    """Return the violations of ``ack_true``. A step is a message, or a message with the comment of its packet."""
    checker = checker or make_checker()
    for step in steps:
        checker.feed(*step) if isinstance(step, tuple) else checker.feed(step)
    return [violation for violation in checker.violations if violation.invariant == "ack_true"]


def lose(comment=DROP, *between, ack=ACK):
    return (*START, (LOST, comment), *COMMITTED, *between, PROBE, ack)


def test_the_acknowledgement_of_a_dropped_entry_is_named_with_the_drop():
    (violation,) = check(*lose())

    assert violation.sentence == "n2 acknowledged 11 to n1, leader of term 2, but entry 11 was never delivered to it"
    assert [witness.last_packet for witness in violation.witnesses] == [7, 9]
    assert violation.witnesses[0].sentence.endswith("has entry 11, dropped")


def test_an_entry_that_was_sent_only_to_another_node_was_not_delivered():
    assert check(*START, *COMMITTED, PROBE, ACK)


def test_an_acknowledgement_covers_the_entries_before_its_append():
    (violation,) = check(*START, (LOST, DROP), *COMMITTED, append(2, 11), acknowledge("n2", 2, 12))

    assert "acknowledged 12" in violation.sentence
    assert "entry 11 was never delivered" in violation.sentence


def test_appends_may_arrive_in_any_order():
    assert not check(*START, (LOST, DROP), append(2, 11), append(2, 10), acknowledge("n2", 2, 12))


@pytest.mark.parametrize(
    "comment",
    [
        "",
        "drop",  # of the packet, which TCP repeats
        "hold MsgApp term 2 index 10 by r1",
        "delay MsgApp term 2 index 10 by r1",
        f"replay MsgApp term 2 index 10 by r2, {DROP}",
    ],
)
def test_only_the_drop_of_a_message_proves_that_it_has_not_arrived(comment):
    assert not check(*lose(comment))


@pytest.mark.parametrize(
    "repair",
    [
        append(2, 10),
        dataclasses.replace(message("MsgSnap", "n1", "n2", 2), snapshot_index=11),
        message("MsgSnap", "n1", "n2", 2),  # without an index
    ],
)
def test_a_later_message_may_bring_the_entry(repair):
    assert not check(*lose(DROP, repair))


def test_an_older_snapshot_does_not_bring_it():
    assert check(*lose(DROP, dataclasses.replace(message("MsgSnap", "n1", "n2", 2), snapshot_index=10)))


def follow_successor(node):
    probe = message("MsgApp", "n3", node, 3, log_term=2, index=11)
    return (*elect(3, (2, 11), leader="n3"), probe, message("MsgAppResp", node, "n3", 3, index=11))


def test_a_node_keeps_what_an_earlier_leader_delivered():
    assert not check(*START, LOST, *COMMITTED, *follow_successor("n2"))
    assert check(*START, (LOST, DROP), *COMMITTED, *follow_successor("n2"))


def test_a_former_leader_has_its_own_entries():
    followed = (message("MsgApp", "n3", "n1", 1, log_term=1, index=9), message("MsgAppResp", "n1", "n3", 1, index=9))

    assert not check(*followed, *START, *COMMITTED, *follow_successor("n1"))


def test_a_node_may_join_with_a_copy_of_the_log():
    before_its_first = [step for step in START if step.source != "n2" or step.kind != "MsgAppResp"]

    assert not check(
        *before_its_first, *COMMITTED, acknowledge("n2", 2, 10, at_ms=1), PROBE, acknowledge("n2", 2, 11, at_ms=2)
    )


def test_a_node_may_restart_with_the_files_of_another():
    reconnected = dataclasses.replace(ACK, channel=Channel(99, "message", "etcd", "n2", "n1", opened_ns=5))
    with_other_files = make_checker(data_changes={"n2": [3]})

    assert not check(*lose(ack=reconnected), checker=with_other_files)
    assert check(*lose(ack=reconnected))


def test_entries_whose_creation_was_not_recorded_are_not_checked():
    assert not check(*(step for step in lose() if isinstance(step, tuple) or "Vote" not in step.kind))


def test_a_codec_that_may_miss_snapshots_accuses_only_of_uncommitted_entries():
    variants = {"etcd": Variant(acks_match=True, asks_voters=True)}

    assert not check(*lose(), checker=make_checker(variants=variants))
    assert check(*START, (LOST, DROP), ACK, checker=make_checker(variants=variants))


def test_a_capture_on_another_host_may_lack_links_of_the_node():
    checker = ConformanceChecker(variants=variants_of())

    assert not check(*lose(), checker=checker)
    assert "ack_true" in checker.left_out


def test_a_recording_with_a_gap_accuses_no_node():
    checker = make_checker()
    checker.misses("a packet is missing", 0)

    assert not check(*lose(), checker=checker)


def test_a_capture_cannot_prove_that_no_connection_brought_the_entry():
    checker = make_checker()
    check(*lose(), checker=checker)

    assert [violation.invariant for violation in checker.withdraw_unproven()] == ["ack_true"]


@pytest.mark.parametrize("how", [FORGED, REDELIVERED])
def test_an_append_that_the_recording_does_not_show_may_have_brought_the_entry(how):
    checker = make_checker()
    checker.tampering.logged = lambda: [Intervention(0, how, "MsgApp")]

    assert not check(*lose(), checker=checker)
    assert "ack_true" in checker.tampering.exempted


def test_a_node_keeps_what_it_got_before_its_name_was_known():
    renamed = {}
    checker = make_checker(renamed)
    check(*START, append(2, 10, "8e9e05c52164694d"), *COMMITTED, checker=checker)
    renamed["8e9e05c52164694d"] = "n2"

    assert not check(PROBE, ACK, checker=checker)
