"""Schedules are kept where the wire showed something new, and changed; what two searches learn, both know."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.stepping.executor import ScheduleExecutor
from raftmon.driver.testing.stepping.in_flight import WireStates
from raftmon.driver.tools.search.corpus import Corpus, lock_corpus
from raftmon.driver.tools.search.messages.generator import GeneratedSchedule, ScheduleGenerator, ScheduleParameters
from raftmon.driver.tools.search.messages.systems import SEARCHED
from raftmon.monitor.control.client import TakenMessage
from raftmon.setup.errors import InputError
from tests.driver.tools.search.fake import FakeNetwork, search_fake

NODES = ("n1", "n2", "n3")


def drawer(seed: int = 1, copies: float = 0.4) -> ScheduleGenerator:
    return ScheduleGenerator(SEARCHED["etcd"], NODES, Random(seed), ScheduleParameters(copies=copies))


def test_a_schedule_is_the_same_when_it_is_read_again() -> None:
    draws = drawer()
    for _ in range(30):
        drawn = draws.fresh()
        assert draws.read(drawn.to_json()) == drawn
    with pytest.raises(KeyError):
        draws.read({"faults": []})
    copied = next(one for one in iter(draws.fresh, None) if one.draw.copies)
    assert drawer(copies=0.0).read(copied.to_json()).draw.copies == 0.0


def test_a_changed_one_has_another_order_or_other_steps() -> None:
    draws, orders, programs = drawer(), 0, 0
    for _ in range(200):
        parent, other = draws.fresh(), draws.fresh()
        changed = draws.changed(parent, other)
        assert changed.mutated
        assert 0 < len(changed.program) <= 24
        orders += changed.seed != parent.seed
        programs += changed.program != parent.program
        assert changed.seed == parent.seed or changed.program == parent.program
    assert orders > 50
    assert programs > 50


def say(source: str, kind: str, term: int, index: int = 0) -> TakenMessage:
    return TakenMessage(0, source, "n1", kind, term, 0, index, 0, 0, "", "message", "", b"")


def test_a_state_is_the_same_whichever_node_is_in_it() -> None:
    def after(first: str, second: str, *, late: bool = False) -> str:
        states = WireStates()
        for one in (say(first, "MsgApp", 2, 5), say(second, "MsgAppResp", 2, 5), say(second, "MsgVote", 3)):
            states.see(one)
        return states.now([say("n1", "MsgAppResp", 2)] if late else [])

    assert after("n1", "n2") == after("n3", "n1")
    assert after("n1", "n2", late=True) != after("n1", "n2")


def test_searches_side_by_side_learn_from_each_other(tmp_path: Path) -> None:
    draws = drawer()
    first: Corpus[GeneratedSchedule] = Corpus.open(tmp_path / "c", draws.read)
    second: Corpus[GeneratedSchedule] = Corpus.open(tmp_path / "c", draws.read)
    assert first.add(draws.fresh(), {"a", "b"}, 1.0, "") == 2
    assert second.add(draws.fresh(), {"b", "c"}, 1.0, "") == 1
    assert first.add(draws.fresh(), {"a", "b", "c"}, 2.0, "") == 0
    assert len(Corpus.open(tmp_path / "c", draws.read).kept) == 2


def test_fresh_empties_only_the_corpus_and_not_while_another_search_uses_it(tmp_path: Path) -> None:
    draws = drawer()
    folder = tmp_path / "c"
    with lock_corpus(folder, fresh=True), lock_corpus(folder, fresh=False):
        Corpus.open(folder, draws.read).add(draws.fresh(), {"a"}, 1.0, "")
        with pytest.raises(InputError, match="another search uses"), lock_corpus(folder, fresh=True):
            pass
        assert Corpus.open(folder, draws.read).states == {"a"}

    run = RunFolder.create(tmp_path, "c")
    with lock_corpus(folder, fresh=True):
        corpus = Corpus.open(folder, draws.read)
    assert (corpus.states, corpus.kept, run.is_run) == (set(), [], True)


@pytest.mark.slow
def test_a_later_search_goes_on_with_what_an_earlier_one_has_learnt(tmp_path: Path) -> None:
    def searched(learns: bool) -> int:
        return search_fake(ScheduleExecutor(FakeNetwork()), 3, 260.0, corpus=tmp_path / "c", learns=learns).new

    first = searched(learns=False)
    assert first > 3
    kept = Corpus.open(tmp_path / "c", drawer().read)
    assert kept.kept
    assert searched(learns=True) < first
    assert any(";" in line and "write" in line for line in (tmp_path / "c" / "curve.csv").read_text().splitlines())
