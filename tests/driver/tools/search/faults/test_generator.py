"""Whatever is drawn or mutated is a schedule that a run takes, and chance is the seed's alone."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.run.faults.registry import fault_kind, fault_kinds
from raftmon.driver.run.faults.schedule import fault_text, plan_faults
from raftmon.driver.tools.search.corpus import Corpus
from raftmon.driver.tools.search.faults.generator import MAX_FAULTS, POOL, TRIGGERS, FaultGenerator, Schedule

KNOWN = [one for one in POOL if one[0] in fault_kinds()]


def chain(seed: int, length: int, triggers: tuple[str, ...] = TRIGGERS) -> list[Schedule]:
    drawer = FaultGenerator(KNOWN, 3.0, Random(seed), triggers)
    found = [drawer.fresh()]
    for _ in range(length):
        found.append(drawer.mutated(found[-1], found[0]))
    return found


@pytest.mark.slow
@given(st.integers(0, 10_000))
def test_every_schedule_fits_its_trial_and_reads_as_an_option(seed: int) -> None:
    for schedule in chain(seed, 20):
        assert 1 <= len(schedule.faults) <= MAX_FAULTS
        for fault in schedule.faults:
            assert 0 <= fault.start_s < fault.stop_s <= 3.0 + 1e-9, fault
            assert fault.stop_s - fault.start_s >= 0.04
        again = plan_faults(schedule.text, fault_kind, 3.0)
        assert sorted(map(fault_text, again)) == sorted(map(fault_text, schedule.faults))


def test_the_same_seed_draws_the_same() -> None:
    assert chain(7, 30) == chain(7, 30)
    assert chain(7, 30) != chain(8, 30)


def test_mutation_reaches_triggers_and_every_number_of_faults() -> None:
    seen = [schedule for seed in range(40) for schedule in chain(seed, 30)]
    assert {len(schedule.faults) for schedule in seen} == set(range(1, MAX_FAULTS + 1))
    waits = {fault.when for schedule in seen for fault in schedule.faults}
    assert {None, *TRIGGERS} <= waits
    assert {"MsgVote nth 2", "MsgApp nth 99", "MsgApp nth 101"} <= waits, "moved by one message"
    assert {wait.partition(" nth ")[0] for wait in waits if wait} == {one.partition(" nth ")[0] for one in TRIGGERS}
    links = {fault.options.get("links") for schedule in seen for fault in schedule.faults if fault.name == "cut"}
    assert {"n1->n2", "n2->n1", "n2<->n3"} < links, "links are swapped"
    without = [schedule for seed in range(10) for schedule in chain(seed, 30, ())]
    assert {fault.when for schedule in without for fault in schedule.faults} == {None}


def test_every_kind_is_dealt_once_before_any_comes_again() -> None:
    pool = [(f"kind-{number}", {}) for number in range(12)]
    drawer = FaultGenerator(pool, 3.0, Random(3), deal=True)
    drawn: list[str] = []
    while len(drawn) < 24:
        drawn += [fault.name for fault in drawer.fresh().faults]
    assert len(set(drawn[:9])) == 9  # a schedule's faults are sorted by time, so the deck's end is a little blurred
    assert all(drawn.count(name) <= 3 for name, _ in pool)
    assert {"kind-0", "kind-1"} & set(drawn[:4]), "the first ones come early"
    blind = FaultGenerator(pool, 3.0, Random(3))
    assert len({fault.name for _ in range(6) for fault in blind.fresh().faults}) < 12


def test_not_every_fault_waits_for_what_only_a_fault_brings_about() -> None:
    for schedule in (one for seed in range(60) for one in chain(seed, 30)):
        waits = [fault.when for fault in schedule.faults]
        assert any(wait is None or wait.startswith("MsgApp") for wait in waits), waits


def test_the_corpus_prefers_rare_states_and_what_was_seldom_chosen() -> None:
    corpus = Corpus()
    first, second, *_ = chain(1, 3)
    common = {f"{number}" for number in range(50)}
    corpus.add(first, common, 1.0, "")
    corpus.add(second, {*common, "rare"}, 2.0, "")
    for trial in range(20):
        assert corpus.add(second, common, 3.0 + trial, "") == 0
    random = Random(1)
    chosen = [one.schedule for _ in range(400) if (one := corpus.choose(random))]
    assert chosen[0] == second, "what every trial reaches is worth nothing"
    assert 10 < chosen.count(first) < 200, "and what was often chosen has its turn less often"
