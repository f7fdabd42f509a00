"""Functions, objects and files as rules: in ``replay``, and copied to another process."""

from __future__ import annotations

import functools
import subprocess
import sys
import threading
from dataclasses import dataclass, field
from pathlib import Path

import orjson
import pytest

import raftmon.rules
from raftmon.monitor.control.shipping import pack_rule
from raftmon.monitor.raft.message import LoggedOperation
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.sources import RuleSource, is_python, list_variables
from raftmon.rules import Link, MessageView, delay, drop
from raftmon.setup.errors import InputError
from raftmon.testing import replay

PACKET, APPEND = "n1->n2 bytes 9", 'n1->n2 MsgApp put "k1" "v"'
LIMIT = 3


def annotated(view: MessageView):
    return drop()


def annotated_for_packets(view: raftmon.rules.PacketView):
    return drop() if view.size or view.kind else None


def message(view):
    return drop()


def has_key(key, view):
    return drop() if any(key == view.keys[place] for place in range(len(view.keys))) else None


@dataclass
class Counting:
    sizes: list = field(default_factory=list)

    def packet(self, view):
        self.sizes.append(view.payload_size)
        return drop()


@pytest.mark.parametrize(
    ("rule", "keywords", "sees"),
    [
        (lambda view: drop(), {}, PACKET),
        (lambda view: drop() if {}.keys() or view.payload_size else None, {}, PACKET),
        (lambda view: drop(), {"match": "n1->n2"}, PACKET),
        (annotated_for_packets, {}, PACKET),
        (Counting, {}, PACKET),
        (Counting().packet, {}, PACKET),
        (lambda view: drop(), {"match": "n1->n2 MsgApp"}, APPEND),
        (lambda view: drop(), {"on": "messages"}, APPEND),
        (lambda view: drop() if view.kind == "MsgApp" else None, {}, APPEND),
        (annotated, {}, APPEND),
        (lambda view: [drop() for _ in "x" if view.kind], {}, APPEND),
        (message, {}, APPEND),
        (functools.partial(has_key, "k1"), {}, APPEND),
    ],
)
def test_a_function_gets_packets_unless_something_about_it_names_messages(rule, keywords, sees):
    lines = [PACKET, APPEND]
    assert [result.dropped for result in replay(rule, lines, **keywords)] == [line == sees for line in lines]


