"""The Python in the guides of the three jobs, and in the reference, passes ``mypy --strict``."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.reference_examples import read_examples
from tests.tools.reference.outline import OUTLINES

ROOT = Path(__file__).parents[2]
CONTINUED = ("first-test", "raft-tests")
"""Pages whose blocks form one file."""
GUIDES = (*CONTINUED, "testing", "messages", "report", "step", "rules")
MISTAKES = """
from raftmon.rules import MessageView, delay
from raftmon.testing import TestCluster, eventually

def test_mistakes(cluster: TestCluster) -> None:
    new: str = eventually(lambda: (now := cluster.leader()) != "n1" and now, "another leader")
    cluster.isolat(new)
    delay("50ms")

def message(view: MessageView) -> bool:
    if view.entries > 1 or view.commit + 1 >= view.size or view.reject_hint < view.snapshot_index:
        return view.term is not None and view.term > 2
    if view.term > 2 and view.index + view.entries > view.commit and view.log_term < view.term:
        print(view.term > "2")
    return view.last_index > 2  # an append may have no entry
"""


def write_examples(folder: Path) -> list[Path]:
    for page in GUIDES:
        blocks = re.findall(r"^```python\n(.*?)^```", (ROOT / "docs" / f"{page}.md").read_text(), re.M | re.S)
        for number, block in enumerate(["\n".join(blocks)] if page in CONTINUED else blocks):
            (folder / f"{page.replace('-', '_')}_{number}.py").write_text(block)
    for page in OUTLINES:
        (folder / f"{Path(page).stem.replace('-', '_')}.py").write_text(read_examples(page))
    for file in (*ROOT.glob("examples/rules/*.py"), *ROOT.glob("examples/tests/*.py")):
        (folder / file.name).write_text(file.read_text())
    (folder / "mistakes.py").write_text(MISTAKES)
    return sorted(folder.glob("*.py"))


@pytest.mark.extended
@pytest.mark.timeout(900)  # without the cache of ``make types``
def test_mypy_accepts_the_guides_and_finds_a_user_s_mistakes(tmp_path):
    command = [sys.executable, "-m", "mypy", "--strict", *write_examples(tmp_path)]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    errors = re.findall(rf"{tmp_path.name}/(\w+\.py:\d+): error: .*\[([\w-]+)\]$", output, re.MULTILINE)
    expected = [("mistakes.py:7", "attr-defined"), ("mistakes.py:8", "arg-type")]
    expected += [("mistakes.py:14", "operator"), ("mistakes.py:15", "operator")]
    assert errors == expected, output
