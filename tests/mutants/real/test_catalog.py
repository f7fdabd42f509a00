"""The sets of real bugs are what README.md says. A failure may name bugs that are not in the open sets."""

from __future__ import annotations

import re

import pytest

from tests.mutants.bugs import BUGS
from tests.mutants.etcd_build import list_switches
from tests.mutants.real.catalog import OPEN_SETS, BugSet, read_bugs
from tests.mutants.real.split import split_in_two


def names_of(*sets: BugSet) -> set[str]:
    return {bug.name for bug_set in sets for bug in read_bugs(bug_set)}


def test_the_halves_are_those_that_the_seed_draws() -> None:
    chosen = names_of(BugSet.DEVELOPMENT, BugSet.HELD_BACK)

    assert len(chosen) >= 30
    assert split_in_two(chosen) == (names_of(BugSet.DEVELOPMENT), names_of(BugSet.HELD_BACK))


def test_the_split_depends_on_the_seed_and_not_on_the_order() -> None:
    names = [f"bug_{number}" for number in range(32)]
    first, second = split_in_two(names, "a")

    assert (len(first), first | second) == (16, set(names))
    assert split_in_two(reversed(names), "a") == (first, second)
    assert split_in_two(names, "b") != (first, second)


@pytest.mark.parametrize("bug_set", BugSet)
def test_every_bug_has_its_own_switch_and_its_fix(bug_set: BugSet) -> None:
    for bug in read_bugs(bug_set):
        switches = re.findall(r'\bbug\("(\w+)"\)', "".join(edit.replacement for _, edit in bug.edits))

        assert set(switches) == {bug.name}
        assert re.fullmatch(r"https://github\.com/[\w-]+/[\w-]+/commit/[0-9a-f]{40}", bug.fix)


def test_no_bug_is_in_two_sets() -> None:
    bugs = [bug for bug_set in BugSet for bug in read_bugs(bug_set)]

    assert len({bug.name for bug in bugs} - BUGS.keys()) == len({bug.fix for bug in bugs}) == len(bugs)


def test_the_usual_build_has_no_bug_that_is_held_back_or_blind() -> None:
    assert set(list_switches(OPEN_SETS)) == BUGS.keys() | names_of(BugSet.DESCRIBED, BugSet.EARLIER, BugSet.DEVELOPMENT)
