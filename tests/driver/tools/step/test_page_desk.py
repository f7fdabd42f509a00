"""A session in a browser of which no page is opened ends by itself if a program captures its output."""

from __future__ import annotations

import os
import threading
from pathlib import Path

from raftmon.driver.storage.run_folder import TYPED
from raftmon.driver.tools.step.console import PageConsole


def test_without_a_page_it_ends_and_says_so(tmp_path: Path) -> None:
    said: list[str] = []
    console = PageConsole(said.append, patience_s=0.1)
    console.open(tmp_path)
    assert console.ask() is None
    assert said == ["the session ends: no page was opened within 0.1 s"]


def test_with_a_page_it_waits_for_a_command(tmp_path: Path) -> None:
    console = PageConsole(lambda _text: None, patience_s=0.1)
    console.open(tmp_path)
    os.utime(tmp_path / TYPED, (1, 1))

    def types() -> None:
        with (tmp_path / TYPED).open("a") as typed:
            typed.write("step\n")

    threading.Timer(0.5, types).start()
    assert console.ask() == "step"
