"""When a node has failed: each case of the rule, and each of its premises and excuses."""

from unittest.mock import patch

import pytest
from msgspec import structs

from raftmon.adapters.hooks import CRASH, POWER_CUT, SURVIVES
from raftmon.driver.analysis.verdict.node_failures import check_recovery
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.storage.fault_record import CutPeriod
from raftmon.driver.storage.final_check import Duty, FinalCheck, VoterCheck
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import ActionsOfTest, ExitKind, ExitRow, FinalReads, RunFacts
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


def make_check(running=NODES, *, waited_s=60, unmet=None, **fields):
    """``unmet`` has the duties that each voter has not met."""
    voters = {node: VoterCheck(tuple((unmet or {}).get(node, ())), error="status 500") for node in running}
    absent = [node for node in NODES if node not in running]
    has_majority = len(voters) > len(absent)
    return FinalCheck(began_ns=9 * S, waited_s=waited_s, voters=voters if has_majority else {}, absent=absent, **fields)


def judged(
    *faults, ended=(), served=True, running=None, copied=None, monitor=None, survives=SURVIVES, seen=None, **config
):
    """``seen`` has further facts, the log's ``events``, ``removed_ns``, and the arguments of the final ``check``.

    ``copied`` is the action that a rule took on an append, and its second.
    """
    seen = {"exits": [exited(*end) for end in ended], "final_reads": READ if served else UNREAD, **(seen or {})}
    log = RunLog(seen.pop("events", ()))
    messages = make_messages(removed_ns=seen.pop("removed_ns", None))
    if copied:
        messages.execute("INSERT INTO messages VALUES (2, ?, 'MsgApp', 1, ?)", (copied[1] * S, copied[0]))

    running = [node for node in NODES if node not in dict(ended)] if running is None else running
    silence = {} if served else {"unmet": dict.fromkeys(running, (Duty.SERVE,)), "write_error": "no leader"}
    check = make_check(running, **silence | seen.pop("check", {}))
    facts = RunFacts(began_ns=0, ended_ns=9 * S, final_check=check, faults=list(faults), running=running, **seen)
    plan = {"config": config, "nodes": dict.fromkeys(NODES, ("", None)), "survives": list(survives)}
    found = check_recovery(make_recording(facts, plan, counters=make_counters(monitor), log=log, messages=messages))
    return next(((row.valid, row.sentence) for row in found if isinstance(row, Result)), (None, ""))


def lacking(node, duty=Duty.SERVE, **fields):
    return {"check": {"unmet": {node: [duty]}, **fields}}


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


@pytest.mark.parametrize("name", ["wal-truncate", "full-disk", "disk-error", "bit-flip"])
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
    assert judged(fault("clock-jump", "n1"), ended=[("n2", 4)])[0] is Valid.NO
    valid, sentence = judged(ended=[("n2", 4)], copied=("duplicate", 3))
    assert valid is Valid.UNKNOWN
    assert "the copying or forging of 1 MsgApp came before" in sentence
    changed = {"finished": True, "modified": 3, "rules": {"mine": {"hits": 3, "scripted": True}}}
    assert judged(ended=[("n2", 4)], monitor=changed, scripts=["mine.py"])[0] is Valid.UNKNOWN
    assert judged(ended=[("n2", 4)], monitor={"finished": True, "modified": 3})[0] is Valid.NO


@pytest.mark.parametrize("copied", [("duplicate", 5), ("forge", 5), ("duplicate packet", 3)])
def test_neither_a_later_copy_nor_a_duplicated_packet_exempts_a_crash(copied):
    assert judged(ended=[("n2", 4)], copied=copied)[0] is Valid.NO


@pytest.mark.parametrize(
    ("failure", "changed_at_s", "valid"),
    [
        ({"exits": [exited("n2", 4)]}, 3, None),
        ({"exits": [exited("n2", 4)]}, 5, Valid.NO),
        ({"exits": [exited("n3", 4)]}, 3, Valid.UNKNOWN),
        (lacking("n2"), 3, Valid.UNKNOWN),
    ],
)
def test_a_test_that_changes_data_expects_only_later_crashes_on_that_link(failure, changed_at_s, valid):
    monitor = {
        "rules": {"r1": {"hits": 1, "changed": 1, "first_change_ns": changed_at_s * S}},
        "rule_windows": [{"name": "r1", "hits": 1, "hit_links": ["n1->n2"]}],
    }
    assert judged(seen={**failure, "test_actions": ActionsOfTest()}, monitor=monitor)[0] is valid


