"""The error of a program that has ended is found in the formats of the usual runtimes."""

import pytest

from raftmon.setup.process.crash_reports import find_error, has_crashed

NODE = "\n    at main.js:5\n\nNode.js v20.20.2"
TRACEBACK = 'Traceback (most recent call last):\n  File "kv.py", line 5\nKeyError: 7'
GO_PANIC = "panic: no log\n\ngoroutine 1 [running]:\nmain.(*Log).Close(0xc0, {0x1})\n\tlog.go:5 +0x1d\nexit status 2"
SANITIZER = (
    "==7==ERROR: AddressSanitizer: heap-use-after-free\n    #0 0x55 in close_log log.c:41\n"
    "SUMMARY: AddressSanitizer: heap-use-after-free log.c:41\nShadow bytes around the buggy address:\n==7==ABORTING"
)
GROUP = (
    '  + Exception Group Traceback (most recent call last):\n  |   File "kv.py", line 5\n'
    "  | ExceptionGroup: errors\n  +-+------- 1 -------\n    | RuntimeError: closed twice\n    +----------------"
)


@pytest.mark.parametrize(
    ("before", "error", "after"),
    [
        ("<anonymous_script>:1\n\n\n\n", "SyntaxError: Unexpected end of JSON input", NODE),
        ("Error: connect ECONNREFUSED\n    at net.js:1\n{x\n ^\n\n", "SyntaxError: Expected property name", NODE),
        ("  throw err;\n  ^\n\n", "Error [ERR_STREAM_DESTROYED]: Cannot call write", NODE),
        ("throw new Corrupt('log')\n^\n\n", "Corrupt: log", NODE),
        ("", "thread 'main' panicked at src/log.rs:5:9:\nno entry", "\nnote: run with `RUST_BACKTRACE=1`"),
        ("started\n", 'Exception in thread "main" java.io.EOFException', "\n\tat Log.read(Log.java:5)\n\t... 2 more"),
        ("RuntimeException: no\n", "Caused by: IOException: no snapshot", "\n\t... 4 more\nERROR Exiting JVM"),
        ("", "raft.rb:5:in `load': no entry (RuntimeError)", "\n\tfrom raft.rb:9:in `<main>'"),
        ('Traceback (most recent call last):\n  File "kv.py", line 5\n', "KeyError: 7", ""),
        ("", '{"level":"fatal","msg":"failed to read WAL"}', '\n{"level":"info","msg":"peer became active"}'),
        ("==7==ERROR: AddressSanitizer: SEGV\n", "SUMMARY: AddressSanitizer: SEGV log.c:41", "\n==7==ABORTING"),
        ("  +-+---- 1 ----\n    | ", "RuntimeError: closed twice", "\n    +--------"),
        ("SyntaxError: in a request\n", "cannot read the journal", ""),
    ],
)
def test_the_error_is_found(before, error, after):
    assert find_error(f"{before}{error}{after}".splitlines()) == error.replace("\n", " ")


@pytest.mark.parametrize(
    ("exit_code", "output", "is_crash"),
    [
        (2, "panic: close of closed channel\n\ngoroutine 7 [running]:", True),
        (1, 'Traceback (most recent call last):\n  File "server.py", line 9\nKeyError: 3', True),
        (101, "thread 'main' panicked at src/main.rs:4:5:\nno log", True),
        (1, "java.io.IOException: closed\n\tat Log.flush(Log.java:7)", True),
        (-11, "", True),
        (134, "Aborted", True),
        (1, "[INFO] agent: Exit code: code=1", False),
        (1, "SIGTERM received", False),
        (2, "", False),
        (143, "java.lang.InterruptedException\n\tat Queue.take(Queue.java:7)", False),
        (0, "Traceback (most recent call last):\nBrokenPipeError", False),
        (1, "Traceback (most recent call last):\nKeyboardInterrupt", False),
        (-15, "", False),
        (1, SANITIZER, True),
        (0, SANITIZER, True),
        (23, "==7==ERROR: LeakSanitizer: detected memory leaks\nDirect leak of 7 byte(s)", True),
        (0, "SUMMARY: UndefinedBehaviorSanitizer: undefined-behavior log.c:4", False),
        (1, GROUP, True),
        (0, GROUP, False),
        (143, GO_PANIC, True),
        (2, f"{GO_PANIC}\nthe server has ended", True),
        (0, f"{GO_PANIC}\nrecovered, and shut down cleanly", False),
        (1, f"{TRACEBACK}\nshut down cleanly", False),
        (0, "thread 'worker' panicked at src/net.rs:4:5:\nchannel closed", False),
        (101, "thread 'worker' panicked at src/net.rs:4:5:\nchannel closed\nnote: run with", True),
        (1, "SIGTERM: shutting down", False),
        (-9, TRACEBACK, False),
        (-13, "", False),
    ],
)
def test_a_crash_is_a_panic_a_traceback_or_a_fatal_signal(exit_code, output, is_crash):
    assert has_crashed(exit_code, output.splitlines()) == is_crash


@pytest.mark.parametrize(
    ("output", "is_crash"),
    [
        (TRACEBACK, True),
        (f"{GO_PANIC}\nthe script has ended", True),
        (f"{TRACEBACK}\nshut down cleanly", False),
        ("Segmentation fault (core dumped)\nthe script has ended", True),
        ("./start.sh: line 4:    71 Aborted                 ./server", True),
        ("Aborted 3 pending requests", False),
        ("java.lang.InterruptedException\n\tat Queue.take(Queue.java:7)", False),
    ],
)
def test_the_output_decides_if_a_start_script_may_hide_the_exit_code(output, is_crash):
    assert has_crashed(0, output.splitlines(), may_be_wrappers=True) == is_crash
