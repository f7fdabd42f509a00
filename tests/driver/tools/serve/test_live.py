"""A live run's page: what it may ask of the monitor, who is named as author, and what it refuses."""

import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import orjson
import pytest

from raftmon.driver.analysis.report import message_list
from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.serve.app import newest_live
from raftmon.driver.tools.serve.live_controls import CONTROLS, control
from raftmon.setup.errors import InputError
from raftmon.setup.process.python_child import module_command
from tests.driver.analysis.report.failover import ELECTION, record_failover
from tests.driver.tools.serve.test_app import HOSTILE, client, made, store
from tests.support.browsing import browser

__all__ = ["browser", "store"]


def answering(path, asked):
    """A monitor's socket that notes each request and answers that it is done."""
    server = socket.socket(socket.AF_UNIX)
    server.bind(str(path))
    server.listen(4)

    def serve():
        while True:
            try:
                connection, _ = server.accept()
            except OSError:
                return
            with connection, connection.makefile("rwb") as lines:
                for line in lines:
                    request = orjson.loads(line)
                    asked.append(request)
                    result = {"packets": 0} if request["op"] == "stats" else "r1"
                    lines.write(orjson.dumps({"id": request["id"], "ok": True, "result": result}) + b"\n")
                    lines.flush()

    threading.Thread(target=serve, daemon=True).start()
    return server


@pytest.fixture
def live(store, monkeypatch):
    run = made(store, "etcd-register")
    monkeypatch.setattr(type(run), "is_live", property(lambda _self: True))
    with tempfile.TemporaryDirectory() as short:  # a socket's path has at most 107 bytes
        monkeypatch.setattr(type(run), "control_socket", property(lambda _self: Path(short) / "monitor.sock"))
        yield run


def test_a_button_is_a_request_to_the_monitor_with_its_author(store, live):
    asked = []
    with answering(live.control_socket, asked):
        there = client(store)
        address = f"/run/{live.path.parent.name}/{live.path.name}/control"
        answer = there.post(address, json={"operation": "add", "argument": "n1->n2 drop"})
        assert answer.json() == {"result": "added rule r1"}
        assert there.post(address, json={"operation": "resume"}).status_code == 200
    assert [(one["op"], one["author"]) for one in asked] == [(op, "raftmon serve") for op in ("add", "stats", "resume")]


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        ({"operation": "stop"}, "available: add"),
        ({"operation": "add"}, "needs a text"),
        ({"operation": "deliver", "argument": "1"}, "needs a number"),
        ([], "unknown operation None"),
    ],
)
def test_what_is_no_control_is_refused_in_words(live, request_, words):
    with pytest.raises(InputError, match=words):
        control(Recording(live), request_)


def test_a_run_that_is_over_takes_no_rules(store):
    run = made(store, "etcd-register")
    for operation, kind in CONTROLS.items():
        with pytest.raises(InputError, match="is over"):
            control(Recording(run), {"operation": operation, "argument": {str: "1", int: 1, dict: {}}.get(kind)})


@pytest.mark.parametrize("operation", ["heal", "kill", "start", "cut", "delay", "heal_links", "finish"])
def test_a_form_of_another_site_and_a_stranger_change_nothing(store, live, operation):
    address = f"/run/{live.title}/control"
    request = {"operation": operation}
    there = client(store)
    assert there.post(address, data=request).status_code == 415
    assert there.post(address, json=request, headers={"origin": "null"}).status_code == 403
    assert client(store, cookie=False).post(address, json=request).status_code == 403


def test_the_live_page_and_its_state_are_of_the_run(store):
    run = made(store, "etcd-register")
    there, base = client(store), f"/run/{run.path.parent.name}/{run.path.name}"
    page = there.get(f"{base}/live")
    assert "connect-src 'self'" in page.headers["content-security-policy"]
    assert HOSTILE not in page.text
    state = there.get(f"{base}/state").json()
    assert state["live"] is False
    assert state["story"]["operations"]["count"] == 1
    assert there.get(f"{base}/messages.json").json()["count"] == 1
    assert state["story"]["operations"]["rows"][0][7] == "<b>"


def test_a_poll_has_what_was_written_meanwhile(store):
    run = made(store, "etcd-register")
    there, address = client(store), f"/run/{run.path.parent.name}/{run.path.name}/state"
    assert there.get(address).json()["story"] == there.get(address).json()["story"]
    with run.history.open("ab") as file:
        file.write(b'{"time_ns":10,"process":0,"type":"invoke","f":"write","key":"k","value":7,"node":"n1"}\n')
        file.write(b'{"time_ns":12,"process":0,"type":"ok","f":"write","key":"k","value":7}\n{"time_ns":13,"proc')
    found = there.get(address).json()["story"]["operations"]
    assert [row[7] for row in found["rows"]] == ["<b>", "7"]
    assert {"read", "write"} <= set(found["texts"])


