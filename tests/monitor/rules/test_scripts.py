"""Users' files: what they may contain, what happens when they fail, and when they change."""

from __future__ import annotations

import itertools
import os
import sys
from pathlib import Path
from typing import Any

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.message_rules.stage import MessageRules
from raftmon.monitor.rules.actions.kinds import MessageCall
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.language import parse_match, ruleset_from_items
from raftmon.monitor.rules.rule import RuleSet
from raftmon.monitor.rules.script_options import parse_rule_options
from raftmon.monitor.rules.scripts import Scripts
from raftmon.monitor.rules.sources import RuleSource
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

LINKS = (Link("n1", "n2"), Link("n2", "n1"))
NAMES = ("n1", "n2")
DROP_ALL = "from raftmon.monitor.rules.api import drop\ndef packet(view):\n    return drop()\n"
_ticks = itertools.count(1)


def write(path: Path, text: str) -> Path:
    """Write the file with a modification time of its own, as if some time lay between two writes."""
    path.write_text(text)
    tick = next(_ticks) * 10**9
    os.utime(path, ns=(tick, tick))
    return path


def load(path: Path, text: str, **options: Any) -> Scripts:
    return Scripts([write(path, text)], names=NAMES, links=LINKS, **options)


def names_of(scripts: Scripts) -> list[str]:
    return [rule.name for rule in scripts.rules()]


def test_a_plain_function_is_a_rule_named_after_its_file(tmp_path: Path) -> None:
    scripts = load(tmp_path / "cut.py", DROP_ALL)
    assert names_of(scripts) == ["cut"]
    assert replay(scripts, ["n1->n2"])[0].dropped


def test_a_file_imports_what_lies_beside_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "beside_cut.py").write_text(DROP_ALL)
    assert names_of(load(tmp_path / "cut.py", "from beside_cut import packet\n")) == ["cut"]


def test_classes_are_made_once_and_keep_their_state(tmp_path: Path) -> None:
    scripts = load(
        tmp_path / "two.py",
        "from raftmon.monitor.rules.api import drop\n"
        "class Second:\n"
        "    def __init__(self): self.seen = 0\n"
        "    def packet(self, view):\n"
        "        self.seen += 1\n"
        "        if self.seen == 2: return drop()\n"
        "class _Hidden:\n"
        "    def packet(self, view): return drop()\n"
        "class NoRule:\n"
        "    pass\n",
    )
    assert names_of(scripts) == ["two.Second"]
    assert [outcome.dropped for outcome in replay(scripts, ["n1->n2"] * 3)] == [False, True, False]


def test_a_list_of_addons_replaces_the_search(tmp_path: Path) -> None:
    scripts = load(
        tmp_path / "list.py",
        "class A:\n    def __init__(self, n): self.n = n\n    def packet(self, view): pass\naddons = [A(1), A(2)]\n",
    )
    assert names_of(scripts) == ["list.A1", "list.A2"]


def test_a_condition_keeps_the_script_off_other_links(tmp_path: Path) -> None:
    scripts = load(tmp_path / "cut.py", 'match = "n1->n2 port 2380"\n' + DROP_ALL)
    engine = RuleEngine(LINKS, "", 0)
    engine.load(scripts.apply(RuleSet((), NAMES)), 0)
    assert engine.chain(0) is not None
    assert engine.chain(1) is None


def test_hooks_are_called_in_their_order(tmp_path: Path) -> None:
    notes: list[str] = []
    scripts = load(
        tmp_path / "hooks.py",
        "def configure(context):\n"
        "    global note; note = context.note\n"
        "    note(f'{context.names} {context.options[\"n\"]} {len(context.links)} {context.random.random():.3f}')\n"
        "def started(): note('started')\n"
        "def done(): note('done')\n"
        "def packet(view): note('packet')\n",
        options={"n": "5"},
        seed="s",
        note=notes.append,
    )
    replay(scripts, ["n1->n2"])
    assert notes[0].startswith("('n1', 'n2') 5 2 0.")
    assert notes[1:] == ["started", "packet", "done"]


def test_configure_may_take_nothing(tmp_path: Path) -> None:
    scripts = load(tmp_path / "a.py", "x = []\ndef configure(): x.append(1)\ndef packet(view): assert x == [1]\n")
    assert not replay(scripts, ["n1->n2"])[0].dropped


def test_a_script_may_judge_messages_alone(tmp_path: Path) -> None:
    scripts = load(tmp_path / "votes.py", 'match = "n1->n2 MsgVote"\ndef message(view): return 5\n')
    (rule,) = scripts.rules()
    assert isinstance(rule.action, MessageCall)
    assert (rule.name, rule.action.function(None)) == ("votes", 5)
    assert rule.match == parse_match("n1->n2 MsgVote", NAMES)


