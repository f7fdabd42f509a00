"""A clause is left out where its premise is in doubt, a caveat says so, and it still holds everywhere else."""

import dataclasses

import pytest

from raftmon.monitor.raft.checks import MessageChecks, describe_coverage
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.message import GUESSED, Channel, VariableEntry
from tests.monitor.raft.conformance.test_checker import FORGED, TERM_5, acknowledge, append, elect
from tests.monitor.raft.wire import message


def check(*messages, complete=True, **traits):
    """Return the checks after these messages of an etcd, whose protocol has the other ``traits``."""
    checks = MessageChecks(variants={"etcd": dataclasses.replace(variants_of()["etcd"], **traits)})
    checks.conformance.complete = complete
    for sent in messages:
        checks.feed(sent, None, True)
    return checks


def judge(*messages, **options):
    """Return the broken properties, and the caveats."""
    checks = check(*messages, **options)
    return [violation.invariant for violation in checks.conformance.violations], describe_coverage(checks.summary())


def reconnect(sent):
    """Return the message on a connection that was opened after all others."""
    return dataclasses.replace(sent, channel=Channel(999, "message", "etcd", sent.source, sent.target, opened_ns=9))


def snapshot(index):
    return dataclasses.replace(message("MsgSnap", "n1", "n3", 5), snapshot_index=index, snapshot_term=5)


def test_a_leader_may_hand_over_to_a_node_that_it_never_reached():
    election = [sent for sent in elect(2, (1, 9)) if "n3" not in (sent.source, sent.target)]
    assert judge(*election, message("MsgTimeoutNow", "n1", "n3", 2)) == ([], [])


def test_a_hand_over_proves_nothing_if_the_election_is_not_recorded():
    assert judge(*(message("MsgTimeoutNow", "n1", node, 2) for node in ("n2", "n3"))) == ([], [])


def test_a_snapshot_beyond_the_log_is_a_restore_only_where_the_protocol_has_those():
    record = (*TERM_5, append(5, 10), snapshot(12))

    assert judge(*record) == (["snapshot"], [])
    assert judge(*record, restores_by_snapshot=True) == (
        [],
        ["snapshot was not checked for snapshots beyond the end of the log, which a restore sends"],
    )


def test_a_snapshot_of_an_uncommitted_append_is_no_restore():
    assert judge(*TERM_5, append(5, 10), snapshot(11), restores_by_snapshot=True) == (["snapshot"], [])


def test_a_node_that_was_disconnected_may_have_campaigned_without_a_pre_vote():
    *earlier, raised = FORGED["pre_vote"]

    assert judge(*earlier, raised) == (["pre_vote"], [])
    assert judge(*earlier, reconnect(raised)) == (
        [],
        ["pre_vote was not checked for nodes that may run without pre-votes"],
    )


def test_a_node_may_be_restarted_without_pre_votes():
    asked = [message("MsgPreVote", "n3", node, 6) for node in ("n1", "n2")]
    request = message("MsgVote", "n3", "n2", 6)

    assert judge(*asked, request)[0] == ["pre_vote"]
    assert judge(*asked, reconnect(request))[0] == []


@pytest.mark.parametrize(("term", "complete", "rules"), [(7, True, ["vote_log"]), (7, False, [])])
def test_an_unseen_leader_may_have_replaced_an_entry_of_a_voter(term, complete, rules):
    vote = (message("MsgVote", "n3", "n2", term, log_term=5, index=10), message("MsgVoteResp", "n2", "n3", term))
    pre_vote = message("MsgPreVoteResp", "n2", "n3", term, reject=True)

    broken, caveats = judge(append(5, 10), acknowledge("n2", 5, 11), pre_vote, *vote, complete=complete)

    assert broken == rules
    assert bool(caveats) == (not rules)


UNSEEN_LINKS = ["vote_log was not checked for nodes whose messages may not all be recorded"]


