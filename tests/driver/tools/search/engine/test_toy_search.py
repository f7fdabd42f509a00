"""A fourth search, over the operations of a faulty stack, gets confirmation and shrinking from the engine."""

from random import Random

import pytest

from raftmon.driver.tools.search.engine.budget import Budget
from raftmon.driver.tools.search.engine.loop import Engine
from raftmon.driver.tools.search.engine.search import Search

SHORTEST = ["push", "push", "push", "pop"]


def check_stack(operations: list[str]) -> str | None:
    """Compare a stack that silently holds only two values with a correct one."""
    faulty: list[int] = []
    correct: list[int] = []
    for value, operation in enumerate(operations):
        if operation == "push":
            faulty = [*faulty, value][:2]
            correct.append(value)
        elif correct and faulty.pop() != correct.pop():
            return f"operation {value} popped a wrong value"
    return None


class StackSearch(Search[list[str], str | None]):
    def generate(self, slot):
        return Random(slot.number).choices(["push", "pop"], k=12)

    def execute(self, case):
        return check_stack(case)

    def simplify(self, case):
        return (case[:index] + case[index + 1 :] for index in range(len(case)))

    def to_scenario(self, finding):
        return f"OPERATIONS = {finding.case!r}\n"


@pytest.mark.parametrize("lanes", [1, 3])
def test_the_bug_is_found_confirmed_and_shrunk(lanes):
    budget = Budget(seconds=600, shrink_s=600)

    finding = Engine(StackSearch(), budget, lanes=lanes, triage_jobs=lanes).run().findings[0]

    assert finding.repeatable
    assert str(finding.repeats) == "5 of 5"
    assert len(finding.candidate.case) == 12
    assert finding.case == SHORTEST
    assert finding.sentence.startswith("operation 3 popped")
