"""What the store's pages and a report state is true, also under a filter, in a narrow window, and after Back."""

import socket
import threading

import orjson
import pytest
import uvicorn

from raftmon.driver.analysis.plots.course import Course, PlotMark
from raftmon.driver.analysis.plots.figure import draw_figure
from raftmon.driver.analysis.report import inspection
from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.histories.writers import events_of
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.serve import pages
from raftmon.driver.tools.serve.app import application
from raftmon.monitor.raft.database.store import MessageStore
from tests.driver.analysis.account.test_roles import lead
from tests.driver.analysis.plots.test_figure import BINS, make_panel
from tests.driver.analysis.report.failover import record_failover
from tests.driver.analysis.report.test_report import MS
from tests.driver.checkers.test_anomalies import check, op
from tests.driver.tools.serve.test_app import TOKEN, at, made
from tests.driver.tools.serve.test_in_browser import await_framed_report
from tests.monitor.raft.wire import message
from tests.support.browsing import browser
from tests.support.counters import complete_counters

__all__ = ["browser"]

pytestmark = pytest.mark.browser


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    return tmp_path_factory.mktemp("statements") / "store"


@pytest.fixture(scope="module")
def context(browser, store):
    listening = socket.create_server(("127.0.0.1", 0))
    serving = uvicorn.Server(uvicorn.Config(application(store, TOKEN), log_level="error", lifespan="off"))
    thread = threading.Thread(target=serving.run, kwargs={"sockets": [listening]}, daemon=True)
    thread.start()
    opened = browser.new_context(base_url=f"http://127.0.0.1:{listening.getsockname()[1]}")
    opened.request.get(f"/?token={TOKEN}")
    yield opened
    opened.close()
    serving.should_exit = True
    thread.join(10)
    listening.close()


@pytest.fixture
def page(context):
    errors = []
    tab = context.new_page()
    tab.on("pageerror", lambda error: errors.append(str(error)))
    yield tab
    tab.close()
    assert errors == []


@pytest.fixture
def run(store):
    folder = RunFolder.create(store, "failover")
    record_failover(folder.path)
    return folder


def record(run, messages):
    (run.path / "messages.sqlite").unlink()
    database = MessageStore(run.path / "messages.sqlite")
    for sent in sorted(messages, key=lambda each: each.time_ns):
        database.add(sent)
    database.finish([], {}, {sent.channel.stream: sent.channel for sent in messages}.values())
    return run


def open_report(page, run):
    write_report(Recording(run))
    page.goto(f"{at(run)}/report")
    page.evaluate("raftmonStory.ready")


def read_rows(page, heading):
    rows = page.locator(f"table:has(th:text-is({orjson.dumps(heading).decode()})) tbody tr")
    return rows.evaluate_all("rows => rows.map((row) => [...row.cells].map((cell) => cell.textContent.trim()))")


def test_overlapping_rules_have_a_lane_each_in_the_plots(page, run):
    faults = (PlotMark(0, 30, "rule r1"), PlotMark(0, 0.05, "rule r2"), PlotMark(10, 25, "rule drop_k1"))
    (run.path / "plots.svg").write_text(draw_figure([[make_panel(Course(operations=BINS, faults=faults))]]))
    page.goto(f"{at(run)}/file/plots.svg")
    first, short, later = (page.locator(f"text:text-is('{fault.label}')").bounding_box() for fault in faults)
    assert short["y"] + short["height"] <= first["y"]
    assert short["y"] == later["y"]
    assert short["x"] + short["width"] < later["x"]


