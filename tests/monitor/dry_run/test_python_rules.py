"""What users first write in a rules file works, or is refused with the way to write it."""

import contextlib
import time
from pathlib import Path

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.packets.view import PacketView, transport_sum_is_valid
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.script_options import parse_rule_options
from raftmon.monitor.rules.watchdog import UserCodeHung, Watchdog
from raftmon.rules import delay, drop, forge, hold, kill, release, rewrite
from raftmon.setup.errors import InputError

BATCHES = Path(__file__).parents[3] / "examples" / "rules" / "append_in_batches.py"
APPEND = 'n1->n2 MsgApp term 2 commit 5 put "k1" "23"'
REFUSAL = "n2->n1 MsgVoteResp term 2 reject"
PACKET = 'n1->n2 "hello"'


@pytest.fixture
def write_rules(tmp_path):
    def write(text):
        path = tmp_path / "mine.py"
        path.write_text(f"from raftmon.rules import *\n{text}\n")
        return path

    return write


@pytest.mark.parametrize(
    "condition",
    [
        "not view.reject",
        'view.kind == "AppendEntries"',
        'view.kind != "RequestVoteResponse"',
        'view.kind in ("RequestVote", "AppendEntries")',
        'view.kind in {"MsgApp"}',
        '"k1" in view.keys',
        'dict(zip(view.keys, view.values)) == {b"k1": b"23"}',
    ],
)
def test_a_condition_tells_an_append_from_a_refused_vote(write_rules, condition):
    rules = write_rules(f"def message(view): return drop() if {condition} else None")
    assert [result.dropped for result in replay(rules, [APPEND, REFUSAL])] == [True, False]


@pytest.mark.parametrize(
    ("body", "actions"),
    [
        ("view.commit = 0", [rewrite(commit=0)]),
        ("view.commit = 5", []),
        ("view.term += 1; return view", [rewrite(term=3)]),
        ("return [drop(), forge('MsgHeartbeat', term=view.term)]", [forge("MsgHeartbeat", term=2), drop()]),
        ("return [kill(view.leader), None, delay(5)]", [kill("n1"), delay(5)]),
        ("return release()", []),
    ],
)
def test_results_and_assignments_become_actions(write_rules, body, actions):
    (result,) = replay(write_rules(f"def message(view): {body}"), [APPEND])
    assert list(result.actions) == actions


@pytest.mark.parametrize(
    ("body", "advice"),
    [
        ("return [drop(), delay(5)]", "wants to drop and to delay 5ms: choose one"),
        ("view.keys = ()", r"write return rewrite\(key="),
        ("view.size = 1", "cannot change 'size'"),
        ("1 / 0", "ZeroDivisionError.*\nfor a MsgApp n1->n2"),
    ],
)
def test_an_impossible_result_raises(write_rules, body, advice):
    with pytest.raises(UserCodeError, match=advice):
        replay(write_rules(f"def message(view): {body}"), [APPEND])


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("def packet(view): drop()", "line 2: drop() has no effect unless it is returned: write return drop()"),
        ("from raftmon import rules\nclass A:\n def message(self, m): rules.hold()", "write return rules.hold()"),
        ("def packet(pkt): pkt.drop()", "write return drop()"),
        ("def packet(pkt): print(pkt.get_payload())", "write pkt.data"),
        ("def packet(view): view.ttl = 7", "change view.scapy() and return it"),
        ("def message(view): print(view.kind in {'RequestVote'})", "write 'MsgVote'"),
        ("match = ['n1->n2']\ndef packet(view): pass", "join alternatives with or"),
    ],
)
def test_code_without_effect_is_refused_at_load(write_rules, text, advice):
    with pytest.raises(InputError) as caught:
        replay(write_rules(text), [])
    assert advice in str(caught.value)


def test_an_own_function_may_have_the_name_of_an_action(write_rules):
    rules = write_rules("def rate(): pass\ndef packet(view): rate(); return drop()")
    assert replay(rules, [PACKET])[0].dropped


