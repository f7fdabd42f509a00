"""docs/step.md shows what ``raftmon step`` says: its commands are typed here, and the answers must have its shape.

Numbers and times differ from run to run, and so does who stands for election: any names will do that fit throughout.
"""

from __future__ import annotations

import re
import shlex
from itertools import permutations
from pathlib import Path
from textwrap import dedent

import pytest

from raftmon.driver.tools.step.console import PROMPT
from tests.driver.tools.step.typed import session

PAGE = Path(__file__).parents[4] / "docs" / "step.md"
NODES = ("n1", "n2", "n3")
_DRAWS = 5
"""One election in ten has two candidates, as etcd's nodes draw their time-outs from ten, and on a busy machine the
record may lag behind a vote: then another session is looked at."""


def answers(text: str, names: tuple[str, ...] = NODES) -> list[tuple[str, list[str]]]:
    """Each command with its answer, whose lines are sorted and have neither numbers nor the nodes' own names."""
    found: list[tuple[str, list[str]]] = []
    for line in text.splitlines():
        if line.startswith(PROMPT):
            found.append((line.removeprefix(PROMPT), []))
        elif found and line.strip() and "Heartbeat" not in line:
            named = re.sub(r"\bn([123])\b", lambda name: "node " + "ABC"[names.index(name[0])], line)
            found[-1][1].append(" ".join(re.sub(r"[\d.]+", "#", named).split()))
    return [(command, sorted(lines)) for command, lines in found]


@pytest.mark.servers
def test_the_page_shows_what_a_session_says(tmp_path: Path) -> None:
    page = PAGE.read_text()
    command = page.partition("```sh\n")[2].partition("\n")[0]
    blocks = (dedent(block) for block in re.findall(r"(?:^    .+\n)+", page, re.MULTILINE))
    shown = answers("".join(block for block in blocks if block.startswith(PROMPT)))
    assert len(shown) > 5
    for _ in range(_DRAWS):
        said = session(tmp_path, *shlex.split(command)[2:], typed=[typed for typed, _ in shown])
        if any(answers(said, names) == shown for names in permutations(NODES)):
            return
    raise AssertionError(f"docs/step.md shows something else than\n{said}")


@pytest.mark.servers
def test_a_session_can_end_while_a_fault_keeps_a_node_down(tmp_path: Path) -> None:
    output = session(tmp_path, "--fault", "kill-n1@1s..50s", "--break", "fault", typed=["go"])
    assert "killed n1" in output
