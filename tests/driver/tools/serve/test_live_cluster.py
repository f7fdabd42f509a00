"""The live page in Chromium, on a real etcd cluster. The servers themselves confirm each click."""

import contextlib
import re
import shutil
import subprocess

import orjson
import psutil
import pytest

from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.driver.tools.serve.commands import serve
from raftmon.setup.util.waiting import eventually
from tests.support.browsing import browser, serious
from tests.support.command_line import command_line, raftmon
from tests.support.results import read_results

__all__ = ["browser"]

pytestmark = [pytest.mark.servers, pytest.mark.sandbox, pytest.mark.timeout(600)]

PATIENCE_S = 90
DELAY_MS = 150


class LiveRun:
    def __init__(self, page, store, process):
        self.page = page
        self.store = store
        self.process = process
        self.folder = RunFolder((store / "latest").resolve())

    def etcdctl(self, node, *words):
        """Return the node's answer, or None."""
        endpoint = f"--endpoints={self.folder.read(CONFIG)['nodes'][node][0]}:2379"
        done = raftmon("exec", "--store", self.store, "c1", "etcdctl", endpoint, "-w", "json", *words)
        return orjson.loads(done.stdout) if done.returncode == 0 else None

    def read_status(self, node):
        return eventually(lambda: self.etcdctl(node, "endpoint", "status"), f"{node}'s status", PATIENCE_S)[0]["Status"]

    def find(self, names):
        return self.page.locator(f'[data-names="{names}"]')

    def read_figure(self, node, field):
        return int(re.sub(r"\D", "", self.find(node).locator(f".{field}").inner_text()) or 0)

    def await_leader(self, other_than=None):
        """Return the leader in the picture, once that server confirms its role and term."""

        def confirm():
            leaders = self.page.locator(f'.node[data-role=leader]:not([data-names="{other_than}"])')
            node = leaders.first.get_attribute("data-names")
            status = self.read_status(node)
            leads = status.get("leader") == status["header"]["member_id"]
            return leads and status["raftTerm"] == self.read_figure(node, "term") and node

        return eventually(confirm, "a leader", PATIENCE_S)

    def click(self, names, action):
        self.find(names).click()
        self.page.locator("#menu").get_by_label(action, exact=True).click()

    def press(self, target):
        """Reach a button with Tab, and press Enter."""
        for _ in range(12):
            if target.evaluate("button => button === document.activeElement"):
                return self.page.keyboard.press("Enter")
            self.page.keyboard.press("Tab")
        raise AssertionError(f"Tab does not reach {target}")


@pytest.fixture
def live(browser, tmp_path):
    store, log = tmp_path / "store", tmp_path / "output.txt"
    command = command_line(
        "run", "--serve", "--fault", "halves@1s..9m", "--duration", "10m", "--rate", 10, "--store", store
    )
    errors = []
    with contextlib.ExitStack() as stack:
        output = stack.enter_context(log.open("w"))
        stack.callback(shutil.rmtree, store, ignore_errors=True)  # the server ends with its store
        process = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
        stack.callback(process.terminate)
        page = stack.enter_context(browser.new_page(reduced_motion="reduce"))
        page.set_default_timeout(PATIENCE_S * 1000)
        page.on("pageerror", lambda error: errors.append(error))
        page.goto(eventually(lambda: re.search(r"http://\S+", log.read_text()), "the address", PATIENCE_S)[0])
        page.wait_for_selector("#stage[data-stage=working]")
        yield LiveRun(page, store, process)
    assert errors == []


def heal_the_scheduled_fault(live):
    live.page.locator("#rules .active", has_text="halves").wait_for()
    live.page.dispatch_event("#heal", "click")  # leaves the focus before the picture, for the keyboard
    live.page.wait_for_selector("#rules:empty")
    live.page.locator("#leadership").filter(has_text=re.compile(r"leads term \d+$")).wait_for()  # no node is absent


def kill_and_start_by_keyboard(live):
    page = live.page
    victim = live.await_leader()
    live.press(live.find(victim))
    page.keyboard.press("Escape")
    assert page.is_hidden("#menu")
    page.keyboard.press("Enter")
    live.press(page.get_by_label(f"Kill {victim}"))
    live.find(victim).get_by_text("down").wait_for()
    assert live.etcdctl(victim, "--command-timeout=1s", "endpoint", "status") is None
    successor = live.await_leader(other_than=victim)
    eventually(
        lambda: live.read_figure(victim, "commit") < live.read_status(successor)["raftIndex"], "a commit", PATIENCE_S
    )
    committed = live.read_status(successor)["raftIndex"]

    live.press(live.find(victim))
    live.press(page.locator("#menu").get_by_label(f"Start {victim}"))
    eventually(lambda: live.read_figure(victim, "commit") >= committed, "the catch-up", PATIENCE_S)
    shown = live.read_figure(victim, "commit")
    assert shown <= live.read_status(successor)["raftIndex"]
    eventually(lambda: live.read_status(victim)["raftIndex"] >= shown, "the restarted server's commit", PATIENCE_S)
    return victim


