"""A program that the tests need is fetched only if it is missing, and only CI stops without it."""

from unittest.mock import Mock

import pytest

from raftmon.setup.errors import RaftmonError
from tests.tools import browsers, fetch_programs, postgresql


@pytest.fixture(autouse=True)
def only_postgresql(monkeypatch):
    monkeypatch.setattr(postgresql, "find_environment", lambda: {"PATH": "/bin"})
    monkeypatch.setattr(postgresql, "fetch", Mock())
    monkeypatch.setattr(browsers, "browser", lambda: None)
    monkeypatch.setattr(browsers, "fetch_browser", Mock())


def test_only_what_is_missing_is_fetched():
    assert fetch_programs.main() == 0
    assert (postgresql.fetch.call_count, browsers.fetch_browser.call_count) == (0, 1)


@pytest.mark.parametrize(("ci", "status", "words"), [("", 0, "will be skipped"), ("true", 1, "need Chromium")])
def test_a_program_that_cannot_be_had_stops_only_ci(monkeypatch, capsys, ci, status, words):
    monkeypatch.setenv("CI", ci)
    browsers.fetch_browser.side_effect = RaftmonError("apt cannot say")
    assert fetch_programs.main() == status
    assert capsys.readouterr().err == f"the tests of the pages {words}: apt cannot say\n"
