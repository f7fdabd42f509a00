"""Fields that nobody here knows, and that may tell outcomes or keys: a right history is not wrong for want of them."""

import pytest

from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.readers.formats import read_history

RIGHT = [("write", 1, True), ("write", 9, False), ("read", 1, True), ("write", 2, True), ("read", 2, True)]
WRONG = [*RIGHT[:4], ("read", 1, True)]


def judged(path, field, good, bad, rows):
    lines = [
        f"{at},{f},{value},{2 * at},{2 * at + 1},{good if well else bad}" for at, (f, value, well) in enumerate(rows)
    ]
    path.write_text("\n".join([f"client,op,value,start,end,{field}", *lines, ""]))
    results = [one.check(history) for history in [read_history(path)] for one in checkers_for("", history)]
    return combine(results), " ".join(one.sentence for one in results)


@pytest.mark.parametrize(
    ("field", "good", "bad"),
    [("committed", "true", "false"), ("errno", 0, 110), ("failed", "no", "yes"), ("reason", "", "no quorum")],
)
def test_a_field_that_may_say_that_it_failed(tmp_path, field, good, bad):
    verdict, sentence = judged(tmp_path / "h.csv", field, good, bad, RIGHT)
    assert verdict is Valid.UNKNOWN
    assert f"{field!r} may say that some operations did not succeed" in sentence
    assert judged(tmp_path / "h.csv", field, good, bad, WRONG)[0] is Valid.NO


@pytest.mark.parametrize(
    ("field", "good", "bad"),
    [("exception", "", "java.net.SocketTimeoutException"), ("timed_out", "false", "true"), ("acked", "true", "false")],
)
def test_a_field_that_says_that_it_failed(tmp_path, field, good, bad):
    assert judged(tmp_path / "h.csv", field, good, bad, RIGHT)[0] is Valid.YES
    assert judged(tmp_path / "h.csv", field, good, bad, WRONG)[0] is Valid.NO


def test_a_field_that_changes_nothing_is_not_named(tmp_path):
    rows = [("write", 1, True), ("write", 2, True), ("read", 1, True), ("read", 2, False), ("read", 1, True)]
    verdict, sentence = judged(tmp_path / "h.csv", "state", "a", "b", rows)
    assert verdict is Valid.NO
    assert "may say" not in sentence
