"""When a node has failed: each case of the rule, and each of its premises and excuses."""

from unittest.mock import patch

import pytest
from msgspec import structs

from raftmon.adapters.hooks import CRASH, POWER_CUT, SURVIVES
from raftmon.driver.analysis.verdict.node_failures import check_recovery
from raftmon.driver.checkers.base import Valid
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.storage.results import ExitKind, ExitRow, FinalReads, RunFacts
from raftmon.setup.util.events import (
    MemberChanged,
    NodeKilled,
    NodePaused,
    NodeStarted,
    NodeStopped,
    SendersCut,
    SendersJoined,
)
from raftmon.setup.util.run_log import RunLog
from tests.support.counters import make_counters
from tests.support.faults import make_fault
from tests.support.recordings import make_messages, make_recording
from tests.support.results import make_results

S = 1_000_000_000
NODES = ("n1", "n2", "n3")
READ = FinalReads(5, 5, 0, dict.fromkeys(NODES, 5))
UNREAD = FinalReads(5, 0, 5, dict.fromkeys(NODES, 0), "refused")


def fault(name, *nodes, at_s=1, until_s=3, error=None):
    hard = fault_kind(name, NODES).hard
    times = {"start_ns": at_s * S, "stop_ns": until_s * S}
    return make_fault(name=name, did="it", nodes=nodes, hard=hard, error=error, **times)


def exited(node, at_s, how=ExitKind.BY_ITSELF, *, exit_code=2, grace_s=30.0, stayed_down=True):
    return ExitRow(node, node, at_s * S, exit_code, how, grace_s, stayed_down)


def judged(
    *faults, ended=(), served=True, running=None, tampered=(), monitor=None, survives=SURVIVES, seen=None, **config
):
    """``seen`` has further facts, the log's ``events``, and ``removed_ns``."""
    seen = {"exits": [exited(*end) for end in ended], "final_reads": READ if served else UNREAD, **(seen or {})}
    log = RunLog(seen.pop("events", ()))
    removed_ns = seen.pop("removed_ns", None)
    running = [node for node in NODES if node not in dict(ended)] if running is None else running
    facts = RunFacts(began_ns=0, ended_ns=9 * S, health_after=served, faults=list(faults), running=running, **seen)
    plan = {
        "config": {"start_timeout_s": 60, **config},
        "nodes": dict.fromkeys(NODES, ("", None)),
        "survives": list(survives),
    }
    messages = make_messages(removed_ns=removed_ns)
    with patch("raftmon.driver.analysis.verdict.node_failures.tampered", return_value=tampered):
        found = check_recovery(make_recording(facts, plan, counters=make_counters(monitor), log=log, messages=messages))
    return (found[0].valid, found[0].sentence) if found else (None, "")


def test_nothing_is_said_where_all_came_back():
    assert judged(fault("kill-leader", "n1")) == (None, "")


@pytest.mark.parametrize(
    "faults",
    [(), (fault("kill-n2", "n2"),), (fault("halves"),), (fault("restart-all", *NODES),), (fault("power-cut", *NODES),)],
)
def test_a_node_that_ended_by_itself_and_stayed_down_is_invalid(faults):
    valid, sentence = judged(*faults, ended=[("n2", 4)])
    assert valid is Valid.NO
    assert sentence.startswith("invalid: n2 ended by itself at 4.0 s and did not come back. What to do: ")
    assert "--allow-crash accepts it" in sentence


def test_allow_crash_accepts_both():
    assert judged(ended=[("n2", 4)], allow_crash=True) == (None, "")
    assert judged(served=False, allow_crash=True) == (None, "")


def test_what_the_system_does_not_promise_to_survive_accuses_nobody():
    cut, kill_all = fault("power-cut", *NODES), fault("kill-all", *NODES)
    assert judged(cut, ended=[("n2", 4)], survives=[CRASH]) == (None, "")
    assert judged(cut, served=False, survives=[CRASH]) == (None, "")
    assert judged(kill_all, ended=[("n2", 4)], survives=[CRASH, POWER_CUT]) == (None, "")
    assert judged(kill_all, served=False, survives=[CRASH]) == (None, "")
    # one of three is a minority, and an end before the power cut has another cause
    assert judged(fault("kill-n2", "n2"), ended=[("n2", 4)], survives=[CRASH])[0] is Valid.NO
    assert judged(cut, ended=[("n2", 0)], survives=[CRASH])[0] is Valid.NO


def test_crashes_of_a_majority_count_as_such_only_if_they_are_down_together():
    both = fault("kill-n1", "n1", at_s=1, until_s=5), fault("kill-n2", "n2", at_s=2, until_s=4)
    assert judged(*both, served=False, survives=[CRASH]) == (None, "")
    apart = fault("kill-n1", "n1", at_s=1, until_s=2), fault("kill-n2", "n2", at_s=3, until_s=4)
    assert judged(*apart, served=False, survives=[CRASH])[0] is Valid.NO