def test_a_rule_releases_what_it_holds_as_its_option_says():
    appends = [f'n1->n3 MsgApp index {index} put "k"' for index in range(5)]
    results = replay(BATCHES, appends, options={"batch": "2"})
    assert [[head.index for head in result.released] for result in results] == [[], [], [0, 1], [], [2, 3]]
    assert results[2].actions == (release(), hold())


def test_an_option_without_effect_is_refused():
    with pytest.raises(InputError, match="bacth: no rules file reads this option; use one of batch"):
        replay(BATCHES, [], options={"bacth": "2"})
    with pytest.raises(InputError, match="add --rules"):
        parse_rule_options(["batch=2"], [])
    with pytest.raises(InputError, match="is not NAME=VALUE"):
        parse_rule_options(["batch"], [BATCHES])


def test_rules_that_see_none_of_the_input_are_refused():
    with pytest.raises(InputError, match="only packets are given"):
        replay("MsgApp drop", [PACKET])
    with pytest.raises(InputError, match="only messages are given"):
        replay("n1->n2 drop", [APPEND])


def test_roles_triggers_and_windows_work_as_in_a_run():
    rules = ["leader->* MsgHeartbeat drop @2s..", "when leader changes: MsgApp delay 5ms for 1s"]
    lines = [
        "1s n1->n2 MsgHeartbeat term 2",
        "2s n1->n2 MsgHeartbeat term 2",
        "n1->n2 MsgApp term 2",
        "3s n2->n1 MsgHeartbeat term 3",
        "n2->n1 MsgApp term 3",
        "5s n2->n1 MsgApp term 3",
    ]
    assert [result.actions for result in replay(rules, lines)] == [(), (drop(),), (), (), (delay(5),), ()]


@pytest.mark.slow
def test_a_scapy_packet_is_sent_with_correct_lengths_and_checksums(write_rules):
    def change(statement):
        rules = write_rules(f"def packet(view): view = view.scapy(); {statement}; return [view, delay(5)]")
        (result,) = replay(rules, [PACKET])
        assert result.delays_ms == (5,)
        return result.data[0]

    data = change("view.window = 1; view.load = b'longer text'")
    assert (PacketView(data).window, PacketView(data).payload) == (1, b"longer text")
    assert transport_sum_is_valid(data)
    assert transport_sum_is_valid(change("view['TCP'].chksum = 1")) is False
    with pytest.raises(UserCodeError, match="keep src and dst"):
        change("view.dst = view.src")


@pytest.mark.slow
@pytest.mark.parametrize(("module", "interrupted"), [("scapy.all", False), ("other", True)])
def test_only_the_import_of_scapy_is_exempt_from_the_time_limit(module, interrupted):
    readings = []

    def read_clock():
        """Return 0 when the call begins, and a time after the limit from then on."""
        readings.append(10**10 if readings else 0)
        return readings[-1]

    watchdog = Watchdog(clock_ns=read_clock)
    slow_import = "while len(readings) < 4: time.sleep(0.01)"
    watchdog.start()
    try:
        with pytest.raises(UserCodeHung) if interrupted else contextlib.nullcontext():
            watchdog.call(exec, slow_import, {"__name__": module, "readings": readings, "time": time})
    finally:
        watchdog.stop()


@pytest.mark.parametrize(
    ("function", "sample", "line"),
    [
        ("message", APPEND, "MsgApp n1->n2 term 2 index 0 commit 5, put k1"),
        ("message", f'{REFUSAL} group "g"', "MsgVoteResp n2->n1 term 2 index 0 commit 0, rejected, group g"),
        (
            "message",
            'n1->n2 MsgApp index 7 put "a" "1" op noop put "\\n" "3" put "d" "4" put "e" "5"',
            "MsgApp n1->n2 term 0 index 7 commit 0, put a, noop, put 0x0a, 2 more",
        ),
        ("packet", PACKET, "<PacketView n1->n2 "),
    ],
)
def test_a_printed_view_is_one_line(write_rules, capsys, function, sample, line):
    replay(write_rules(f"def {function}(view): print(view)"), [sample])
    (printed,) = capsys.readouterr().out.splitlines()
    assert printed.startswith(line)
    assert len(printed) <= 80
