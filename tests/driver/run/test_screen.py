from __future__ import annotations

import io
import threading
import time
from typing import Any

from rich.console import Console

from raftmon.driver.analysis.results.summary import box
from raftmon.driver.run import screen as screen_module
from raftmon.driver.run.progress import PHASES
from raftmon.driver.run.screen import RunScreen
from raftmon.driver.storage.client_counts import FleetStats
from tests.support.results import make_results

MONITOR = {"packets": 1200, "truncated": 3, "dropped": 5, "queue_kernel_dropped": 2, "queue_user_dropped": 1}
RESULTS = {"valid": "valid", "sentences": [], "monitor": {**MONITOR, "own_time_us": {"p50": 5.2, "p99": 90.0}}}


def shown(results: dict[str, Any] = RESULTS, **monitor: Any) -> str:
    """A run's summary on a wide screen; ``monitor`` are further counters."""
    if monitor:
        results = {**results, "monitor": {**results["monitor"], **monitor}}
    console = Console(width=300)
    with console.capture() as captured:
        console.print(box(make_results(results), "store/run", verbose=True))
    return captured.get()


def test_the_monitors_line_uses_the_words_of_the_field():
    text = shown()
    assert "queued, 5 dropped" in text
    assert "3 dropped by the kernel queue, 3 truncated" in text
    assert "processing time per packet 5 µs (p50), 90 µs (p99)" in text


def test_the_longest_standstill_of_each_process_is_named():
    text = shown(own_time_us={"p50": 5, "p99": 9, "max": 2100.0}, stalls_ms={"monitor": 3.2, "driver": 4100.0})
    assert "9 µs (p99), 2,100 µs (max)" in text
    assert "longest standstill: monitor 3.2 ms, driver 4.1 s" in text


def test_a_monitor_without_counters_is_not_said_to_have_been_absent():
    # after an hour's run the monitor was killed before its record was complete
    for monitored, words in ((True, "its counters are unknown"), (False, "the run had no monitor")):
        assert words in shown({"valid": "unknown", "config": {"monitored": monitored}})


def test_removed_rules_keep_their_line_and_rules_of_faults_have_none():
    counts = {"packets": 9, "hits": 4, "bytes": 300, "errors": 0}
    rules = {
        "swap": counts,
        "cut": {**counts, "removed": True},
        "fault-ring-12345678": {**counts, "removed": True},
        "dead-n1": {**counts, "removed": True},
        **{f"r{number}": {**counts, "removed": True} for number in range(1, 9)},
    }
    text = shown(rules=rules)
    assert "swap: matched 9, acted on 4" in text
    assert "cut (removed): matched 9, acted on 4" in text
    assert "fault-" not in text
    assert "dead-" not in text
    assert "r3 (removed)" in text
    assert "r4 (removed)" not in text
    assert "and 5 more, in monitor.json" in text
    rules["r8"] = {**counts, "removed": True, "errors": 2}
    assert "r8: your code raised 2 times" in shown(rules=rules)


def test_the_counts_of_a_rule_have_its_unit():
    counts = {"packets": 1200, "hits": 4, "bytes": 0, "errors": 0}
    text = shown(rules={"slow": counts, "votes": counts}, message_rules=["votes"])
    assert "slow: matched 1,200 packets, acted on 4 of them" in text
    assert "votes: matched 1,200 messages, acted on 4 of them" in text


def test_progress_names_outcomes_as_the_summary_does():
    console = Console(width=100, file=io.StringIO(), force_terminal=False)
    RunScreen(console).work(5.0, 10.0, FleetStats(ok=1200, fail=12, info=3, conflicts=10))
    assert "1,210 answered, 2 failed, 3 unknown" in console.file.getvalue()


def test_a_phase_that_lasts_says_for_how_long_it_has_and_may(monkeypatch):
    monkeypatch.setattr(screen_module, "FIRST_S", 0.01)
    monkeypatch.setattr(screen_module, "EVERY_S", 0.01)
    said = threading.Semaphore(0)
    console = Console(width=250, file=io.StringIO())
    screen = RunScreen(console)
    line = screen._print_line
    monkeypatch.setattr(screen, "_print_line", lambda *words: (line(*words), said.release()))
    for phase in PHASES:
        screen.phase(phase)
        for _ in range(3):  # the phase's own line, and two of its lasting
            assert said.acquire(timeout=30)
    screen.close()
    text = console.file.getvalue()
    assert "final reads: 0 s (at most 60 s, plus --start-timeout for late nodes)" in text
    assert all(f"{phase}: 0 s ({limits})" in text for phase, limits in PHASES.items())


def test_lines_count_from_the_clients_first_operation():
    console = Console(width=100)
    screen = RunScreen(console)
    with console.capture() as captured:
        screen.phase("starting the cluster")
        screen.began(time.monotonic_ns() + 3600 * 10**9)
        screen.phase("working")
        screen.began(time.monotonic_ns() - 3600 * 10**9)
        screen.event("cut n1<->n2")
    before, early, late = captured.get().splitlines()
    assert before == " " * 10 + "starting the cluster"
    assert early.split()[0] == "0.0s"
    assert late.split()[0] in ("3600.0s", "3600.1s")


def test_what_a_rule_did_to_a_node_has_its_line():
    acts = [
        {"node": "n2", "what": "killed", "rule": "r1", "packet_ns": 3_000_000_000, "done_ns": 3_000_400_000},
        {"node": "n1", "what": "resumed", "rule": "r2", "packet_ns": 5_000_000_000, "done_ns": 5_000_000_000},
    ]
    text = shown({**RESULTS, "began_ns": 1_000_000_000}, node_acts=acts)
    assert "2.0s  rule r1 killed n2, 0.4 ms after its packet came" in text
    assert "4.0s  rule r2 resumed n1\n" in "".join(line.rstrip(" │") + "\n" for line in text.splitlines())


def test_repeated_signals_share_a_line_and_leave_room_for_a_later_kill():
    def act(what, second):
        return {"node": "n3", "what": what, "rule": "r1", "packet_ns": second * 10**9, "done_ns": second * 10**9}

    acts = [*(act("paused", second) for second in range(2, 30)), act("killed", 31)]
    text = shown({**RESULTS, "began_ns": 1_000_000_000}, node_acts=acts)
    assert "1.0s  rule r1 paused n3 repeatedly, until 28.0s" in text
    assert "30.0s  rule r1 killed n3" in text


def test_a_rule_that_was_in_force_for_a_time_stands_among_the_faults_with_its_terms():
    window = {"name": "r1", "rule": "n1->n2 drop", "start_ns": 3 * 10**9, "stop_ns": 5 * 10**9, "hits": 9, "links": []}
    rows = [{"name": "rule r1", "start_ns": window["start_ns"], "leader_terms": [2, 7]}]
    text = shown({**RESULTS, "began_ns": 10**9, "rule_windows": rows}, rule_windows=[window])
    assert "2.0s  rule r1: n1->n2 drop (acted on 9) for 2.0 s; term 2 → 7" in text


def test_what_rules_on_messages_could_not_read_is_told():
    links = {"n1->n2": {"read": 332, "unread": 250, "unread_bytes": 31_000, "foreign_bytes": 0}}
    said = "message rules missed some traffic: 250 packets (31 kB) passed unread, and 332 messages were read"
    assert said in shown(messages={"links": links})
