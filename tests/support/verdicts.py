"""Asks everything that states the verdict of a stored run: ``check``, ``explain``, ``runs``, ``serve``, the report."""

from __future__ import annotations

import contextlib
import html
import io
import json
import re
import subprocess
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from starlette.testclient import TestClient

from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.serve.app import application

VERDICT_BY_STATUS = {0: "valid", 1: "invalid", 2: "unknown"}
_TOKEN = "a-token-of-some-length"


class Answer(NamedTuple):
    """A verdict, and the text that came with it. ``text`` is None for a list of runs, which gives no reasons."""

    verdict: str
    text: str | None = None


def ask_verdicts(run: Path) -> dict[str, Answer]:
    """Return what each command and page says about the run in this folder, which lies in a store."""
    run = run.resolve()
    listed, page = _ask_serve(run)
    return {
        "check": _ask_check(run),
        "explain": _ask_explain(run),
        "runs": _ask_runs(run),
        "serve's list": listed,
        "serve's page": page,
        "report": _ask_report(run),
    }


def assert_verdict_everywhere(run: Path, verdict: str, *reasons: str) -> dict[str, Answer]:
    """Assert that all answers have this verdict, and that those with a text contain each of the ``reasons``."""
    answers = ask_verdicts(run)
    verdicts = {asked: answer.verdict for asked, answer in answers.items()}
    assert verdicts == dict.fromkeys(answers, verdict), f"expected {verdict}: {verdicts}\n{answers['check'].text}"
    for asked, answer in answers.items():
        for reason in reasons:
            assert answer.text is None or reason in answer.text, f"{asked} does not say {reason!r}: {answer.text}"
    return answers


def _call(*words: object) -> subprocess.CompletedProcess[str]:
    """Run a command in this process, which is much faster than a new one."""
    arguments = [str(word) for word in words]
    with contextlib.redirect_stdout(io.StringIO()) as output, contextlib.redirect_stderr(io.StringIO()) as errors:
        status = main(arguments)
    return subprocess.CompletedProcess(arguments, status, output.getvalue(), errors.getvalue())


def _ask_check(run: Path) -> Answer:
    done = _call("check", run)
    verdict = VERDICT_BY_STATUS.get(done.returncode, f"exit status {done.returncode}: {done.stderr}")
    if done.returncode in VERDICT_BY_STATUS:
        assert re.search(rf"^verdict: {verdict}\b", done.stdout, re.MULTILINE), done.stdout
    return Answer(verdict, _as_one_line(done.stdout))


def _ask_explain(run: Path) -> Answer:
    """Its exit status only says whether there is an anomaly, so an unknown verdict is in its text."""
    done = _call("explain", run)
    verdict = {0: "valid", 1: "invalid"}.get(done.returncode, f"exit status {done.returncode}: {done.stderr}")
    if re.search(r"^verdict: unknown\b", done.stdout, re.MULTILINE):
        verdict = "unknown"
    return Answer(verdict, _as_one_line(done.stdout.replace("│", " ")))


def _ask_runs(run: Path) -> Answer:
    rows = json.loads(_call("runs", "--store", run.parents[1], "--format", "json").stdout)
    return Answer(next((row["verdict"] for row in rows if Path(row["path"]) == run), "not listed"))


def _ask_serve(run: Path) -> tuple[Answer, Answer]:
    """Return the run's row in the list of runs, and the report in the frame of its own page."""
    name = f"{run.parent.name}/{run.name}"
    with TestClient(application(run.parents[1], _TOKEN), base_url="http://127.0.0.1:1234") as browser:
        rows = re.split(r"<tr\b", browser.get("/", params={"token": _TOKEN}).text)
        (framed,) = re.findall(r'<iframe src="([^"]+)"', browser.get(f"/run/{quote(name)}").text)
        page = browser.get(framed).text
    row = next((row for row in rows if name in html.unescape(row)), "")
    return Answer(_read_verdict(row)), Answer(_read_verdict(page), _read_text(page))


def _ask_report(run: Path) -> Answer:
    """Read the report that the run has written. Runs that have none get it as ``write_report`` would write it."""
    path = run / "report.html"
    page = path.read_text() if path.exists() else render_report(Recording.open(run))
    return Answer(_read_verdict(page), _read_text(page))


def _read_verdict(page: str) -> str:
    match = re.search(r'class="verdict (\w+)"', page)
    return match[1] if match else "none shown"


def _read_text(page: str) -> str:
    visible = re.sub(r"<(script|style)\b.*?</\1>|<[^>]*>", " ", page, flags=re.DOTALL)
    return _as_one_line(html.unescape(visible))


def _as_one_line(text: str) -> str:
    return " ".join(text.split())
