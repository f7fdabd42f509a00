"""``check``, ``explain``, ``runs``, ``serve`` and the report agree with each outcome of ``raftmon test``."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftmon.adapters.registry import with_server
from tests.support.command_line import raftmon
from tests.support.verdicts import VERDICT_BY_STATUS, assert_verdict_everywhere

pytestmark = [pytest.mark.servers, pytest.mark.extended]

MY_RAFT = Path(__file__).parents[3] / "examples" / "my-raft" / "my-raft.toml"
ADAPTER = """
from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.setup.errors import InputError
from raftmon.testing import Indefinite, NotSetUp, not_applicable

def throw(error):
    raise error

class Odd(EtcdAdapter):
    name = "odd"

    def connect(self, *arguments, **options):
        client = super().connect(*arguments, **options)
        client.cas = lambda *_: {cas}
        return client
"""
REFUSES_TO_START = """
    def command(self, *arguments):
        raise InputError("give it a licence")
"""
ONE_NODE = ("sanity", "-k", "cas-of", "--nodes", "1")


def run_test(folder, *arguments):
    done = raftmon("test", *arguments, "--attempts", "1", cwd=folder)
    assert "Traceback" not in done.stderr, done.stderr
    (run,) = (folder / "store").glob("sanity-*/*")
    return done, run


def test_a_broken_rule_is_stored_with_its_messages(tmp_path):
    done = raftmon("test", "raft", "--system", MY_RAFT, "-k", "longer_older", cwd=tmp_path)
    assert done.returncode == 1, done.stdout + done.stderr
    (run,) = re.findall(r"next: raftmon explain (.*)", done.stdout)
    (finding,) = re.findall(r" broken   (.*)", done.stdout)
    messages = re.findall(r"^ +(#\d+ n\d->n\d Msg\w+)", done.stdout, re.MULTILINE)
    assert messages

    answers = assert_verdict_everywhere(tmp_path / run, "invalid", "no_vote_for_longer_older_log is broken", finding)
    # The recording proves the wrong vote too if the voter's own candidacy happens to cross the request.
    assert re.search("no other violation in|Raft property vote_log", answers["check"].text), answers["check"].text
    for asked in ("check", "explain", "report"):
        assert all(message in answers[asked].text for message in messages), answers[asked].text


@pytest.mark.parametrize(
    ("cas", "outcome", "status", "reason"),
    [
        (None, "ok", 0, "the assertions of"),
        ("not_applicable('it has no cas')", "not applicable", 0, "does not apply: it has no cas"),
        ("None", "failed", 1, "failed: a "),
        ("throw(NotSetUp('bad luck'))", "not set up", 2, "was not set up: bad luck"),
        ("throw(Indefinite('timed out'))", "unknown", 2, "timed out"),
        ("1 / 0", "error", 70, "division by zero"),
    ],
)
def test_each_outcome(tmp_path, cas, outcome, status, reason):
    (tmp_path / "odd.py").write_text(ADAPTER.format(cas=cas))
    system = ("--system", "./odd.py", "--server", with_server("etcd", None, {})["server"]) if cas else ()
    done, run = run_test(tmp_path, *ONE_NODE, *system)

    # A session in which no test applied has tested nothing, although its run has no anomaly.
    assert done.returncode == (2 if outcome == "not applicable" else status), done.stdout + done.stderr
    assert f"   {outcome}   " in done.stdout
    verdict = VERDICT_BY_STATUS.get(status, "unknown")
    answers = assert_verdict_everywhere(run, verdict, *([reason] if status else []))
    assert reason in answers["check"].text


@pytest.mark.parametrize(("option", "status"), [("--server-flag=--no-such-flag", 70), ("--system=./odd.py", 64)])
def test_a_cluster_that_does_not_start(tmp_path, option, status):
    (tmp_path / "odd.py").write_text(ADAPTER.format(cas=None) + REFUSES_TO_START)
    done, run = run_test(tmp_path, *ONE_NODE, option)
    assert done.returncode == status, done.stdout
    assert_verdict_everywhere(run, "unknown", "ended with an error")
