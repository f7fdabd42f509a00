"""Sets of links as rules and as words, up to the largest clusters: nothing is left out and no rule is too long."""

from __future__ import annotations

import itertools

import pytest

from raftmon.driver.run.faults.grudges import (
    between,
    bridge,
    chain,
    conditions,
    halves,
    in_words,
    isolate,
    majority_ring,
    one_way,
    star,
)
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.setup.topology import Link

SHAPES = {
    "all": lambda nodes: frozenset(itertools.starmap(Link, itertools.permutations(nodes, 2))),
    "one": lambda nodes: isolate(nodes[0], nodes),
    "halves": halves,
    "ring": majority_ring,
    "bridge": bridge,
    "chain": chain,
    "star": star,
    "one way": lambda nodes: one_way(nodes[:1], nodes[1:]),
    "a pair": lambda nodes: between(nodes[:1], nodes[1:2]),
}


@pytest.mark.parametrize("count", [4, 20, 64])
@pytest.mark.parametrize("shape", SHAPES)
def test_rules_mean_exactly_these_links_and_words_stay_short(shape: str, count: int) -> None:
    nodes = [f"n{number}" for number in range(1, count + 1)]
    links = SHAPES[shape](nodes)
    rules = ruleset_from_items([f"MsgAppResp and ({text}) drop" for text in conditions(links)], nodes)
    meant = {link for link in SHAPES["all"](nodes) if rules.for_link(link)}
    assert meant == links
    assert len(in_words(links)) < 1500


def test_small_sets_are_named_link_by_link() -> None:
    links = between(["n1"], ["n2", "n3"]) | {Link("n2", "n3")}
    assert conditions(links) == ["n1->n2 or n1->n3 or n2->n1 or n2->n3 or n3->n1"]
    assert in_words(links) == "n1<->n2, n1<->n3, n2->n3"


def test_large_sets_are_named_by_what_they_have_in_common() -> None:
    nodes = [f"n{number}" for number in range(1, 65)]
    assert (
        in_words(halves(nodes))
        == "n1, n2, … n32 (32) -> n33, n34, … n64 (32); n33, n34, … n64 (32) -> n1, n2, … n32 (32)"
    )
    assert in_words(majority_ring(nodes)) == "1,984 links between 64 nodes"