def halt_nodes_and_bring_them_back(live):
    """A typed rule pauses a follower three times, and each button that should resume it does so."""
    page = live.page
    paused, failed = sorted({"n1", "n2", "n3"} - {live.await_leader()})

    def pause(name):
        page.fill("#rule", f"{name}: * pause {paused}")
        page.dblclick("#rule-form button")
        page.locator("#rules").get_by_label(f"Resume {paused}").wait_for()

    def await_return(sentence):
        page.wait_for_selector(f"#said:text-is('{sentence}')")
        page.wait_for_selector(
            "#rules:not(:has(button[aria-label^=Resume], button[aria-label^=Start]))", state="attached"
        )
        live.read_status(paused)

    pause("first")
    assert page.inner_text("#said") == "added rule first"
    page.locator("#rules").get_by_label(f"Resume {paused}").click()
    await_return(f"resumed {paused}")
    pause("second")
    page.get_by_label("Remove second").click()
    await_return(f"removed rule second; resumed {paused}")

    pause("third")
    live.click(failed, f"Fail host {failed}")
    page.locator("#rules").get_by_text("was killed by a rule; its peers see silence").wait_for()
    page.click("#heal")
    await_return(f"removed 2 rules; starting {failed}; resumed {paused}")
    live.read_status(failed)


def read_the_report_after_the_run(live):
    page = live.page
    (server,) = (child for child in psutil.Process(live.process.pid).children() if "--while-pid" in child.cmdline())
    page.click("#finish")
    page.wait_for_url(f"**/run/{live.folder.title}")
    assert live.process.wait(PATIENCE_S) == 0
    page.get_by_role("link", name="Logs, files and SQL").click()
    page.get_by_role("link", name="nodes/n1/stdout.log").click()
    page.wait_for_url("**/stdout.log")
    with pytest.raises(psutil.TimeoutExpired):
        server.wait(3 * serve._GRACE_S)
    page.go_back()
    page.go_back()
    page.reload()
    return page.frames[1], server


def cut_off_the_leader(live):
    """Cut its links one by one, and return it with the other two nodes."""
    victim = live.await_leader()
    others = sorted({"n1", "n2", "n3"} - {victim})
    for other in others:
        pair = " ".join(sorted([victim, other]))
        live.click(pair, "Cut both ways")
        live.find(pair).get_by_text("cut").wait_for()
    live.await_leader(other_than=victim)
    eventually(lambda: not live.read_status(victim).get("leader"), "the old leader's step down", PATIENCE_S)
    live.page.wait_for_function("() => raftmonStory.story.faults.filter(({ stop }) => stop === null).length === 2")
    return victim, others


def delay_one_direction(live, source, target):
    """Every operation needs this link, because the third node is cut off."""
    live.find(f"{source} {target}").click()
    live.page.fill("#delay", str(DELAY_MS))
    live.page.get_by_label(f"Delay {source} to {target}").click()
    live.page.get_by_text(f"{source}→{target} {DELAY_MS} ms").wait_for()
    since_s = live.page.evaluate("raftmonLive.cluster.at_s")
    latencies = (
        f"raftmonStory.operations.filter(({{ t, outcome }}) => t > {since_s} && outcome === 'ok').map(o => o.ms)"
    )
    live.page.wait_for_function(f"() => {latencies}.length > 2")
    assert min(live.page.evaluate(latencies)) >= DELAY_MS


def test_failovers_by_keyboard_and_mouse_end_in_a_report_that_names_them(live):
    page = live.page
    heal_the_scheduled_fault(live)
    killed = kill_and_start_by_keyboard(live)
    halt_nodes_and_bring_them_back(live)
    isolated, others = cut_off_the_leader(live)
    delay_one_direction(live, *others)

    live.find(isolated).click()
    assert serious(page) == []
    page.emulate_media(color_scheme="dark")
    assert serious(page, ["color-contrast"]) == []
    page.get_by_label(f"Heal all links of {isolated}").click()
    page.get_by_label("Remove delay").click()
    page.wait_for_selector("#rules:empty")
    page.locator("#leadership").filter(has_text=re.compile(r"leads term \d+$")).wait_for()  # no node is absent
    assert live.read_status(isolated).get("leader") == live.read_status(others[0])["leader"]
    eventually(lambda: live.etcdctl(isolated, "get", "k0"), "a read from the healed node", PATIENCE_S)

    report, server = read_the_report_after_the_run(live)
    assert report.inner_text("section.verdict b") == "✓ VALID"
    assert re.fullmatch(r"etcd [\d.]+, 3 nodes, halves, 8 rules", report.inner_text("h1"))
    report.wait_for_function("() => window.raftmonStory !== undefined")
    assert report.evaluate("0 < raftmonStory.story.workload_end && makeEndingRow(raftmonStory).height > 0")

    incidents = [each for each in read_results(live.folder)["incidents"] if each["node"] is None]
    causes = [cause for each in incidents for cause in each["causes"]]
    assert f"rule kill-{killed}" in causes
    assert any(cause.startswith("rule cut-") for cause in causes)
    assert [fault.name for fault in Recording(live.folder).faults].count("rule first") == 1
    kill, *_ = Recording(live.folder).counters.node_acts
    assert kill.packet_ns == kill.done_ns

    shutil.rmtree(live.store)
    eventually(
        lambda: not server.is_running() or server.status() == psutil.STATUS_ZOMBIE, "the server's end", PATIENCE_S
    )