@pytest.mark.parametrize(("exit_s", "valid"), [(1.5, Valid.NO), (2.5, None), (4, Valid.NO)])
def test_a_change_of_members_exempts_only_the_exit_of_the_removed_member(exit_s, valid):
    replace = structs.replace(fault("member-replace", "n2"), mechanisms=frozenset(["members", "kill"]))
    events = [MemberChanged(node="n2", role="removed", time_ns=2 * S), NodeStarted(node="n2", time_ns=3 * S)]
    assert judged(replace, ended=[("n2", exit_s)], seen={"events": events})[0] is valid
    assert judged(replace, seen={"events": events, **lacking("n2")})[0] is Valid.NO


def test_a_failure_that_a_declaration_allows_is_named():
    facts = RunFacts(began_ns=0, exits=[exited("n2", 4)], faults=[fault("wal-truncate", "n2")], running=["n1", "n3"])
    (left_out,) = check_recovery(make_recording(facts, {"nodes": dict.fromkeys(NODES, ("", None))}))
    assert left_out.why == "n2 ended by itself at 4.0 s and did not come back, which is allowed after wal-truncate"


def test_a_majority_that_runs_and_does_not_serve_is_invalid():
    valid, sentence = judged(fault("halves"), served=False)
    assert valid is Valid.NO
    assert "n1, n2, n3 ran after the last heal, a majority, and no quorum served clients within 60 s" in sentence


@pytest.mark.parametrize(("most_voters", "is_blamed"), [(None, True), (3, False)])
def test_three_of_five_nodes_need_not_serve_if_the_other_two_may_be_the_voters(most_voters, is_blamed):
    check = make_check(unmet=dict.fromkeys(NODES, (Duty.SERVE,)), write_error="no leader")
    check = structs.replace(check, absent=["n4", "n5"])
    facts = RunFacts(began_ns=0, ended_ns=9 * S, final_check=check, final_reads=UNREAD, running=list(NODES))
    plan = {"nodes": dict.fromkeys([*NODES, "n4", "n5"], ("", None)), "most_voters": most_voters}
    (answer,) = check_recovery(make_recording(facts, plan))
    assert (isinstance(answer, Result) and answer.valid is Valid.NO) == is_blamed


@pytest.mark.parametrize(("exit_code", "hits", "valid"), [(-9, 1, Valid.UNKNOWN), (-9, 0, Valid.NO), (2, 1, Valid.NO)])
def test_a_python_rule_that_acts_may_have_killed_a_node_by_itself(exit_code, hits, valid):
    monitor = {"rules": {"mine": {"packets": 9, "hits": hits, "scripted": True}}}
    assert (
        judged(seen={"exits": [exited("n2", 1, exit_code=exit_code)]}, monitor=monitor, scripts=["mine.py"])[0] is valid
    )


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


def test_a_silence_that_something_may_explain_is_unknown_and_never_passes():
    assert judged(fault("halves", error="it could not be healed"), served=False)[0] is Valid.UNKNOWN
    assert judged(fault("upgrade", "n2", "n3"), served=False)[0] is Valid.UNKNOWN
    assert judged(served=False, copied=("forge", 3))[0] is Valid.UNKNOWN
    assert judged(fault("upgrade", "n2"), served=False)[0] is Valid.NO, "the others are a majority"
    assert judged(served=False, rules=["n1->n2 drop"], scripts=["watch.py"])[0] is Valid.NO, "they were lifted"


def test_nothing_is_required_of_a_minority_or_of_a_run_that_did_not_end():
    assert judged(served=False, running=["n1"]) == (None, "")
    assert check_recovery(make_recording(RunFacts(), {"nodes": {"n1": ("", None)}})) == []


@pytest.mark.parametrize("exit_code", [0, 2, -9, -15])
def test_a_later_start_undoes_no_exit(exit_code):
    exits = [exited("n2", 2, exit_code=exit_code, stayed_down=False)]
    valid, sentence = judged(fault("slow-disk", "n2"), seen={"exits": exits})
    assert valid is Valid.NO
    assert sentence.startswith("invalid: n2 ended by itself at 2.0 s. ")


def test_a_member_that_a_users_own_tool_has_removed_may_be_the_one_that_fails():
    def judge_exit(at_s, exit_code, events=()):
        return judged(seen={"exits": [exited("n2", at_s, exit_code=exit_code)], "removed_ns": 3 * S, "events": events})

    assert judge_exit(4, 0)[0] is Valid.UNKNOWN
    assert judge_exit(2, 0)[0] is judge_exit(4, 2)[0] is Valid.NO
    assert judge_exit(4, 0, [MemberChanged(node="n3", role="removed", time_ns=3 * S)])[0] is Valid.NO
    assert judged(seen={**lacking("n2"), "removed_ns": 3 * S})[0] is Valid.UNKNOWN


