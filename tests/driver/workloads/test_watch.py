"""The workload watch on clients of users' own."""

import pytest

from raftmon.adapters.base import Definite
from raftmon.checkers import History, Operation, Outcome, Valid, checkers_for
from raftmon.driver.workloads.deliveries import run_watch_session, watch_call

RESPONSE = {"revision": 2, "events": [{"type": "put", "key": "k1", "value": 1, "revision": 2}]}


class Client:
    revision = 2

    def watch_responses(self, prefix, from_revision, duration_s, *, pause_s=0.0):
        assert (prefix, from_revision, duration_s) == ("k", 1, 0.5)
        yield {**RESPONSE, "pause_s": pause_s}


def test_watches_whose_events_have_no_type_are_judged():
    event = {"key": "k1", "value": 1, "revision": 2}
    write = Operation(0, "write", "k1", 1, 1, 2, Outcome.OK)
    write.extra = {"revision": 2}
    watch = Operation(1, "watch", None, [{"revision": 2, "events": [event]}], 3, 4, Outcome.OK)
    watch.extra = {"start_revision": 1, "prev_kv": False}
    (result,) = [
        one.check(History([write, watch]))
        for one in checkers_for("watch", History([write, watch]))
        if one.name == "watch"
    ]
    assert result.valid is Valid.YES, result.sentence


def test_a_slow_watch_gives_the_client_its_pause():
    assert run_watch_session(Client(), watch_call(1, 0.02), 0.5).value == [{**RESPONSE, "pause_s": 0.02}]


class Refusing:
    def __init__(self, refusal):
        self.refusal = refusal

    def watch_responses(self, prefix, from_revision, duration_s, *, pause_s=0.0):
        if from_revision <= 20:
            raise self.refusal
        yield RESPONSE


def test_a_watch_of_compacted_revisions_starts_after_the_compaction():
    result = run_watch_session(Refusing(Definite("compacted", seen=20, has_seen=True)), watch_call(1), 0.5)
    assert (result.value, result.extra["start_revision"]) == ([RESPONSE], 21)


def test_a_watch_that_is_refused_for_another_reason_fails():
    with pytest.raises(Definite, match="no leader"):
        run_watch_session(Refusing(Definite("no leader")), watch_call(1), 0.5)