def test_an_unseen_leader_of_the_term_of_the_vote_may_have_replaced_an_entry():
    # n4 wins term 6 with two other votes of five, and replaces entry 11 of n2 by its own entry 11 of term 4.
    # n2 has not voted in term 6, and its log now ends like that of n3, so it grants n3's late request.
    replacement = append(6, 10, entry_term=4)
    replacement = dataclasses.replace(replacement, source="n4", target="n2")
    acknowledged = (append(5, 10), acknowledge("n2", 5, 11), message("MsgPreVoteResp", "n2", "n3", 5, reject=True))
    vote = (message("MsgVote", "n3", "n2", 6, log_term=4, index=11), message("MsgVoteResp", "n2", "n3", 6))
    commit = message("MsgHeartbeat", "n1", "n2", 5, commit=11)

    assert judge(*acknowledged, replacement, *vote) == ([], [])
    assert judge(*acknowledged, *vote, complete=False) == ([], UNSEEN_LINKS)
    assert judge(*acknowledged, *vote) == (["vote_log"], [])
    assert judge(*acknowledged, commit, *vote, complete=False) == (["vote_log"], [])


def test_a_capture_on_the_host_of_a_pre_candidate_lacks_the_appends_to_its_voter():
    shown = message("MsgVote", "n2", "n3", 6, log_term=5, index=11)
    pre_vote = (message("MsgPreVote", "n3", "n2", 8, log_term=4, index=11), message("MsgPreVoteResp", "n2", "n3", 8))
    shown, request, grant = (dataclasses.replace(sent, time_ns=ns) for ns, sent in enumerate((shown, *pre_vote)))

    assert judge(shown, request, grant) == ([], UNSEEN_LINKS)
    assert judge(shown, dataclasses.replace(shown, target="n1"), request, grant) == (["vote_log"], [])


def test_no_check_reads_a_message_that_its_codec_guessed():
    requests = [message("MsgVote", node, "n2", 6) for node in ("n1", "n3")]
    first, second = (message("MsgVoteResp", "n2", node, 6) for node in ("n1", "n3"))
    guessed = dataclasses.replace(second, extra={GUESSED: "where its request is missing"})

    assert judge(*requests, first, second) == (["one_vote"], [])
    assert judge(*requests, first, guessed) == ([], ["MsgVoteResp was not checked where its request is missing"])


@pytest.mark.parametrize(
    ("index", "log_term", "rules"),
    [(10, 4, ["log_matching"]), (10, 0, []), (7, 4, [])],
    ids=["another term", "a log that begins here", "a hole"],
)
def test_only_neighbours_in_a_log_are_compared(index, log_term, rules):
    later = message("MsgApp", "n2", "n3", 6, log_term=log_term, index=index, entries=[(5, 11, b"x")])
    assert judge(append(5, 10), later)[0] == rules


@pytest.mark.parametrize(("fixed", "rules"), [(b"header", []), (b"other", ["log_matching"])])
def test_only_the_fixed_part_of_a_variable_entry_is_compared(fixed, rules):
    first = dataclasses.replace(append(5, 10), entries=(VariableEntry(5, 11, b"one", fixed=b"header"),))
    second = dataclasses.replace(append(5, 10, "n3"), entries=(VariableEntry(5, 11, b"two", fixed=fixed),))
    assert judge(first, second)[0] == rules


def test_entries_whose_contents_are_not_compared_get_a_caveat():
    checks = check(*elect(2, (1, 9)), append(2, 10), append(2, 10, "n3"))
    for target, data in (("n2", b"all records"), ("n3", b"compacted")):
        entry = VariableEntry(2, 12, data, left_out="for compressed batches")
        sent = dataclasses.replace(message("MsgApp", "n1", target, 2, log_term=2, index=11), entries=(entry,))
        checks.feed(sent, None, True)
    assert checks.conformance.violations == []
    assert describe_coverage(checks.summary()) == ["log_matching was not checked for compressed batches"]


def test_missed_entries_count_only_if_the_node_cannot_have_got_them_elsewhere():
    first_term = (*elect(2, (1, 9)), append(2, 10))
    on_one_host = check(*first_term, *elect(4, (2, 11))).conformance
    whole = check(*first_term, *elect(4, (2, 11)), message("MsgPreVote", "n2", "n3", 5)).conformance

    assert check(*first_term).conformance.upholds_unsent("", "n2", 11)
    assert whole.upholds_unsent("", "n2", 11)
    assert not on_one_host.upholds_unsent("", "n2", 11)
    assert list(on_one_host.left_out) == ["sent_all"]


@pytest.mark.parametrize(("group", "is_upheld"), [("", True), ("orders-0", False)])
def test_a_follower_may_miss_entries_that_the_server_has_removed(group, is_upheld):
    checks = check(append(2, 10, group=group), removes_entries=True)
    assert checks.conformance.upholds_unsent(group, "n2", 11) == is_upheld
