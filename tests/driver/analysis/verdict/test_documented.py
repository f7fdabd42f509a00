"""Only what a system's documentation allows is called documented behaviour."""

import pytest

from raftmon.driver.analysis.verdict.documented import is_due_to_local_reads, note_documented, note_known_crashes
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import LAST_READS, Operation, Outcome
from raftmon.driver.storage.config import Config, StoredSettings
from raftmon.driver.storage.results import Explanation, KnownBugRow


def make_operation(at_ns, f, value, process=0, outcome=Outcome.OK, **more):
    return Operation(
        process=process, f=f, key="k", value=value, call_ns=at_ns, return_ns=at_ns + 1, outcome=outcome, **more
    )


@pytest.mark.parametrize(
    ("system", "last", "is_documented"),
    [
        ("nats", make_operation(30, "read", 1), True),
        ("nats", make_operation(30, "cas", [2, 3], outcome=Outcome.FAIL, seen=1, has_seen=True), True),
        ("nats", make_operation(30, "cas", [1, 3]), False),
        ("nats", make_operation(30, "read", 9), False),
        ("nats", make_operation(30, "read", 1, process=LAST_READS[0]), False),
        ("zookeeper", make_operation(30, "cas", [2, 3], outcome=Outcome.FAIL, seen=1, has_seen=True), True),
        ("etcd", make_operation(30, "read", 1), False),
        ("mine.toml", make_operation(30, "read", 1), False),
    ],
)
def test_stale_reads_are_documented_but_wrong_or_lost_writes_are_not(system, last, is_documented):
    history = History([make_operation(10, "write", 1), make_operation(20, "write", 2), last])
    assert bool(list(note_documented(system, history, [Explanation("register")]))) == is_documented


@pytest.mark.parametrize(("bug", "is_documented"), [("redis-lost-writes", True), ("redis-12898", False)])
def test_a_known_bug_is_documented_if_the_promise_names_it(bug, is_documented):
    explanation = Explanation("register", known_bugs=(KnownBugRow(bug, "writes are lost", "", []),))
    assert bool(list(note_documented("redis", History([]), [explanation]))) == is_documented


@pytest.mark.parametrize(
    ("version", "message", "is_known"),
    [("1.3.1", "BUG: revision 4 not locked", True), ("1.3.1", "out of memory", False), ("1.0", "4 not locked", False)],
)
def test_a_crash_is_named_by_its_message_and_version(version, message, is_known):
    settings = StoredSettings(system="antietcd", server=f"antietcd@{version}")
    assert any("antietcd-locks" in note.text for note in note_known_crashes(settings, [message])) == is_known


@pytest.mark.parametrize(
    ("reads", "last", "is_exempt"),
    [
        ("local", make_operation(30, "read", 1), True),
        ("linearizable", make_operation(30, "read", 1), False),
        ("local", make_operation(30, "read", 9), False),
        ("local", make_operation(30, "cas", [1, 3]), False),
        ("local", make_operation(30, "read", 1, process=LAST_READS[0]), True),
        ("local", make_operation(30, "read", 9, process=LAST_READS[0]), False),
    ],
)
def test_options_for_local_reads_excuse_only_stale_reads(reads, last, is_exempt):
    history = History([make_operation(10, "write", 1), make_operation(20, "write", 2), last])
    config = Config(reads=reads, settings=StoredSettings(system="etcd"))
    assert is_due_to_local_reads(Result(Valid.NO, "register", ""), history, config) == is_exempt


@pytest.mark.parametrize(
    ("checker", "anomalies", "is_exempt"),
    [
        ("wire", ["stale-read"], True),
        ("wire", ["stale-read", "acked-not-committed"], False),
        ("set-full", ["stale"], True),
        ("set-full", ["stale", "lost"], False),
        ("revision-reads", ["stale"], False),
    ],
)
def test_local_reads_excuse_no_lost_write(checker, anomalies, is_exempt):
    config = Config(reads="local", settings=StoredSettings(system="etcd"))
    result = Result(Valid.NO, checker, "", {"anomalies": dict.fromkeys(anomalies, 1)})
    assert is_due_to_local_reads(result, History([]), config) == is_exempt
