"""Only certain mistakes refuse a rules file."""

import ast

import pytest

from raftmon.monitor.rules.script_mistakes import find_mistakes


@pytest.mark.parametrize(
    ("wrong", "right"),
    [
        (
            "x = 1\nfrom raftmon.rules import drop as lose\ndef packet(view): lose()",
            "from mine import drop\ndef packet(view): drop()",
        ),
        ("import raftmon.rules as r\ndef packet(view): r.drop()", "import mine as r\ndef packet(view): r.drop()"),
        ("from raftmon.rules import *\ndef packet(): drop()", "from mine import *\ndef packet(): drop()"),
        (
            "from raftmon.rules import drop\ndef packet(view): drop()",
            "from raftmon.rules import drop\ndrop = print\ndef packet(view): drop()",
        ),
        ("def packet(view): view.drop()", "def helper(view): view.drop()"),
        ("def packet(view): view.accept()", "@wrapped\ndef packet(view): view.accept()"),
        ("class A:\n def packet(self, view): view.ttl = 1", "class A:\n def packet(self, view): self.ttl = view.ttl"),
        ("def packet(view): view.ttl = 1", "def packet(view): view = view.scapy(); view.ttl = 1"),
        ("def message(m): m.kind in {'RequestVote'}", "def message(m): m.kind in {'RequestVote', 'MsgVote', 'own'}"),
        ("def message(m): m.kind in {'PreVote'}", "def message(m): m.group in {'PreVote'}"),
        ("def message(m): m.kind == 'MsgAppend'", "def message(m): m.kind == 'AppendEntries' or m.kind != 'MsgApp'"),
    ],
)
def test_a_mistake_is_found_and_similar_code_is_accepted(wrong, right):
    assert [line for line, _ in find_mistakes(ast.parse(wrong))] == [len(wrong.splitlines())]
    assert find_mistakes(ast.parse(right)) == []
