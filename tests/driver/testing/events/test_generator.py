"""Each seed chooses pairs with every event, and only pairs that can exist."""

import contextlib
import itertools
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.adapters.registry import system
from raftmon.driver.testing.events.catalog import EVENTS
from raftmon.driver.testing.events.generator import (
    CHOSEN_PAIRS,
    EventPair,
    choose_event_pairs,
    list_allowed_pairs,
    list_event_pairs,
)
from raftmon.driver.testing.reporting.script_output import format_keyword
from raftmon.setup.errors import InputError
from raftmon.testing import needs_events

PAIRS = list_event_pairs()
PAGE = Path(__file__).parents[4] / "docs" / "reference" / "pairs.md"


def list_allowed(name):
    return list_allowed_pairs(system(name, {}))


@pytest.mark.parametrize("seed", ["0", "1", "a word"])
def test_a_seed_has_each_event_first_and_second_and_each_kind_of_pair(seed):
    chosen = choose_event_pairs(PAIRS, seed)

    assert len(set(chosen)) == CHOSEN_PAIRS
    assert {pair.first for pair in chosen} == set(EVENTS)
    assert {pair.second for pair in chosen} == set(EVENTS) - {"sent-snapshot"}
    assert len({(pair.role, pair.overlap) for pair in chosen}) == 4


def test_a_seed_always_chooses_the_same_and_another_seed_others():
    first, again, other = (choose_event_pairs(PAIRS, seed) for seed in "778")
    assert first == again
    assert len(set(first) & set(other)) < CHOSEN_PAIRS / 2


def test_fewer_pairs_than_a_seed_chooses_are_all_run():
    assert choose_event_pairs(PAIRS[:3], "0") == PAIRS[:3]
    assert choose_event_pairs([], "0") == []


def test_every_event_follows_every_event_and_itself_in_both_roles():
    events = set(EVENTS) - {"sent-snapshot"}
    assert set(itertools.product(events, events, ("leader", "follower"), [False])) <= set(PAIRS)


@pytest.mark.parametrize(
    ("title", "exists"),
    [
        ("leader: crash during defragment", True),
        ("leader: defragment during crash", False),
        ("follower: cut during power-cut", True),
        ("follower: crash during power-cut", False),
        ("follower: cut during cut", False),
        ("follower: cut during rejoin", False),
        ("follower: stalled-sync during snapshot", False),
        ("leader: stalled-sync during sent-snapshot", True),
        ("leader: snapshot during sent-snapshot", False),
        ("follower: sent-snapshot then cut", False),
    ],
)
def test_only_possible_pairs_are_generated(title, exists):
    assert (title in {pair.title for pair in PAIRS}) == exists


@pytest.mark.slow
def test_a_system_gets_the_pairs_that_its_adapter_allows():
    allowed = list_allowed("hashicorp-raft")
    assert {pair.first for pair in allowed} == set(EVENTS) - {"defragment"}
    assert EventPair("member-change", "cut", "leader", overlap=True) not in allowed, "it has no learners"
    assert {"power-cut", "stalled-sync", "snapshot"}.isdisjoint(pair.first for pair in list_allowed("nats"))
    assert "compaction" not in {pair.first for pair in list_allowed("dqlite")}, "its snapshot is only a dump"
    assert list_allowed("redis") == []


def test_the_manual_has_every_event_and_the_numbers():
    text = PAGE.read_text()
    assert set(EVENTS) <= set(re.findall(r"`([\w-]+)`", text))
    assert f"all {len(PAIRS)} pairs" in text
    assert f"chooses {CHOSEN_PAIRS} pairs" in text


def test_each_pair_has_its_own_name_and_a_test_that_fits_a_terminal():
    assert len({format_keyword(pair.title) for pair in PAIRS}) == len(PAIRS)
    assert max(len(line) for pair in PAIRS for line in pair.write_test("0").splitlines()) <= 72


@pytest.mark.parametrize("pair", PAIRS[::37], ids=lambda pair: pair.title)
def test_the_written_test_does_what_the_pair_does(pair):
    steps = []
    node = SimpleNamespace(undergo=lambda event, during=None: steps.append((event, during)))
    pair.play(node)
    played, steps[:] = list(steps), []

    namespace = {}
    exec(pair.write_test("7"), namespace)
    (test,) = (value for name, value in namespace.items() if name.startswith("test_"))
    namespace["follow_node"] = lambda _cluster, role: contextlib.nullcontext(node if role == pair.role else None)
    test(None)

    assert steps == played
    needs, seed = (mark.kwargs for mark in test.pytestmark)
    assert {**needs, "unless": None} == {**pair.make_marker().kwargs, "unless": None}
    assert seed == {"seed": "7"}


@pytest.mark.parametrize(
    ("event", "during", "message"),
    [
        ("crahs", None, "unknown event 'crahs': did you mean crash"),
        ("defragment", "crash", "defragment cannot begin during crash, because the node has no process"),
    ],
)
def test_a_wrong_event_is_bad_input(event, during, message):
    with pytest.raises(InputError, match=message):
        needs_events(event, during=during)