@pytest.mark.parametrize("name", ["wal-truncate", "full-disk", "disk-error", "bit-flip", "member-remove"])
def test_a_damaged_disk_excuses_its_own_node_and_not_the_majority(name):
    harm = fault(name, "n2")
    assert judged(harm, ended=[("n2", 4)]) == (None, "")
    assert judged(harm, ended=[("n1", 4)])[0] is Valid.NO
    assert judged(harm, ended=[("n2", 4)], served=False)[0] is Valid.NO
    assert judged(fault(name, "n2", "n3"), served=False) == (None, "")


def test_what_cannot_be_decided_is_unknown_with_the_reason():
    valid, sentence = judged(fault("clock-jump", "n2"), ended=[("n2", 4)])
    assert valid is Valid.UNKNOWN
    assert "whether it has to survive that is not known: clock-jump came before" in sentence
    valid, sentence = judged(ended=[("n2", 4)], tampered=["rules copied or forged 3 MsgApp"])
    assert valid is Valid.UNKNOWN
    assert "rules copied or forged 3 MsgApp" in sentence
    changed = {"finished": True, "modified": 3}
    assert judged(ended=[("n2", 4)], monitor=changed, scripts=["mine.py"])[0] is Valid.UNKNOWN
    assert judged(ended=[("n2", 4)], monitor=changed)[0] is Valid.NO


def test_a_majority_that_runs_and_does_not_serve_is_invalid():
    valid, sentence = judged(fault("halves"), served=False)
    assert valid is Valid.NO
    assert "n1, n2, n3 ran after the last heal, a majority, and no quorum served clients within 60 s" in sentence


@pytest.mark.parametrize(("most_voters", "is_blamed"), [(None, True), (3, False)])
def test_three_of_five_nodes_need_not_serve_if_the_other_two_may_be_the_voters(most_voters, is_blamed):
    facts = RunFacts(began_ns=0, ended_ns=9 * S, health_after=False, final_reads=UNREAD, running=list(NODES))
    plan = {"nodes": dict.fromkeys([*NODES, "n4", "n5"], ("", None)), "most_voters": most_voters}
    assert [result.valid for result in check_recovery(make_recording(facts, plan))] == [Valid.NO] * is_blamed


@pytest.mark.parametrize(
    ("counts", "spent", "is_blamed"),
    [({"hits": 7, "removed": True}, [], True), ({"hits": 7}, ["r1"], True), ({"hits": 7}, [], False)],
    ids=["lifted", "spent", "added later"],
)
def test_a_silence_is_the_systems_once_the_rules_are_lifted(counts, spent, is_blamed):
    facts = RunFacts(
        began_ns=0, ended_ns=9 * S, health_after=False, final_reads=UNREAD, running=list(NODES), lifted_rules=["r1"]
    )
    plan = {"config": {"rules": ["n1->n2 drop"]}, "nodes": dict.fromkeys(NODES, ("", None))}
    monitor = {"finished": True, "rules": {"r1": counts}, "rules_spent": spent}
    results = check_recovery(make_recording(facts, plan, counters=make_counters(monitor)))
    assert [result.valid for result in results] == [Valid.NO] * is_blamed


@pytest.mark.parametrize(("exit_code", "valid"), [(-9, Valid.UNKNOWN), (2, Valid.NO)])
def test_a_python_rule_may_have_killed_a_node_by_itself(exit_code, valid):
    assert judged(seen={"exits": [exited("n2", 1, exit_code=exit_code)]}, scripts=["mine.py"])[0] is valid


@pytest.mark.parametrize("counter", ["queue_user_dropped", "queue_kernel_dropped", "queue_id_gaps", "gap_dropped"])
def test_a_silence_that_the_monitors_own_drops_may_explain_is_unknown(counter):
    monitor = {"finished": True, counter: 9}
    valid, sentence = judged(served=False, monitor=monitor)
    assert valid is Valid.UNKNOWN
    assert "no quorum served clients within 60 s; the monitor" in sentence
    assert "dropped 9 " in sentence
    assert "--allow-crash" not in sentence
    assert judged(monitor=monitor) == (None, "")
    assert judged(ended=[("n2", 4)], monitor=monitor)[0] is Valid.NO, "a server has to survive lost packets"


@pytest.mark.parametrize(("starved_s", "valid"), [((10, 50), Valid.UNKNOWN), ((0, 12), Valid.NO)])
def test_a_silence_is_unknown_if_the_monitor_was_starved_during_the_wait(starved_s, valid):
    monitor = {"finished": True, "load": {"starved_ns": [[seconds * S for seconds in starved_s]]}}
    assert judged(served=False, monitor=monitor)[0] is valid


