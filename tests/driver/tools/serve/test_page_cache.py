"""A slow page is made again only if its run has changed, or goes on."""

from itertools import count

import pytest

from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.serve import page_cache
from raftmon.driver.tools.serve.page_cache import PageCache


@pytest.fixture
def visit(tmp_path):
    """Return a function that visits the page of a run, and returns how many pages had been made before that one."""
    cache = PageCache()
    numbers = count()

    def make(_recording):
        return str(next(numbers))

    def visit(name="run"):
        history = tmp_path / name / "history.jsonl"
        if not history.exists():
            history.parent.mkdir()
            history.write_text("\n")
        return int(cache.recall(make, Recording.open(history.parent)))

    return visit


def test_a_page_is_kept_until_a_file_changes(visit, tmp_path):
    assert [visit(), visit("other"), visit()] == [0, 1, 0]
    (tmp_path / "run" / "history.jsonl").write_text("\n\n")
    assert [visit(), visit(), visit("other")] == [2, 2, 1]


def test_the_page_of_a_live_run_is_not_kept(visit, monkeypatch):
    monkeypatch.setattr(RunFolder, "is_live", True)
    assert [visit(), visit()] == [0, 1]


def test_the_page_that_was_visited_longest_ago_gives_way(visit, monkeypatch):
    monkeypatch.setattr(page_cache, "_MAX_PAGES", 2)
    assert list(map(visit, "abacab")) == [0, 1, 0, 2, 0, 3]
