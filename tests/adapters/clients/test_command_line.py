"""A system's own command line: what it prints is the result, and its last line says why it failed."""

import pytest

from raftmon.systems import CommandFailed, CommandLine


def test_json_is_an_object_and_anything_else_a_text():
    assert CommandLine(["echo"], 60.0)('{"members": [1]}') == {"members": [1]}
    assert CommandLine(["echo", "three"], 60.0)("words", 7) == "three words 7\n"


def test_a_failure_has_the_last_line():
    fails = CommandLine(["sh", "-c"], 60.0)
    with pytest.raises(CommandFailed, match=r"ended with status 3: Error: unhealthy cluster$"):
        fails("echo warning >&2; echo 'Error: unhealthy cluster' >&2; exit 3")
    with pytest.raises(CommandFailed, match=r"did not end within 0\.01 s"):
        CommandLine(["sleep"], 0.01)(600)


def test_a_command_reads_what_it_is_given_or_nothing():
    assert CommandLine(["cat"], 60.0)(input="del x\n") == "del x\n"
    assert CommandLine(["cat"], 60.0)() == ""
