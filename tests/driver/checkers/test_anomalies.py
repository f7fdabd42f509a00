"""An anomaly is reported in one plain sentence, names its offender, and counts once if two checkers found it."""

import pytest

from raftmon.driver.analysis.anomalies.explain import Explanation, share_causes
from raftmon.driver.analysis.anomalies.suspicions import UNKNOWN
from raftmon.driver.analysis.report.pictures.counterexample import draw_counterexample
from raftmon.driver.analysis.results.conclusions import list_conclusions
from raftmon.driver.checkers.anomalies import find_offender, find_repeats
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from tests.support.results import make_results

MS = 1_000_000


def op(index, f, value, call_ms, node, key="k3"):
    times = {"call_ns": call_ms * MS, "return_ns": (call_ms + 1) * MS}
    return Operation(index=index, process=index, f=f, key=key, value=value, outcome=Outcome.OK, node=node, **times)


FIRST = op(0, "write", 6, 10, "n1")
READ = op(2, "read", 6, 50, "n2")
OTHER_READ = op(3, "read", 1, 60, "n2", key="k4")


def check(*operations):
    return RegisterChecker().check(History(operations)).as_json()


def find_in_log(*findings):
    found = Findings()
    for name, operation in findings:
        found.add(name, "it contradicts the log", [FIRST, operation])
    return found.result("wire", good="", details={}).as_json()


STALE = check(FIRST, op(1, "write", 28, 20, "n1"), READ)


@pytest.mark.parametrize("newer", [op(1, "write", 28, 20, "n1"), op(1, "cas", [6, 28], 20, "n1")])
def test_a_stale_read_is_told_with_its_node_and_its_age(newer):
    row = check(FIRST, newer, READ)
    assert row["text"] == "on key 'k3', a read through n2 returned 6, although 28 had replaced it 29 ms earlier"
    assert find_offender(row["counterexample"])["index"] == READ.index


def test_a_read_that_misses_the_first_write_has_the_same_sentence():
    row = check(FIRST, op(1, "read", None, 50, "n2"))
    assert row["text"] == "on key 'k3', a read through n2 returned null, although 6 had replaced it 39 ms earlier"


def test_the_offender_of_a_read_from_the_future_is_the_read():
    row = check(op(0, "read", 6, 1, "n2"), op(1, "write", 6, 10, "n1"))
    assert find_offender(row["counterexample"])["f"] == "read"


def test_the_picture_marks_only_the_offender():
    picture = draw_counterexample(STALE["counterexample"], 0)
    assert picture.count('class="wrong"') == 1
    assert 'class="wrong"><title>read k3 6: ok \u2717 stale read<' in picture


@pytest.mark.parametrize(
    ("findings", "is_repeat"),
    [
        ([("stale-read", OTHER_READ)], True),
        ([("future-read", READ)], True),
        ([("future-read", OTHER_READ)], False),
        ([("stale-read", READ), ("lost-write", OTHER_READ)], False),
    ],
    ids=["same kind", "same offender", "another anomaly", "a further anomaly"],
)
def test_a_checker_repeats_another_only_if_it_found_nothing_else(findings, is_repeat):
    rows = {"register": STALE, "wire": find_in_log(*findings)}
    results = make_results({"valid": "invalid", "checkers": rows})
    assert find_repeats(results.checkers) == ({"wire": "register"} if is_repeat else {})
    lines = list_conclusions(results)
    assert [line.label for line in lines] == (["history"] if is_repeat else ["history", "log"])


def test_the_verdict_keeps_the_count_of_a_repeating_checker():
    rows = {"register": STALE, "wire": find_in_log(("stale-read", READ), ("stale-read", OTHER_READ))}
    (line,) = list_conclusions(make_results({"valid": "invalid", "checkers": rows}))
    assert line.text.endswith("29 ms earlier; the log shows 2 such cases")


def explained(checker, cause=None, known=""):
    return Explanation(checker, "", cause or UNKNOWN, (), (), (), known=known, has_cause=cause is not None)


def test_one_anomaly_has_one_cause_whichever_checker_led_to_it():
    shared = share_causes([explained("register"), explained("wire", "no quorum")], {"wire": "register"})
    assert [(each.blame, each.repeats) for each in shared] == [("no quorum", ""), ("no quorum", "register")]


@pytest.mark.parametrize(
    ("explanations", "says_unknown"),
    [
        ([explained("register"), explained("wire")], True),
        ([explained("register"), explained("wire", "no quorum")], False),
        ([explained("register", known="looks like etcd-18667")], False),
    ],
)
def test_an_unknown_cause_never_stands_beside_a_known_one(explanations, says_unknown):
    assert any("cause unknown" in each.blame for each in share_causes(explanations, {})) == says_unknown
