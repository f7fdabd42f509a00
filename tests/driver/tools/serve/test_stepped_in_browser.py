"""A session on its page, in Chromium: a click a step, and the picture grows by it."""

from __future__ import annotations

import os
import socket
import threading
from pathlib import Path
from typing import Any

import psutil
import pytest
import uvicorn

from raftmon.driver.storage.run_folder import LIVE, TYPED, RunFolder
from raftmon.driver.tools.serve import app
from raftmon.driver.tools.serve.app import REPORT_HEADERS, application
from raftmon.driver.tools.step.console import PageConsole
from tests.driver.tools.serve.test_app import TOKEN, at, client, made
from tests.driver.tools.step.fake import Stepped
from tests.support.browsing import browser, serious

__all__ = ["browser"]


@pytest.fixture
def stepped(tmp_path: Path) -> Any:
    """A session on a fake cluster that waits for its page; the run's folder."""
    run = made(tmp_path / "store", "step-etcd")
    run.save(LIVE, {"outer_pid": os.getpid(), "started": psutil.Process().create_time()})
    console = PageConsole(lambda _text: None)
    console.open(run.path)
    session = threading.Thread(target=lambda: (Stepped(console=console), console.close()))
    session.start()
    yield run
    console.end()
    session.join(30)
    assert not session.is_alive()


@pytest.fixture
def address(tmp_path: Path) -> Any:
    listening = socket.create_server(("127.0.0.1", 0))
    serving = uvicorn.Server(uvicorn.Config(application(tmp_path / "store", TOKEN), log_level="error", lifespan="off"))
    thread = threading.Thread(target=serving.run, kwargs={"sockets": [listening]}, daemon=True)
    thread.start()
    yield f"http://127.0.0.1:{listening.getsockname()[1]}"
    serving.should_exit = True
    thread.join(10)
    listening.close()


def test_a_click_delivers_a_message(browser: Any, stepped: RunFolder, address: str) -> None:
    context = browser.new_context(bypass_csp=True)  # for axe alone
    page = context.new_page()
    wrong: list[str] = []
    page.on("pageerror", lambda error: wrong.append(str(error)))
    page.goto(f"{address}/live?token={TOKEN}")
    page.wait_for_url("**/step")

    def click(name: str) -> None:
        page.get_by_role("button", name=name, exact=True).click()

    page.wait_for_selector("#nodes tbody tr")
    click("write")
    page.wait_for_function("() => document.querySelectorAll('#flight li').length === 2")
    assert page.locator("#space .message").count() == 2
    click("step")
    page.wait_for_function("() => document.querySelectorAll('#space .message').length === 3")
    assert page.locator("#space .flying").count() == 2
    click("drop message 2")
    page.wait_for_selector("#space .lost")
    pasted = "new ClipboardEvent('paste', {clipboardData: data, cancelable: true})"
    page.evaluate(
        "() => { const data = new DataTransfer(); data.setData('text', 'copy 1\\ndance\\n');"
        f" document.querySelector('#line').dispatchEvent({pasted}); }}"
    )
    page.wait_for_selector("#space .again")
    page.set_viewport_size({"width": 390, "height": 800})
    click("step")
    page.wait_for_function(
        "() => { const space = document.querySelector('#space'), names = space.querySelector('.names');"
        " return space.scrollLeft > 0 && names.textContent === 'n1n2n3'"
        " && names.getBoundingClientRect().x === space.getBoundingClientRect().x; }"
    )
    page.wait_for_function("() => document.querySelector('#said').textContent.includes('there is no command')")
    assert serious(page) == []
    click("quit")
    page.wait_for_function("() => document.querySelector('#word').textContent.includes('judged')")
    assert wrong == []
    context.close()


HOSTILE = """<p>click</p><script>
const said = [];
const note = (how, what) => { said.push(`${how}: ${what}`); document.title = said.join("; "); };
const look = async (how, from) => {
  try {
    const page = await (await from.fetch("/")).text();
    note(how, page.includes("step-etcd") ? "read the store" : "nothing");
  } catch { note(how, "refused"); }
};
onclick = async () => {
  await look("fetch", window);
  const other = open("/live");
  if (other === null) { note("window", "refused"); return; }
  for (let wait = 0; wait < 100; wait++) {
    await new Promise((done) => setTimeout(done, 100));
    if (other.closed) { note("window", "closed to it"); return; }
    try { if (other.location.pathname.endsWith("/step") && other.document.querySelector("#line")) break; }
    catch { note("window", "closed to it"); return; }
  }
  await look("window", other);
  const body = JSON.stringify({ command: "stand n2" });
  const headers = { "Content-Type": "application/json" };
  const typed = other.location.pathname.replace(/step$/, "typed");
  const answer = await other.fetch(typed, { method: "POST", headers, body });
  note("typed", answer.status);
};
</script>"""
"""A report that somebody else wrote. It notes in its title how far it came; what it types is harmless."""


def _came_of_the_report(browser: Any, address: str, run: RunFolder) -> str:
    context = browser.new_context()
    page = context.new_page()
    page.goto(f"{address}/?token={TOKEN}")
    page.goto(f"{address}{at(run)}/report")
    page.click("p")
    said = ""
    for _ in range(1200):
        page.wait_for_timeout(50)  # the page's policy does not let the test wait inside
        said = str(page.title())
        if said.endswith(("window: refused", "window: closed to it", "typed: 200")):
            break
    context.close()
    return said


def test_a_foreign_report_reaches_neither_the_store_nor_a_live_session(
    browser: Any, stepped: RunFolder, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    foreign = made(stepped.path.parent.parent, "foreign")
    (foreign.path / "report.html").write_text(HOSTILE)
    assert _came_of_the_report(browser, address, foreign) == "fetch: refused; window: refused"
    assert (stepped.path / TYPED).read_bytes() == b""
    # The report does what it says: on the server's own origin it comes through.
    policy = REPORT_HEADERS["Content-Security-Policy"].replace("sandbox allow-scripts; ", "")
    monkeypatch.setitem(REPORT_HEADERS, "Content-Security-Policy", policy)
    assert _came_of_the_report(browser, address, foreign) == "fetch: refused; window: closed to it"
    assert (stepped.path / TYPED).read_bytes() == b""
    monkeypatch.setitem(app._HEADERS, "Cross-Origin-Opener-Policy", "unsafe-none")
    assert _came_of_the_report(browser, address, foreign) == "fetch: refused; window: read the store; typed: 200"
    assert (stepped.path / TYPED).read_bytes() == b"stand n2\n"


def test_only_lines_of_a_live_session_are_passed_on(tmp_path: Path) -> None:
    run = made(tmp_path / "store", "step-etcd")
    asked = client(tmp_path / "store")
    for body, said in (
        ({"command": "step\nquit"}, "one line"),
        ({"command": 5}, "one line"),
        ({"command": "step"}, "over"),
    ):
        answer = asked.post(f"{at(run)}/typed", json=body)
        assert (answer.status_code, said in answer.json()["error"]) == (400, True)
    assert asked.post(f"{at(run)}/typed", data={"command": "step"}).status_code == 415
    assert asked.get(f"{at(run)}/scene").json() == {"live": False, "scene": None}