def test_a_script_may_judge_packets_and_messages(tmp_path: Path) -> None:
    scripts = load(tmp_path / "a.py", 'match = "tcp"\ndef packet(view): pass\ndef message(view): pass\n')
    assert [(rule.name, rule.stage, rule.match == ALWAYS) for rule in scripts.rules()] == [
        ("a", "packet", False),
        ("a.message", "message", True),
    ]


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("def packt(view): pass\n", "neither packet"),
        ("def packet(view:\n", "SyntaxError"),
        ("import nothing_of_that_name\ndef packet(view): pass\n", "ModuleNotFoundError"),
        ("def configure(context): return context.option\ndef packet(view): pass\n", "AttributeError"),
        ("import sys\nsys.exit(3)\n", "SystemExit"),
        ('match = "n1->n7"\ndef packet(view): pass\n', "unknown host 'n7'"),
        ("from raftmon.monitor.rules.api import dorp\ndef packet(view): pass\n", "cannot import name 'dorp'"),
        ('match = "MsgVote"\ndef packet(view): pass\n', "names messages"),
        ("class A:\n    def __init__(self, x): pass\n    def packet(self, view): pass\n", "TypeError"),
    ],
)
def test_a_file_that_cannot_be_used_is_refused_with_its_place(tmp_path: Path, text: str, sentence: str) -> None:
    with pytest.raises(InputError) as caught:
        load(tmp_path / "bad.py", text)
    assert sentence in str(caught.value)
    assert "bad.py" in str(caught.value)
    assert "scripts.py" not in str(caught.value)


def test_a_missing_file_and_two_of_one_name_are_refused(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="cannot be read: No such file"):
        Scripts([tmp_path / "absent.py"])
    with pytest.raises(InputError, match="two rules files are called a"):
        Scripts([tmp_path / "a.py", tmp_path / "x" / "a.py"])


def test_a_changed_file_is_loaded_again_and_starts_afresh(tmp_path: Path) -> None:
    notes: list[str] = []
    path = tmp_path / "live.py"
    hooks = "def configure(context):\n    global note; note = context.note\ndef done(): note('old done')\n"
    scripts = load(path, hooks + "def packet(view): pass\n", note=notes.append)
    scripts.started()
    engine = RuleEngine(LINKS, "", 0)
    engine.load(scripts.apply(RuleSet((), NAMES)), 0)
    assert scripts.poll(0) is False
    write(path, DROP_ALL + "def started(): print('new started')\n")
    assert scripts.poll(1) is False  # looks four times a second
    assert scripts.poll(10**9) is True
    engine.load(scripts.apply(engine.ruleset), 10**9)
    assert [rule.name for rule in engine.ruleset] == ["live"]
    assert engine.chain(0)(b"", 10**9).copies == ()  # type: ignore[misc]
    assert notes == ["old done", f"{path}: loaded again"]
    assert scripts.poll(2 * 10**9) is False


def test_counts_go_on_when_a_file_is_loaded_again(tmp_path: Path) -> None:
    scripts = load(tmp_path / "mine.py", DROP_ALL)
    engine = RuleEngine(LINKS, "", 0)
    packet = craft(LINKS[0])
    for time_ns in (1, 10**9):
        engine.load(scripts.apply(RuleSet((), NAMES)), time_ns)
        assert not engine.chain(0)(packet, time_ns).copies  # type: ignore[misc]
        write(tmp_path / "mine.py", DROP_ALL + "# another version\n")
        assert scripts.poll(time_ns)
    assert engine.stats() == {
        "mine": {"packets": 2, "hits": 2, "bytes": 2 * len(packet), "errors": 0, "scripted": True}
    }


def test_a_broken_new_version_leaves_the_old_one_in_force_and_is_told_once(tmp_path: Path) -> None:
    notes: list[str] = []
    path = tmp_path / "live.py"
    scripts = load(path, DROP_ALL, note=notes.append)
    before = scripts.rules()
    write(path, "def packet(view)\n")
    assert scripts.poll(10**9) is False
    assert scripts.poll(2 * 10**9) is False
    assert scripts.rules() == before
    assert len(notes) == 1
    assert "SyntaxError" in notes[0]
    assert notes[0].endswith("the previous version stays in force")
    path.unlink()
    assert scripts.poll(3 * 10**9) is False
    write(path, DROP_ALL)
    assert scripts.poll(4 * 10**9) is True


def test_written_rules_stay_when_scripts_are_applied_again(tmp_path: Path) -> None:
    scripts = load(tmp_path / "cut.py", DROP_ALL)
    once = scripts.apply(ruleset_from_items(["a: drop"], NAMES))
    assert [rule.name for rule in scripts.apply(once)] == ["a", "cut"]


def test_a_failing_hook_is_noted_or_ends_a_strict_run(tmp_path: Path) -> None:
    notes: list[str] = []
    text = "def started(): 1 // 0\ndef packet(view): pass\n"
    load(tmp_path / "a.py", text, note=notes.append).started()
    assert "ZeroDivisionError" in notes[0]
    assert notes[0].startswith("started() of a failed")
    with pytest.raises(UserCodeError, match="started\\(\\) of a failed"):
        load(tmp_path / "a.py", text, strict=True).started()


def test_dataclasses_work_in_a_rules_file(tmp_path: Path) -> None:
    text = (
        "from __future__ import annotations\nfrom dataclasses import dataclass\n"
        "@dataclass\nclass A:\n    n: int = 3\n    def packet(self, view): assert self.n == 3\n"
    )
    assert not replay(load(tmp_path / "data.py", text), ["n1->n2"])[0].dropped


