"""The error of a program that has ended is found in the formats of the usual runtimes."""

import pytest

from raftmon.setup.process.crash_reports import find_error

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
        ("", "raft.rb:5:in `load': no entry (RuntimeError)", "\n\tfrom raft.rb:9:in `<main>'"),
        ('Traceback (most recent call last):\n  File "kv.py", line 5\n', "KeyError: 7", ""),
        ("", '{"level":"fatal","msg":"failed to read WAL"}', '\n{"level":"info","msg":"peer became active"}'),
        ("SyntaxError: in a request\n", "cannot read the journal", ""),
    ],
)
def test_the_error_is_found(before, error, after):
    assert find_error(f"{before}{error}{after}".splitlines()) == error.replace("\n", " ")
