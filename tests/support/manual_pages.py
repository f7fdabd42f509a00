"""The pages of the manual that people write. The others are generated from the code."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"
FENCED = re.compile(r"^```([^\n]*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_GENERATED_MARK = "<!-- `make docs` generates this page"


def list_written_pages(docs: Path = DOCS) -> list[Path]:
    """Return the pages in all folders of the manual, except the generated ones."""
    return [page for page in sorted(docs.rglob("*.md")) if _GENERATED_MARK not in page.read_text()[:300]]


def list_blocks(page: str, language: str) -> list[str]:
    """Return a page's fenced blocks in this language."""
    return [block for marked, block in FENCED.findall(page) if marked == language]


def list_commands(page: str) -> list[str]:
    """Return a page's shell commands in order, without comments. Continued lines are joined."""
    lines = re.sub(r"\\\n|\n +", " ", "".join(list_blocks(page, "sh"))).splitlines()
    return [re.sub(r"\s+# .*", "", line).strip() for line in lines]


def read_section(page: str, heading: str) -> str:
    """Return the text below a second-level heading of a page in ``docs``."""
    _, rest = (DOCS / page).read_text().split(f"\n## {heading}\n")
    return rest.partition("\n## ")[0]


def split_first_test() -> tuple[str, str]:
    """Return the steps of ``first-test.md``, which build one file, and the rest, whose tests stand alone."""
    steps, rest = (DOCS / "first-test.md").read_text().split("\n## In your own project\n")
    return steps, rest