def test_seconds_count_anew_when_the_clients_begin(store):
    run = made(store, "etcd-register")
    there, address = client(store), f"/run/{run.path.parent.name}/{run.path.name}/state"
    (run.path / "results.json").unlink()
    called = run.history.read_bytes()
    run.history.write_bytes(b"")
    assert "operations" not in there.get(address).json()["story"]
    run.history.write_bytes(called)
    (run.path / "events.jsonl").write_bytes(b'{"event":"workload began","begin_ns":4,"time_ns":4}\n')
    story = there.get(address).json()["story"]
    assert story["operations"]["count"] == 1
    assert there.get(address.removesuffix("state") + "messages.json").json()["count"] == 1


def test_the_newest_live_run_is_found_or_said_to_be_missing(store):
    rows = [{"verdict": verdict, "name": "a", "time": str(n)} for n, verdict in enumerate(["live", "live", "valid"])]
    assert newest_live(rows) == "a/1"
    made(store, "etcd-register")
    assert "No run is live" in client(store).get("/live").text


@pytest.mark.slow
def test_a_server_of_a_run_prints_the_live_address_and_ends_with_it(store):
    made(store, "one")
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as run:
        command = module_command("raftmon.driver.cli", "serve", "--store", str(store), "--while-pid", str(run.pid))
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            assert "/live?token=" in server.stdout.readline()
            assert server.poll() is None
            run.communicate(b"\n")
            assert server.wait(30) == 0


@pytest.fixture
def open_live_page(store, live, browser):
    page = browser.new_page()
    there = client(store)

    def answered(route):
        found = there.get(route.request.url.removeprefix("http://127.0.0.1:1234"))
        route.fulfill(status=found.status_code, body=found.content, content_type=found.headers.get("content-type"))

    def open_page():
        page.route("**/*", answered)
        page.goto(f"http://127.0.0.1:1234/run/{live.title}/live")
        return page

    yield open_page
    page.unroute_all(behavior="ignoreErrors")
    page.close()


def test_a_live_page_lists_an_old_election_and_steps_on_after_a_refresh(live, open_live_page, monkeypatch):
    monkeypatch.setattr(message_list, "MAX_LIVE_MESSAGES", 40)
    live.messages.unlink()
    record_failover(live.path)
    page = open_live_page()
    page.locator(
        "#count", has_text="40 messages, the most that a live page lists: those from 2.4 s to 2.5 s"
    ).wait_for()
    page.select_option("#moment", label="2.000 s n2 wins term 3")
    page.wait_for_selector("#subject:text-is('n2 wins term 3 · 6 messages')")
    assert page.locator(".marked .kind").all_inner_texts() == ELECTION

    page.click("#whole")
    for position in range(2):
        page.press("#rows", "n")
        page.evaluate("raftmonLive.loadStory()")
        assert page.evaluate("raftmonStory.inspector.subject.operation.position") == position


def test_a_page_whose_messages_lag_says_by_how_much_and_follows_the_last_20_s(live, open_live_page):
    with live.history.open("ab") as file:
        file.write(b'{"time_ns":59000000000,"process":0,"type":"invoke","f":"write","key":"k","value":7,"node":"n1"}\n')
        file.write(b'{"time_ns":60000000001,"process":0,"type":"ok","f":"write","key":"k","value":7}\n')
    page = open_live_page()
    page.get_by_text("The newest decoded message is 60 s old.").wait_for()
    for button, start_s, span_s in ((None, 40, 20), ("#whole", 0, 60), ("#follow", 40, 20)):
        if button:
            page.click(button)
        assert page.evaluate("raftmonStory.view()") == pytest.approx({"from": start_s, "span": span_s}, abs=0.5)


def test_the_server_traces_any_operation(store, live):
    with live.history.open("ab") as file:
        file.write(b'{"index":90,"time_ns":5000000,"process":7,"type":"invoke","f":"read","key":"k","node":"n1"}\n')
        file.write(b'{"index":91,"time_ns":8000000,"process":7,"type":"ok","f":"read","key":"k","value":7}\n')
    trace = client(store).get(f"/run/{live.title}/trace/90").json()
    assert (trace["outcome"], [part["ms"] for part in trace["parts"]]) == ("ok: 7", [3])
    assert client(store).get(f"/run/{live.title}/trace/91").status_code == 404
