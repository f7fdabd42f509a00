"""The report's message diagram in Chromium: where it opens, and what stays in view."""

import pytest

from raftmon.driver.analysis.report.report import write_report
from raftmon.monitor.raft.database.store import MessageStore
from tests.browsing import browser
from tests.driver.analysis.report.test_report import whole_run
from tests.monitor.raft.wire import message

__all__ = ["browser"]

pytestmark = pytest.mark.browser


@pytest.fixture
def page(tmp_path, browser):
    """The report of a run with 2,000 messages, of which one is a vote."""
    whole_run(tmp_path)
    store = MessageStore(tmp_path / "messages.sqlite")
    for number in range(2000):
        store.add(message("MsgVote" if number == 1500 else "MsgHeartbeat", "n1", "n2", 2, at_ms=number))
    store.flush()

    opened = browser.new_page()
    opened.goto(write_report(tmp_path).as_uri())
    opened.wait_for_function("window.raftmonStory !== undefined")
    yield opened
    opened.close()


def shows(view, seconds):
    return view["from"] <= seconds <= view["from"] + view["span"]


def list_shown_messages(page):
    view = page.evaluate("raftmonStory.detail()")
    return [
        row
        for row in page.evaluate("raftmonStory.messages.map(({id, t, kind}) => ({id, t, kind}))")
        if shows(view, row["t"])
    ]


def test_the_diagram_opens_on_few_messages_and_the_overview_on_the_whole_run(page):
    first_page = list_shown_messages(page)
    assert 10 <= len(first_page) <= 25
    assert page.evaluate("raftmonStory.view()") == page.evaluate("raftmonStory.limits")

    page.click("#space-later")
    assert list_shown_messages(page)[0]["id"] == first_page[-1]["id"] + 1


@pytest.mark.parametrize("prefix", ["", "space-"])
def test_zooming_keeps_the_selected_event_in_both_pictures(page, prefix):
    page.select_option(f"#{prefix}moment", index=1)
    event_s = float(page.inner_text(f"#{prefix}moment option:checked").split()[0])
    span_before = page.evaluate("raftmonStory.detail().span")
    for _ in range(5):
        page.click(f"#{prefix}closer")

    assert page.evaluate("raftmonStory.detail().span") < span_before
    assert shows(page.evaluate("raftmonStory.detail()"), event_s)
    assert shows(page.evaluate("raftmonStory.view()"), event_s)


def test_a_filter_moves_the_diagram_to_its_messages(page):
    assert "MsgVote" not in [row["kind"] for row in list_shown_messages(page)]
    page.select_option("#kind", "MsgVote")
    assert "MsgVote" in [row["kind"] for row in list_shown_messages(page)]
