"""Takes the docs' screenshots of the report and of the live page, from real runs of etcd (``make samples``)."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from playwright.sync_api import Page, sync_playwright

from raftmon.setup.util.temporary_folder import temporary_folder
from raftmon.setup.util.waiting import eventually
from tests.command_line import command_line, raftmon
from tests.tools.browsers import browser as find_chromium

PICTURES = Path(__file__).parents[2] / "docs" / "pictures"
_WINDOW = {"width": 1400, "height": 1280}
_SHOWN_FAULT_MS = 5000


def capture_report(page: Page, folder: Path) -> None:
    """Take the top of the report of a killed leader."""
    raftmon("run", "--fault", "kill-leader", "--duration", 10, "--rate", 20, cwd=folder, check=True)
    page.goto((folder / "store" / "latest" / "report.html").as_uri(), wait_until="networkidle")
    page.screenshot(path=PICTURES / "report.png")


def capture_live_page(page: Page, folder: Path) -> None:
    """Take the live page some seconds after the leader was cut off."""
    command = command_line("run", "--serve", "--fault", "full-partition@4s..14s", "--duration", 16, "--rate", 20)
    log = folder / "output.txt"
    events = folder / "store" / "latest" / "events.jsonl"
    with log.open("w") as output, subprocess.Popen(command, cwd=folder, stdout=output, stderr=output):
        address = eventually(lambda: re.search(r"http://\S+", log.read_text()), "the live page's address")[0]
        eventually(lambda: "fault started" in events.read_text(), "the partition", not_yet=(FileNotFoundError,))
        page.goto(address)
        page.wait_for_timeout(_SHOWN_FAULT_MS)
        page.screenshot(path=PICTURES / "live.png")


def main() -> None:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find_chromium())
        for capture in (capture_report, capture_live_page):
            with temporary_folder("raftmon-screenshot-") as folder:
                capture(browser.new_page(viewport=_WINDOW), folder)


if __name__ == "__main__":
    main()