def test_the_kills_and_stops_of_a_test_count_against_what_the_system_survives():
    restart = [NodeStopped(node="n2", time_ns=S), NodeStarted(node="n2", time_ns=2 * S)]
    seen = {"events": restart, **lacking("n2")}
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
    cuts = tuple(CutPeriod(15 * S, 60 * S, frozenset(["n2", peer])) for peer in ("n1", "n3"))
    with patch.object(Recording, "faults", [structs.replace(fault("halves", at_s=15, until_s=60), cuts=cuts)]):
        assert judge_hang() == (None, "")
    assert judge_hang(fault("slow-disk", "n2", at_s=25, until_s=60))[0] is Valid.UNKNOWN
    assert judge_hang(fault("halves", at_s=1, until_s=15))[0] is Valid.UNKNOWN, "TCP may still back off"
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


@pytest.mark.parametrize(
    ("duty", "failure"),
    [
        (Duty.SERVE, "did not serve within 60 s"),
        (Duty.HOLD_WRITE, "did not show within 60 s that it has a write that the cluster had committed"),
        (Duty.READ, "did not answer a read of the last write within 60 s: status 500"),
    ],
)
def test_a_voter_that_runs_must_work(duty, failure):
    seen = lacking("n2", duty)
    valid, sentence = judged(fault("kill-n2", "n2"), seen=seen)
    assert valid is Valid.NO
    assert f"n2 ran after the last heal, and {failure}" in sentence

    assert judged(fault("wal-truncate", "n2"), seen=seen) == judged(seen=seen, allow_crash=True) == (None, "")
    assert judged(fault("wal-truncate", "n1"), seen=seen)[0] is Valid.NO
    assert judged(fault("halves", error="it could not be healed"), seen=seen)[0] is Valid.UNKNOWN
    assert judged(fault("clock-jump", "n2"), seen=seen)[0] is Valid.UNKNOWN
    starved = {"finished": True, "load": {"starved_ns": [[10 * S, 50 * S]]}}
    assert judged(seen=seen, monitor=starved)[0] is Valid.UNKNOWN


def test_an_acknowledgement_that_the_recording_may_lack_accuses_no_node():
    assert judged(seen=lacking("n2", Duty.HOLD_WRITE, was_recorder_late=True))[0] is Valid.UNKNOWN
    gap = {"finished": True, "copies_lost": 9}
    assert judged(seen=lacking("n2", Duty.HOLD_WRITE), monitor=gap)[0] is Valid.UNKNOWN
    assert judged(seen=lacking("n2", Duty.READ), monitor=gap)[0] is Valid.NO


def test_a_cluster_that_serves_must_commit_a_write():
    valid, sentence = judged(seen={"check": {"write_error": "database space exceeded"}})
    assert valid is Valid.NO
    assert "n1, n2, n3 ran at the end, a majority, and committed no write within 60 s: database space" in sentence


@pytest.mark.parametrize(("reads_of_n2", "blamed"), [(0, ["n2"]), (5, list(NODES))])
def test_the_reads_decide_if_nodes_are_ready_only_together(reads_of_n2, blamed):
    reads = FinalReads(5, 0, 0, {"n1": 5, "n2": reads_of_n2, "n3": 5}, "refused")
    valid, sentence = judged(served=False, seen={"check": {"write_error": ""}, "final_reads": reads})
    assert valid is Valid.NO
    assert [node for node in NODES if node in sentence] == blamed


def test_a_voter_that_did_not_serve_in_a_run_of_format_3_has_failed():
    stored = {"running": list(NODES), "not_serving": {"n2": 8.6}, "health_after": True, "liberties": {}}
    facts = RunFacts(**make_results(stored).list_facts())
    plan = {"config": {"scripts": ["watch.py"]}, "nodes": dict.fromkeys(NODES, ("", None))}
    (result,) = check_recovery(make_recording(facts, plan))
    assert result.sentence.startswith("invalid: n2 ran at the end, and did not serve within 9 s")


def test_a_run_of_format_3_whose_majority_was_damaged_accuses_no_node():
    silent = dict.fromkeys(NODES, 60.0)
    stored = {"running": list(NODES), "not_serving": silent, "liberties": None, "config": {"nodes": 5}}
    facts = RunFacts(**make_results(stored).list_facts() | {"faults": [fault("wal-truncate", "n3", "n4", "n5")]})
    (answer,) = check_recovery(make_recording(facts, {"nodes": dict.fromkeys([*NODES, "n4", "n5"], ("", None))}))
    assert not isinstance(answer, Result)


def test_the_facts_of_an_earlier_release_have_their_exits():
    facts = make_results({"stayed_down": [{"node": "n2", "program": "n2", "at_ns": S}]})
    assert judged(seen={"exits": facts.exits})[0] is Valid.NO
    assert [row.node for row in facts.stayed_down] == ["n2"]
