"""A fourth search, over the operations of a faulty stack, gets confirmation, shrinking and Dask from the engine."""

import os
import runpy
from random import Random

import pytest

from raftmon.driver.search.engine.budget import Budget
from raftmon.driver.search.engine.runner import run_search
from raftmon.driver.search.engine.search import Search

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
            return f"operation {value} popped a wrong value, in process {os.getpid()}"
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


@pytest.mark.parametrize(("jobs", "dask"), [(1, None), (3, None), pytest.param(2, "local:1", marks=pytest.mark.slow)])
def test_the_bug_is_found_confirmed_shrunk_and_written(jobs, dask, tmp_path, monkeypatch, pytestconfig):
    monkeypatch.syspath_prepend(pytestconfig.rootpath)  # Dask's worker imports this module
    budget = Budget(seconds=600, shrink_s=600)

    finding = run_search(StackSearch(), budget, jobs=jobs, dask=dask, output=tmp_path / "bug.py").findings[0]

    assert finding.repeatable
    assert str(finding.repeats) == "5 of 5"
    assert len(finding.candidate.case) == 12
    assert finding.case == SHORTEST
    assert finding.sentence.startswith("operation 3 popped")
    assert runpy.run_path(str(tmp_path / "bug.py"))["OPERATIONS"] == SHORTEST

    ran_in_this_process = finding.sentence.endswith(f" {os.getpid()}")
    assert ran_in_this_process == (dask is None)