def test_a_silence_that_something_explains_accuses_nobody():
    assert judged(served=False, running=["n1"]) == (None, "")
    assert judged(fault("halves", error="it could not be healed"), served=False) == (None, "")
    assert judged(fault("upgrade", "n2"), served=False) == (None, "")
    window = {"name": "r1", "rule": "* drop", "start_ns": 1, "stop_ns": None, "hits": 7, "links": []}
    assert judged(served=False, monitor={"finished": True, "rule_windows": [window]}) == (None, "")
    assert judged(served=False, monitor={"finished": True}, rules=["n1->n2 drop"]) == (None, "")
    assert judged(served=False, monitor={"finished": True, "copies_lost": 9}) == (None, "")
    assert judged(served=False, monitor={"finished": True}, rules=["n1->n2 drop @0s..2s"])[0] is Valid.NO
    assert check_recovery(make_recording(RunFacts(), {"nodes": {"n1": ("", None)}})) == [], "an older run"


@pytest.mark.parametrize("exit_code", [0, 2, -9, -15])
def test_a_later_start_undoes_no_exit(exit_code):
    exits = [exited("n2", 2, exit_code=exit_code, stayed_down=False)]
    valid, sentence = judged(fault("slow-disk", "n2"), seen={"exits": exits})
    assert valid is Valid.NO
    assert sentence.startswith("invalid: n2 ended by itself at 2.0 s. ")


def test_a_member_that_a_users_own_tool_has_removed_may_exit_or_refuse_clients():
    def judge_exit(at_s, exit_code, events=()):
        return judged(seen={"exits": [exited("n2", at_s, exit_code=exit_code)], "removed_ns": 3 * S, "events": events})

    assert judge_exit(4, 0) == (None, "")
    assert judge_exit(2, 0)[0] is judge_exit(4, 2)[0] is Valid.NO
    assert judge_exit(4, 0, [MemberChanged(node="n3", role="removed", time_ns=3 * S)])[0] is Valid.NO
    assert judged(seen={"not_serving": {"n2": 60}, "removed_ns": 3 * S}) == (None, "")


def test_the_kills_and_stops_of_a_test_count_against_what_the_system_survives():
    restart = [NodeStopped(node="n2", time_ns=S), NodeStarted(node="n2", time_ns=2 * S)]
    seen = {"events": restart, "not_serving": {"n2": 60}}
    assert judged(seen=seen, survives=[]) == (None, "")
    assert judged(seen=seen, survives=[CRASH])[0] is Valid.NO
    assert judged(seen={**seen, "events": [*restart, NodeKilled(node="n3", time_ns=S)]}, survives=[CRASH])[0] is None


@pytest.mark.parametrize("survives", [SURVIVES, ()])
def test_a_crash_in_a_stop_counts_even_if_the_system_cannot_start_again(survives):
    seen = {"exits": [exited("n2", 2, ExitKind.CRASH_IN_STOP)]}
    valid, sentence = judged(fault("stop-n2", "n2"), seen=seen, survives=survives)
    assert valid is Valid.NO
    assert "n2 crashed in its graceful stop at 2.0 s" in sentence
    assert judged(fault("full-disk", "n2"), seen=seen) == judged(seen=seen, allow_crash=True) == (None, "")


def judge_hang(*faults, grace_s=30.0, events=(), monitor=None):
    """n2 gets SIGTERM at 20 s."""
    stop = structs.replace(fault("stop-n2", "n2", at_s=20, until_s=51), mechanisms=frozenset(["kill"]))
    exits = [exited("n2", 20, ExitKind.HANG_IN_STOP, exit_code=-9, grace_s=grace_s)]
    events = [NodeKilled(node="n2", time_ns=50 * S, took_ns=30 * S), *events]
    return judged(stop, *faults, seen={"exits": exits, "events": events}, monitor=monitor)


def test_a_hang_in_a_stop_counts_with_a_quorum_and_the_full_grace_period():
    valid, sentence = judge_hang()
    assert valid is Valid.NO
    assert "n2 did not end within 30 s of its SIGTERM at 20.0 s" in sentence
    assert judge_hang(fault("halves", at_s=1, until_s=5))[0] is Valid.NO

    assert judge_hang(grace_s=5) == (None, "")
    assert judge_hang(events=[NodeStopped(node="n1", time_ns=19 * S)]) == (None, "")
    assert judge_hang(events=[NodePaused(node="n3", time_ns=30 * S)]) == (None, "")
    assert judge_hang(events=[MemberChanged(node="n2", role="removed", time_ns=S)]) == (None, "")
    assert judge_hang(fault("slow-disk", "n2", at_s=25, until_s=60)) == (None, "")
    assert judge_hang(fault("halves", at_s=1, until_s=15)) == (None, ""), "TCP may still back off"
    assert judge_hang(monitor={"finished": True, "load": {"starved_ns": [[20 * S, 50 * S]]}})[0] is Valid.UNKNOWN