def test_replay_takes_lines_functions_and_the_name_of_a_file_in_one_list(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine.py").write_text("from raftmon.rules import delay\ndef message(view): return delay(2)\n")
    seen = []
    rules = ["MsgVote drop", lambda view: seen.append(view.kind), lambda view: seen.append(view.term), "mine.py"]

    vote, append = replay(rules, ["n1->n2 MsgVote", "n1->n2 MsgApp term 4"])

    assert (vote.actions, append.actions, seen) == ((drop(),), (delay(2),), ["MsgApp", 4])
    assert replay("mine.py", [APPEND])[0].rules == ("mine",)


async def waits(view):
    pass


@pytest.mark.parametrize(
    ("rule", "keywords", "advice"),
    [
        (lambda: None, {}, "is called with one argument, the view"),
        (drop, {}, 'write a line such as "n1->n2 drop"'),
        (waits, {}, "remove async and yield"),
        (dict, {}, "give it packet"),
        (message, {"match": ["MsgApp"]}, "match is a condition as text"),
        (message, {"on": "frames"}, 'on is "packets" or "messages"'),
        (Counting, {"on": "messages"}, "on is for a function"),
        ("absent.py", {}, "absent.py cannot be read"),
        ("n1->n2 drop", {"match": "MsgApp"}, "have no effect without"),
    ],
)
def test_a_wrong_rule_is_refused_with_advice(rule, keywords, advice):
    with pytest.raises(InputError, match=advice):
        replay(rule, [PACKET], **keywords)


def test_the_action_replay_names_the_function_for_unit_tests():
    with pytest.raises(InputError, match=r"from raftmon\.testing import replay"):
        raftmon.rules.replay("mine.py", [APPEND])


def test_a_packet_rule_for_a_whole_link_acts_on_its_messages():
    lines = [PACKET, APPEND, "n2->n1 MsgAppResp", "n1->n3 MsgApp", "9ms n1->n2 MsgApp"]
    results = replay(["cut: n1->n2 drop for 5ms", "odd: n2->n1 drop every 2", "slow: n1->n3 delay 3ms"], lines)
    assert [str(result).partition(": ")[2] for result in results[1:]] == [
        "drop (cut)",
        "accept, unless odd acts on its packet",
        "delay 3ms (slow)",
        "accept",
    ]


def test_the_traceback_of_a_message_rule_has_only_the_user_s_frames():
    with pytest.raises(UserCodeError) as error:
        replay(lambda view: view.term // 0, [APPEND])
    files = [line for line in str(error.value).splitlines() if line.startswith("  File")]
    assert len(files) == 1
    assert __file__ in files[0]


def build_view(key, value):
    logged = (LoggedOperation("put", key, value),)
    return MessageView(Link("n1", "n2"), "MsgApp", 1, 1, 1, 1, 1, (key,), 9, 0, values=(value,), logged=logged)


def catch_view():
    views = []
    replay(views.append, [APPEND], on="messages")
    return views[0]


@pytest.mark.parametrize("make", [catch_view, lambda: build_view(b"k1", b"v"), lambda: build_view("k1", "v")])
@pytest.mark.parametrize(("key", "value", "other"), [("k1", "v", "k2"), (b"k1", b"v", b"k2")])
def test_keys_and_values_compare_alike_with_strings_and_bytes(make, key, value, other):
    view = make()
    for found in (view.keys[0], view.logged[0].key):
        assert (found == key, key == found, found != key, found == other) == (True, True, False, False)
        assert (found in {key}, found in {other}, found.startswith(key[:1]), key[1:] in found) == (1, 0, 1, 1)
    assert (key in view.keys, other in view.keys) == (True, False)
    assert view.values == (value,)
    assert view.logged[0].value == value
    assert view.kind == "AppendEntries"


def test_variables_are_what_a_function_and_its_helpers_capture():
    calls, sizes = 0, []

    def remember(view):
        sizes.append(view.size)

    def rule(view, links=frozenset({"n1->n2"})):
        nonlocal calls
        calls += 1
        remember(view)

    replay(rule, [PACKET, PACKET])

    variables = list_variables(rule)
    assert (variables["calls"], variables["sizes"], variables["links"]) == (2, [49, 49], {"n1->n2"})
    assert list_variables(Counting([1])) == {"sizes": [1]}


def test_what_cannot_be_copied_is_named():
    lock, node = threading.Lock(), "n1"
    with pytest.raises(InputError, match="runs in the monitor's process, and lock cannot be copied"):
        pack_rule(RuleSource.of(lambda view: (lock, node)))


def is_over_limit(view):
    return view.payload_size > LIMIT


def drop_large(view):
    return drop() if is_over_limit(view) else None


@pytest.mark.slow
def test_a_function_of_a_test_s_module_runs_where_that_module_is_not_imported(tmp_path):
    program = f"""
import sys, orjson
from raftmon.monitor.control.shipping import unpack_rule
from raftmon.monitor.dry_run.replay import replay
rule = unpack_rule(orjson.loads(sys.stdin.read())).code
print([result.dropped for result in replay(rule, ["n1->n2 bytes 3", "n1->n2 bytes 4"])], {__name__!r} in sys.modules)
"""
    request = orjson.dumps(pack_rule(RuleSource.of(drop_large)))
    done = subprocess.run(
        [sys.executable, "-c", program], input=request, cwd=tmp_path, capture_output=True, check=False
    )
    assert done.stdout == b"[False, True] False\n", done.stderr


def test_a_module_stands_for_its_file():
    assert RuleSource.of(threading) == RuleSource("threading", Path(threading.__file__))


def test_a_taken_name_gets_the_next_number():
    source = RuleSource.of(functools.partial(has_key, "k1"))

    assert source.with_free_name([]).name == "has_key"
    assert source.with_free_name(["has_key"]).name == "has_key-2"


def test_text_with_spaces_names_a_file_only_if_that_exists(tmp_path):
    path = tmp_path / "my rules.py"
    assert not is_python(str(path))

    path.touch()
    assert is_python(str(path))


def test_partials_and_methods_have_the_variables_that_are_bound_to_them():
    variables = list_variables(functools.partial(has_key, "k1"))

    assert (variables["key"], variables["LIMIT"]) == ("k1", 3)
    assert variables.keys().isdisjoint({"sys", "annotations", "Counting", "message", "__name__"})
    assert list_variables(Counting([1]).packet) == {"sizes": [1]}
