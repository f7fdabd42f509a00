"""One word has one meaning, in the manual, the source and what it prints (CONTRIBUTING.md)."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SOURCES = ("adapters", "driver", "examples", "monitor", "raftmon", "setup")
OLDER_SENTENCES = ROOT / "driver" / "storage" / "older_runs"
REPLACED = {
    "an invariant or a property": (
        r"\brules? of raft|raft(?:'s)? rules?\b|per-node rules?\b|(?:broke|breaks|violates) (?:a|the) rule of"
        r"|(?:broken|violated) rules?\b(?!\")|rules? (?:was|were) (?:not exercised|violated|kept)"
    ),
    "campaigns": r"(?:stands?|stood|standing) (?:for (?:an )?election|as candidate)|candidates? (?:stands?|stood)\b",
    "had no effect": r"\b(?:met|meets?) (?:nothing|something)\b",
}
"""The field's words, and a pattern for what they replace. A value in a stored file, in quotes, keeps its words."""


def find_replaced(text: str) -> list[str]:
    """Return a correction for each replaced wording in a text, even one that continues on the next line."""
    words = " ".join(text.lower().split())
    return [f"{old!r}: write {new!r}" for new, pattern in REPLACED.items() for old in re.findall(pattern, words)]


def list_files() -> list[Path]:
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]
    sources = (file for top in SOURCES for file in (ROOT / top).rglob("*") if file.suffix in (".py", ".js", ".html"))
    return [*pages, *(file for file in sources if not file.is_relative_to(OLDER_SENTENCES))]


@pytest.mark.parametrize("text", ["A rule of\n    Raft", "n2 stood for election", "the fault met nothing"])
def test_a_replaced_wording_is_found(text):
    assert len(find_replaced(text)) == 1


def test_the_same_words_pass_in_their_own_meaning():
    assert find_replaced("Write a packet rule. Time stands still. `stand n2` makes n2 campaign.") == []


@pytest.mark.slow
def test_no_page_or_source_has_a_replaced_wording():
    files = list_files()
    assert len(files) > 500
    assert [f"{file}: {found}" for file in files for found in find_replaced(file.read_text())] == []
