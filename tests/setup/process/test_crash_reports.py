"""The error of a program that has ended is found in the formats of the usual runtimes."""

import pytest

from raftmon.setup.process.crash_reports import find_error, has_crashed

NODE = "\n    at main.js:5\n\nNode.js v20.20.2"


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
    ],
)
def test_a_crash_is_a_panic_a_traceback_or_a_fatal_signal(exit_code, output, is_crash):
    assert has_crashed(exit_code, output.splitlines()) == is_crash
