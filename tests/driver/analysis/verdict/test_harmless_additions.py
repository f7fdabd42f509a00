"""No harmless addition to a stored recording lets a broken server pass, or fails a correct one.

The recording is a valid run of etcd. Each bug and each addition edits it as the live one would have.
"""

import contextlib
import sqlite3
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import structs

from raftmon.driver.checkers.base import Valid
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.storage.fault_record import FaultOwner, FaultRecord
from raftmon.driver.storage.final_check import Duty, Evidence, FinalCheck, VoterCheck
from raftmon.driver.storage.results import ActionsOfTest, ExitKind, ExitRow
from tests.driver.analysis.verdict.test_verdict_assembly import Run

pytestmark = pytest.mark.slow

NODES = ("n1", "n2", "n3")
S = 10**9
WORKING = VoterCheck(evidence=Evidence.LOCAL_READ)


class Case(Run):
    """A recording with a final check. ``shown_ns`` is when its bug has shown."""

    def __init__(self, store, is_test):
        super().__init__(store)
        facts = self.facts
        self.shown_ns = facts.ended_ns
        facts.running = list(NODES)
        facts.final_check = FinalCheck(
            began_ns=facts.ended_ns, waited_s=60, voters=dict.fromkeys(NODES, WORKING), has_read=True
        )
        facts.test_actions = ActionsOfTest(ran_workload=True) if is_test else None

    def add_rule(self, name, node, **counts):
        counts = {"packets": 9, "hits": 0, "bytes": 0, "errors": 0, **counts}
        window = {"name": name, "rule": "delay 1ms", "start_ns": self.facts.began_ns, "stop_ns": None, "links": []}
        window |= {"hits": counts["hits"], "hit_links": [f"{node}->{other}" for other in NODES if other != node]}

        def add(monitor):
            monitor["rules"][name] = counts
            monitor.setdefault("rule_windows", []).extend([window] if counts["hits"] else [])

        self.edit("monitor.json", add)

    def add_fault(self, name, nodes=(), hard=None, **fields):
        start_ns = self.facts.began_ns
        hard = fault_kind(name, NODES).hard if hard is None else hard
        times = {"in_force_ns": start_ns, "requested_ns": start_ns, "stop_ns": start_ns + S // 10}
        record = FaultRecord(name, did="it", id=name, owner=FaultOwner.TEST, hard=hard, nodes=nodes, **times, **fields)
        self.facts.faults.append(record)


# Bugs.


def end_badly(how):
    def edit(case, node):
        case.shown_ns = case.facts.began_ns + 5 * S // 2  # after the recorded kill is over
        case.facts.exits = [ExitRow(node, node, case.shown_ns, 2, how, 0.0, stayed_down=False)]

    return edit


def leave_unmet(duty):
    def edit(case, node):
        case.facts.final_check.voters[node] = VoterCheck(unmet=(duty,))

    return edit


def refuse_writes(case, _node):
    case.facts.final_check = structs.replace(case.facts.final_check, write_error="no space", has_read=False)


def stop_serving(case, _node):
    voters = dict.fromkeys(NODES, VoterCheck(unmet=(Duty.SERVE,)))
    case.facts.final_check = structs.replace(case.facts.final_check, voters=voters, write_error="no leader")


def invent_a_value(case, _node):
    def edit(events):
        reads = [event for event in events if (event["type"], event["f"]) == ("ok", "read") and event["value"]]
        reads[1]["value"] = -7
        case.shown_ns = reads[1]["time_ns"]

    case.edit("history.jsonl", edit)


BUGS = [
    end_badly(ExitKind.BY_ITSELF),
    end_badly(ExitKind.CRASH_IN_STOP),
    *map(leave_unmet, Duty),
    refuse_writes,
    stop_serving,
    invent_a_value,
]


# Additions.


def add_watching_rule(case, node):
    case.edit("config.json", lambda config: config["config"].update(scripts=["watch.py"]))
    case.add_rule("watch", node, scripted=True)


def add_lasting_rule(case, node):
    case.edit("config.json", lambda config: config["config"].update(rules=["all delay 1ms"]))
    case.add_rule("r1", node, hits=9)


def add_late_rewrite(case, node):
    case.add_rule("r2", node, hits=1, changed=1, first_change_ns=case.shown_ns + 1)


def add_duplicated_packets(case, _node):
    case.add_fault("duplicated-packets", mechanisms=frozenset(["duplicate"]))
    with contextlib.closing(sqlite3.connect(case.folder.messages)) as database, database:
        database.execute("UPDATE messages SET verdict = 'duplicate' WHERE id % 7 = 0")


def add_own_fault(case, node):
    case.add_fault("./own.py", (node,), hard="unclear")


def add_clock_fault(case, _node):
    case.add_fault("clock-jump", NODES)


def add_member_change(case, node):
    case.add_fault("member-replace", (node,), mechanisms=frozenset(["members", "kill"]))


ADDITIONS = [
    add_watching_rule,
    add_lasting_rule,
    add_late_rewrite,
    add_duplicated_packets,
    add_own_fault,
    add_clock_fault,
    add_member_change,
]
nodes = st.sampled_from(NODES)
additions = st.lists(st.tuples(st.sampled_from(ADDITIONS), nodes), max_size=4)


def judge(edits, is_test):
    with tempfile.TemporaryDirectory() as store:
        case = Case(Path(store), is_test)
        for edit, node in edits:
            edit(case, node)
        return case.judge().valid


@settings(max_examples=60, deadline=None)
@given(st.tuples(st.sampled_from(BUGS), nodes), additions, st.booleans())
def test_no_addition_lets_a_broken_server_pass(bug, added, is_test):
    verdict = judge([bug, *added], is_test)

    has_doubtful_cause = any(edit in (add_own_fault, add_clock_fault, add_late_rewrite) for edit, _ in added)
    assert verdict is Valid.NO or (has_doubtful_cause and verdict is Valid.UNKNOWN)


@settings(max_examples=20, deadline=None)
@given(additions, st.booleans())
def test_no_addition_fails_a_correct_server(added, is_test):
    assert judge(added, is_test) is Valid.YES
