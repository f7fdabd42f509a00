"""The summary of a valid run says what the run could not show."""

import pytest
from msgspec import structs

from raftmon.driver.analysis.results.shown_operations import describe_clients
from raftmon.driver.analysis.results.statistics import operation_table
from raftmon.driver.analysis.results.summary import rule_lines
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.results import Results
from raftmon.monitor.stored_counters import Counters, RuleCounts, RuleHitsRow


def describe(calls):
    """Return the further lines on calls such as ``read cas!``, where ``!`` marks an error."""
    operations = []
    for number, call in enumerate(calls.split()):
        outcome, error = (Outcome.FAIL, "500 internal error") if call.endswith("!") else (Outcome.OK, None)
        operations.append(Operation(0, call.rstrip("!"), "k", None, 2 * number, 2 * number + 1, outcome, error=error))
    return list(describe_clients(structs.replace(Results(), operations=operation_table(History(operations)))))[1:]


@pytest.mark.parametrize(
    ("calls", "lines"),
    [
        ("read write cas", []),
        ("read read", ["the clients only read, so the history shows nothing about writes"]),
        ("cas! write " * 4, ["all 4 calls of cas ended with an error, mostly: 500 internal error"]),
        ("cas " + "cas! write " * 10, ["the last 10 calls of cas ended with an error, mostly: 500 internal error"]),
        ("cas! write " * 10 + "cas", []),
        ("cas write " + "cas! write! " * 10, []),  # an outage
    ],
)
def test_the_lines_of_the_clients(calls, lines):
    assert describe(calls) == lines


@pytest.mark.parametrize(("last_ns", "ending"), [(9, "of them, all before the clients began"), (11, "of them")])
def test_a_rule_that_was_spent_before_the_clients_began(last_ns, ending):
    hits = RuleHitsRow("r1", "n1->n2 drop count 3", 5, last_ns, 3, 0, None)
    counters = Counters(rules={"r1": RuleCounts(50, 3, 0, 0)}, rule_hits=[hits])
    (line,) = rule_lines(structs.replace(Results(), monitor=counters, began_ns=10))
    assert line.plain.endswith(f"acted on 3 {ending}")
