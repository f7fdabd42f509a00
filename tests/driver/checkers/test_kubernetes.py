"""The guarantees of watches and lists: a history that keeps them, and each of them broken once."""

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.watch import Kubernetes
from raftmon.driver.histories.history import History
from tests.driver.checkers.judging import assert_found
from tests.driver.checkers.making import FAIL, INFO, op
from tests.driver.checkers.planting import having, lacking, saying


def operation(index, f, key, value, **extra):
    return op(index, f, value, index * 10, index * 10 + 5, key=key, index=index, **extra)


def item(key, value, mod, create, version):
    return {"key": key, "value": value, "mod": mod, "create": create, "version": version}


def told(key, value, mod, create, version, previous=None):
    return {"type": "put", **item(key, value, mod, create, version), "previous": previous}


def gone(key, mod, previous):
    return {"type": "delete", **item(key, None, mod, 0, 0), "previous": previous}


def good():
    """a: created at 2, updated at 4, deleted at 5, created again at 6; b: created at 3."""
    a2, a4, b3 = item("a", 1, 2, 2, 1), item("a", 3, 4, 2, 2), item("b", 2, 3, 3, 1)
    responses = [
        {"revision": 2, "events": [told("a", 1, 2, 2, 1)]},
        {"revision": 4, "events": [told("b", 2, 3, 3, 1), told("a", 3, 4, 2, 2, a2)]},
        {"revision": 4, "events": []},
        {"revision": 6, "events": [gone("a", 5, a4), told("a", 4, 6, 6, 1)]},
    ]
    return [
        operation(0, "create", "a", 1, revision=2, previous=None, expected=0),
        operation(1, "create", "b", 2, revision=3, previous=None, expected=0),
        operation(2, "update", "a", 3, revision=4, previous=a2, expected=2),
        operation(3, "list", None, [a4, b3], revision=4, pages=[4, 4]),
        operation(4, "delete", "a", None, revision=5, previous=a4, expected=4),
        operation(5, "create", "a", 4, revision=6, previous=None, expected=0),
        operation(6, "observe", None, responses, start_revision=2, without=""),
        operation(7, "list", None, [item("a", 4, 6, 6, 1), b3], revision=6, pages=[6]),
    ]


def judged(rows):
    return Kubernetes().check(History(rows))


def test_a_history_that_keeps_all_guarantees_is_valid():
    result = judged(good())
    assert result.valid is Valid.YES, result.sentence
    assert (result.details["events"], result.details["bookmarks"], result.details["lists"]) == (5, 1, 2)


def _swap(rows):
    rows[6].value[1]["events"].reverse()


def _twice(rows):
    rows[6].value[1]["events"].insert(0, rows[6].value[0]["events"][0])


def _split(rows):
    rows.append(operation(8, "create", "c", 9, revision=4, expected=0))
    rows[6].value.insert(2, {"revision": 4, "events": [told("c", 9, 4, 4, 1)]})


def _bookmark_without_events(rows):
    del rows[6].value[3]
    rows[6].value[2]["revision"] = 6


def _nobody_wrote(rows):
    rows[7].value[1] = item("b", 77, 7, 3, 2)
    rows[7].extra = {"revision": 7, "pages": [7]}


LACKS_ONE = lacking(7, 1)
MISTAKES = [
    ("ordered", "two events swapped", _swap),
    ("unique", "an event twice", _twice),
    ("atomic", "a revision in two responses", _split),
    ("reliable", "an event between is missing", lacking(6, 1, "events", 0)),
    ("resumable", "the first events are missing", lacking(6, 0)),
    ("resumable", "an event before the start", having(6, start_revision=3)),
    ("bookmarkable", "a bookmark too far", saying(6, 2, "revision", 5)),
    ("bookmarkable", "a bookmark without its events", _bookmark_without_events),
    ("previous-value", "another previous value", saying(6, 1, "events", 1, "previous", "value", 7)),
    (
        "is-create",
        "created what was there",
        lambda rows: rows[6].value[1]["events"][1].update(create=4, version=1, previous=None),
    ),
    ("filter", "deletes were not wanted", having(6, without="nodelete")),
    ("header", "an event newer than its response", saying(6, 3, "revision", 5)),
    ("phantom", "nobody wrote it", _nobody_wrote),
    ("failed-took-effect", "refused and there", having(5, outcome=FAIL)),
    ("list", "an old list", saying(7, 0, item("a", 3, 4, 2, 2))),
    ("list", "a list lacks one", LACKS_ONE),
    ("revision-back", "an older revision", having(7, revision=4, pages=[4])),
    (
        "revision-twice",
        "two of one revision",
        lambda rows: rows.append(operation(8, "create", "d", 12, revision=6, expected=0)),
    ),
    ("precondition", "expected another revision", having(2, expected=1)),
    ("disagree", "another value than the writer's", saying(6, 0, "events", 0, "value", 4)),
]


@pytest.mark.parametrize(("name", "_what", "mistake"), MISTAKES)
def test_a_planted_mistake_is_found_by_its_name(name, _what, mistake):
    assert_found(Kubernetes(), good(), name, mistake)


def test_a_previous_value_may_be_missing_after_a_compaction_that_is_not_in_the_history():
    rows = good()
    saying(6, 3, "events", 0, "previous", None)(rows)
    assert judged(rows).valid is Valid.YES


def test_a_leased_object_and_one_whose_delete_is_in_doubt_may_be_gone():
    rows = good()
    LACKS_ONE(rows)
    rows[1].extra = {**(rows[1].extra or {}), "leased": True}
    assert judged(rows).valid is Valid.YES
    rows[1].extra["leased"] = False
    rows.insert(7, op(9, "delete", None, 61, None, key="b", outcome=INFO, index=9))
    assert judged(rows).valid is Valid.YES


def test_a_write_of_unknown_outcome_may_be_told():
    rows = good()
    rows[5].outcome, rows[5].return_ns = INFO, None
    assert judged(rows).valid is Valid.YES


def test_without_any_answer_nobody_knows():
    assert judged(good()[:2]).valid is Valid.UNKNOWN