def test_an_undeclared_exit_code_in_a_stop_is_unknown_with_the_line_that_declares_it():
    for exit_code, declared in ((3, 3), (-2, 130)):
        seen = {"exits": [exited("n2", 2, ExitKind.UNDECLARED_CODE_IN_STOP, exit_code=exit_code)]}
        valid, sentence = judged(fault("stop-n2", "n2"), seen=seen)
        assert valid is Valid.UNKNOWN
        assert f"`clean_exit_codes = [{declared}]`" in sentence


def cut_off(peer, since_s, until_s):
    cut = SendersCut(name=peer, links=[f"n3->{peer}"], fault_id=peer, time_ns=round(since_s * S))
    return [cut, SendersJoined(name=peer, time_ns=round(until_s * S))]


def down(node, since_s, until_s):
    killed = NodeKilled(node=node, fault_id=node, time_ns=round(since_s * S))
    return [killed, NodeStarted(node=node, time_ns=round(until_s * S))]


@pytest.mark.parametrize(
    ("events", "is_kept_away"),
    [
        ([*cut_off("n1", 4, 41), *cut_off("n2", 4, 41)], True),
        ([*down("n1", 1, 41), *down("n2", 1, 41)], True),
        ([*down("n1", 1, 41), *cut_off("n2", 4, 41)], True),
        ([*down("n1", 1, 20), *cut_off("n1", 19, 41), *cut_off("n2", 4, 41)], True),
        ([*cut_off("n1", 4, 34.5), *cut_off("n2", 4, 34.5)], True),
        ([*cut_off("n1", 4, 30), *cut_off("n2", 4, 41)], False),
        ([*cut_off("n1", 6, 41), *cut_off("n2", 6, 41)], False),
        ([*down("n1", 1, 20), *cut_off("n1", 25, 41), *cut_off("n2", 4, 41)], False),
        (cut_off("n1", 4, 41), False),
    ],
)
def test_a_node_may_give_up_if_it_has_had_no_majority_since_its_start(events, is_kept_away):
    def judge_exit(*, has_crashed, restart):
        row = structs.replace(exited("n3", 35), has_crashed=has_crashed)
        return judged(seen={"exits": [row], "events": [*restart, *events]})

    valid, sentence = judge_exit(has_crashed=False, restart=down("n3", 1, 5))
    assert valid is (Valid.UNKNOWN if is_kept_away else Valid.NO)
    assert ("from every majority since its start" in sentence) == is_kept_away
    assert judge_exit(has_crashed=True, restart=down("n3", 1, 5))[0] is Valid.NO
    assert judge_exit(has_crashed=False, restart=[])[0] is Valid.NO


def test_a_node_that_restarts_a_moment_before_the_others_may_not_give_up():
    events = [*down("n3", 1, 4.9), *down("n1", 1, 5.1), *down("n2", 1, 5.2)]
    row = structs.replace(exited("n3", 5), has_crashed=False)
    assert judged(seen={"exits": [row], "events": events})[0] is Valid.NO


def test_a_voter_that_runs_must_serve():
    seen = {"not_serving": {"n2": 60.2}}
    valid, sentence = judged(fault("kill-n2", "n2"), seen=seen)
    assert valid is Valid.NO
    assert "n2 ran after the last heal, and did not serve within 60 s" in sentence

    assert judged(fault("wal-truncate", "n2"), seen=seen) == (None, "")
    assert judged(fault("halves", error="it could not be healed"), seen=seen) == (None, "")
    assert judged(seen=seen, rules=["n1->n2 drop"]) == judged(seen=seen, allow_crash=True) == (None, "")
    assert judged(fault("clock-jump", "n2"), seen=seen)[0] is Valid.UNKNOWN
    starved = {"finished": True, "load": {"starved_ns": [[10 * S, 50 * S]]}}
    assert judged(seen=seen, monitor=starved)[0] is Valid.UNKNOWN


def test_the_final_reads_decide_if_nodes_are_ready_only_together():
    reads = FinalReads(5, 0, 0, {"n1": 5, "n2": 0, "n3": 5}, "refused")
    valid, sentence = judged(served=False, seen={"not_serving": dict.fromkeys(NODES, 60), "final_reads": reads})
    assert valid is Valid.NO
    assert [node for node in NODES if node in sentence] == ["n2"]


def test_the_facts_of_an_earlier_release_have_their_exits():
    facts = make_results({"stayed_down": [{"node": "n2", "program": "n2", "at_ns": S}]})
    assert judged(seen={"exits": facts.exits})[0] is Valid.NO
    assert [row.node for row in facts.stayed_down] == ["n2"]
