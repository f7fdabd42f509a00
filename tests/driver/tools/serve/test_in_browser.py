"""Every page of the store in Chromium: nothing hostile is executed, axe finds nothing serious, keyboard, print."""

import contextlib
import itertools
import re
import socket
import threading

import pytest
import uvicorn

from raftmon.driver.analysis.report import operation_traces
from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.serve.app import application
from tests.driver.analysis.report.failover import record_failover
from tests.driver.analysis.report.test_web import hostile_run
from tests.driver.tools.serve.test_app import TOKEN, at, made
from tests.driver.tools.serve.test_campaigns import explored, swept
from tests.support.browsing import browser, serious
from tests.support.counters import complete_counters

__all__ = ["browser"]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A store with two hostile runs, a sweep and an exploration; (address, paths of all pages)."""
    store = tmp_path_factory.mktemp("see") / "store"
    runs = [made(store, "etcd-register"), made(store, "other", "invalid")]
    (runs[0].path / "messages.sqlite").unlink()
    saved = runs[0].load("config.json")
    hostile_run(runs[0].path)
    runs[0].save("config.json", saved)
    (runs[0].node("n1") / "stdout.log").write_text("<b>a log line</b>")
    write_report(Recording(runs[0]))
    failover = RunFolder.create(store, "failover")
    record_failover(failover.path)
    failover.save("results.json", failover.load("results.json") | {"valid": "invalid"})
    failover.save(
        "monitor.json",
        complete_counters({"rules": {"r1": {}}, "rule_texts": {"r1": f"{'n1->n2 and ' * 8}MsgSnap drop"}}),
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operation_traces, "MAX_TRACES", 0)
        write_report(Recording(failover))
    swept(store)
    explored(store)
    listening = socket.create_server(("127.0.0.1", 0))
    app = application(store, TOKEN)
    serving = uvicorn.Server(uvicorn.Config(app, log_level="error", lifespan="off"))
    thread = threading.Thread(target=serving.run, kwargs={"sockets": [listening]}, daemon=True)
    thread.start()
    named = "&".join(f"run={at(run).removeprefix('/run/')}" for run in runs)
    paths = {
        "runs": "/",
        "a wrong filter": "/?where=%3Cimg%20src=x%20onerror=x()%3E",
        "a run": at(runs[0]),
        "its records": f"{at(runs[0])}?sql=SELECT+*+FROM+operations",
        "its report": f"{at(runs[0])}/report",
        "its linearization": f"{at(runs[0])}/linearization.html",
        "its live page": f"{at(runs[0])}/live",
        "its messages": f"{at(runs[0])}/messages",
        "a failover": at(failover),
        "two runs": f"/compare?{named}",
        "campaigns": "/campaigns",
        "a sweep": "/campaign/nightly",
        "an exploration": "/campaign/explore-etcd-register",
        "no live run": "/live",
    }
    yield f"http://127.0.0.1:{listening.getsockname()[1]}", paths
    serving.should_exit = True
    thread.join(10)
    listening.close()


@pytest.fixture(scope="module")
def context(browser, server):
    """A browser that has the token."""
    made_context = browser.new_context(bypass_csp=True)  # for axe alone: the tests that it is there are elsewhere
    page = made_context.new_page()
    page.goto(f"{server[0]}/?token={TOKEN}")
    page.close()
    yield made_context
    made_context.close()


def opened(context, server, name, wrong):
    page = context.new_page()
    page.on("pageerror", lambda error: wrong.append(f"{name}: {error}"))
    page.goto(server[0] + server[1][name])
    if name == "its live page":
        page.wait_for_selector("#over:not([hidden])")
    return page


def test_no_page_executes_what_it_shows_and_axe_finds_nothing_serious_in_light_or_dark(context, server):
    wrong = []
    for name in server[1]:
        page = opened(context, server, name, wrong)
        assert page.evaluate("[window.broken, document.querySelectorAll('img').length]") == [None, 0], name
        assert page.title() != "executed", name
        if name not in ("its report", "no live run"):  # the report has its own tests in both schemes
            assert (name, serious(page)) == (name, [])
        if name in ("runs", "a run", "two runs", "a sweep"):  # these have all styles
            page.emulate_media(color_scheme="dark")
            assert (name, serious(page, ["color-contrast"])) == (name, [])
        page.close()
    assert wrong == []


def test_the_list_of_runs_is_searched_sorted_and_opened_by_keyboard(context, server):
    page = opened(context, server, "runs", [])
    page.keyboard.press("Tab")
    assert page.evaluate("document.activeElement.textContent") == "to the content"
    page.focus("#search")
    page.keyboard.type("other")
    assert page.locator("#runs tbody tr:visible").count() == 1
    page.focus("#search")
    page.keyboard.press("Control+A")
    page.keyboard.press("Delete")
    page.focus("#runs thead button")
    page.keyboard.press("Enter")
    assert page.locator("#runs thead th[aria-sort=ascending]").count() == 1
    assert page.locator("#runs tbody tr .verdict").first.inner_text() == "✗ invalid"
    page.focus("#runs tbody a")
    page.keyboard.press("Enter")
    page.wait_for_url("**/run/**")
    page.close()


def test_the_list_of_runs_keeps_its_search_and_one_order_and_searches_what_it_shortens(context, server):
    page = opened(context, server, "runs", [])
    for column in ("verdict", "run", "run"):
        page.click(f"#runs th button:text-is('{column}')")
    page.fill("#search", "MsgSnap")
    page.get_by_role("link", name="failover").click()
    page.wait_for_url("**/run/**")
    page.go_back()
    assert page.locator("#runs tbody tr:visible a").all_inner_texts() == ["failover"]
    assert "MsgSnap" not in page.inner_text("#runs")
    page.fill("#search", "")
    assert page.locator("#runs tbody a").all_inner_texts() == ["other", "failover", "etcd-register"]
    assert page.locator("#runs th[aria-sort]").all_inner_texts() == ["run"]
    page.close()


def await_framed_report(page):
    report = page.frames[1]
    report.wait_for_function("() => window.raftmonStory?.address.opening != null")
    return report


def test_a_framed_report_takes_the_keys_gets_any_trace_and_has_an_address(browser, server):
    with contextlib.closing(browser.new_context()) as usual:
        page = usual.new_page()
        page.goto(f"{server[0]}{server[1]['a failover']}?token={TOKEN}")
        report = await_framed_report(page)
        report.wait_for_function("() => document.hasFocus()")
        page.keyboard.press("PageDown")
        report.wait_for_function("() => scrollY > 100")

        assert report.evaluate("raftmonStory.story.traces") == {}
        for key in "nn+":
            report.press("#rows", key)
        report.wait_for_selector("#details .parts")
        page.wait_for_url(re.compile("#from=.*operation="))
        read_view = "[byId('subject').textContent, raftmonStory.view().span.toFixed(3)]"
        view = report.evaluate(read_view)

        other = usual.new_page()
        other.goto(page.url)
        report = await_framed_report(other)
        report.wait_for_selector("#details .parts")
        assert report.evaluate(read_view) == view


def test_the_linearization_is_named_after_its_run_and_leads_back(context, server):
    page = opened(context, server, "a failover", [])
    page.get_by_role("link", name="Linearization").click()
    frame = page.frame_locator("iframe[src$='linearization.html']")
    assert frame.locator("h1").inner_text().startswith("failover/")
    assert not re.search(r"valid:? (in)?valid", frame.locator(".checkers").inner_text())
    page.get_by_role("link", name="Report").click()
    page.wait_for_url(f"**{server[1]['a failover']}")
    page.close()


def test_the_server_filters_the_message_list_and_points_at_an_error(browser, server):
    with contextlib.closing(browser.new_context()) as usual:
        page = usual.new_page()
        page.goto(f"{server[0]}{server[1]['a failover']}?token={TOKEN}")
        page.get_by_role("link", name="Messages").click()
        page.wait_for_selector("#count:text-is('237 messages')")
        page.fill("#where", "kind ~ Vote and from = n3")
        page.keyboard.press("Enter")
        page.wait_for_selector("#count:text-is('2 messages')")
        assert page.locator(".message .kind").all_inner_texts() == ["MsgPreVoteResp", "MsgVoteResp"]

        page.fill("#where", "trem > 2")
        page.keyboard.press("Enter")
        assert "trem" in page.wait_for_selector("#where-error").inner_text()
        assert page.inner_text("#count") == "2 messages"

        page.fill("#where", "")
        page.keyboard.press("Enter")
        page.wait_for_selector("#count:text-is('237 messages')")
        assert page.is_hidden("#where-error")


def test_the_live_page_follows_the_newest_messages_until_a_row_is_selected(context, server):
    page = context.new_page()
    page.goto(f"{server[0]}{server[1]['a failover']}/live")
    page.wait_for_selector("#over:not([hidden])")
    page.wait_for_selector("#count:text-is('237 messages')")
    assert page.locator(".message .time").last.inner_text() == "2.505500"

    page.press("#space", "Home")
    page.evaluate("raftmonFilter.reload()")
    assert page.inner_text("[aria-selected=true] .time") == "0.001000"
    page.close()


def test_a_report_with_an_origin_of_its_own_draws_all_that_it_has(browser, server):
    with contextlib.closing(browser.new_context()) as usual:
        page = usual.new_page()
        wrong = []
        page.on("pageerror", lambda error: wrong.append(str(error)))
        page.on("console", lambda line: wrong.append(line.text) if line.type == "error" else None)
        page.goto(f"{server[0]}/?token={TOKEN}")
        for name, canvas in (("its report", "#rows"), ("its linearization", "#canvas")):
            page.goto(server[0] + server[1][name])
            page.locator(canvas).wait_for()
            page.evaluate("() => new Promise(requestAnimationFrame)")  # a page may load before it paints
            points = "canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data"
            drawn = f"(canvas => {points}.some(one => one))"
            assert page.evaluate(f"{drawn}(document.querySelector('{canvas}'))"), name
            assert page.evaluate("origin") == "null"
        assert wrong == []


def test_a_report_links_to_the_logs_where_it_can_reach_them(context, server):
    page = opened(context, server, "its report", [])
    page.click("#logs a")
    page.wait_for_url("**/stdout.log")
    assert page.inner_text("body") == "<b>a log line</b>"

    page.goto(server[0] + server[1]["a run"])
    page.frames[1].wait_for_function("() => window.raftmonStory !== undefined")
    assert page.frames[1].locator("#logs").count() == 0
    page.close()


def test_no_node_of_the_live_picture_covers_another(context, server):
    page = opened(context, server, "its live page", [])
    card = page.evaluate("CARD")
    for count, room in itertools.product((1, 2, 3, 4, 5, 6, 9, 15, 30, 64), (340, 1000)):
        for one, other in itertools.combinations(page.evaluate(f"layOutRing({count}, {room}).centres"), 2):
            is_apart = abs(one["x"] - other["x"]) > card["width"] or abs(one["y"] - other["y"]) > card["height"]
            assert is_apart, (count, room)
    page.close()


def test_a_printed_page_has_no_controls_and_all_that_is_told(context, server):
    page = opened(context, server, "its report", [])
    page.wait_for_function("() => window.raftmonStory !== undefined")
    page.emulate_media(media="print")
    assert page.locator("nav:visible, button:visible, select:visible, #tip:visible").count() == 0
    assert page.locator("h1:visible, #rows:visible, #space:visible, .verdict:visible").count() == 4
    assert page.pdf(format="A4").startswith(b"%PDF-")
    page.close()
