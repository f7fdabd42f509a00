"""The processes of applications, without a cluster."""

import os
import subprocess
import time

import psutil
import pytest

from raftmon.driver.analysis.applications.causes import explain_applications
from raftmon.driver.run.applications import journal
from raftmon.driver.run.applications.commands import parse_command
from raftmon.driver.run.applications.group import ApplicationGroup
from raftmon.driver.run.applications.instance import InstanceSpec
from raftmon.driver.run.applications.output import TimedLineReader
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import InputError
from raftmon.testing import eventually
from tests.support.recordings import check_applications


@pytest.fixture
def group(tmp_path):
    applications = ApplicationGroup(tmp_path)
    yield applications
    applications.stop()


def spawn(group, script, **options):
    return group.spawn(InstanceSpec("c1", ["sh", "-c", script], **options), subprocess.Popen)


@pytest.mark.parametrize(
    ("script", "check", "verdict", "text"),
    [
        ("true", True, "valid", "were not checked"),
        (
            "printf oops >&2; exit 3",
            True,
            "invalid",
            "c1 exited with status 3",
        ),
        ("kill -KILL $$", True, "invalid", "c1 died of signal 9"),
        ("exit 3", False, "valid", "1 instance"),
    ],
)
def test_the_exit_status_decides(group, tmp_path, script, check, verdict, text):
    spawn(group, script, check=check).wait()
    (result,) = check_applications(Recording.open(tmp_path))
    assert result.valid == verdict
    assert text in result.sentence


@pytest.mark.parametrize(("timed_out", "verdict"), [(False, "valid"), (True, "unknown")])
def test_signals_of_raftmon_are_not_failures(group, tmp_path, timed_out, verdict):
    application = spawn(group, "echo raftmon: holder x; exec sleep 600")
    eventually(group.find_holder, "a holder")
    application.kill()
    assert group.find_holder() is None

    application.start()
    application.pause()
    assert psutil.Process(application.pids[0]).status() == psutil.STATUS_STOPPED
    group.stop(timed_out=timed_out)
    assert check_applications(Recording.open(tmp_path))[0].valid == verdict


def test_too_many_reports_are_unknown(group, tmp_path, monkeypatch):
    monkeypatch.setattr(journal, "MAX_REPORTS", 3)
    application = spawn(group, "yes raftmon: holder x | head -9")
    application.wait()
    assert application.actions == 3
    assert check_applications(Recording.open(tmp_path))[1].valid == "unknown"


def test_the_interval_of_a_line_contains_its_first_byte():
    read_end, write_end = os.pipe()
    with open(read_end, "rb"), open(write_end, "wb", buffering=0) as pipe:
        reader = TimedLineReader(read_end, 0)
        assert reader.read() == []
        printed_ns = time.monotonic_ns()
        pipe.write(b"ab")
        assert reader.read() == reader.read() == []
        pipe.write(b"c\n")
        ((line, times),) = reader.read()
    assert line == b"abc"
    assert 0 < times.earliest_ns <= printed_ns <= times.read_ns


@pytest.mark.parametrize(
    ("command", "content", "mode", "message"),
    [
        ("./other", b"", 0o755, "there is no program ./other"),
        ("sh other.sh", b"", 0o755, "there is no file other.sh"),
        ("A=1 ./my-app", b"", 0o755, "begin the command with env"),
        ("my-app", b"#!/bin/sh\n", 0o755, "write ./my-app"),
        ("./my-app", b"#!/bin/sh\n", 0o644, "not executable"),
        ("./my-app", b"echo\n", 0o755, "does not begin with #!"),
        ("./my-app", b"#!/bin/sh\r\n", 0o755, "Windows line ends"),
        ("./my-app", b"#!/no/sh\n", 0o755, "the interpreter /no/sh"),
    ],
)
def test_a_command_that_cannot_run_is_refused(tmp_path, monkeypatch, command, content, mode, message):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "my-app").write_bytes(content)
    (tmp_path / "my-app").chmod(mode)
    with pytest.raises(InputError, match=message):
        parse_command(command, "--client")


def test_a_failure_at_the_stop_is_put_down_to_the_stop(group, tmp_path):
    application = spawn(group, "trap 'exit 1' TERM; echo ready; while :; do sleep 0.1; done")
    eventually(lambda: "ready" in application.output(), "the trap")
    application.stop()
    (explanation,) = explain_applications(Recording.open(tmp_path), check_applications(Recording.open(tmp_path)), 0)
    assert "when raftmon stopped it with SIGTERM" in explanation.blame
