"""Takes the docs' screenshots of the report and of the live page, from real runs of etcd (``make samples``)."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from playwright.sync_api import Page, sync_playwright

from raftmon.setup.util.temporary_folder import temporary_folder
from raftmon.setup.util.waiting import eventually
from tests.support.command_line import command_line, raftmon
from tests.tools.browsers import browser as find_chromium

PICTURES = Path(__file__).parents[2] / "docs" / "pictures"
_WINDOW = {"width": 1400, "height": 1280}
_CUT_S = 11
_SHOWN_S = 21


def capture_report(page: Page, folder: Path) -> None:
    """Take the top of the report of a killed leader."""
    raftmon("run", "--fault", "kill-leader", "--duration", 10, "--rate", 20, cwd=folder, check=True)
    page.goto((folder / "store" / "latest" / "report.html").as_uri(), wait_until="networkidle")
    page.screenshot(path=PICTURES / "report.png")


def capture_live_page(page: Page, folder: Path) -> None:
    """Take the live page after clicks have cut the leader off, with the menu of one of its links."""
    command = command_line("run", "--serve", "--fault", "none", "--leader", "n1", "--duration", "2m", "--rate", 20)
    log = folder / "output.txt"
    with log.open("w") as output, subprocess.Popen(command, cwd=folder, stdout=output, stderr=output):
        page.set_viewport_size({"width": 1400, "height": 992})
        page.set_default_timeout(90_000)
        page.goto(eventually(lambda: re.search(r"http://\S+", log.read_text()), "the live page's address")[0])
        page.wait_for_selector("#stage[data-stage=working]")
        page.wait_for_function(f"() => raftmonLive.cluster.at_s > {_CUT_S}")
        page.click('[data-names="n1"]')
        page.get_by_label("Cut all links of n1").click()
        page.wait_for_function(f"() => raftmonStory.story.end > {_SHOWN_S}")
        page.click('[data-names="n1 n2"]')
        page.screenshot(path=PICTURES / "live.png")
        page.click("#finish")
        page.wait_for_url(re.compile(r"Z$"))


def main() -> None:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find_chromium())
        for capture in (capture_report, capture_live_page):
            with temporary_folder("raftmon-screenshot-") as folder:
                capture(browser.new_page(viewport=_WINDOW), folder)


if __name__ == "__main__":
    main()
