"""A call that does not return is interrupted, and nothing else is."""

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftmon.monitor.rules import watchdog as watchdog_module
from raftmon.monitor.rules.watchdog import UserCodeHung, Watchdog, call_with_limit


def loop_forever():
    while True:
        with contextlib.suppress(Exception):
            time.sleep(0.001)


def test_a_loop_that_catches_exceptions_is_interrupted():
    with pytest.raises(UserCodeHung):
        call_with_limit(loop_forever, 0.01)


def test_another_thread_than_the_main_one_abandons_a_call_that_waits():
    event = threading.Event()
    with ThreadPoolExecutor(1) as pool, pytest.raises(UserCodeHung):
        pool.submit(call_with_limit, event.wait, 0.01).result()
    event.set()


def test_a_call_that_returns_at_its_limit_leaves_no_exception_for_its_caller(monkeypatch):
    monkeypatch.setattr(watchdog_module, "_CHECK_S", 0.0001)
    watchdog = Watchdog(limit_s=0)
    watchdog.start()
    interrupted = 0
    try:
        while interrupted < 50:
            try:
                watchdog.call(time.sleep, 0.0001)
            except UserCodeHung:
                interrupted += 1
            time.sleep(0.0001)  # a late exception would be raised here
    finally:
        watchdog.stop()


def test_a_wait_of_the_main_thread_is_interrupted_under_a_tracer():
    """Debuggers and coverage.py trace each new thread."""
    lock = threading.Lock()
    lock.acquire()
    rescue = threading.Timer(10, lock.release)
    rescue.start()
    previous_tracer = threading.gettrace()
    threading.settrace(lambda *_event: None)

    try:
        with pytest.raises(UserCodeHung):
            call_with_limit(lock.acquire, 0.01)
        assert not rescue.finished.is_set()
    finally:
        rescue.cancel()
        threading.settrace(previous_tracer)


def test_a_call_that_returns_in_time_leaves_no_thread():
    before = set(threading.enumerate())
    started = set()

    call_with_limit(lambda: started.update(set(threading.enumerate()) - before), 60)

    (watcher,) = started
    watcher.join(10)
    assert not watcher.is_alive()
