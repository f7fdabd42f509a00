"""A rules file under a real monitor: it judges, fails harmlessly, and is loaded again when it changes."""

from __future__ import annotations

from pathlib import Path

import orjson
import pytest

from raftmon.driver.analysis.results.rule_outcomes import find_rule_shortfalls
from raftmon.driver.analysis.verdict.experiment import collect_warnings
from raftmon.setup.process import forking
from raftmon.setup.util.events import ScriptRejected
from tests.monitor.live import Live, echo, exchange, until
from tests.support.counters import make_counters

pytestmark = pytest.mark.net

REWRITE = (
    "from raftmon.monitor.rules.api import rewrite\n"
    'match = "n1->n2 payload > 0"\n'
    "def packet(view):\n"
    "    return rewrite(view.payload.replace(b'{old}', b'{new}'))\n"
)


def events(live: Live) -> list[dict[str, object]]:
    return [orjson.loads(line) for line in (live.folder / "events.jsonl").read_bytes().splitlines()]


def test_a_saved_file_is_in_force_without_losing_a_byte(tmp_path: Path) -> None:
    script = tmp_path / "swap.py"
    script.write_text(REWRITE.format(old="red", new="RED"))
    with Live(tmp_path, scripts=(str(script),)) as live:
        dialled, accepted = live.connect()
        echo(accepted)
        assert exchange(dialled, b"red blue") == b"RED blue"
        script.write_text("def packet(view\n")
        until(lambda: any("SyntaxError" in str(event) for event in events(live)))
        assert exchange(dialled, b"red blue") == b"RED blue"
        script.write_text(REWRITE.format(old="blue", new="BLUE"))
        until(lambda: exchange(dialled, b"red blue") == b"red BLUE")
        assert [item["name"] for item in live.client.rules()] == ["swap"]
        live.client.add("cut: n1->n2 port 9 drop")
        live.client.heal()
        assert exchange(dialled, b"red blue") == b"red BLUE"
        counters = live.finish()
        warning = collect_warnings((), make_counters(counters))[-1]
        assert warning.startswith(
            "an edit of swap.py could not be loaded, so its previous version stayed in force: Syn"
        )
        assert [event["path"] for event in events(live) if event["event"] == ScriptRejected.NAME] == [str(script)]
        counted = counters["rules"]
        assert counted["swap"]["hits"] >= 4, "of both versions of the file"
        assert (counted["cut"]["removed"], "removed" in counted["swap"]) == (True, False)


def test_an_exception_lets_traffic_pass_and_is_in_the_events_once(tmp_path: Path) -> None:
    script = tmp_path / "broken.py"
    script.write_text("def packet(view):\n    return view.no_such_thing\n")
    with Live(tmp_path, scripts=(str(script),)) as live:
        dialled, accepted = live.connect()
        echo(accepted)
        assert exchange(dialled, b"x" * 50_000) == b"x" * 50_000
        counters = live.finish()
        told = [event for event in events(live) if "no_such_thing" in str(event)]
        assert len(told) == 1
        assert counters["rules"]["broken"]["errors"] > 10


def test_an_exception_ends_a_strict_run(tmp_path: Path) -> None:
    script = tmp_path / "broken.py"
    script.write_text('match = "payload > 0"\ndef packet(view):\n    return 1 // 0\n')
    with Live(tmp_path, scripts=(str(script),), strict=True) as live:
        dialled, _ = live.connect()
        dialled.sendall(b"x")
        assert live.process.wait(20) == 70
        assert "ZeroDivisionError" in live.process.stderr.read()


def test_failures_of_a_task_and_of_a_hook_reach_the_results(tmp_path: Path) -> None:
    script = tmp_path / "broken.py"
    script.write_text(
        "from raftmon.rules import Task, work\n"
        "def done(): raise ValueError('\\ud800')\n"
        "task = Task('job', done)\n"
        "def packet(view): return work(task, hold=True)\n"
    )
    with Live(tmp_path, scripts=(str(script),)) as live:
        live.connect()
        counters = live.finish()
    assert counters["rules"]["broken"]["first_error"].startswith("task 'job': ValueError")
    _, of_hook = find_rule_shortfalls(make_counters(counters))
    assert of_hook.sentence == "rule broken raised in done(): ValueError: \\ud800 (broken.py:2)"


THREADS = """
import atexit, concurrent.futures, os, pathlib, sys, threading
log = pathlib.Path(__file__).with_suffix(".log").open("w")
forever = threading.Event().wait
def fail(): raise KeyError("lost")
def finish(thread):
    thread.start()
    thread.join()
def packet(view): pass
"""


def test_threads_of_a_rule_do_not_keep_the_monitor_and_its_open_files_are_complete(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(forking, "_main_by_program", {})  # as in a run, a rules file gets a new interpreter
    script = tmp_path / "busy.py"
    script.write_text(
        f"{THREADS}def started():\n"
        "    threading.Thread(target=forever).start()\n"
        "    threading.Timer(3600, print).start()\n"
        "    concurrent.futures.ThreadPoolExecutor().submit(forever)\n"
        "    finish(threading.Thread(target=sys.exit))\n"
        "    atexit.register(log.write, ' and at exit')\n"
        "    log.write('in the run')\n"
    )
    with Live(tmp_path, scripts=(str(script),)) as live:
        counters = live.finish()
    assert (counters["rules"]["busy"]["errors"], counters["hooks_failed"]) == (0, {})
    assert script.with_suffix(".log").read_text() == "in the run and at exit"


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("def started(): finish(threading.Thread(target=fail))", "KeyError: 'lost' (broken.py:5)"),
        ("def done(): finish(threading.Timer(0, fail))", "KeyError: 'lost' (broken.py:5)"),
        ("finish(threading.Thread(target=fail))", "KeyError: 'lost' (broken.py:5)"),
        ("def started(): finish(threading.Timer(0, int, ['x']))", "ValueError"),
    ],
)
def test_an_exception_in_a_thread_counts_for_its_rule(tmp_path: Path, code: str, error: str) -> None:
    script = tmp_path / "broken.py"
    script.write_text(THREADS + code)
    with Live(tmp_path, scripts=(str(script),)) as live:
        counters = live.finish()
    assert counters["rules"]["broken"]["first_error"].startswith(f"in a thread: {error}")
    assert any(error in shortfall.sentence for shortfall in find_rule_shortfalls(make_counters(counters)))
