"""The pages of the manual that people write. The others are generated from the code."""

import re
from collections import Counter
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"
FENCED = re.compile(r"^```([^\n]*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_GENERATED_MARK = "<!-- `make docs` generates this page"


def list_written_pages(docs: Path = DOCS) -> list[Path]:
    """Return the pages in all folders of the manual, except the generated ones."""
    return [page for page in sorted(docs.rglob("*.md")) if _GENERATED_MARK not in page.read_text()[:300]]


def without_code(text: str) -> str:
    return re.sub(r"^    .*$", "", FENCED.sub("", text), flags=re.MULTILINE)


def anchors(page: Path) -> set[str]:
    """The places that GitHub makes of the headings."""
    headings = re.findall(r"^#+ (.+)$", FENCED.sub("", page.read_text()), re.MULTILINE)
    counts = Counter(re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in headings)
    repeated = {f"{anchor}-{number}" for anchor, count in counts.items() for number in range(1, count)}
    return {*counts, *repeated}


def list_broken_links(page: Path) -> list[str]:
    """Return a page's relative links whose file or heading does not exist."""
    broken = []
    for link in re.findall(r"\]\(([^)\s]+)\)", without_code(page.read_text())):
        name, _, place = link.partition("#")
        target = page.parent / name if name else page
        if not link.startswith("http") and (not target.exists() or (place and place not in anchors(target))):
            broken.append(link)
    return broken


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
