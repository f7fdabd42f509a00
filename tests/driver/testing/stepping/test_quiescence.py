"""Everybody sleeps only when every thread of every process does."""

from __future__ import annotations

import contextlib
import itertools
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftmon.driver.testing.stepping.quiescence import QuiescenceWatcher, pin_to_one_cpu
from raftmon.testing import eventually

WORKS = """
import sys, threading
threading.Thread(target=sys.stdin.read, daemon=True).start()
print(flush=True)
while True: pass
"""
COMES_AND_GOES = """
import random, time
while True:
    until = time.perf_counter() + random.uniform(2e-5, 3e-4)
    while time.perf_counter() < until: pass
    time.sleep(random.uniform(2e-5, 3e-4))
"""


def seen_until_it_sleeps(*, on_disk: bool, times: int = 10) -> None:
    with (
        subprocess.Popen([sys.executable, "-c", WORKS], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as busy,
        subprocess.Popen(["sleep", "60"]) as asleep,
        contextlib.closing(QuiescenceWatcher(on_disk=on_disk)) as quiet,
    ):
        assert busy.stdout.readline() == b"\n"
        quiet.watch({busy.pid, asleep.pid})
        try:
            assert not any(quiet.reached(0.01) for _ in range(times))
        finally:
            busy.kill()
            asleep.kill()
        busy.wait()
        eventually(lambda: quiet.reached(1.0), "nobody working")


@pytest.mark.parametrize("on_disk", [True, False])
def test_who_works_is_seen_until_it_sleeps(on_disk):
    seen_until_it_sleeps(on_disk=on_disk)


@pytest.mark.parametrize("strangers", [0, 3])
def test_who_works_on_our_processor_is_seen_until_it_sleeps(strangers):
    """As a stranger leaves the processor, either we or the busy one may be next."""

    def work() -> None:
        pin_to_one_cpu(1)
        others = [subprocess.Popen([sys.executable, "-c", COMES_AND_GOES]) for _ in range(strangers)]
        try:
            seen_until_it_sleeps(on_disk=False, times=20)
        finally:
            for one in others:
                one.kill()
                one.wait()

    with ThreadPoolExecutor(1) as thread:  # which keeps its processor and its policy to itself
        thread.submit(work).result()


def test_a_process_that_waits_for_the_cpu_is_not_idle(monkeypatch):
    """The kernel gives these figures while a process of the policy SCHED_IDLE has the CPU during both naps."""
    turns = itertools.count()
    monkeypatch.setattr(QuiescenceWatcher, "_used_ns", lambda _: 0)
    monkeypatch.setattr(QuiescenceWatcher, "_read_schedstat", lambda _: (0, next(turns)))

    with ThreadPoolExecutor(1) as thread:
        thread.submit(pin_to_one_cpu, 1).result()
        thread.submit(seen_until_it_sleeps, on_disk=False).result()


def test_a_cluster_keeps_to_one_processor_and_its_neighbour_to_another():
    allowed = sorted(os.sched_getaffinity(0))
    used = []

    def look(spread):
        pin_to_one_cpu(spread)
        child = subprocess.run(
            [sys.executable, "-c", "import os; print(*os.sched_getaffinity(0))"], capture_output=True, check=True
        )
        used.append([int(word) for word in child.stdout.split()])

    for spread in range(len(allowed)):
        thread = threading.Thread(target=look, args=(spread,))
        thread.start()
        thread.join()
    assert used == [[one] for one in allowed]
