"""A leader that acknowledges writes while it reaches nobody needs no majority; all else accuses nobody."""

import pytest

from raftmon.driver.analysis.verdict.majority import check_majority, find_isolations
from raftmon.driver.checkers.base import Valid
from raftmon.driver.storage.results import RunFacts
from tests.driver.checkers.making import FAIL, INFO, history, op
from tests.support.counters import make_counters
from tests.support.recordings import make_messages, make_recording
from tests.support.run_logs import parse_log

S = 1_000_000_000
NODES = ("n1", "n2", "n3")


def cut(start_s, stop_s, *links):
    return {"links": links, "start_ns": round(start_s * S), "stop_ns": None if stop_s is None else round(stop_s * S)}


def says(at_s, role="leader", node="n1", term=3):
    return {"event": "status", "time_ns": round(at_s * S), "node": node, "role": role, "term": term}


CUT = [cut(2, 7, "n1->n2", "n2->n1"), cut(1, 6, "n3->n1")]
"""n1 is alone from 2 to 6 s."""


def write(call_s, return_s, node="n1", f="write", **more):
    return op(0, f, 1, round(call_s * S), round(return_s * S), key="k", node=node, **more)


LEADS = (says(0),)


def judged(*operations, windows=CUT, events=LEADS, needs=True, **options):
    plan = {"nodes": dict.fromkeys(NODES, ("", None)), "needs_majority": needs}
    monitor = {"rule_windows": windows}
    parts = {"history": history(*operations), "counters": make_counters(monitor), "log": parse_log(events)}
    found = check_majority(make_recording(RunFacts(began_ns=0), plan, messages=make_messages(**options), **parts))
    return (found[0].valid, found[0].sentence) if found else (None, "")


def test_a_node_is_alone_where_every_link_is_cut_one_way_at_least():
    assert list(find_isolations(NODES, CUT)) == [("n1", 2 * S, 6 * S)]
    apart = [cut(1, 2, "n1->n2", "n1->n3"), cut(2, 3, "n1->n2"), cut(4, 5, "n1->n3", "n3->n2")]
    assert list(find_isolations(NODES, apart)) == [("n1", 1 * S, 2 * S), ("n3", 4 * S, 5 * S)]


def test_a_leader_that_acknowledges_alone_is_invalid():
    valid, sentence = judged(write(3, 3.1), write(3.2, 3.3, f="cas"), write(3, 3.1, f="read"))
    assert valid is Valid.NO
    assert "n1 led, reached no other node from 2.0 s to 6.0 s, and acknowledged 2 writes; a leader needs" in sentence


@pytest.mark.parametrize(
    "operation",
    [
        write(1.9, 2.1),  # its entry may have been sent before the cut
        write(5.9, 6.1),  # a majority may have had it after the heal
        write(3, 3.1, node="n2"),
        write(3, 3.1, outcome=FAIL),
        write(3, 3.1, outcome=INFO),
        write(3, 3.1, f="read"),
    ],
)
def test_what_others_may_have_decided_accuses_nobody(operation):
    assert judged(operation) == (None, "")


def test_a_node_that_does_not_lead_may_send_clients_on():
    assert judged(write(3, 3.1), events=[says(0, "follower")]) == (None, "")
    assert judged(write(3, 3.1), events=[says(0), says(4, "follower")]) == (None, ""), "it may have known before"
    assert judged(write(3, 3.1), events=[says(0), says(5, "follower")])[0] is Valid.NO
    assert judged(write(3, 3.1), events=[]) == (None, "")


def test_whether_a_majority_is_needed_is_known_of_raft_and_of_what_the_adapter_says():
    """Terms alone prove nothing: those of Redis Sentinel count failovers."""
    assert judged(write(3, 3.1), needs=None, has_appends=True)[0] is Valid.NO
    valid, sentence = judged(write(3, 3.1), needs=None)
    assert valid is Valid.UNKNOWN
    assert "give the adapter needs_majority = True or False" in sentence
    assert judged(write(3, 3.1), needs=False, has_appends=True) == (None, "")


def test_a_cluster_whose_members_changed_is_not_asked():
    removed = {"event": "fault started", "fault": "member-remove", "time_ns": 0}
    valid, sentence = judged(write(3, 3.1), events=[says(0), removed])
    assert valid is Valid.YES
    assert "whether n1 had a majority during a cut was not checked" in sentence


@pytest.mark.parametrize(("changed_s", "valid"), [(1, Valid.YES), (8, Valid.NO)])
def test_only_writes_before_a_change_of_members_by_a_test_or_a_tool_count(changed_s, valid):
    removed = {"event": "member changed", "node": "n2", "role": "removed", "time_ns": changed_s * S}
    assert judged(write(3, 3.1), events=[says(0), removed])[0] is valid
    assert judged(write(3, 3.1), removed_ns=changed_s * S)[0] is valid


def test_a_cut_that_packets_could_pass_isolates_nobody():
    assert judged(write(3, 3.1), windows=[CUT[0], {**CUT[1], "leaky": True}]) == (None, "")
