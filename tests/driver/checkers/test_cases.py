"""Public inputs that went wrong once, each with its right answer (tests/data/cases/formats)."""

import json

import pytest

from raftmon.driver.checkers.base import combine
from raftmon.driver.checkers.selection import checkers_for, chosen_checkers
from raftmon.driver.histories.readers.formats import read_history
from tests.support import shared

CASES = shared.CASES / "formats"

SHARED_VERDICTS = {
    "json-array/bank-negative.json": "invalid",
    "json-array/bank.json": "valid",
}
VERDICTS = {
    "elle-without-f/no-f.edn": "invalid",
    "edn/broken-over-lines.edn": "valid",
    "independent/set-good.edn": "valid",
    "independent/set-lost.edn": "invalid",
    "independent/counter-good.edn": "valid",
    "independent/lock-good.edn": "valid",
    "unknown-functions/broadcast-good.edn": "valid",
    "unknown-functions/kafka-lost.edn": "invalid",
    "unknown-functions/unique-ids-twice.edn": "invalid",
    "queue/drain-good.edn": "valid",
    "queue/unordered-good.edn": "invalid",
    "initial/register-from-zero.edn": "unknown",
    "levels/serializable-not-strict.edn": "invalid",
    "long-fork/good.edn": "valid",
    "text-log/keywords.txt": "valid",
    "text-log/free-text-errors.txt": "valid",
    "encodings/bom.edn": "valid",
    "encodings/bom.txt": "valid",
    "etcd-robustness": "invalid",
}


def _judged(history, level=None):
    return [one.check(history) for one in checkers_for("", history, level=level)]


def test_every_case_of_a_history_is_tried_here():
    names = {name for name in json.loads((CASES / "expected.json").read_text()) if not name.startswith("captures/")}
    assert names == VERDICTS.keys() | SHARED_VERDICTS.keys()


@pytest.mark.parametrize(
    ("path", "verdict"),
    [
        *(pytest.param(CASES / name, verdict, id=name) for name, verdict in VERDICTS.items()),
        *(
            pytest.param(shared.SHARED / "cases" / name, verdict, id=name, marks=shared.needs_shared)
            for name, verdict in SHARED_VERDICTS.items()
        ),
    ],
)
def test_the_verdict_is_right(path, verdict):
    history = read_history(path)
    assert history.problems == []
    assert combine(_judged(history)).value == verdict


def test_the_order_of_a_queue_is_an_option_and_the_sentence_names_it():
    history = read_history(CASES / "queue" / "unordered-good.edn")
    fifo = [result for result in _judged(history) if result.checker == "fifo-queue"]
    assert "FIFO" in fifo[0].sentence
    assert [one.check(history).valid.value for one in chosen_checkers(["queue:order=any"], history)] == ["valid"]


def test_an_initial_value_that_is_given_explains_what_nobody_wrote_and_the_sentence_asks_for_it():
    history = read_history(CASES / "initial" / "register-from-zero.edn")
    assert any("--initial 0" in result.sentence for result in _judged(history))
    history.meta.initial = 0
    assert combine(_judged(history)).value == "valid"


def test_a_level_that_is_asked_for_is_the_one_that_is_judged():
    history = read_history(CASES / "levels" / "serializable-not-strict.edn")
    assert combine(_judged(history, level="serializable")).value == "valid"


def test_both_anomalies_of_the_robustness_report_are_told():
    sentences = [result.sentence for result in _judged(read_history(CASES / "etcd-robustness"))]
    assert any("stale" in sentence for sentence in sentences)
    assert any("received twice the put of kx at revision 2" in sentence for sentence in sentences)
