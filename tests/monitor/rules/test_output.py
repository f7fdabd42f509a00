"""The output of rules is queued, saved whole, and shown at a limited rate."""

from __future__ import annotations

import io
import logging
import sys
import threading

import pytest

from raftmon.monitor.rules import output as output_module
from raftmon.monitor.rules.output import RuleOutput
from raftmon.setup.errors import InputError


class BlockedPipe(io.StringIO):
    def __init__(self):
        super().__init__()
        self.is_free = threading.Event()

    def write(self, text):
        self.is_free.wait(30)
        return super().write(text)


class BufferedPipe(io.StringIO):
    """Its reader gets only the text that was ``flushed``."""

    def __init__(self):
        super().__init__()
        self.flushed = ""
        self._changed = threading.Condition()

    def flush(self):
        with self._changed:
            self.flushed = self.getvalue()
            self._changed.notify()

    def wait_for(self, text):
        with self._changed:
            assert self._changed.wait_for(lambda: text in self.flushed, 20)


@pytest.fixture(autouse=True)
def short_pauses_and_patient_flushes(monkeypatch):
    monkeypatch.setattr(output_module, "_PAUSE_S", 0.001)
    monkeypatch.setattr(output_module, "_FLUSH_S", 20)


def test_a_flood_is_saved_whole_and_shown_in_part(capsys):
    shown, now_s = io.StringIO(), 0.0
    output = RuleOutput(shown, lambda: now_s)
    with output.writing():
        output.divert()
        for number in range(80):
            print("line", number)
        output.announce("mine.py: loaded again", lambda: None)
        output.flush()
        now_s = 6.0
        print("later", end="")

    assert capsys.readouterr().out.splitlines() == [*(f"line {number}" for number in range(80)), "later"]
    assert shown.getvalue().splitlines()[49:] == [
        "rules| line 49",
        "mine.py: loaded again",
        "rules| ... and 30 more, which are in monitor.log",
        "rules| later",
    ]


def test_a_rule_does_not_wait_for_a_blocked_reader_and_the_loss_is_told(capsys):
    shown = BlockedPipe()
    output = RuleOutput(shown)
    with output.writing():
        output.divert()
        for _ in range(100):
            print("x" * 100_000)
        assert shown.getvalue() == ""
        shown.is_free.set()
        output.flush()

    assert "writes are lost" in shown.getvalue()
    assert len(capsys.readouterr().out) < 5_000_000


def test_logging_is_shown_from_info_on_and_all_is_undone_afterwards(monkeypatch):
    monkeypatch.setattr(logging.root, "handlers", [])
    shown = io.StringIO()
    before = sys.stdout, sys.stderr, sys.breakpointhook, logging.root.level
    output = RuleOutput(shown)
    with output.writing():
        output.divert()
        logging.getLogger("mine").info("held %d", 3)
        logging.getLogger("mine").debug("details")
        with pytest.raises(InputError, match="raftmon messages --rules"):
            breakpoint()

    assert shown.getvalue() == "rules| held 3\n"
    assert (sys.stdout, sys.stderr, sys.breakpointhook, logging.root.level) == before


def test_notes_and_announcements_are_recorded_saved_and_shown(capsys):
    shown, events = BufferedPipe(), []
    output = RuleOutput(shown)
    with output.writing():
        output.note("held 3", lambda: events.append("note"))
        output.announce("loaded again", lambda: events.append("reload"))
        shown.wait_for("rules| held 3\nloaded again\n")

    assert events == ["note", "reload"]
    assert capsys.readouterr().err == "held 3\nraftmon monitor: loaded again\n"


def test_a_diverted_stream_works_like_a_file_and_flush_ends_its_line(capsys):
    shown, encoding = BufferedPipe(), sys.stdout.encoding
    output = RuleOutput(shown)
    with output.writing():
        output.divert()
        sys.stdout.writelines(["a\n", "b"])
        assert (sys.stdout.write("cd"), sys.stdout.encoding) == (2, encoding)
        with pytest.raises(TypeError, match="must be str, not bytes"):
            sys.stdout.write(b"e")

        output.flush()

        assert shown.flushed == "rules| a\nrules| bcd\n"


def test_raftmon_s_own_messages_are_written_at_once_and_not_shown(monkeypatch):
    log, shown = BufferedPipe(), io.StringIO()
    monkeypatch.setattr(sys, "stdout", log)
    output = RuleOutput(shown)
    with output.writing():
        output.divert()
        exec("print('ready', flush=True)", {"__name__": "raftmon.monitor"})
        assert log.flushed == "ready\n"

    assert shown.getvalue() == ""


@pytest.mark.parametrize(
    ("is_terminal", "lines", "remark"),
    [(True, 50, "... and 1 more; redirect the output to get all lines\n"), (False, 51, "")],
)
def test_only_a_terminal_gets_a_limited_number_of_lines(capsys, is_terminal, lines, remark):
    log = BufferedPipe()
    log.isatty = lambda: is_terminal
    output = RuleOutput(clock_s=lambda: 0.0)
    with output.writing():
        output.put(log, "x\n" * 51)

    assert (log.flushed, capsys.readouterr().err) == ("x\n" * lines, remark)


@pytest.mark.parametrize("lines", [51, 52], ids=["silence follows", "a line follows"])
def test_omitted_lines_are_reported_at_the_end_of_their_period(lines):
    shown, times_s = BufferedPipe(), iter([100.0] * 51)
    output = RuleOutput(shown, lambda: next(times_s, 105.0))
    with output.writing():
        output.put(io.StringIO(), "x\n" * lines)
        shown.wait_for("... and 1 more")

    assert shown.flushed.count("rules| x\n") == lines - 1


def test_an_endless_line_is_saved_and_after_a_loss_there_is_room_again(monkeypatch, capsys):
    monkeypatch.setattr(output_module, "_MAX_QUEUED_CHARS", 2000)
    log, shown = BufferedPipe(), io.StringIO()
    output = RuleOutput(shown)
    output.put(log, "x" * 2001)
    output.put(log, "lost")
    output.put(log, "\n")

    with output.writing():
        log.wait_for("x" * 2001 + "\n")
        output.put(log, "later\n")
        output.flush()

    assert shown.getvalue().splitlines() == [
        "rules wrote faster than the monitor could save it, so 2 writes are lost",
        "rules| " + "x" * 1000,
        "rules| later",
    ]


def test_a_closed_stream_does_not_stop_the_others_and_no_thread_stays():
    closed, log = io.StringIO(), io.StringIO()
    closed.close()
    threads = set(threading.enumerate())
    output = RuleOutput()
    with output.writing():
        output.put(closed, "a\n")
        output.put(log, "b\n")

    assert log.getvalue() == "b\n"
    assert set(threading.enumerate()) <= threads