def test_a_new_version_that_the_monitor_cannot_carry_out_leaves_the_old_one_running(tmp_path: Path) -> None:
    notes: list[str] = []
    scripts = load(tmp_path / "live.py", DROP_ALL + "def done(): 1 // 0\n", note=notes.append)
    before = scripts.rules()
    write(tmp_path / "live.py", "def message(view): pass\n")

    assert not scripts.poll(10**9, lambda: MessageRules(why_not="of TLS").check(RuleSet(scripts.rules())))

    assert scripts.rules() == before
    assert len(notes) == len(scripts.rejections) == 1
    assert "impossible: of TLS" in scripts.rejections[0]


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("a = 1\nb = = 2\nc = 3\n", "line 2: b = = 2\nSyntaxError"),
        ("# a cut\n\nn1->n2 drop\n", "as in --rule 'n1->n2 drop'"),
        ("1 / 0\n", "the rules file {path} cannot be used\nTraceback (your code only)"),
        ("match = 'n1->n7'\ndef packet(view): pass\n", "{path}: column 5"),
    ],
)
def test_a_refusal_points_at_the_mistake(tmp_path, text, sentence):
    with pytest.raises(InputError) as caught:
        load(tmp_path / "bad.py", text)

    assert sentence.format(path=tmp_path / "bad.py") in str(caught.value)


def test_ctrl_c_while_loading_is_no_mistake_of_the_file(tmp_path):
    with pytest.raises(KeyboardInterrupt):
        load(tmp_path / "slow.py", "raise KeyboardInterrupt\n")


def test_the_notes_and_variables_of_a_file_are_found_by_both_its_rules(tmp_path):
    text = (
        "home = __file__\ndef configure(context): context.note('a\\ud800'); context.note(5)\ndef message(view): pass\n"
    )
    scripts = load(tmp_path / "mine.py", DROP_ALL + text)

    assert scripts.list_names() == ["mine", "mine.message"]
    for name in scripts.list_names():
        assert scripts.list_notes(name) == ["a\\ud800", "5"]
        assert scripts.list_variables(name) == {"home": str(tmp_path / "mine.py")}


def test_an_added_rule_has_the_context_of_the_run_and_its_own_options():
    class Killer:
        def configure(self, context):
            context.kill(context.names[int(context.options["victim"])])

        def packet(self, view):
            pass

    kills = []
    scripts = Scripts([], names=NAMES, kill=lambda node, rule, _peers: kills.append((node, rule)))

    added = scripts.load_other(RuleSource.of(Killer), {"victim": "1"})

    assert kills == [("n2", "Killer")]
    assert (scripts.list_names(), added.list_names()) == ([], ["Killer"])


@pytest.mark.parametrize(
    "reader",
    [
        "def configure(context): assert 'EVERY'.lower() in context.options",
        "def configure(context): assert context.options['EVERY'.lower()] == 'a=b'",
        "def read_later(context): return context.options['every']",
    ],
)
def test_an_option_is_accepted_only_if_a_file_can_read_it(tmp_path, reader):
    path = tmp_path / "mine.py"
    options = parse_rule_options([" every =a=b"], [path])

    assert load(path, DROP_ALL + reader, options=options).list_names() == ["mine"]
    with pytest.raises(InputError, match=r"no rules file reads this option; read context\.options"):
        load(path, DROP_ALL + "every = 5", options=options)


@pytest.mark.parametrize("is_running", [True, False])
def test_a_new_version_is_started_only_if_the_run_is(tmp_path, is_running):
    scripts = load(tmp_path / "live.py", DROP_ALL)
    if is_running:
        scripts.started()
    assert not scripts.poll(10**9)
    write(tmp_path / "live.py", DROP_ALL + "starts = []\ndef started(): starts.append(1)\n")

    assert [scripts.poll(ms * 10**6) for ms in (1249, 1250)] == [False, True]
    assert scripts.list_variables("live") == {"starts": [1] * is_running}


def test_each_broken_version_is_reported_and_ten_reasons_are_kept(tmp_path):
    path, reported = tmp_path / "live.py", []
    scripts = load(path, DROP_ALL)
    scripts.on_rejection = lambda path, _error: reported.append(path)

    for second, reason in enumerate([0, *range(11)]):
        write(path, f"raise KeyError({reason})\n")
        scripts.poll(second * 10**9)

    assert reported == [str(path)] * 12
    assert [text.partition("in force: ")[2] for text in scripts.rejections] == [f"KeyError: {n}" for n in range(10)]


@pytest.mark.parametrize(
    ("beginning", "match"),
    [("match = 'MsgApp'\n", "MsgApp"), ("match = 'tcp'\n", "*"), (DROP_ALL + "match = 'n1->n2'\n", "*")],
)
def test_a_class_for_messages_inherits_no_match_that_is_meant_for_packets(tmp_path, beginning, match):
    scripts = load(tmp_path / "mine.py", beginning + "class A:\n    def message(self, view): pass\n")

    assert scripts.rules()[-1].match == parse_match(match)