def test_two_runs_with_one_leader_do_not_swap_it_for_a_futile_pre_vote(page, store):
    def elect_n1(rival, other):
        futile = [message("MsgPreVote", rival, node, 2, at_ms=1) for node in ("n1", other)]
        return [*futile, message("MsgVote", "n1", "n2", 2, at_ms=50), *lead("n1", ["n2", "n3"], 2, 100, 300)]

    runs = [record(made(store, "same-leader"), elect_n1("n2", "n3")), made(store, "same-leader")]
    record(runs[1], [message("MsgPreVote", "n1", node, 2, at_ms=1) for node in ("n2", "n3")] + elect_n1("n2", "n3")[2:])
    page.goto("/compare?" + "&".join(f"run={at(run).removeprefix('/run/')}" for run in runs))
    differences = " ".join(page.locator("main li").all_inner_texts())
    assert "MsgPreVote n1->n2" in differences
    assert "leaders" not in differences
    assert "n1 of then" not in differences


def test_a_filter_does_not_make_heartbeats_look_unanswered(page, run):
    open_report(page, run)
    page.select_option("#member", "n2")
    page.select_option("#peer", "n1")
    assert page.locator(".fold .content").all_inner_texts() == ["selected: 9 to n2, 9 from n2 (801 ms)"]

    page.goto(f"{at(run)}/messages")
    page.fill("#where", "from = n1")
    page.keyboard.press("Enter")
    page.wait_for_selector("#count:text-is('20 messages')")
    assert page.locator(".fold .content").all_inner_texts() == ["selected: 9 to n2; 9 to n3 (802 ms)"]


def test_a_former_leader_is_not_behind_since_the_time_in_which_it_led(page, run):
    def acknowledge(node, leader, term, index, at_ms):
        append = message("MsgApp", leader, node, term, index=index, commit=index, at_ms=at_ms)
        return [append, message("MsgAppResp", node, leader, term, index=index, at_ms=at_ms + 1)]

    messages = [*acknowledge("n1", "n2", 2, 5, at_ms=10), *acknowledge("n2", "n1", 3, 9, at_ms=200)]
    messages += [message("MsgHeartbeatResp", "n1", "n2", 2, at_ms=400), *lead("n1", ["n2", "n3"], 3, 300, 900)]
    messages += [*lead("n2", ["n3"], 4, 950, 3000), *acknowledge("n1", "n2", 4, 9, at_ms=1990)]
    (run.path / "events.jsonl").write_text("")
    run.save("results.json", run.load("results.json") | {"faults": [], "ended_ns": 3000 * MS, "checkers": {}})
    open_report(page, record(run, messages))
    incidents = page.locator(".incidents").text_content()
    assert "n1" in incidents
    assert "had entry 5" not in incidents


@pytest.mark.parametrize(("verdict", "gist"), [("valid", "2 of 2 passed"), ("invalid", "0 of 1 passed")])
def test_the_findings_and_the_count_of_checks_agree_with_the_verdict(page, run, monkeypatch, verdict, gist):
    monkeypatch.setattr(inspection, "add_findings", lambda story, *_: story.update(quiet))
    quiet = {"findings": [], "incidents": [], "headline": "no problem found", "examined": "all", "unseen": []}
    results = run.load("results.json")
    results["checkers"]["register"] = Result(Valid(verdict), "register", "so it is").as_json()
    run.save("results.json", results | {"valid": verdict})

    open_report(page, run)
    checks = page.locator(".section:has(h2:text-is('Checks'))")
    assert checks.locator("summary").first.inner_text().endswith(gist)
    assert checks.locator("td .verdict.valid").count() == int(gist[0])
    assert ("No problem found" in page.inner_text(".summary")) == (verdict == "valid")
    page.goto(f"{at(run)}/messages")
    assert ("No problem found" in page.inner_text(".summary")) == (verdict == "valid")


def test_two_rules_of_one_name_have_their_own_hits(page, run):
    windows = [
        {"rule": "n1->n2 drop", "hits": 187, "start_ns": 500 * MS, "stop_ns": 900 * MS},
        {"rule": "n1->n3 drop", "hits": 329, "start_ns": 900 * MS},
    ]
    counts = {"r1": {"packets": 600, "hits": 516}}
    run.save("monitor.json", complete_counters({"rules": counts, "rule_windows": windows}))
    open_report(page, run)
    assert read_rows(page, "acted on") == [
        ["r1: n1->n2 drop", "", "187", ""],
        ["r1: n1->n3 drop", "", "329", ""],
        ["r1: all rules of this name", "600", "516", "0"],
    ]


