"""What the pages on rules show is true: their lines, objects and Python are run."""

from __future__ import annotations

import ast
import json
import re
from pathlib import Path

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.raft.fields import MESSAGE_FIELDS
from raftmon.monitor.rules import api
from raftmon.monitor.rules.actions import kinds
from raftmon.monitor.rules.language import ACTIONS, CONDITIONS, ruleset_from_items, vocabulary_help
from raftmon.monitor.rules.language.action_words import PACKET_ACTIONS
from raftmon.monitor.rules.language.condition_words import PACKET_CONDITIONS
from raftmon.monitor.rules.language.cursor import RuleWord
from raftmon.monitor.rules.language.message_words import MESSAGE_ACTIONS, MESSAGE_CONDITIONS
from tests.support.manual_pages import DOCS, list_blocks, read_section

GUIDE = (DOCS / "reference" / "rules.md").read_text()
PYTHON_GUIDE = (DOCS / "rules.md").read_text()
FILTERS = (DOCS / "reference" / "filters.md").read_text()
NAMES = ("n1", "n2", "n3")
BIG, SMALL = "n1->n2 tcp 40000->2380 bytes 1400", "n1->n2 tcp 40000->2380 bytes 10"


def blocks(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", GUIDE + PYTHON_GUIDE, re.MULTILINE | re.DOTALL)


SCRIPTS = [block for block in blocks("python") if "def packet" in block and "def message" not in block]


def test_objects_are_rules() -> None:
    (block,) = list_blocks(read_section("reference/formats.md", "Rules as JSON"), "json")
    items = [json.loads(line) for line in block.strip().splitlines()]
    assert [rule.name for rule in ruleset_from_items(items, NAMES)] == ["cut", "slow", "line"]


@pytest.mark.parametrize("number", range(len(SCRIPTS)))
def test_python_is_a_rules_file_that_does_what_is_said(number: int, tmp_path: Path) -> None:
    path = tmp_path / "guide.py"
    path.write_text(SCRIPTS[number])
    outcomes = replay(path, [BIG, SMALL, "n2->n1"])
    gone = [index for index, outcome in enumerate(outcomes) if outcome.dropped]
    delayed = [outcome.delays_ms[-1] for outcome in outcomes if outcome.delays_ms]
    expected = [([], 14.4), ([], 0.0)]
    assert (gone, max(delayed)) == expected[number]


def test_the_first_example_on_messages_is_the_file_that_is_tested() -> None:
    block = next(block for block in blocks("python") if "def message" in block)
    example = (DOCS.parent / "examples" / "rules" / "drop_k1.py").read_text()
    shown, kept = ast.parse(block).body, ast.parse(example).body[1:]  # the file begins with a docstring
    assert [ast.dump(one) for one in shown] == [ast.dump(one) for one in kept]


def test_the_replay_prints_what_the_guide_shows(capsys: pytest.CaptureFixture[str]) -> None:
    (block,) = (block for block in blocks("python") if "for outcome in replay" in block)
    exec(block, {})
    printed = capsys.readouterr().out
    assert len(printed.splitlines()) == 3
    assert "\n".join(f"    {line}" for line in printed.splitlines()) in PYTHON_GUIDE


@pytest.mark.parametrize("word", [*ACTIONS, *CONDITIONS])
def test_every_word_is_explained(word: str) -> None:
    assert re.search(rf"`[^`\n]*\b{word}\b[^`\n]*`", GUIDE + FILTERS), word


def shown_words(cells: list[str]) -> set[str]:
    """The words that stand first in the code of these texts: a link has none."""
    return {
        found[1] for cell in cells for code in re.findall(r"`([^`]+)`", cell) if (found := re.match(r"(\w+)\b", code))
    }


def first_column(heading: str) -> list[str]:
    section = read_section("reference/rules.md", heading)
    return re.findall(r"^\| ([^|]+) \|", section, re.MULTILINE)


def test_the_tables_of_conditions_have_every_word_and_no_other() -> None:
    links = {"n1", "and", "or", "not"}
    packets = shown_words(first_column("Which packets")) - links
    assert packets == {word for row in PACKET_CONDITIONS for word in row.words}
    fields = re.findall(r"^\| ([^|]+) \|", FILTERS.split("## Fields")[1].split("\n## ")[0], re.MULTILINE)
    assert shown_words(fields) == set(MESSAGE_FIELDS)


def test_every_action_has_its_paragraph_and_no_other() -> None:
    assert shown_words(re.findall(r"\*\*(`[^`]+`)\*\*", GUIDE)) == set(ACTIONS)


@pytest.mark.parametrize("row", [*PACKET_CONDITIONS, *MESSAGE_CONDITIONS, *PACKET_ACTIONS, *MESSAGE_ACTIONS])
def test_a_rows_form_has_a_word_of_it_and_its_help_is_one_line(row: RuleWord[object]) -> None:
    assert any(word in row.form for word in row.words)
    assert "\n" not in row.form + row.help
    assert row.form in vocabulary_help()
    assert row.help in vocabulary_help()


def test_no_two_rows_have_one_word_or_write_one_class() -> None:
    rows = (*PACKET_CONDITIONS, *MESSAGE_CONDITIONS, *PACKET_ACTIONS, *MESSAGE_ACTIONS)
    for listed in ([word for row in rows for word in row.words], [kind for row in rows for kind in row.writes]):
        assert len(listed) == len(set(listed))


def test_every_action_that_can_be_a_line_has_a_row_that_writes_it() -> None:
    # by name: slots make a class anew, and the one before may still be there
    direct = kinds.Action.__subclasses__()
    all_kinds = [*direct, *(one for kind in direct for one in kind.__subclasses__())]
    ours = [kind for kind in all_kinds if kind.__module__.startswith("raftmon.")]
    written = {kind.__name__ for row in (*PACKET_ACTIONS, *MESSAGE_ACTIONS) for kind in row.writes}
    assert written == {kind.__name__ for kind in ours if kind.parsable}


def test_the_guide_has_every_field_of_the_views_and_every_action() -> None:
    fields = {*dir(api.MessageView), *dir(api.PacketView)} - {"of"}
    names = [name for name in (*fields, *api.__all__) if name[0].islower()]
    assert [name for name in names if not re.search(rf"`{name}[`(]", PYTHON_GUIDE)] == []