def test_a_kill_by_a_rule_has_the_terms_of_the_leaders(page, run):
    kill = {"node": "n1", "what": "killed", "rule": "kill-n1", "packet_ns": 0, "done_ns": 1000 * MS}
    event = kill | {"event": "node-killed-by-rule", "time_ns": 1000 * MS}
    (run.path / "events.jsonl").write_bytes(orjson.dumps(event) + b"\n")
    run.save("monitor.json", {"node_acts": [kill]})
    run.save("results.json", run.load("results.json") | {"faults": [], "ended_ns": 3000 * MS})
    open_report(page, run)
    assert [(row[0], row[4]) for row in read_rows(page, "leader's term")] == [("rule kill-n1", "2 → 3")]


def test_back_undoes_a_link_with_a_fragment(page, run):
    write_report(Recording(run))
    page.goto(at(run))
    report = await_framed_report(page)
    opening = report.evaluate("raftmonStory.address.describe()")

    page.goto(f"{at(run)}#kind=MsgVote&from=1&to=2")
    report.wait_for_selector("#count:text-is('1 of 237 messages')")
    page.evaluate("history.back()")
    report.wait_for_selector("#count:text-is('237 messages')")
    assert report.evaluate("raftmonStory.address.describe()") == opening


def test_the_address_of_a_live_run_leads_to_its_report_afterwards(page, run):
    page.goto("/live")
    assert page.get_attribute("main a", "href") == at(run)


def test_the_picture_of_an_anomaly_is_legible_on_a_phone(page, run):
    operations = [
        op(0, "write", 0, 0, "n1", "k"),
        op(1, "write", 1, 1500, "n2", "k"),
        op(2, "read", 0, 1990, "n3", "k"),
    ]
    run.history.write_bytes(b"".join(orjson.dumps(line) + b"\n" for line in events_of(History(operations))))
    checkers = {"register": check(*read_history(run.history))}
    run.save("results.json", {"valid": "invalid", "began_ns": 0, "checkers": checkers})
    page.set_viewport_size({"width": 420, "height": 800})
    open_report(page, run)
    assert page.locator("figure text.offender").bounding_box()["height"] >= 11
    assert page.evaluate("document.documentElement.scrollWidth") <= 420


def test_a_steady_low_rate_is_a_steady_line(page, run):
    open_report(page, run)
    ok, _, unknown = page.evaluate("raftmonStory.story.service.counts")
    calls = [answered + unanswered for answered, unanswered in zip(ok, unknown, strict=True)]
    assert min(calls) >= 0.6 * max(calls)


def test_a_search_for_a_verdict_lists_only_that_verdict(page, store):
    for verdict in ("valid", "invalid"):
        made(store, "searched", verdict)
    page.goto("/")
    for search, verdict in (("valid", "✓ valid"), ("invalid", "✗ invalid")):
        page.fill("#search", f"searched {search}")
        assert page.locator("#runs tbody tr:visible .verdict").all_inner_texts() == [verdict]


@pytest.mark.parametrize("count", [0, 1])
def test_a_query_without_rows_says_so(page, run, count):
    page.goto(f"{at(run)}/files?sql=SELECT+id+FROM+messages+LIMIT+{count}")
    assert page.get_by_text("The query returned no rows.").count() == 1 - count


def test_the_charts_of_a_sweep_number_whole_runs(page):
    series = pages.ChartSeries("valid", "line", [(0, 1, ""), (1, 2, "")])
    page.set_content(pages.chart("Verdicts so far", "run", "runs", [series]))
    assert page.locator(".tick").all_text_contents() == ["0", "1", "0", "1", "2", "run", "runs"]
